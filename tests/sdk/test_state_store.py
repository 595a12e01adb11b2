"""The state in an application's own storage, tried with the example of a database row."""

from __future__ import annotations

import asyncio
import runpy
import threading
from concurrent.futures import ThreadPoolExecutor

import pytest

from quorumvault import AsyncVault, Vault, errors
from tests.support import ROOT
from tests.support.sdk.served_vault import KEY, lose_attempts, open_vault

StateRow = runpy.run_path(str(ROOT / "docs/examples/state_in_database.py"))["StateRow"]


@pytest.fixture
def row(tmp_path):
    return lambda kind=StateRow: kind(str(tmp_path / "states.db"), "alice")


@pytest.fixture
def server(served, row):
    with open_vault(served, kind=Vault) as vault:
        vault.for_account(token="t", state_file=row()).register("right", KEY)
        yield lambda store: vault.for_account(token="t", state_file=store)


def test_another_object_continues_the_guess_that_is_in_the_row(served, server, row):
    served.vault.interfere = lose_attempts
    for _ in range(2):
        with pytest.raises(errors.Unavailable, match="not counted twice"):
            server(row()).recover("right")
    assert len(served.vault.record.attempts) == 1
    served.vault.interfere = None
    assert server(row()).recover("right") == KEY
    assert server(row()).status().mine


def test_calls_with_one_row_wait_for_each_other(served, server, row):
    with ThreadPoolExecutor(4) as threads:
        keys = list(threads.map(lambda _: server(row()).recover("right"), range(4)))
    assert (keys, served.vault.record.attempts) == ([KEY] * 4, ())


def test_a_lease_is_exclusive_and_its_former_holder_cannot_write(server, row, monkeypatch):
    slow, other = row(), row()
    assert slow.acquire()
    with pytest.raises(errors.StateFileError, match=r"is in use.*StateRow"):
        server(other).status(timeout_s=0.1)
    slow.release()
    monkeypatch.setitem(StateRow.acquire.__globals__, "LEASE_S", -1)
    assert slow.acquire()
    assert other.acquire()
    with pytest.raises(TimeoutError):
        slow.save(b"late")
    assert server(row()).recover("right") == KEY


@pytest.mark.parametrize("method", ["acquire", "load", "save"])
def test_a_store_that_fails_costs_no_guess_and_no_key(served, server, row, method):
    def fail(*_):
        raise RuntimeError("a secret value")

    broken = server(row(type("Broken", (StateRow,), {method: fail})))
    for call in (broken.recover, lambda password: broken.register(password, replace=True)):
        with pytest.raises(errors.StateFileError, match="Broken: RuntimeError") as caught:
            call("wrong")
        assert (caught.value.charged, served.vault.record.attempts) == ("no", ())
        assert "secret" not in str(caught.value)
    assert server(row()).recover("right") == KEY


def test_a_failed_release_does_not_hide_the_key(server, row, caplog):
    broken = row(type("Broken", (StateRow,), {"release": lambda _: 1 / 0}))
    assert server(broken).recover("right") == KEY
    assert "cannot unlock" in caplog.text


async def test_a_call_that_is_cancelled_while_it_takes_the_lock_releases_it(served, row):
    loop, cancelled = asyncio.get_running_loop(), threading.Event()

    class Slow(StateRow):
        def acquire(self):
            loop.call_soon_threadsafe(lambda: (call.cancel(), cancelled.set()))
            assert cancelled.wait(10)  # the event loop is not blocked
            return super().acquire()

    async with open_vault(served, kind=AsyncVault, state_file=row(Slow)) as vault:
        call = asyncio.create_task(vault.status())
        await asyncio.wait([call])
    assert call.cancelled()
    assert row().acquire()


@pytest.mark.parametrize("overtaken", [False, True])
async def test_a_call_that_is_cancelled_during_the_release_costs_no_second_guess(
    served, server, row, overtaken
):
    loop, cancelled = asyncio.get_running_loop(), threading.Event()

    class Slow(StateRow):
        def release(self):
            super().release()
            if not cancelled.is_set():
                if overtaken:
                    other = row()
                    assert other.acquire()
                    other.save(b'{"format":1}')
                    other.release()
                loop.call_soon_threadsafe(lambda: (call.cancel(), cancelled.set()))
                assert cancelled.wait(10)

    async with open_vault(served, kind=AsyncVault, state_file=row(Slow)) as vault:
        call = asyncio.create_task(vault.recover("wrong"))
        await asyncio.wait([call])
    assert call.cancelled()
    if overtaken:
        assert row().load() == b'{"format":1}'
    else:
        with pytest.raises(errors.WrongPassword):
            server(row()).recover("wrong")
    assert len(served.vault.record.attempts) == 1


def test_a_store_with_async_methods_is_refused(served, row):
    async def save(*_):
        """It would never be awaited."""

    with pytest.raises(TypeError, match=r"state_file.*not async"):
        open_vault(served, state_file=row(type("Async", (StateRow,), {"save": save})))


@pytest.mark.parametrize("place", ["file", "store", "memory"])
def test_a_token_of_another_account_is_named_as_a_cause_together_with_the_state(
    served, row, tmp_path, place
):
    state_file, name = {
        "file": (tmp_path / "alice.json", f"the state file {tmp_path / 'alice.json'}"),
        "store": (row(), "the state in StateRow"),
        "memory": (None, "the state in memory"),
    }[place]
    with open_vault(served, state_file=state_file) as vault:
        vault.register("right", KEY)
        served.vault.record_id = b"\x01" * 32
        with pytest.raises(errors.Tampered) as caught:
            vault.status()
    assert "the state belongs to another account, or the token does" in str(caught.value)
    assert str(caught.value).endswith(f"The call has used {name}")
