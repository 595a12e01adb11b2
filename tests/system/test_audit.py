"""On real nodes, the audit commands accuse no honest vault, and work across an upgrade."""

import asyncio
import gzip
import json
import sqlite3
import threading
import time
from collections import Counter
from concurrent.futures import ThreadPoolExecutor
from contextlib import closing, contextmanager, suppress
from pathlib import Path

import pytest

from node.audit.database import BLOCK_LINES
from quorumvault import Conflict, Superseded, Tampered, Vault
from quorumvault_admin.audit import sources
from quorumvault_admin.audit.reader import Reader
from quorumvault_admin.client import AdminClient
from quorumvault_engines.text import timestamp
from tests.support.deploy.site_folders import command
from tests.support.releases import COMMITS
from tests.support.system.harness import vault5
from tests.support.system.released_vault import released_vault
from tests.support.waiting import wait_until
from tools.bench.builds import CHECKOUT, Build

pytestmark = pytest.mark.system

PASSWORD = "cobalt ferry underneath nine"


def device(file, account):
    options = {"state_file": None, "hazmat_identity_ksf": True, "timeout_s": 120}
    return Vault.from_connection(file, account, **options)


def audit(file, *words, codes=(0,)):
    code, said = command("audit", *words, "--connection", file)
    assert code in codes, said
    assert not any(x in said for x in ("broken", "disagrees", "another caller")), said
    return said


def shown(file, *words):
    rows = audit(file, "show", "-o", "json", *words).splitlines()
    return [json.loads(row) for row in rows if row.startswith("{")]


def add_lines(file, node, count):
    """Each harmless act writes two lines, one of them long. Logins would take much longer."""
    client = AdminClient.from_connection(file)
    with client.keeping_connection(node):
        for _ in range(count // 2):
            client.fetch(node, "POST", "/v1/undrain", ("é" * 300).encode())


@contextmanager
def racing_devices(file, key):
    """Three devices of one account change its password all the time; yields their successes."""
    ended, changes = threading.Event(), []

    def change_the_password():
        with device(file, "shared") as phone:
            while not ended.is_set():
                try:
                    with suppress(Conflict, Superseded):  # Another device was faster.
                        changes.append(phone.register(PASSWORD, key, replace=True))
                except Tampered as error:
                    # Another device's request can come between this one's three reads. That looks
                    # like one lying node, so the protocol demands this error.
                    if "or another device of yours is registering now" not in str(error):
                        raise
                    phone.abandon_registration()

    with ThreadPoolExecutor() as threads:
        devices = [threads.submit(change_the_password) for _ in range(3)]
        try:
            yield changes
        finally:
            ended.set()
        for each in devices:
            each.result()


def rotate(sink):
    wait_until(lambda: sink.exists() and sink.stat().st_size, "the sink has lines")
    for number in range(len([*sink.parent.glob(f"{sink.name}.*")]), 0, -1):
        Path(f"{sink}.{number}").rename(f"{sink}.{number + 1}")
    sink.rename(f"{sink}.1")


def test_concurrent_devices_pruning_and_rotated_files_accuse_nobody(tmp_path, caplog):
    with vault5(tmp_path / "vault", shards=2, settings="\n[audit]\nmax_mib = 1\n") as vault:
        file, sink = vault.connection_file, tmp_path / "audit.jsonl"
        config, client = vault.cluster.nodes[1].config, AdminClient.from_connection(file)
        config.write_text(f'{config.read_text()}\n[[sinks]]\nname = "log"\nfile = "{sink}"\n')
        client.fetch(1, "POST", "/v1/reload")
        with device(file, "shared") as first:
            key, record = first.register(PASSWORD).backup_key, first.status().record_id.hex()

        def has_pruned_unread_lines():
            add_lines(file, 1, 50)
            return sources.parsed(sources.read_page(client, 1, 0))[0].seq > sources.PAGE_LINES + 1

        add_lines(file, 1, 500)
        export = Reader([], file, 1, (warnings := []).append).rows()
        rows = [next(export)[1]]
        with racing_devices(file, key) as changes:
            for done in (3, 6, 9):
                rotate(sink)
                add_lines(file, 1, 100)
                wait_until(lambda done=done: len(changes) >= done, "the devices have raced", 120)
                audit(file, "show", "--account", record, "--last", 0)
                audit(file, "verify", codes=(0, 9))
            wait_until(has_pruned_unread_lines, "the pruning has overtaken the export", 300)
            rows += [data for _, data in export]
        assert "disagrees" not in caplog.text

        assert "no longer has lines 401 to" in warnings[0]
        (exported := tmp_path / "export").write_bytes(b"\n".join(rows))
        assert "because the node pruned" in audit(file, "verify", exported, codes=(9,))

        filters = ("--kind", "replaced", "--since", timestamp(time.time() - 3600))
        history = shown(file, "--account", record, *filters, "--last", 0)
        assert len(history) >= len(changes)
        counts = {x["issuer"]: x["count"] for x in shown(file, "--count", *filters)}
        assert counts == Counter(x.get("details", {}).get("issuer") for x in history)
        newest = sorted(line["at"] for line in history)[-3:]
        assert [line["at"] for line in shown(file, *filters, "--last", 3)] == newest

        end = b'{"seq":%d,' % sources.checkpoint(client, 1)
        wait_until(lambda: sink.exists() and end in sink.read_bytes(), "the sink has all lines")
    Path(f"{sink}.3.gz").write_bytes(gzip.compress(Path(f"{sink}.3").read_bytes()))
    Path(f"{sink}.3").unlink()
    verify = ("audit", "verify", *sorted(tmp_path.glob("audit.jsonl*")), "--ca", vault.ca_file)
    code, said = command(*verify)
    assert code in (0, 9), said  # The sink may have missed the node's last checkpoint.
    assert "missing" not in said
    forged = Path(f"{sink}.2")
    forged.write_bytes(forged.read_bytes().replace(b'"node":1,"kind":"', b'"node":1,"kind":"x', 1))
    assert command(*verify)[0] == 8


async def test_lines_of_both_releases_are_found_by_nodes_of_both(tmp_path):
    root, old = tmp_path / "vault", Build.of(COMMITS["0.10.0"], tmp_path / "source")
    file = root / "connection.json"

    def change_the_password(done):
        with device(file, "traveller") as phone:
            phone.register(PASSWORD, bytes(32), replace=True)
            record = phone.status().record_id.hex()
        add_lines(file, 1, 2 * BLOCK_LINES)  # The event's block becomes full.
        wait_until(lambda: len(shown(file, "--account", record, "--node", 1)) == done, "the event")
        assert sum(x["count"] for x in shown(file, "--account", record, "--count")) == done
        return record

    def summaries():
        with closing(sqlite3.connect(vault.nodes[1].data_dir / "audit/trail.sqlite")) as db:
            return db.execute("SELECT count(*) FROM summaries").fetchone()[0]

    async with released_vault(root, "0.10.0") as vault:
        counts = []
        for done, build in enumerate((Build(source=CHECKOUT), old, Build(source=CHECKOUT)), 1):
            for node in vault.nodes.values():
                build.install_on(node)
            await vault.start()
            await asyncio.to_thread(add_lines, file, 1, BLOCK_LINES)
            await asyncio.to_thread(change_the_password, done)
            await asyncio.to_thread(audit, file, "verify")
            await vault.terminate(*vault.nodes)
            counts.append(summaries())
    assert 0 < counts[0] == counts[1] < counts[2]
