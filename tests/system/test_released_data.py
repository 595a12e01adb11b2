"""What each release wrote still opens, and a vault rolls from the latest release and back."""

from __future__ import annotations

import asyncio
import copy
import hashlib
import json
import shutil
import signal
import ssl
import subprocess
import tempfile
from contextlib import asynccontextmanager
from functools import partial
from itertools import product
from pathlib import Path
from types import SimpleNamespace

import pytest

from chaos.local.cluster import ProcessCluster
from chaos.local.cluster import run as run_program
from chaos.local.python_process import QUORUMVAULT
from chaos.process import replacement
from cluster.levels import HIGHEST_LEVEL
from cluster.membership.cluster_file import encode, load
from hsm.ceremony import join_seat_key
from hsm.package import open_package
from hsm.prf import check_value
from node.config import account_names
from node.config.running import read_config
from node.monitoring.metrics import Metrics
from node.vault_backup.calls import Newest, Stored
from node.vault_backup.last_stored import LastStored
from quorumvault import Locked, NotRegistered, Tampered, Vault, WrongPassword
from quorumvault_cli.exits import Exit, Failure
from quorumvault_engines.encoding import b64u_decode
from tests.support.deploy import customers
from tests.support.deploy.customers import crowd
from tests.support.life.operations import vault_of_release
from tests.support.releases import COMMITS, LATEST, since
from tests.support.sdk import released_client
from tests.support.system.released_vault import (
    ReleasedVault,
    command,
    facts_of,
    killed_at,
    released_vault,
)
from tests.support.waiting import until
from tools.bench.builds import CHECKOUT, Build
from tools.restore_drill import restore

pytestmark = pytest.mark.system

FACTS = facts_of("0.1.0")
PASSWORD = FACTS["password"]
KEPT_FOR_STAGE_2 = {"three-wrong", "nine-wrong", "registering-2", "recovering-2"}
"""A login would reset their counts, or end their interrupted calls."""


def client(root: Path, name: str) -> Vault:
    return Vault.from_connection(
        root / "connection.json",
        name,
        state_file=root / "clients" / f"{name}.json",
        hazmat_identity_ksf=True,
    )


def check_accounts(root: Path, accounts: dict, stage: int) -> None:
    for name, fact in accounts.items():
        with client(root, name) as vault:
            status = vault.status()
            assert (status.state, status.guesses_remaining) == (fact["state"], fact["guesses"]), (
                name
            )
            if name == "three-wrong":
                with pytest.raises(WrongPassword) as wrong:
                    vault.recover("one more")
                fact["guesses"] -= 1
                assert wrong.value.remaining == fact["guesses"]
            if name == f"registering-{stage}":
                assert vault.resume_registration() is not None
            if fact["state"] != "active":
                with pytest.raises(Locked if fact["state"] == "locked" else NotRegistered):
                    vault.recover(PASSWORD)
            elif stage >= 2 or name not in KEPT_FOR_STAGE_2:
                assert vault.recover(PASSWORD).hex() == fact["key"], name
                fact["guesses"] = 10


def check_phones(root: Path, stage: int) -> None:
    """The released profile restores with its key, and a new phone with the password."""
    by_password = [
        "--password-file", root / "phone" / "password", "--storage", root / "storage",
        "--connection", root / "connection.json", "--account", "phone",
    ]  # fmt: skip
    for phone, options in (("phone", []), (f"new-phone-{stage}", by_password)):
        target = root / f"restored-{stage}-{phone}"
        command("backup", "restore", target, *options, XDG_STATE_HOME=str(root / phone / "state"))
        for name, text in FACTS["phone"].items():
            assert (target / "data" / name).read_text() == text


async def check_facts(root: Path, accounts: dict, stage: int) -> None:
    """Stage 1 is before the finalize, and stage 2 after it."""
    await asyncio.to_thread(check_accounts, root, accounts, stage)
    await asyncio.to_thread(check_phones, root, stage)


async def finalize(vault: ReleasedVault) -> dict:
    words = ("cluster", "finalize", "--cluster", vault.root / "cluster", "-o", "json")
    return json.loads(await asyncio.to_thread(command, *words))


async def test_the_released_vault_serves_before_and_after_a_finalize_with_crashes(tmp_path: Path):
    accounts = copy.deepcopy(FACTS["accounts"])
    async with released_vault(tmp_path / "vault") as vault:
        nodes = vault.nodes
        for number, step in enumerate(("written", "renamed"), start=1):
            nodes[number].program = killed_at(step)
        await vault.start()
        assert all(node.converted() for node in nodes.values())
        await check_facts(vault.root, accounts, stage=1)
        assert {node.stored() for node in nodes.values()} == {(1, 7)}

        with pytest.raises(Failure, match="not confirmed by nodes 1, 2") as failed:
            await finalize(vault)
        assert failed.value.exit_code == Exit.DEGRADED
        for number, left in {1: (1, 7), 2: (HIGHEST_LEVEL, 7)}.items():
            assert await nodes[number].process.wait() == -signal.SIGKILL
            assert nodes[number].stored() == left
            nodes[number].program = QUORUMVAULT

        await vault.start([1, 2])
        assert (await finalize(vault))["changed"] == [1]
        # A node answers before it raises its store's format (versions.md, Finalizing).
        await until(lambda: {node.stored() for node in nodes.values()} == {(HIGHEST_LEVEL, 8)})
        await check_facts(vault.root, accounts, stage=2)


def check_devices(root: Path, devices: dict) -> None:
    """Each released profile restores the other device, and a new device needs only the password."""
    by_password = [
        "--password-file", root / "password", "--storage", root / "storage",
        "--connection", root / "connection.json", "--account", "devices",
    ]  # fmt: skip
    for home, device, options in (
        ("laptop", "phone", []),
        ("phone", "laptop", []),
        ("new", "phone", by_password),
    ):
        target, state = root / f"restored-on-{home}", str(root / home / "state")
        command("backup", "restore", target, "--device", device, *options, XDG_STATE_HOME=state)
        for name, text in devices[device].items():
            assert (target / "data" / name).read_text() == text
    said = command("backup", "create", "-o", "json", XDG_STATE_HOME=str(root / "phone" / "state"))
    assert json.loads(said)["generation"] == 3


def check_trails(root: Path) -> None:
    """The released export verifies, and each node has continued the trail that is in it."""
    connection, export = ("--connection", root / "connection.json"), root / "trail.jsonl"
    command("audit", "verify", export, "--ca", root / "cluster" / "ca.pem")
    command("audit", "verify", *connection)
    assert set(export.read_text().splitlines()) < set(
        command("audit", "export", *connection).splitlines()
    )


def check_releases(root: Path, *source: object) -> None:
    """The trails tell who got the key of the account `proven` while the release was running."""
    record_id = json.loads((root / "clients/proven.json").read_text())["pins"]["record_id"]
    options = "--account", b64u_decode(record_id).hex(), "--kind", "key-released", "-o", "json"
    [release] = map(json.loads, command("audit", "show", *source, *options).splitlines())
    assert release["details"].keys() == {"issuer", "token_digest", "signed_in", "request_id"}
    assert release["details"]["issuer"] == "demo"


def check_pruned_trails(root: Path, pruned: list[int]) -> None:
    """Each such trail begins right after the last line that the release says it has removed."""
    for node in pruned:
        export = command(
            "audit", "export", "--connection", root / "connection.json", "--node", node
        )
        lines = [json.loads(each) for each in export.splitlines()]
        [removal] = [each["details"] for each in lines if each["kind"] == "pruned"]
        assert lines[0]["seq"] == removal["through"] + 1 > 1
        assert lines[0]["time"] >= removal["before"]


def check_database(root: Path, digests: list[str]) -> None:
    """Both backups of the database are whole, and the next backup finds their pieces."""
    tablet = partial(command, "backup", XDG_STATE_HOME=str(root / "tablet" / "state"))
    made = json.loads(tablet("create", "-o", "json"))
    assert made["uploaded_bytes"] < (root / "tablet/data/chat.db").stat().st_size / 3
    for number, digest in enumerate([*digests, digests[-1]], start=1):
        target = root / f"database-{number}"
        tablet("verify", "--at", number)
        tablet("restore", target, "--at", number)
        assert hashlib.sha256((target / "data/chat.db").read_bytes()).hexdigest() == digest


async def check_vault_backups(vault: ReleasedVault) -> None:
    backups, node = vault.root / "vault-backups", vault.nodes[1]
    command("cluster", "backups", backups, "--verify")
    load = ("node", "restore", "--config", node.config, "--from", backups, "--check")
    states = (await restore.command(*load, node=node))["states"]
    assert states == {"active": 4, "locked": 2, "none": 1, "exhausted": 0}


def check_backups_continue(root: Path) -> None:
    """The nodes recognize the released backup as their own, and store another one beside it."""
    with tempfile.TemporaryDirectory() as folder:
        shutil.copytree(root / "vault-backups", folder, dirs_exist_ok=True)
        options = "--connection", root / "connection.json", "--pace", 0, "-o", "json"
        stored = json.loads(command("cluster", "backup", folder, *options))
        assert stored["ended_nodes"] == [1, 2, 3, 4, 6]


async def run_build(vault: ProcessCluster, build: Build, numbers: list[int]) -> None:
    await vault.kill(*vault.nodes)
    for node in vault.nodes.values():
        build.install_on(node)
    await vault.start(numbers)


async def test_worker_stores_audit_trails_and_backups_of_the_second_release_open(tmp_path: Path):
    facts = facts_of("0.2.0")
    async with released_vault(tmp_path / "vault", "0.2.0") as vault:
        await vault.start()
        assert [len(node.pids) for node in vault.nodes.values()] == [2, 1, 2, 1, 1]
        await asyncio.to_thread(check_accounts, vault.root, facts["accounts"], stage=2)
        assert all(node.converted() for node in vault.nodes.values())
        assert vault.nodes[2].stored() == (4, 7)
        await asyncio.to_thread(check_devices, vault.root, facts["devices"])
        await asyncio.to_thread(check_trails, vault.root)
    await check_vault_backups(vault)


@pytest.mark.parametrize(
    "release",
    [
        pytest.param(each, marks=() if each == LATEST else pytest.mark.gate)
        for each in since("0.3.0")
    ],
)
async def test_worker_stores_audit_trails_and_backups_of_a_later_release_open(tmp_path, release):
    facts = facts_of(release)
    async with released_vault(tmp_path / "vault", release) as vault:
        assert vault.nodes[2].stored() == (5, 7)
        await vault.start()
        assert [len(node.pids) for node in vault.nodes.values()] == [2, 1, 2, 1, 1]
        if release in since("0.10.0"):
            for source in ([vault.root / "trail.jsonl"], ["--connection", vault.connection_file]):
                await asyncio.to_thread(check_releases, vault.root, *source)
        await asyncio.to_thread(check_accounts, vault.root, facts["accounts"], stage=2)
        await asyncio.to_thread(check_devices, vault.root, facts["devices"])
        await asyncio.to_thread(check_trails, vault.root)
        if release in since("0.6.0"):
            await asyncio.to_thread(check_pruned_trails, vault.root, facts["pruned"])
            await asyncio.to_thread(check_database, vault.root, facts["database"])
        await asyncio.to_thread(check_backups_continue, vault.root)
        keys = json.loads((vault.root / "connection.json").read_text()).get("signing_keys")
        assert bool(keys) == (release in since("0.4.0"))
        await asyncio.to_thread(register, vault.root, "newcomer")
    await check_vault_backups(vault)


@asynccontextmanager
async def crowd_of(build: Build, connection: Path, folder: Path):
    """Like `crowd`, in a process with the SDK of `build`. It yields their `served`."""
    argv = build.python, customers.__file__, connection, folder, "4"
    process = await asyncio.create_subprocess_exec(
        *argv, env=build.environment(), stdin=subprocess.PIPE, stdout=subprocess.PIPE
    )

    async def served() -> None:
        process.stdin.write(b"\n")
        assert (await process.stdout.readline()).startswith(bytes(build.source))

    try:
        yield served
    finally:
        process.stdin.close()
        await process.wait()
    assert process.returncode == 0


@pytest.mark.gate
@pytest.mark.timeout(1800)
@pytest.mark.parametrize("data", [LATEST, "0.1.0"])
async def test_a_rolling_upgrade_and_its_rollback_fail_no_call_and_keep_every_count(tmp_path, data):
    """Customers with the SDKs of both releases check the key or the count in every answer.

    The vault of 0.1.0 was never finalized, so each node converts its store on the way.
    """
    old, new = Build.of(COMMITS[LATEST], tmp_path / "source"), Build(source=CHECKOUT)
    old_sdk = released_client.build()
    async with released_vault(tmp_path / "vault", data) as vault:
        await run_build(vault, old, list(vault.nodes))
        async with (
            crowd(vault.connection_file, tmp_path) as new_sdks,
            crowd_of(old_sdk, vault.connection_file, tmp_path) as old_sdks_served,
        ):
            await old_sdks_served()
            for build in (new, old):
                for number, node in vault.nodes.items():
                    await vault.terminate(number)
                    build.install_on(node)
                    await vault.start([number])
                    await asyncio.gather(new_sdks.served(), old_sdks_served())
        assert all(node.converted() for node in vault.nodes.values())
        await asyncio.to_thread(check_accounts, vault.root, facts_of(data)["accounts"], stage=2)


async def keys_from_doctor(vault: ProcessCluster, *options: str) -> list[str]:
    """Each site's key, by seat. Other checks may fail on a test machine, but not this one."""
    keys = []
    for node in sorted(vault.nodes.values(), key=lambda each: each.entry.seat):
        argv = [*node.program, "doctor", "--config", str(node.config), "-o", "json", *options]
        findings = json.loads(await run_program(argv, node.environment, "doctor", (0, 2, 4)))
        (finding,) = (each for each in findings["findings"] if each["check"] == "signing key")
        assert finding["level"] == "ok", finding
        keys.append(finding["found"].split()[-1])
    return keys


def put_keys(vault: ProcessCluster, keys: list[str]) -> None:
    """Edit the operator's file, and give the clients a copy."""
    path = vault.root / "cluster" / "operator" / "connection.json"
    path.write_text(json.dumps(json.loads(path.read_text()) | {"signing_keys": keys}))
    vault.write_connection()


def register(root: Path, name: str) -> None:
    with client(root, name) as vault:
        key = vault.register(PASSWORD).backup_key
        assert vault.recover(PASSWORD) == key


def change_password(root: Path, home: str, *options: object) -> None:
    words = "backup", "change-password", "--password-file", root / "password", "--replace"
    command(*words, *options, XDG_STATE_HOME=str(root / home / "state"))


async def check_backup_profiles(vault: ProcessCluster, keys: list[str]) -> None:
    """Released profiles verify with the keys: one has the file's path, and one had only URLs."""
    root, change = vault.root, partial(asyncio.to_thread, change_password, vault.root)
    saved = root / "phone/state/quorumvault/backup/default/app-settings.json"
    urls = [each["url"] for each in vault.connection()["endpoints"]]
    by_urls = {"connection": None, "endpoints": urls}
    saved.write_text(json.dumps(json.loads(saved.read_text()) | by_urls))
    await change("phone", "--connection", vault.connection_file)
    await change("laptop")
    put_keys(vault, [*keys[1:], keys[0]])
    for home in ("laptop", "phone"):
        with pytest.raises(Failure) as refused:
            await change(home)
        assert isinstance(refused.value.__cause__, Tampered), refused.value
    put_keys(vault, keys)


async def check_keys_survived(vault: ProcessCluster, keys: list[str], account: str) -> None:
    path = vault.root / "cluster" / "operator" / "connection.json"
    assert json.loads(path.read_text())["signing_keys"] == keys
    assert await keys_from_doctor(vault, "--connection", str(path)) == keys
    await asyncio.to_thread(register, vault.root, account)


@pytest.mark.platform
@pytest.mark.timeout(1800)
async def test_a_vault_of_the_third_release_gets_signing_keys(tmp_path: Path):
    async with vault_of_release(tmp_path / "vault", "0.3.0") as operator:
        vault, root, storage = operator.cluster, operator.cluster.root, tmp_path / "backups"
        await run_build(vault, Build(source=CHECKOUT), list(vault.nodes))
        assert vault.connection()["signing_keys"] is None
        await asyncio.to_thread(register, root, "without-keys")

        await vault.kill(*vault.nodes)
        keys = await keys_from_doctor(vault)
        put_keys(vault, keys)
        await run_build(vault, Build(source=CHECKOUT), list(vault.nodes))
        await asyncio.to_thread(register, root, "upgraded")
        await check_backup_profiles(vault, keys)

        await replacement.replace(vault, 2)
        await check_keys_survived(vault, keys, "replaced")

        storage.mkdir()
        await asyncio.to_thread(restore.back_up, vault.connection_file, storage)
        await restore.destroy(vault, *vault.nodes)
        await restore.prepare(vault, storage)
        await restore.provision(vault, vault.nodes)
        await restore.load_backup(vault, storage, vault.nodes)
        await vault.start()
        await check_keys_survived(vault, keys, "restored")


@pytest.mark.parametrize("release", since("0.7.0"))
async def test_a_start_refuses_to_rename_a_tenant_that_a_release_has_remembered(tmp_path, release):
    async with released_vault(tmp_path / "vault", release) as vault:
        for node in vault.nodes.values():
            in_use = account_names.namings(read_config(node.config).config.tenants)
            assert account_names.remembered(node.data_dir) == in_use != {}
            text = node.config.read_text().replace("[[tenants]]", '[[tenants]]\nname = "renamed"')
            node.config.write_text(text)
            running = account_names.without_unconfirmed(read_config(node.config))
            assert "would hide all accounts" in running.refusal
            assert account_names.namings(running.config.tenants) == in_use


@pytest.mark.parametrize("release", since("0.8.0"))
async def test_a_token_serves_again_after_a_release_was_killed_in_its_login(tmp_path, release):
    """Node 4 was killed while its header was empty, and node 6 before it removed the copy."""

    def nodes_with(name: str) -> list[int]:
        return [
            number
            for number, node in vault.nodes.items()
            if any(each.stat().st_size for each in node.token_dir.glob(f"*/{name}"))
        ]

    async with released_vault(tmp_path / "vault", release) as vault:
        assert nodes_with("token.object") == [1, 2, 3, 6]
        assert nodes_with("token.object.copy") == [4, 6]
        await vault.start([2, 4, 6])  # so that no key comes back without both tokens
        assert nodes_with("token.object.copy") == []
        repaired = [n for n in (2, 4, 6) if "it was repaired" in vault.nodes[n].log.read_text()]
        assert repaired == [4]
        await asyncio.to_thread(check_accounts, vault.root, facts_of(release)["accounts"], stage=2)


@pytest.mark.parametrize("release", since("0.8.0"))
async def test_a_node_knows_the_loss_and_the_newest_backups_that_a_release_noted(tmp_path, release):
    async with released_vault(tmp_path / "vault", release) as vault:
        cluster = load(vault.root / "cluster" / "cluster.json")
    lost_at_s = facts_of(release)["backup_lost_at_s"]
    certificate = ssl.PEM_cert_to_DER_cert((vault.root / "cluster" / "ca.pem").read_text())
    for number, node in vault.nodes.items():
        file = node.data_dir / "last-backup.json"
        released = file.read_bytes()
        noted = json.loads(released)
        assert len(noted["newest"]) == 2
        for (storage, newest), is_gone in product(noted["newest"].items(), (False, True)):
            file.write_bytes(released)
            stored = LastStored(node.data_dir, Metrics(version="1", seats=[1]), cluster)
            assert stored.backup_at_s == noted["backup"]
            assert stored.lost_at_s == lost_at_s[str(number)] > 0
            found = Newest(storage, gone=newest) if is_gone else Newest(storage, newest)
            await stored.update(Stored(0, ended=False), certificate, 0, found)
            assert (stored.lost_at_s != noted["lost"]) == is_gone


@pytest.mark.parametrize("release", since("0.9.0"))
async def test_a_loss_that_a_release_noted_ends_when_that_backup_returns(
    tmp_path, monkeypatch, release
):
    """Only `losses` names the lost backup, because the storage has had a newer one since."""
    async with released_vault(tmp_path / "vault", release) as vault:
        cluster = load(vault.root / "cluster" / "cluster.json")
    lost_at_s = facts_of(release)["backup_lost_at_s"]
    certificate = ssl.PEM_cert_to_DER_cert((vault.root / "cluster" / "ca.pem").read_text())
    # A node asks about a lost backup only for a day.
    an_hour_later = SimpleNamespace(time=lambda: max(lost_at_s.values()) + 3600)
    monkeypatch.setattr("node.vault_backup.last_stored.time", an_hour_later)
    for number, node in vault.nodes.items():
        noted = json.loads((node.data_dir / "last-backup.json").read_text())
        [loss] = noted["losses"]
        listed = partial(Newest, loss["storage"], noted["newest"][loss["storage"]])
        stored = LastStored(node.data_dir, Metrics(version="1", seats=[1]), cluster)
        report = partial(stored.update, Stored(0, ended=False), certificate, 0)
        assert await report(listed()) == [loss["id"]]
        assert await report(listed(gone=loss["id"])) == []
        assert stored.lost_at_s == lost_at_s[str(number)] > 0
        assert await report(listed(whole=loss["id"])) == []
        assert stored.lost_at_s == 0


@pytest.mark.parametrize("release", COMMITS)
async def test_released_mnemonics_open_their_packages_and_the_cluster_file_is_unchanged(
    tmp_path, release
):
    async with released_vault(tmp_path / "vault", release) as vault:
        directory = vault.root / "cluster"
    cluster = load(directory / "cluster.json")
    assert encode(cluster) == (directory / "cluster.json").read_bytes()
    found = {}
    for seat, words in json.loads((vault.root / "words.json").read_text()).items():
        package = (directory / "seats" / f"seat-{seat}.package").read_bytes()
        keys = open_package(package, join_seat_key(words[2:]))
        found |= {name: check_value(key).hex() for name, key in keys.items()}
    assert found == cluster.check_values
