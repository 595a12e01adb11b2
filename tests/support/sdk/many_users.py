"""Imitates a server that calls the vault for many users at once, and fails if it mixes them up.

Set $CONNECTION, and run `python many_users.py HOST CLASS`.

All users share one token function and one store, which read the current user from a context
variable. A mix-up would therefore replace another user's key. Like a tracing library, the program
also keeps the user in a thread-local that new threads inherit.
"""

import os
import sys

HOST, CLASS, FILE = *sys.argv[1:], os.environ["CONNECTION"]
if HOST == "gevent":
    from gevent import monkey

    monkey.patch_all()
elif HOST == "eventlet":
    import eventlet

    eventlet.monkey_patch()

# ruff: noqa: E402 - the patches come first
import asyncio
import inspect
import json
import logging
import threading
import uuid
from concurrent.futures import ThreadPoolExecutor
from contextvars import ContextVar
from io import BytesIO
from pathlib import Path
from typing import get_args

from quorumvault import AsyncVault, Vault, WrongPassword
from quorumvault._io import event_loop
from quorumvault.backup import AsyncBackup, Backup
from quorumvault.backup.key.key_store import Slot
from quorumvault.connection import load
from quorumvault.events import EventReader, account_hash
from quorumvault.file_encryption import decrypt_file, encrypt_file

USERS = [uuid.uuid4().hex for _ in range(6 if CLASS == "Backup" else 12)]
OPTIONS = {"timeout_s": 120, "hazmat_identity_ksf": True}
USER: ContextVar[str] = ContextVar("user")
local, signer, mix_ups, called = threading.local(), load(FILE), [], set()


def inherit_the_user(thread, start=threading.Thread.start):
    inherited, run = dict(local.__dict__), thread.run
    thread.run = lambda: (local.__dict__.update(inherited), run())
    start(thread)


def current_user():
    """Return the calling user, and record a mix-up if the thread-local names another one."""
    if HOST != "asyncio" and getattr(local, "user", None) != USER.get():
        mix_ups.append(sys._getframe(1).f_code.co_name)
    return USER.get()


def plain_token():
    return signer.token(current_user())


async def async_token():
    await asyncio.sleep(0)
    return signer.token(USER.get())


async def token_from_a_thread():
    return await asyncio.to_thread(plain_token)


class Store:
    def __init__(self):
        self.states = {}

    def acquire(self):
        return bool(current_user())

    release = acquire

    def load(self):
        return self.states.get(current_user())

    def save(self, state):
        self.states[current_user()] = state

    def remove_state(self):
        del self.states[current_user()]


class Handler(logging.Handler):
    def emit(self, record):
        if record.thread != threading.get_ident():
            mix_ups.append("a record that another thread has made")
        current_user()


class KeyStore:
    def __init__(self):
        self.keys = {}

    def load(self, slot):
        return self.keys.get((current_user(), slot))

    def save(self, slot, key):
        self.keys[current_user(), slot] = key

    def erase(self, slot):
        self.keys.pop((current_user(), slot), None)


class Progress:
    def __init__(self, user):
        self.user = user

    def phase(self, *_):
        if current_user() != self.user:
            mix_ups.append("progress")

    advance = phase


async def step(function, *arguments, **options):
    """Make one call. With the blocking classes it never suspends, and so needs no event loop."""
    user = current_user()
    called.add(function.__name__)
    try:
        result = function(*arguments, **options)
        if inspect.isasyncgen(result):
            return [each async for each in result]
        return await result if inspect.isawaitable(result) else result
    except WrongPassword:
        return None
    finally:
        assert current_user() == user


async def use_vault(user, shared):
    key, number = user.encode(), USERS.index(user)
    options = {"token": TOKENS[number % 3]}
    if number % 4:
        vault = await step(shared.for_account, state_file=store, **options)
    else:
        vault = await step(shared.from_connection, FILE, state_file=store, **options, **OPTIONS)
    await step(vault.register, f"old {user}", key, replace=True)
    await step(vault.change_password, f"old {user}", f"new {user}")
    assert await step(vault.recover, f"old {user}") is None
    assert await step(vault.recover, f"new {user}") == key
    assert (await step(vault.recover_with_id, f"new {user}")).backup_key == key
    assert (await step(vault.status)).mine
    assert await step(vault.resume_registration) is None
    assert not await step(vault.abandon_registration)
    encrypted, decrypted = BytesIO(), BytesIO()
    await step(encrypt_file, key, BytesIO(key), encrypted)
    await step(decrypt_file, key, BytesIO(encrypted.getvalue()), decrypted)
    assert decrypted.getvalue() == key
    by_name = shared.for_account(user, state_file=None)
    assert await step(by_name.recover, f"new {user}") == key
    await step(vault.delete)
    assert (await step(by_name.undo_deletion)).undone
    await step(vault.delete)
    assert (await step(by_name.status)).state != "active"
    await step(vault.remove_state)
    await step(vault.close)


async def use_backup(user, shared):
    def device(name, **options):
        vault = lambda state: shared.for_account(token=token, state_file=state)  # noqa: E731
        kind = AsyncBackup if HOST == "asyncio" else Backup
        return kind(home / "copies", home / name, vault=vault, device_name=name, **options)

    home, token, watched = Path(user), TOKENS[USERS.index(user) % 3], {"progress": Progress(user)}
    letter = home / "letter"
    letter.parent.mkdir()
    letter.write_text(user)
    old, new, by_digits = device("old", key_store=key_store), device("new"), device("by-digits")
    await step(old.enable_with_digits, await step(old.make_digits))
    await step(old.disable, delete_copies=True)
    await step(old.enable_with_password, f"first {user}")
    await step(old.confirm_digits, await step(old.switch_to_digits))
    await step(old.switch_to_password, f"second {user}")
    await step(old.new_key, [letter], password=f"third {user}", no_other_storage=True, **watched)
    await step(old.change_password, f"last {user}")
    assert await step(old.check_password, f"last {user}")
    by_name = shared.for_account(user, state_file=None)
    assert by_name.recover(f"last {user}") in [*map(key_store.load, get_args(Slot))]
    letter.write_text(user * 2)
    await step(old.create, [letter], keep_days=1, **watched)
    await step(old.forget_backups, [(await step(old.list))[-1].generation])
    for each in (old.status, old.guesses, old.finish, old.abandon, old.devices, old.free_space):
        await step(each)
    await step(new.recover_with_password, f"last {user}")
    await step(by_digits.recover_with_digits, await step(new.show_digits))
    assert list(await step(new.files))
    await step(new.verify, **watched)
    await step(by_digits.restore, home / "restored", **watched)
    assert [each.read_text() for each in (home / "restored").rglob("letter")] == [user * 2]
    await step(new.create, [letter], **watched)
    await step(new.forget, "old")
    for each in (old, new, by_digits):
        await step(each.close)


async def use_events(user, shared):
    """Read the events as one user, who is a tenant with one account. $TENANTS has the tokens."""
    of_subscription, of_account = json.loads(os.environ["TENANTS"])[USERS.index(user)]
    reader = await step(EventReader.from_connection, FILE, token=of_subscription)
    await step(shared.for_account(token=of_account, state_file=None).register, user)
    own = account_hash(await step(reader.account_key), "alice")
    accounts = set()
    while not accounts:
        accounts = {each.data.account for each in (await step(reader.read)).events} - {None}
    assert accounts == {own}
    await step(reader.close)


async def live(user, shared):
    USER.set(user)
    local.user = user
    await use(user, shared)


async def serve_tasks():
    kind = AsyncVault if use is use_vault else Vault
    shared = kind.from_connection(FILE, "unused", state_file=None, **OPTIONS)
    await asyncio.gather(*(live(user, shared) for user in USERS))
    if closing := shared.close():
        await closing


def serve_threads():
    with (
        Vault.from_connection(FILE, "unused", state_file=None, **OPTIONS) as shared,
        ThreadPoolExecutor(len(USERS)) as pool,
    ):
        list(pool.map(lambda user: list(live(user, shared).__await__()), USERS))


TOKENS = plain_token, async_token, token_from_a_thread
store, key_store = Store(), KeyStore()
use, *classes = {
    "Vault": (use_vault, Vault, AsyncVault),
    "Backup": (use_backup, Backup, AsyncBackup),
    "EventReader": (use_events, EventReader),
}[CLASS]
os.sched_getaffinity = lambda _: {0}  # make all users share one thread for computing
event_loop.MAX_JOB_THREADS = 1  # make them share one thread for `asyncio.to_thread` too
threading.Thread.start = inherit_the_user
logging.getLogger("quorumvault").addHandler(Handler())
logging.getLogger("quorumvault").setLevel(logging.DEBUG)
if HOST == "asyncio":
    asyncio.run(serve_tasks())
else:
    serve_threads()
assert not mix_ups, mix_ups
assert called >= {name for each in classes for name in vars(each) if not name.startswith("_")}
