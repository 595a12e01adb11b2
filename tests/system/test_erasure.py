"""The commands of docs/operate/accounts.md work as written, and erase what the page promises."""

from __future__ import annotations

import asyncio
import json
import os
import re
import subprocess
import sys
import threading
import time
from concurrent.futures import ThreadPoolExecutor
from contextlib import contextmanager, suppress
from pathlib import Path
from unittest.mock import patch

import pytest
from typer.testing import CliRunner

from chaos.plain_phone import PlainPhone, session_for
from cluster.storage.layout import data_files
from quorumvault import Denied, Locked, Vault, WrongPassword
from quorumvault.connection import load as load_connection
from quorumvault.events import EventReader, account_hash
from quorumvault_cli.program import app
from quorumvault_engines.encoding import b64u_encode
from quorumvault_engines.text import timestamp
from tests.support import forked
from tests.support.docs.pages import ROOT, blocks
from tests.support.system.accounts import Account
from tests.support.system.admin_session import AdminSession
from tests.support.system.harness import vault5
from tests.support.system.membership import until_applied, until_linked
from tests.support.system.subscriptions import subscribed, token_of
from tests.support.waiting import wait_until

pytestmark = pytest.mark.system

PAGE = "docs/operate/accounts.md"
CLOSE, BOTH_VAULTS = blocks(PAGE)["Close an account"]
(RECYCLE,) = blocks(PAGE)["A recycled name"]
(PRUNE,) = blocks(PAGE)["Prune the audit trail"]
LOOK_UP, HISTORY = blocks(PAGE)["What happened to a key"]
(NEW_PROVIDER,) = blocks(PAGE)["A new identity provider"]
(COMPACT,) = re.findall(r"(?m)^   ```sh\n(.*)", (ROOT / PAGE).read_text())
LIMIT = 3


@pytest.fixture(autouse=True)
def _in_an_empty_folder(tmp_path, monkeypatch):
    (tmp_path / "work").mkdir()
    monkeypatch.chdir(tmp_path / "work")
    monkeypatch.setenv("XDG_STATE_HOME", str(tmp_path / "work/state"))


def shell(script, **variables):
    path = f"{Path(sys.executable).parent}:{os.environ['PATH']}"
    environment = {**os.environ, **variables, "PATH": path}
    return subprocess.check_output(["/bin/sh", "-c", script], env=environment, text=True)


def phone(file, name):
    return Vault.from_connection(file, name, state_file=None, hazmat_identity_ksf=True)


def write_backend(name, vault, issuer="demo"):
    connection = vault.connection
    connection["tenant"]["iss"] = issuer
    Path(name).write_text(json.dumps(connection))


def test_a_user_gets_their_data_and_the_name_is_recycled(shared_vault):
    write_backend("backend.json", shared_vault, "closing")
    with subscribed(shared_vault, {"closing": "allow_undo = true"}):
        token = token_of(shared_vault, "closing")
        with EventReader.from_connection("backend.json", token=token) as reader:
            hashed = account_hash(reader.account_key(), "olivia")
        with phone("backend.json", "olivia") as first:
            first.register("first")
        assert json.loads(shell(CLOSE, USER_ID="olivia"))["had_key"] is True
        assert [each.name for each in Path().rglob("*.json")] == ["backend.json"]
        with phone("backend.json", "olivia") as second:
            assert second.status().undo_until is not None
            shell(RECYCLE, USER_ID="olivia")
            assert second.status().undo_until is None
            key = second.register("second").backup_key
            assert second.recover("second") == key
        operator = {"QUORUMVAULT_CONNECTION": str(shared_vault.connection_file)}

        def whole_history():
            """An earlier test's wrong guess holds back the events of its shard for ten seconds."""
            lines = shell(HISTORY, RECORD_ID=hashed, **operator).splitlines()
            return len(lines) >= 5 and lines

        events = wait_until(whole_history, "the last event")
    kinds = [each.split()[1] for each in events]
    assert kinds[:5] == ["registered", "deleted", "deleted", "registered", "key-released"]


def test_two_commands_tell_a_thief_from_the_owner_and_the_backend(shared_vault):
    vault, auth_time = shared_vault, int(time.time()) - 60
    write_backend("backend.json", vault, "backend")
    table = f'[[tenants]]\nname = "theft"\n{own_key(vault)}\n'
    owner, thief = Account(vault, ""), Account(vault, "")
    owner.client.token = vault.token("xenia", iss="theft")
    thief.client.token = vault.token("xenia", iss="theft", auth_time=auth_time)
    with further_tables(vault) as configure, owner.client, thief.client:
        assert configure(f'{table}iss = "theft"\n{table}iss = "backend"') == {200}
        owner.register(1, b"right", b"key")
        assert thief.recover(2, b"right") == b"key"
        thief.guess(3, b"wrong")
        thief.client.must(thief.url(4), "DELETE", f"/v1/record?era={thief.look(4).era}")
        owner.register(5, b"new", b"key")
        shell(CLOSE, USER_ID="xenia")
        (record_id,) = re.findall(r"(?m)^record_id: (.*)", shell(LOOK_UP, USER_ID="xenia"))
    operator = {"QUORUMVAULT_CONNECTION": str(vault.connection_file), "RECORD_ID": record_id}

    def whole_history():
        shown = shell(HISTORY, **operator)
        return shown.count("asked at") == 6 and shown

    shown = wait_until(whole_history, "the last deletion")
    told = re.findall(r"Z  (\S+) .*node (\d): issuer=(\w+) token_digest=(\w+) (\S+)", shown)
    kinds, nodes, issuers, digests, times = zip(*told, strict=True)
    assert kinds == (
        "registered",
        "key-released",
        "wrong-guess",
        "deleted",
        "registered",
        "deleted",
    )
    assert (nodes[:5], issuers) == (tuple("12345"), (*["theft"] * 5, "backend"))
    assert [digests.index(each) for each in digests] == [0, 1, 1, 1, 0, 5]
    assert set(times[1:4]) == {f"signed_in={timestamp(auth_time)}"}
    assert not any(each in shown for each in ("xenia", thief.client.token, "127.0.0."))


@pytest.mark.parametrize("recipe", [CLOSE, PRUNE, COMPACT], ids=range(3))
def test_a_recipe_fails_if_any_of_its_steps_fails(recipe):
    """Each program of the recipe becomes a shell function, and one call after the other fails."""
    script, steps = re.subn(r"(?m)(^|&&|;|\|+) *[a-z-]+ ", r"\1 step ", recipe)
    script = f'step() {{ n=$((n + 1)); [ "$n" != "$FAILING" ] || return 42; }}\n{script}'
    assert (shell(script, FAILING="0"), steps) == ("", len(recipe.strip().splitlines()))
    for failing in range(1, steps + 1):
        with pytest.raises(subprocess.CalledProcessError, match="exit status 42"):
            shell(script, FAILING=str(failing))


@contextmanager
def further_tables(vault):
    """Yield a function that gives all nodes these tables, and returns their answers' statuses."""
    original = {node.config: node.config.read_text() for node in vault.cluster.nodes.values()}

    def configure(tables):
        for file, text in original.items():
            file.write_text(f"{text}\n{tables}")
        return {admin.post(node, "reload")[0] for node in vault.ids}

    admin = AdminSession(vault)
    with admin.session:
        try:
            yield configure
        finally:
            configure("")


def own_key(vault):
    return f'alg = "EdDSA"\npublic_key_file = "{vault.root}/tenant/public.pem"'


def signed_in(vault, issuer, sub, **claims):
    token = vault.token(sub, iss=issuer, auth_time=int(time.time()), **claims)
    return Vault.from_connection(
        vault.connection_file, token=token, state_file=None, hazmat_identity_ksf=True
    )


def test_a_key_is_recovered_with_the_token_of_a_new_provider(shared_vault):
    new = re.sub(r"jwks_url.*", own_key(shared_vault), NEW_PROVIDER)
    old = re.sub(r"account_claim.*", "", new).replace("//new.", "//old.")
    with further_tables(shared_vault) as configure:
        assert configure(old) == {200}
        with signed_in(shared_vault, "https://old.example.com", "old-id") as before:
            key = before.register("right").backup_key
        assert configure(f"{old}\n{new}") == {200}
        with signed_in(shared_vault, "https://new.example.com", "2", vault_id="old-id") as after:
            assert after.recover("right") == key
        with signed_in(shared_vault, "https://new.example.com", "old-id", vault_id="3") as other:
            assert other.status().state == "none"


def test_a_tenant_that_leaves_keeps_the_keys_that_it_has_not_deleted(shared_vault):
    table = f'[[tenants]]\nname = "leaving"\niss = "leaver"\n{own_key(shared_vault)}\n'
    Path("token").write_text(os.urandom(16).hex())
    subscription = f'[[subscriptions]]\ntenant = "leaving"\ntoken_file = "{Path.cwd()}/token"\n'
    write_backend("backend.json", shared_vault, "leaver")
    with further_tables(shared_vault) as configure:
        assert configure(table + subscription) == {200}
        for name in ("closed", "left"):
            with phone("backend.json", name) as account:
                account.register("right")
        assert json.loads(shell(CLOSE, USER_ID="closed"))["had_key"] is True
        assert [configure(each) for each in (subscription, table, "")] == [{422}, {200}, {200}]
        with phone("backend.json", "left") as account, pytest.raises(Denied):
            account.status()
        assert configure(table.replace("leaver", "stranger")) == {200}
        for name, state in (("closed", "none"), ("left", "active")):
            with signed_in(shared_vault, "stranger", name) as account:
                assert account.status().state == state


def test_an_account_is_closed_in_both_vaults_of_a_move(shared_vault, small_vault):
    write_backend("backend-old.json", shared_vault)
    write_backend("backend-new.json", small_vault)
    Path("backend.json").write_text(BOTH_VAULTS)
    for name in ("has-stayed", "has-moved"):
        with phone("backend-old.json", name) as before:
            before.register("right")
    with phone("backend.json", "has-moved") as updated:
        updated.recover("right")
    for name in ("has-stayed", "has-moved"):
        assert json.loads(shell(CLOSE, USER_ID=name))["had_key"] is True
        for file in ("backend-old.json", "backend-new.json"):
            with phone(file, name) as after:
                assert after.status().state == "none"


def test_a_deletion_with_a_new_state_file_is_not_repeated(shared_vault, small_vault):
    write_backend("backend-old.json", shared_vault)
    write_backend("backend-new.json", small_vault)
    Path("backend.json").write_text(BOTH_VAULTS)
    with phone("backend.json", "once") as account:
        account.register("right")
    words = ["record", "delete", "--connection=backend.json", "--account=once", "--yes"]
    with patch.object(Vault, "delete", autospec=True, side_effect=Vault.delete) as delete:
        assert CliRunner().invoke(app, [*words, "--state=first.json"]).exit_code == 0
    assert delete.call_count == 1
    with phone("backend.json", "once") as account:
        account.register("again")
    write_backend("backend-old.json", shared_vault, "unknown issuer")
    assert CliRunner().invoke(app, [*words, "--state=second.json"]).exception.exit_code == 6


def test_a_deletion_fails_if_the_previous_vault_refuses_it(shared_vault, small_vault):
    write_backend("backend-old.json", shared_vault)
    write_backend("backend-new.json", small_vault)
    Path("backend.json").write_text(BOTH_VAULTS)
    words = ["record", "delete", "--connection=backend.json", "--account=late", "--yes"]
    with phone("backend-old.json", "late") as before:
        before.register("right")
    options = {"state_file": Path("state.json"), "hazmat_identity_ksf": True}
    with Vault.from_connection("backend.json", "late", **options) as updated:
        updated.recover("right")
    with phone("backend-old.json", "late") as old_app:
        old_app.register("again")
    write_backend("backend-old.json", shared_vault, "unknown issuer")
    assert CliRunner().invoke(app, words).exception.exit_code == 6
    refused = CliRunner().invoke(app, [*words, "--state=state.json"])
    assert (refused.exception.exit_code, "previous vault may" in refused.stderr) == (6, True)
    write_backend("backend-old.json", shared_vault)
    assert CliRunner().invoke(app, [*words, "--state=state.json"]).exit_code == 0
    with phone("backend-old.json", "late") as after:
        assert after.status().state == "none"


@pytest.fixture
def vault(tmp_path):
    options = {"shards": 4, "limit": LIMIT, "grace_s": 1, "workers": [1, 2, 1, 1, 1]}
    with vault5(tmp_path / "vault", **options) as running:
        until_linked(running)
        yield running


def stored(vault, node):
    contents = []
    for file in vault.cluster.nodes[node].folder.rglob("*"):
        if file.name.startswith("witness"):  # Only the nodes of tests write it.
            continue
        with suppress(IsADirectoryError, FileNotFoundError):
            contents.append(file.read_bytes())
    return b"".join(contents)


def sealed_bytes(vault, registration_id):
    """A stored registration is its id, era, request and proof key, and then the sealed bytes."""
    head = re.escape(registration_id) + rb".\xc4\x20.{32}\xc4\x20.{32}\xc5(..)"
    found = wait_until(lambda: re.search(head, stored(vault, 1), re.DOTALL), "the registration")
    return found.string[found.end() :][: int.from_bytes(found[1])]


def guess_wrong(account, times):
    for number in range(times):
        with pytest.raises((WrongPassword, Locked)):  # the grace period may end within the call
            account.recover(f"wrong {number}")


@contextmanager
def load(vault):
    """Registrations and logins go on in the background; a call that fails ends the test."""
    stop = threading.Event()

    def work():
        calls = 0
        while not stop.wait(0.1):
            with phone(vault.connection_file, f"busy-{calls}") as account:
                key = account.register("right").backup_key
                assert account.recover("right") == key
            calls += 1
        return calls

    with ThreadPoolExecutor(1) as pool:
        working = pool.submit(work)
        try:
            yield
        finally:
            stop.set()
        assert working.result() >= len(vault.ids)


@pytest.mark.gate
@pytest.mark.timeout(1800)
def test_compacting_each_node_under_load_leaves_nothing_of_ended_registrations(vault):
    ended, guesses_left = [], {}
    for number in range(16):
        name, fate = f"user-{number}", ("deleted", "locked", "replaced", "kept")[number % 4]
        if fate == "kept":
            # A node that stops drops what it has only applied in memory. It stores all of that
            # together with the next registration, for which `sealed_bytes` waits.
            until_applied(vault)
        with phone(vault.connection_file, name) as account:
            registration_id = account.register("right").registration_id
            sealed = sealed_bytes(vault, registration_id)
            if fate == "deleted":
                account.delete(final=True)
            elif fate == "locked":
                guess_wrong(account, LIMIT)
                wait_until(lambda each=account: each.status().state == "locked", "the lock")
            elif fate == "replaced":
                account.change_password("right", "another")
            else:
                guess_wrong(account, number % LIMIT)
            ended += [] if fate == "kept" else [registration_id, sealed[:32], sealed[-32:]]
            guesses_left[name] = account.status().guesses_remaining

    def traces(node):
        data = stored(vault, node)
        return sum(each in data for each in ended)

    assert all(map(traces, vault.ids))
    with load(vault):
        for node in vault.cluster.nodes.values():
            vault.terminate(node.id)
            before = sum(file.stat().st_size for file in data_files(node.data_dir))
            shell(COMPACT, **node.environment | {"QUORUMVAULT_LOCAL_CONFIG": str(node.config)})
            assert sum(file.stat().st_size for file in data_files(node.data_dir)) < before
            vault.restart(node.id)
            until_linked(vault)
    assert [traces(node) for node in vault.ids] == [0] * 5
    assert sealed in stored(vault, 1)
    for name, left in guesses_left.items():
        with phone(vault.connection_file, name) as account:
            assert account.status().guesses_remaining == left
    with phone(vault.connection_file, name) as account:
        assert account.recover("right")


@pytest.mark.gate
def test_a_pruned_trail_verifies_and_one_that_lacks_a_line_does_not(vault, monkeypatch):
    monkeypatch.setenv("QUORUMVAULT_CONNECTION", str(vault.connection_file))

    def audit(*words):
        return forked.run(["audit", *words])

    def register(name):
        with phone(vault.connection_file, name) as account:
            account.register("right")

    def events():
        return [line for line in audit("export").stdout.splitlines() if '"registered"' in line]

    register("early")
    wait_until(lambda: len(events()) == 5, "the event in all trails")
    record, date = json.loads(events()[0])["record"], timestamp(time.time())
    register("late")
    refused = audit("prune", "--before", "2999-01-01", "--yes")
    assert (refused.returncode, record in audit("export").stdout) == (2, True)
    assert re.search(rf"2999-01-01.* says {date[:4]}-", " ".join(refused.stderr.split()))

    assert len(shell(PRUNE, DATE=date).splitlines()) == 5
    assert not any(record.encode() in stored(vault, node) for node in vault.ids)
    assert len(events()) == 5
    verified = audit("verify")
    assert (verified.returncode, verified.stdout.count("pruned its lines")) == (0, 5)

    lines = audit("export", "--node", "1").stdout.splitlines()
    for removed in range(len(lines) - 1):
        Path("edited").write_text("\n".join(lines[:removed] + lines[removed + 1 :]))
        edited = CliRunner().invoke(app, ["audit", "verify", "edited", "--ca", vault.ca_file])
        assert edited.exit_code == (8 if removed else 9)


class LostPhone(PlainPhone):
    """It stores a registration, and is lost before it has activated it."""

    async def _send(self, url, path, *rest):
        return b"" if path.endswith("/activation") else await super()._send(url, path, *rest)


async def leave_pending(vault, name):
    connection = load_connection(vault.connection_file)
    async with session_for(connection) as session:
        await LostPhone(session, connection, name, b"new", bytes(32)).register(vault.url(1))


def bring_into_state(vault, name):
    """Take the steps in the account's name; return the ids and sealed bytes that were stored."""
    traces = []
    with phone(vault.connection_file, name) as account:
        steps = {
            "register": lambda: account.register("right"),
            "recover": lambda: account.recover("right"),
            "change": lambda: account.change_password("right", "another"),
            "interrupt": lambda: asyncio.run(leave_pending(vault, name)),
            "guess": lambda: guess_wrong(account, 1),
            "exhaust": lambda: guess_wrong(account, LIMIT),
            "lock": lambda: wait_until(lambda: account.status().state == "locked", "the lock", 60),
            "delete": account.delete,
        }
        for step in name.split("+")[1:]:
            steps[step]()
            status = account.status()
            for each in filter(None, (status.registration_id, status.pending)):
                sealed = sealed_bytes(vault, each)
                traces += [each, sealed[:32], sealed[-32:]]
    return traces


HISTORIES = [
    "olivia",
    "olivia+interrupt",
    "olivia+register+recover+guess",
    "olivia+register+change",
    "olivia+register+interrupt",
    "olivia+register+exhaust",
    "olivia+register+exhaust+lock",
    "olivia+register+interrupt+exhaust+lock",
    "olivia+register+delete+interrupt",
]


@pytest.mark.gate
@pytest.mark.timeout(1800)
def test_the_recipes_leave_only_a_tombstone_of_an_account_in_any_state(tmp_path, monkeypatch):
    options = {"shards": 4, "limit": LIMIT, "grace_s": 15, "workers": [1, 2, 1, 1, 1]}
    with vault5(tmp_path / "vault", **options) as vault:
        until_linked(vault)
        monkeypatch.setenv("QUORUMVAULT_CONNECTION", str(vault.connection_file))
        write_backend("backend.json", vault)
        traces, kept = [b"olivia"], bring_into_state(vault, "other+register")
        for name in HISTORIES:
            traces += bring_into_state(vault, name)
            shell(f"{CLOSE.rstrip()} --final", USER_ID=name)
        assert [each.name for each in Path().rglob("*")] == ["backend.json"]
        assert forked.run(["cluster", "backup", tmp_path / "backups", "--pace=0"]).returncode == 0

        def deletions():
            lines = map(json.loads, forked.run(["audit", "export"]).stdout.splitlines())
            return [each for each in lines if each["kind"] == "deleted"]

        for event in deletions():
            traces += [bytes.fromhex(event["account"]), event["record"].encode()]
        traces += [form.encode() for each in traces for form in (each.hex(), b64u_encode(each))]

        def found(node):
            data = stored(vault, node)
            return [each for each in traces if each in data]

        assert all(len(found(node)) > 2 * len(HISTORIES) for node in vault.ids)
        shell(PRUNE, DATE=timestamp(time.time()))
        for node in vault.cluster.nodes.values():
            vault.terminate(node.id)
            shell(COMPACT, **node.environment | {"QUORUMVAULT_LOCAL_CONFIG": str(node.config)})
            vault.restart(node.id)
            until_linked(vault)
        assert [found(node) for node in vault.ids] == [[]] * 5
        assert all(each in stored(vault, node) for each in kept for node in vault.ids)
