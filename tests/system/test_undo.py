"""A tenant's backend brings deleted keys back on real nodes, as docs/apps/undo.md says."""

from __future__ import annotations

import asyncio
import json
import os
import subprocess
import sys
from concurrent.futures import ThreadPoolExecutor
from contextlib import suppress
from datetime import UTC, datetime, timedelta
from pathlib import Path

import pytest

from chaos.local.reopening import reopen
from cluster.membership.cluster_file import load
from quorumvault import AsyncVault, Conflict, Denied, NotRegistered, Vault, WrongPassword
from quorumvault._io.transport import Transport
from quorumvault.connection import load as load_connection
from quorumvault.events import EventReader
from quorumvault.testing import LocalVault
from quorumvault_cli.claims import claims_of
from tests.support.docs.pages import blocks
from tests.support.releases import COMMITS
from tests.support.system.released_vault import command, released_vault
from tests.support.system.subscriptions import subscribed, token_of
from tests.support.waiting import wait_until
from tools.bench.builds import Build

pytestmark = pytest.mark.system

PAGE = blocks("docs/apps/undo.md")
(ONE,), (MANY,), (FIND,) = PAGE["One account"], PAGE["Many accounts"], PAGE["Find the accounts"]
(BY_COMMAND,), (IN_PYTHON,) = PAGE["If the signing key is not in a file"], PAGE["In Python"]
LONG_AGO = "2026-01-01T00:00:00Z"


@pytest.fixture(autouse=True)
def _in_an_empty_folder(tmp_path, monkeypatch):
    (tmp_path / "work").mkdir()
    monkeypatch.chdir(tmp_path / "work")
    monkeypatch.setenv("XDG_STATE_HOME", str(tmp_path / "work/state"))


@pytest.fixture
def vault(shared_vault):
    write_backend("backend.json", shared_vault)
    return shared_vault


def write_backend(name, vault, issuer="demo"):
    connection = vault.connection
    connection["tenant"]["iss"] = issuer
    Path(name).write_text(json.dumps(connection))


def shell(script, **variables):
    path = f"{Path(sys.executable).parent}:{os.environ['PATH']}"
    environment = {**os.environ, **variables, "PATH": path}
    argv = ["/bin/sh", "-c", script]
    return subprocess.run(argv, env=environment, capture_output=True, text=True, check=False)


def results(done):
    return {each["account"]: each["result"] for each in map(json.loads, done.stdout.splitlines())}


def undo_all(names, script=MANY, since=LONG_AGO):
    Path("accounts.txt").write_text("\n".join(names))
    return shell(f"{script.rstrip()} -o json", BEGAN=since)


def client(name, file="backend.json", state=None):
    return Vault.from_connection(file, name, state_file=state, hazmat_identity_ksf=True)


def deleted(name, file="backend.json", *, final=False):
    """Register a key, delete it, and return it."""
    with client(name, file) as account:
        key = account.register("right").backup_key
        account.delete(final=final)
    return key


def facts(account):
    status = account.status()
    return status.state, status.registration_id, status.guesses_remaining, status.receipt.version


def test_one_command_brings_180_of_200_keys_back_and_costs_no_other_account_anything(shared_vault):
    write_backend("backend.json", shared_vault, "accident")
    names = [f"user-{number}" for number in range(200)]

    def register(account):
        return account.register("right").backup_key

    def guess(account):
        with suppress(WrongPassword):
            account.recover("wrong")

    with (
        subscribed(shared_vault, {"accident": "allow_undo = true"}),
        client("left") as first,
        ThreadPoolExecutor(8) as pool,
    ):
        accounts = [first.for_account(name, state_file=None) for name in names]
        keys = list(pool.map(register, accounts))
        list(pool.map(guess, [*accounts[::7], *accounts[::14]]))
        before = list(pool.map(facts, accounts))
        deleted("left")
        began = first.status().deleted_at + timedelta(milliseconds=1)
        wait_until(lambda: datetime.now(UTC) > began + timedelta(seconds=1), "a later time")
        list(pool.map(Vault.delete, accounts[:180]))

        Path("users.txt").write_text("\n".join([*names, "left"]))
        Path("events.token").write_text(token_of(shared_vault, "accident"))
        Path("find.py").write_text(FIND)
        wait_until(
            lambda: (
                shell("python find.py", BEGAN=began.isoformat()).returncode == 0
                and Path("accounts.txt").read_text().split() == names[:180]
            ),
            "all events",
        )
        for _ in range(2):
            done = undo_all([*names[:180], "left"], since=began.isoformat())
            assert (done.returncode, done.stderr) == (0, "back: 180, left-hidden: 1\n")
            assert results(done) == dict.fromkeys(names[:180], "back") | {"left": "left-hidden"}

        after = list(pool.map(facts, accounts))
        assert after[180:] == before[180:]
        assert [each[:3] for each in after] == [each[:3] for each in before]
        assert {each[2] for each in after} == {8, 9, 10}
        assert list(pool.map(lambda each: each.recover("right"), accounts)) == keys
        assert first.status().state == "none"
    assert not Path("state").exists()


def test_each_account_is_reported_and_the_worst_result_is_the_exit_code(vault):
    for name in ("is-back", "has-newer"):
        deleted(name)
    deleted("is-erased", final=True)
    with client("has-newer") as newer, client("is-erased") as erased:
        key = newer.register("newer").backup_key
        before = facts(newer), facts(erased)
        expected = {"is-back": "back", "has-newer": "newer-key", "is-erased": "gone", "x": "gone"}
        for count, code in ((1, 0), (2, 8), (4, 7)):
            wanted = dict(list(expected.items())[:count])
            done = undo_all(wanted)
            assert (done.returncode, results(done)) == (code, wanted)
        assert "the deletion was final" in shell(ONE, USER_ID="is-erased").stdout
        assert "never had a key" in shell(ONE, USER_ID="x").stdout
        assert shell(ONE, USER_ID="is-back").stdout.split()[:3] == ["back", "is-back:", "10"]
        assert (facts(newer), facts(erased)) == before
        assert newer.recover("newer") == key
    with client("is-back") as account:
        account.recover("right")
        assert account.undo_deletion().undone


def test_a_command_gives_each_account_its_token(vault):
    names = ["$(touch injected)", "o'neil & x", "-n", "007", "refused", "confused"]
    for name in names:
        deleted(name)
    Path("app.json").write_text(json.dumps(vault.connection | {"tenant": None}))
    tokens = {name: vault.token(name, scope="vault:undo") for name in names[:4]}
    tokens["confused"] = tokens["007"]
    (program := Path("sign-undo-token")).write_text(
        f"#!{sys.executable} -S\nimport sys\nprint({tokens!r}[sys.argv[1]])"
    )
    program.chmod(0o700)
    done = undo_all(names, BY_COMMAND)
    expected = dict.fromkeys(names[:4], "back") | dict.fromkeys(names[4:], "failed")
    assert (done.returncode, results(done), Path("injected").exists()) == (9, expected, False)


def test_an_undo_without_the_right_is_refused_and_works_once_the_operator_allows_it(shared_vault):
    write_backend("backend.json", shared_vault, "careful")
    with subscribed(shared_vault, {"careful": ""}), client("anna") as account:
        key = deleted("anna")
        before = facts(account)
        assert account.status().undo_until is None
        with pytest.raises(Denied, match="allow_undo"):
            account.undo_deletion()
        done = undo_all(["anna", *map(str, range(99))])
        assert (done.returncode, [*results(done).values()]) == (6, ["failed"] * 100)
        assert "not asked" in done.stdout
        Path("token").write_text(shared_vault.token("anna", iss="careful", scope="vault:undo"))
        done = shell("quorumvault record undo --connection backend.json --token-file token")
        assert (done.returncode, "allow_undo" in done.stdout) == (6, True)
        assert facts(account) == before
    with subscribed(shared_vault, {"careful": "allow_undo = true"}), client("anna") as account:
        usual = account.for_account(
            token=shared_vault.token("anna", iss="careful"), state_file=None
        )
        assert usual.status().undo_until is None
        with pytest.raises(Denied, match="vault:undo"):
            usual.undo_deletion()
        assert facts(account) == before
        account.undo_deletion()
        assert usual.recover("right") == key


def test_only_the_status_and_the_undo_are_signed_with_the_scope(vault, monkeypatch):
    send, scopes = Transport.send, []

    def record_scope(transport, endpoint, request, timeout_s, headers, *others):
        if token := {k.lower(): v for k, v in dict(headers).items()}.get("authorization"):
            scopes.append(claims_of(token)["scope"])
        return send(transport, endpoint, request, timeout_s, headers, *others)

    monkeypatch.setattr(Transport, "send", record_scope)
    with client("scoped") as account:
        account.register("right")
        account.recover("right")
        account.delete()
        assert set(scopes) == {"vault:restore vault:manage"}
        token = load_connection("backend.json").token("scoped")
        assert account.for_account(token=token, state_file=None).status().undone is None
        assert account.status().undone is False


async def test_the_device_that_has_deleted_its_key_accepts_it_again(vault):
    options = {"state_file": "phone.json", "hazmat_identity_ksf": True}
    async with AsyncVault.from_connection("backend.json", "erin", **options) as phone:
        key = (await phone.register("right")).backup_key
        await phone.delete()
        status = await phone.status()
        assert status.undo_until - status.deleted_at == timedelta(days=7)
        done = await asyncio.to_thread(shell, 'python -c "$CODE"', CODE=IN_PYTHON)
        assert done.stdout == f"An undo is possible until {status.undo_until}\n10 guesses remain\n"
        assert await phone.recover("right") == key
        await phone.delete()
        assert (await phone.undo_deletion()).state == "active"
        await phone.change_password("right", "another")
        with pytest.raises(Conflict, match="newer key"):
            await phone.undo_deletion()


def test_the_status_the_events_and_the_trail_tell_of_the_deletion_and_the_undo(shared_vault):
    write_backend("backend.json", shared_vault, "told")
    record = "quorumvault record {} --connection backend.json --account tom -o json".format
    with subscribed(shared_vault, {"told": "allow_undo = true"}):
        deleted("tom")
        status = json.loads(shell(record("status")).stdout)
        for step in ("undo", "delete --yes", "delete --yes --final"):
            assert shell(record(step)).returncode == 0
        assert shell(record("undo")).returncode == 7
        reader = EventReader.from_connection("backend.json", token=token_of(shared_vault, "told"))
        with reader:
            events = wait_until(lambda: len(got := reader.read().events) == 5 and got, "5 events")
    kinds = ["registered", "deleted", "deletion_undone", "deleted", "deleted"]
    assert [each.type.removeprefix("account.") for each in events] == kinds
    assert events[1].timestamp == status["deleted_at"]
    assert (events[1].data.undo_until, events[4].data.undo_until) == (status["undo_until"], None)
    show = f"quorumvault audit show --connection backend.json --account {status['record_id']}"
    lines = wait_until(lambda: len(got := shell(show).stdout.splitlines()) == 5 and got, "5 lines")
    assert f"undo_until={status['undo_until']}" in lines[1]
    assert all(each in lines[2] for each in ("deletion-undone", "asked at node", "issuer=told"))


def test_during_a_move_each_account_is_undone_in_its_own_vault(shared_vault, small_vault):
    write_backend("old.json", shared_vault)
    write_backend("new.json", small_vault)
    Path("backend.json").write_text('{"current": "new.json", "previous": "old.json"}')
    keys = {}
    for name in ("undo-stayed", "undo-moved", "undo-began-anew"):
        with client(name, "old.json") as before, client(name) as account:
            keys[name] = before.register("right").backup_key
            if name == "undo-moved":
                account.recover("right")
            account.delete()
            assert account.status().undo_until is not None
            if name == "undo-began-anew":
                keys[name] = account.register("right").backup_key
    assert results(undo_all(keys)) == dict(zip(keys, ("back", "back", "newer-key"), strict=True))
    for name, key in keys.items():
        with client(name, "old.json") as before, client(name) as account:
            assert before.status().state == ("active" if name == "undo-stayed" else "none")
            assert account.recover("right") == key
    done = undo_all(keys, BY_COMMAND.replace("app.json", "backend.json"))
    assert (done.returncode, "names a previous vault" in done.stderr) == (2, True)


def test_a_key_is_purged_after_a_short_week():
    with LocalVault(undo_s=2, wan="none", shards=1) as vault:
        deleted("late", vault.connection_file)
        with client("late", vault.connection_file) as account:
            wait_until(lambda: account.status().undo_until is None, "the purge")
            before = facts(account)
            with pytest.raises(NotRegistered, match="the time for an undo has passed"):
                account.undo_deletion()
            assert facts(account) == before


async def test_a_demo_of_0_10_may_undo_once_it_is_finalized(tmp_path):
    root, old = tmp_path / "vault", Build.of(COMMITS["0.10.0"], tmp_path / "source")

    def delete_and_undo(name):
        deleted(name, root / "connection.json")
        with client(name, root / "connection.json") as account:
            return account.undo_deletion()

    async def restart():
        file = load(root / "cluster/cluster.json")
        return await reopen(root, file, wan=None, witness=False, say=print)

    async with released_vault(root, "0.10.0") as vault:
        for node in vault.nodes.values():
            old.install_on(node)
        await vault.start()
        with pytest.raises(Denied, match=r"nodes of 0\.11\.0 or later"):
            await asyncio.to_thread(delete_and_undo, "at-old-nodes")
    vault = await restart()
    try:
        configs = {node.config: node.config.read_text() for node in vault.nodes.values()}
        for path, text in configs.items():
            assert "allow_undo" not in text
            path.write_text(text.replace('iss = "demo"', 'iss = "demo"\nallow_undo = true'))
        await vault.start()
        with pytest.raises(NotRegistered, match="until the vault is finalized"):
            await asyncio.to_thread(delete_and_undo, "before-finalizing")
        await asyncio.to_thread(command, "cluster", "finalize", "--cluster", root / "cluster")
    finally:
        await vault.stop()
    for path, text in configs.items():
        path.write_text(text)
    vault = await restart()
    try:
        await vault.start()
        assert (await asyncio.to_thread(delete_and_undo, "afterwards")).undone
    finally:
        await vault.stop()
