"""No error and no printed result shows a secret, for each public call and kind of failure (I11)."""

from __future__ import annotations

import asyncio
import dis
import inspect
import io
import itertools
import traceback
from unittest import mock

import pytest
from fsspec.implementations.memory import MemoryFileSystem

from chaos.conformance.wire import problem
from quorumvault import AsyncVault, Vault, backup, connection, errors, events
from quorumvault._io import runner
from quorumvault._io.transport import Transport
from quorumvault.backup import AsyncBackup, Backup, FileKeyStore, MemoryKeyStore
from quorumvault.backup.key import verifier
from quorumvault.backup.operations import disable
from quorumvault.file_encryption import decrypt_file, encrypt_file
from tests.support.sdk.served_vault import lose_attempts, open_vault, skip_pauses

PASSWORD, NEW_PASSWORD = "canary cobalt ferry nine", "canary amber violin eleven"
TOKEN, STORAGE_PASSWORD, KEY = "canary-token", "canary-storage", b"canary-key".ljust(32)


def chain_of(error):
    """Every error that a reporter can reach, also one that `raise ... from None` has hidden."""
    found = [error]
    for each in found:
        links = each.__cause__, each.__context__, *getattr(each, "exceptions", ())
        found += [link for link in links if link is not None and link not in found]
    return found


def is_callers(frame):
    return frame.f_globals["__name__"].startswith("tests.")


def assert_shows_nothing(error, *secrets):
    """Derived keys are secret too, so no frame below the public call may have any variable."""
    for each in chain_of(error):
        shown = f"{each} {each!r} {vars(each)}"
        assert not any(secret in shown for secret in ("canary", *secrets)), shown
        frames = [frame for frame, _ in traceback.walk_tb(each.__traceback__)]
        for frame in itertools.dropwhile(is_callers, frames):
            assert not any(secret in repr(frame.f_locals) for secret in ("canary", *secrets)), (
                frame.f_code
            )
            if frame.f_code.co_qualname not in {
                "AsyncBackup.files",
                "_await",
            }:  # they have no secret
                assert (dict(frame.f_locals), frame.f_back) == ({}, None), frame.f_code


async def outcome_of(call, *arguments):
    try:
        result = call(*arguments)
        result = await result if inspect.isawaitable(result) else result
        if inspect.isasyncgen(result):
            return [each async for each in result]
        return list(result) if inspect.isgenerator(result) else result
    except BaseException as error:  # noqa: BLE001
        return error


def methods_of(kind):
    return {name for name in vars(kind) if not name.startswith("_")}


class Interrupt(BaseException):
    """As Ctrl-C or gevent's Timeout, which would end the test's own event loop."""


def raises(kind):
    def fail(*_, **__):
        raise kind("it has failed")

    return fail


# ---------------------------------------------------------------- Vault

VAULT_CALLS = {
    "register": lambda vault: vault.register(PASSWORD, KEY, replace=True),
    "change_password": lambda vault: vault.change_password(PASSWORD, NEW_PASSWORD),
    "recover": lambda vault: vault.recover(PASSWORD),
    "recover_with_id": lambda vault: vault.recover_with_id(PASSWORD),
    "status": lambda vault: vault.status(),
    "delete": lambda vault: vault.delete(),
    "resume_registration": lambda vault: vault.resume_registration(),
    "abandon_registration": lambda vault: vault.abandon_registration(),
    "remove_state": lambda vault: vault.remove_state(),
    "undo_deletion": lambda vault: vault.undo_deletion(),
}
ONLINE = {"register", "change_password", "recover", "recover_with_id", "status", "delete"}
GUESSING = {"change_password", "recover", "recover_with_id"}


class QuotingStore:
    """Fails as a database driver does, which quotes the values of its statement."""

    def acquire(self):
        return True

    def load(self):
        raise RuntimeError(f"cannot log in with {STORAGE_PASSWORD}")

    def save(self, _):
        pass

    def release(self):
        pass


async def async_token_that_fails():
    token = TOKEN
    raise ExceptionGroup("sign-in", [await outcome_of(int, len(token) * "x")])


def answering(interfere):
    return lambda served, _: setattr(served.vault, "interfere", interfere)


def with_other_password(served, _):
    with open_vault(served) as vault:
        vault.register("another", KEY, replace=True)


VAULT_FAILURES = {
    "nothing fails": (set(), lambda *_: None),
    "offline": (ONLINE, lambda served, _: [served.kill(node) for node in range(1, 6)] and None),
    "the token is refused": (ONLINE, answering(lambda *_: problem(401, "token"))),
    "the guess gets no answer": (GUESSING, answering(lose_attempts)),
    "the password is wrong": (GUESSING, with_other_password),
    "the answers are garbage": (
        ONLINE,
        lambda served, _: served.bodies.update(dict.fromkeys(range(1, 6), b"{")),
    ),
    "the token is malformed": (ONLINE, lambda *_: {"token": f"{TOKEN} {TOKEN}"}),
    "the token function fails": (ONLINE, lambda *_: {"token": raises(OSError)}),
    "an async token function fails": (ONLINE, lambda *_: {"token": async_token_that_fails}),
    "the call is interrupted": (ONLINE, lambda *_: {"token": raises(Interrupt)}),
    "the store fails": (set(VAULT_CALLS), lambda *_: {"state_file": QuotingStore()}),
    "we have a bug": (
        ONLINE,
        lambda _, patch: patch.setattr(Transport, "_exchange", raises(KeyError)),
    ),
}


def test_the_tables_have_every_public_method():
    assert methods_of(Vault) == {*VAULT_CALLS, "from_connection", "for_account", "close"}
    assert methods_of(Backup) == methods_of(AsyncBackup) == set(backup_calls(None, None))


@pytest.mark.slow
@pytest.mark.parametrize("kind", [Vault, AsyncVault])
@pytest.mark.parametrize("failure", VAULT_FAILURES)
async def test_no_call_of_a_vault_shows_a_secret(served, monkeypatch, kind, failure):
    skip_pauses(monkeypatch)
    with open_vault(served) as vault:
        vault.register(PASSWORD, KEY)
    failing, arrange = VAULT_FAILURES[failure]
    options = {"token": TOKEN} | (arrange(served, monkeypatch) or {})
    failed = set()
    for name in [*sorted(GUESSING, reverse=True), *sorted(VAULT_CALLS.keys() - GUESSING)]:
        vault = open_vault(served, kind=kind, **options)
        end = await outcome_of(VAULT_CALLS[name], vault)
        await outcome_of(vault.close)
        if isinstance(end, BaseException):
            failed.add(name)
            assert_shows_nothing(end)
        assert name == "recover" or "canary" not in f"{end} {end!r} {vault!r}"
    assert failed == failing | {"undo_deletion"}  # This vault lets no token undo.


@pytest.mark.parametrize("has_begun", [False, True])
async def test_a_cancelled_call_shows_no_secret(served, has_begun):
    asked = asyncio.Event()

    async def token():
        asked.set()
        await asyncio.Event().wait()

    async with open_vault(served, kind=AsyncVault, token=token) as vault:
        call = asyncio.create_task(vault.register(PASSWORD, KEY))
        if has_begun:
            await asked.wait()
        call.cancel()
        with pytest.raises(asyncio.CancelledError) as caught:
            await call
    assert_shows_nothing(caught.value)


def test_a_report_still_says_where_and_why_a_call_has_failed(served):
    with (
        open_vault(served, state_file=QuotingStore()) as vault,
        pytest.raises(errors.StateFileError) as caught,
    ):
        vault.recover(PASSWORD)
    report = "".join(traceback.format_exception(caught.value))
    assert 'in load\n    raise RuntimeError(f"cannot log in' in report
    assert "HiddenError: RuntimeError (its message is left out" in report
    assert "in recover\n" in report


def test_each_entry_of_a_traceback_names_a_real_instruction_on_its_line():
    """IPython and Jupyter look for the instruction, and never stop if there is none."""
    with pytest.raises(ValueError, match="32") as caught:
        encrypt_file(b"short", io.BytesIO(), io.BytesIO())
    entry = caught.value.__traceback__
    while entry := entry.tb_next:
        code = entry.tb_frame.f_code
        lines = {each.offset: each.positions.lineno for each in dis.get_instructions(code)}
        assert lines.get(entry.tb_lasti) == entry.tb_lineno == entry.tb_frame.f_lineno


def test_an_error_of_the_token_function_keeps_its_identity_and_its_cause(served):
    raised, cause = LookupError("nobody has signed in"), ConnectionError("no route")

    def token():
        raise raised from cause

    with open_vault(served, token=token) as vault, pytest.raises(LookupError) as caught:
        vault.status()
    assert (caught.value, caught.value.__cause__) == (raised, cause)


def test_the_error_during_which_the_app_makes_a_call_is_left_alone(served):
    def fail(variable):
        raise LookupError(variable)

    try:
        fail("the app's")
    except LookupError as error:
        earlier = error
        with open_vault(served) as vault, pytest.raises(errors.NotRegistered) as caught:
            vault.recover(PASSWORD)
    assert earlier in chain_of(caught.value)
    assert earlier.__traceback__.tb_next.tb_frame.f_locals == {"variable": "the app's"}


async def test_async_methods_are_still_known_as_such():
    assert inspect.iscoroutinefunction(AsyncVault.recover)
    assert inspect.iscoroutinefunction(AsyncBackup.create)
    stand_in = mock.create_autospec(AsyncVault, instance=True)
    await stand_in.recover("x")
    stand_in.recover.assert_awaited_once_with("x")


# ---------------------------------------------------------------- arguments, files and events


def other_calls(served, folder):
    nowhere, broken = folder / "nowhere", io.BytesIO(b"x" * 200)
    file = connection.load(served.connection_file())
    reader = events.EventReader([served.urls[1]], ca_file=served.ca, token=TOKEN)
    served.kill(1)
    for kind in (Vault, AsyncVault):
        vault = open_vault(served, kind=kind)
        yield lambda kind=kind: open_vault(served, kind=kind, token=TOKEN, ca_file=nowhere)
        yield lambda kind=kind: kind.from_connection(nowhere, token=TOKEN, state_file=None)
        yield lambda vault=vault: vault.for_account(token=TOKEN, state_file=5)
        yield lambda vault=vault: vault.register(PASSWORD, KEY * 100)
        yield lambda vault=vault: vault.register(PASSWORD, misspelt=KEY)
        yield lambda vault=vault: vault.change_password(PASSWORD, "canary\udce4")
    for kind in (Backup, AsyncBackup):
        yield lambda kind=kind: kind(f"sftp://u:{STORAGE_PASSWORD}@127.0.0.1:1/x", 5)
    yield lambda: encrypt_file(KEY, broken, None)
    yield lambda: decrypt_file(KEY, broken, io.BytesIO())
    yield lambda: events.verify_webhook(TOKEN, {}, b"")
    yield lambda: events.account_hash(KEY, None)
    yield lambda: events.EventReader([], ca_file=served.ca, token=TOKEN)
    yield lambda: events.EventReader.from_connection(nowhere, token=TOKEN)
    yield reader.read
    yield reader.account_key
    yield lambda: file.token(None)
    yield lambda: backup.rate(PASSWORD, 5)
    yield lambda: FileKeyStore(nowhere).save("current", KEY)
    yield lambda: MemoryKeyStore().save("current", KEY * 2)
    (folder / "tenant.pem").write_text("-----BEGIN PRIVATE KEY-----\ncanary\n")
    yield lambda: connection.load(folder / "connection.json")
    reader.close()


async def test_no_other_public_call_shows_a_secret(served, tmp_path):
    for number, call in enumerate(other_calls(served, tmp_path)):
        end = await outcome_of(call)
        assert isinstance(end, Exception), number
        assert_shows_nothing(end)


# ---------------------------------------------------------------- Backup


def backup_calls(folder, digits):
    """In an order in which all succeed, or are refused for a reason of their own."""
    return {
        "enable_with_password": lambda each: each.enable_with_password(PASSWORD),
        "create": lambda each: each.create([folder / "data"]),
        "status": lambda each: each.status(ask_vault=True, ask_storage=True),
        "guesses": lambda each: each.guesses(),
        "finish": lambda each: each.finish(),
        "abandon": lambda each: each.abandon(),
        "show_digits": lambda each: each.show_digits(),
        "check_password": lambda each: each.check_password(PASSWORD),
        "list": lambda each: each.list(),
        "files": lambda each: each.files(),
        "verify": lambda each: each.verify(),
        "restore": lambda each: each.restore(folder / "restored"),
        "devices": lambda each: each.devices(),
        "forget": lambda each: each.forget("another"),
        "forget_backups": lambda each: each.forget_backups([99]),
        "free_space": lambda each: each.free_space(),
        "recover_with_password": lambda each: each.recover_with_password(PASSWORD),
        "recover_with_digits": lambda each: each.recover_with_digits(digits),
        "change_password": lambda each: each.change_password(NEW_PASSWORD),
        "new_key": lambda each: each.new_key(
            [folder / "data"], password=NEW_PASSWORD, no_other_storage=True
        ),
        "make_digits": lambda each: each.make_digits(),
        "enable_with_digits": lambda each: each.enable_with_digits(digits),
        "switch_to_digits": lambda each: each.switch_to_digits(),
        "confirm_digits": lambda each: each.confirm_digits(digits),
        "switch_to_password": lambda each: each.switch_to_password(PASSWORD),
        "disable": lambda each: each.disable(delete_copies=True, delete_vault_key=True),
        "close": lambda each: each.close(),
    }


def break_storage(patch, fail):
    for name in ("ls", "info", "_open", "cat_file", "pipe_file"):
        patch.setattr(MemoryFileSystem, name, fail)


def quote_the_password(*_, **__):
    raise RuntimeError(f"the login with {STORAGE_PASSWORD} has failed")


BACKUP_FAILURES = {
    "only refusals": lambda *_: None,
    "the storage fails": lambda _, patch: break_storage(patch, quote_the_password),
    "the call is interrupted": lambda _, patch: break_storage(patch, raises(Interrupt)),
    "the key store fails": lambda _, patch: patch.setattr(MemoryKeyStore, "load", raises(OSError)),
    "the token is refused": answering(lambda *_: problem(401, "token")),
}


@pytest.mark.slow
@pytest.mark.parametrize("kind", [Backup, AsyncBackup])
@pytest.mark.parametrize("failure", BACKUP_FAILURES)
async def test_no_call_of_a_backup_shows_a_secret(served, tmp_path, monkeypatch, kind, failure):
    skip_pauses(monkeypatch)
    monkeypatch.setattr(verifier, "COST", 4)
    monkeypatch.setattr(disable, "LOOK_AGAIN_S", 0)
    monkeypatch.setattr(MemoryFileSystem, "store", {})
    monkeypatch.setattr(MemoryFileSystem, "pseudo_dirs", [""])
    (tmp_path / "data").mkdir()
    (tmp_path / "data/chat").write_text("canary message")
    place, keys = ("memory://copies", tmp_path / "profile"), MemoryKeyStore()
    options = {
        "vault": lambda state: open_vault(served, token=TOKEN, state_file=state),
        "key_store": keys,
        "storage_options": {"password": STORAGE_PASSWORD},
    }
    with Backup(*place, **options) as first:
        shown = [first.enable_with_password(PASSWORD), first.create([tmp_path / "data"]), keys]
        digits, key = first.show_digits(), keys.load("current")
    secrets = digits[:14], key.hex(), repr(key)[2:-1]
    BACKUP_FAILURES[failure](served, monkeypatch)
    client, failed = kind(*place, **options), set()
    for name, call in backup_calls(tmp_path, digits).items():
        end = await outcome_of(call, client)
        if isinstance(end, BaseException):
            failed.add(name)
            assert_shows_nothing(end, *secrets)
        elif not isinstance(end, str):  # these calls are there to show the digits
            shown.append(end)
    assert not any(secret in f"{shown} {client}" for secret in ("canary", *secrets))
    assert {"recover_with_digits", "enable_with_password"} <= failed
    assert ("new_key" in failed) == (failure != "only refusals")


# ---------------------------------------------------------------- the app's event loop


@pytest.fixture
async def reported():
    """What Sentry's integration for asyncio sees: the error with which each task ends."""
    loop, leaks, seen = asyncio.get_running_loop(), [], []

    async def watch(coroutine):
        try:
            return await coroutine
        except Exception as error:
            seen.append(type(error))
            for each in chain_of(error):
                frames = (frame for frame, _ in traceback.walk_tb(each.__traceback__))
                leaks.extend(frame.f_code for frame in frames if "canary" in repr(frame.f_locals))
            raise

    loop.set_task_factory(lambda loop, call, **more: asyncio.Task(watch(call), loop=loop, **more))
    yield seen, leaks
    loop.set_task_factory(None)


@pytest.mark.parametrize("part", ["a request", "Argon2id"])
async def test_the_tasks_of_a_vault_show_no_secret(served, monkeypatch, reported, part):
    send = Transport._send

    async def fail_with_token(transport, endpoint, request, *more):
        if request.path != "/v1/vault":
            raise KeyError
        return await send(transport, endpoint, request, *more)

    if part == "a request":
        monkeypatch.setattr(Transport, "_send", fail_with_token)
    else:
        monkeypatch.setattr(runner, "core_stretch", raises(KeyError))
    async with open_vault(served, kind=AsyncVault, token=TOKEN, hazmat_identity_ksf=False) as vault:
        with pytest.raises(KeyError):
            await vault.register(PASSWORD, KEY)
    seen, leaks = reported
    assert (set(seen), leaks) == ({KeyError}, [])


async def test_an_error_of_a_backup_reaches_only_its_caller(tmp_path, reported):
    async with AsyncBackup(tmp_path / "copies", tmp_path / "profile") as client:
        with pytest.raises(backup.BackupError):
            await client.check_password(PASSWORD)
    assert reported == ([], [])
