"""A scale model of a vault with 100 million accounts; `pytest -s` shows its steps.

It has all 256 shards, and a thousandth of the accounts and of the limits (`scaled_down`). Nodes and
commands are real processes. The model checks that no limit is in the way, and not the speed.
"""

from __future__ import annotations

import asyncio
import sys
import time
from collections import Counter
from contextlib import suppress

import pytest

from chaos.bench.load import KEY, PASSWORD, Accounts
from chaos.local.cluster import ProcessCluster
from chaos.plain_phone import session_for
from chaos.plain_session import RequestFailedError
from chaos.process import replacement
from cluster.membership.cluster_file import load
from cluster.vault_backup.document import BackupDamagedError
from node.config.schema import DEFAULT_MAP_BYTES
from node.monitoring.capacity import WARNING_SHARE
from node.monitoring.status_report import StatusReport
from quorumvault import connection
from quorumvault.storage.client import Storage
from quorumvault_admin.client import AdminClient
from quorumvault_admin.vault_backup.repository import Repository
from tests.support import ROOT
from tests.support.system import scaled_down
from tests.support.system.scaled_down import FACTOR
from tools.bench.fill import fill
from tools.restore_drill import restore
from tools.restore_drill.users import Load, Users, for_all

RECORDS = 100_000_000 // FACTOR
DELETED = 5_000_000 // FACTOR
WORKERS = 2
"""Each stands for 8 of the 16 workers of a real node, and has the map of as many."""
MAP_BYTES = DEFAULT_MAP_BYTES * (16 // WORKERS) // FACTOR
PATIENCE_S = 900


@pytest.fixture
async def cluster(tmp_path, monkeypatch):
    start = asyncio.create_subprocess_exec

    async def start_scaled_down(*argv, **options):
        words = [scaled_down.__name__ if each == "quorumvault_cli" else each for each in argv]
        return await start(*words, cwd=ROOT, **options)

    monkeypatch.setattr(asyncio, "create_subprocess_exec", start_scaled_down)
    made = await ProcessCluster.create(
        tmp_path / "vault",
        wan="none",
        shards=256,
        grace_s=1,
        workers=[WORKERS] * 5,
        settings=f"[store]\nmap_bytes = {MAP_BYTES}\n",
    )
    yield made
    await made.stop()


def say(text):
    sys.stdout.write(f"{time.strftime('%H:%M:%S')} {text}\n")
    sys.stdout.flush()


async def start(cluster, numbers):
    for number in numbers:
        await cluster.spawn(number)
    await cluster.until_ready(numbers, PATIENCE_S)


async def delete(cluster, users, names):
    """One plain request for each account, which costs a fraction of the SDK's call."""
    settings = connection.load(cluster.connection_file)

    async def one(name):
        url, token = settings.endpoints[0].url, settings.token(name)
        try:
            await session.request("DELETE", url, "/v1/record?era=1", token, b"")
        except RequestFailedError:  # For example during an election; the SDK waits for its end.
            await users.phone(name).delete()

    async with session_for(settings) as session:
        await for_all(one, names, 64)


async def store_all_lists(cluster, storage):
    """Run the backup service until no node has more to list; returns each node's entries."""
    words = ["cluster", "backup", storage, "--connection", cluster.connection_file, "--service"]
    began, lists = time.time(), {}
    service = asyncio.create_task(restore.command(*words, "--every", 86_400, "--ended-every", 2))
    try:
        with Storage(str(storage)) as opened:
            repository = Repository(opened, cluster.cluster_file.cluster_id)
            async with asyncio.timeout(PATIENCE_S):
                while len({each.node for each in lists.values() if each.complete_at > began}) < 5:
                    done, _ = await asyncio.wait([service], timeout=1)
                    assert not done, service.result()
                    with suppress(BackupDamagedError):  # The service has just replaced a list.
                        lists = {
                            name: lists.get(name) or repository.ended_list(name).summary
                            for name in repository.ended_ids()
                        }
    finally:
        service.cancel()
        await asyncio.wait([service])
    return sum((Counter({each.node: each.entries}) for each in lists.values()), Counter())


async def lose_all_and_restore_four(cluster, storage):
    founders, first = [1, 2, 3, 4], cluster.nodes[1]
    rehearsal = "node", "restore", "--config", first.config, "--from", storage, "--check"
    await restore.command(*rehearsal, node=first)
    await restore.destroy(cluster, *cluster.nodes)
    await restore.command("cluster", "restore", cluster.root / "cluster", "--from", storage)
    cluster.cluster_file = load(cluster.root / "cluster" / "cluster.json")
    await restore.provision(cluster, founders)
    await restore.load_backup(cluster, storage, founders)
    await start(cluster, founders)


@pytest.mark.search
@pytest.mark.timeout(3600)
async def test_a_full_vault_is_backed_up_restored_and_has_a_node_replaced(cluster, tmp_path):
    storage, accounts = tmp_path / "backups", Accounts(DELETED + 20)
    names = [f"{accounts.prefix}{number}" for number in range(accounts.count)]
    deleted, (locked, *kept) = names[:DELETED], names[DELETED:]
    await asyncio.to_thread(fill, cluster, accounts, RECORDS)
    await start(cluster, list(cluster.nodes))
    say(f"{RECORDS:,} accounts are served")

    stored = await restore.command(
        "cluster", "backup", storage, "--connection", cluster.connection_file
    )
    assert stored["records"] == RECORDS
    say("they are backed up")

    users = Users(cluster.connection_file, PATIENCE_S)
    async with users.vault:
        await delete(cluster, users, deleted)
        listed = await store_all_lists(cluster, storage)
        assert all(listed[number] >= DELETED for number in cluster.nodes)
        say(f"{DELETED:,} are deleted and listed")
        for _ in range(2):
            for number in cluster.nodes:
                await cluster.terminate(number)
                await start(cluster, [number])
            assert await store_all_lists(cluster, storage) == listed
        await users.guess(locked, 10)
        await users.until_locked(locked)
        await store_all_lists(cluster, storage)
    say("two rolling restarts repeated no entry, and one more account is locked")

    await lose_all_and_restore_four(cluster, storage)
    say("four nodes are restored")

    users = Users(cluster.connection_file, PATIENCE_S)
    async with users.vault, Load(users, clients=1) as traffic:
        new = await replacement.replace(cluster, 5, wait_s=PATIENCE_S)
    say(f"the fifth is replaced, during {len(traffic.calls):,} calls of users")
    assert traffic.calls
    client = AdminClient.from_connection(cluster.connection_file)
    status = client.ask(new, "GET", "/v1/status", StatusReport)
    added = sum(group.records for group in status.groups) - RECORDS
    assert added - len(traffic.registered) in {0, 1}  # One registration may have been cancelled.
    assert max(status.capacity.values()) < WARNING_SHARE
    say(f"it uses {status.capacity}")

    await cluster.kill(1, 2)  # Every answer needs the new node now.
    await cluster.until_ready([3, 4, new], PATIENCE_S)
    users = Users(cluster.connection_file, PATIENCE_S)
    async with users.vault:
        assert await users.left(locked) == "locked"
        assert set(await for_all(users.left, deleted[::10])) == {"none"}
        assert all(await for_all(users.recovers, traffic.registered))
        for name in kept:
            assert await users.left(name) == 3
            assert await users.phone(name).recover(PASSWORD.decode()) == KEY
