"""The app's functions see the context of their own caller, and nothing of another call."""

from __future__ import annotations

import asyncio
import threading
from concurrent.futures import ThreadPoolExecutor
from contextvars import ContextVar

import pytest

from quorumvault import AsyncVault
from quorumvault.backup.threads import run_all
from tests.support.sdk.served_vault import open_vault

USER: ContextVar[str] = ContextVar("user", default="nobody")
USERS = ("alice", "bob", "carol")


class App:
    """A token function and a store, which note the user that each of their calls sees."""

    def __init__(self, local: threading.local | None = None) -> None:
        self.seen: set[tuple[str, str]] = set()
        self.left_behind: list[str] = []
        self._local = local or threading.local()
        self._value = None

    def _note(self, function: str) -> None:
        self.seen.add((function, USER.get()))
        if getattr(self._local, "user", USER.get()) != USER.get():
            self.left_behind.append(self._local.user)
        self._local.user = USER.get()

    def token(self):
        self._note("token")
        return "t"

    async def async_token(self):
        self.seen.add(("token", USER.get()))
        return "t"

    def acquire(self):
        self._note("acquire")
        return True

    def load(self):
        self._note("load")
        return self._value

    def save(self, state):
        self._note("save")
        self._value = state

    def remove_state(self):
        self._note("remove_state")

    def release(self):
        self._note("release")


def every_function_saw(user):
    functions = "token", "acquire", "load", "save", "remove_state", "release"
    return {(function, user) for function in functions}


@pytest.mark.parametrize("token", ["token", "async_token"])
def test_callers_that_use_one_vault_in_turn_are_each_seen_as_themselves(served, token):
    app = App()

    def call(user):
        USER.set(user)
        app.seen.clear()
        vault.register("right", replace=True)
        vault.remove_state()
        return set(app.seen)

    with (
        open_vault(served, token=getattr(app, token), state_file=app) as vault,
        ThreadPoolExecutor(1) as thread,
    ):
        assert list(thread.map(call, USERS)) == [every_function_saw(user) for user in USERS]
    assert app.left_behind == []


@pytest.mark.parametrize("token", ["token", "async_token"])
async def test_tasks_that_share_connections_are_each_seen_as_themselves(served, token):
    local = threading.local()

    async def call(user):
        USER.set(user)
        app = App(local)
        account = shared.for_account(token=getattr(app, token), state_file=app)
        await account.status()
        await account.remove_state()
        return {seen for _, seen in app.seen}, app.left_behind

    async with open_vault(served, kind=AsyncVault) as shared:
        assert await asyncio.gather(*map(call, USERS)) == [({user}, []) for user in USERS]


def test_what_a_store_sets_lasts_until_its_release_and_does_not_reach_the_caller(served):
    class Store(App):
        def acquire(self):
            self.before = USER.set("the store")
            return True

        def release(self):
            super().release()
            USER.reset(self.before)
            super().release()

    store = Store()
    with open_vault(served, state_file=store) as vault:
        vault.status()
    assert {user for name, user in store.seen if name == "release"} == {"the store", "nobody"}
    assert USER.get() == "nobody"


def test_the_threads_that_report_the_progress_of_a_backup_see_their_caller():
    seen = set()
    before = USER.set("alice")
    run_all(range(8), lambda _: seen.add(USER.get()), 3)
    USER.reset(before)
    assert seen == {"alice"}
