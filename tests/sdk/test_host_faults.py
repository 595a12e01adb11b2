"""Rule I13 in the real SDK: its store, Argon2id, the token function and the network go wrong.

`test_right_password.py` sweeps the decisions of the flows. These tests are about the code that
performs the effects: its deadline, its cancellation, its lock, and the causes that it names.
"""

from __future__ import annotations

import asyncio
import contextlib
import errno
import itertools
import os
import subprocess
import sys
import threading

import pytest

from chaos.conformance.other_device import OtherDevice
from chaos.conformance.wire import Reply
from quorumvault import AsyncVault, errors
from quorumvault._io import runner, storage
from tests.support.sampling import strides
from tests.support.sdk.served_vault import (
    KEY,
    lose_attempts,
    open_vault,
    set_storage_time,
    skip_pauses,
)
from tests.support.waiting import wait_until

HANGING_CALL_S = 0.5
"""The time limit of a call that is going to hang. If it runs out earlier, that is a case too."""


class Device:
    """A `StateStore`, a token function and hooks, in whose effects one fault can be placed."""

    def __init__(self) -> None:
        self.value, self.lock = None, threading.Lock()
        self.performed, self.fault = [], None
        self.hangs, self.go_on = threading.Event(), threading.Event()

    def effect(self, kind, work):
        self.performed.append(kind)
        if self.fault is None or self.fault[0] != len(self.performed) - 1:
            return work()
        how, self.fault = self.fault[1], None
        if how == "fail" and kind != "release":
            raise {"stretch": MemoryError, "send": ConnectionError}.get(kind, OSError)
        if how in {"hang", "cancel"}:
            self.hangs.set()
            self.go_on.wait()
            return work()
        work()
        raise {"stretch": MemoryError, "send": ConnectionError}.get(kind, OSError)

    def acquire(self):
        def take():
            return self.lock.acquire(blocking=False)

        try:
            return self.effect("acquire", take)
        except OSError:  # a store that raises has not taken the lock
            with contextlib.suppress(RuntimeError):
                self.lock.release()
            raise

    def load(self):
        return self.effect("load", lambda: self.value)

    def save(self, state):
        assert self.lock.locked()
        self.effect("save", lambda: setattr(self, "value", state))

    def release(self):
        self.effect("release", self.lock.release)

    def token(self):
        return self.effect("token", lambda: "t")

    def interfere(self, call, answer):
        if call.step in {"vault", "record"}:  # their number depends on which node is faster
            return answer()
        if self.fault in {(len(self.performed), "hang"), (len(self.performed), "cancel")}:
            self.performed.append("send")
            self.hangs.set()
            reply, self.fault = answer(), None
            return Reply(reply.status, reply.body, delay_s=600)
        with contextlib.suppress(ConnectionError):
            return self.effect("send", answer)
        return None


@pytest.fixture
def device(served, monkeypatch):
    made = Device()
    served.vault.interfere = made.interfere

    def stretch(given):
        """Stands for Argon2id. An empty input only tests the device."""
        return given and made.effect("stretch", lambda: given)

    monkeypatch.setattr(runner, "core_stretch", stretch)
    skip_pauses(monkeypatch)
    yield made
    made.go_on.set()


def give_key(vault, guesses_left):
    other = OtherDevice(vault, hazmat_identity_ksf=True)
    other.register(b"right", KEY)
    if guesses_left < vault.limit:
        other.guess(vault.limit - guesses_left)
    return vault.active.registration_id


def client(served, device, **options):
    options["hazmat_identity_ksf"] = False  # the device has its own stand-in
    return open_vault(served, kind=AsyncVault, state_file=device, token=device.token, **options)


async def interrupted(served, device, call, fault):
    """The end of a call with this fault. It must come while the effect still hangs."""
    device.performed, device.fault = [], fault
    device.hangs.clear()
    device.go_on.clear()
    how = fault and fault[1]
    with pytest.MonkeyPatch.context() as patch:
        if how in {"hang", "cancel"}:
            set_storage_time(patch, HANGING_CALL_S)
        timeout_s = HANGING_CALL_S if how == "hang" else 60
        async with client(served, device, timeout_s=timeout_s) as phone:
            running = asyncio.ensure_future(
                phone.recover("right")
                if call == "recover"
                else phone.register("newer", KEY, replace=True)
            )
            if how == "cancel":
                await asyncio.to_thread(wait_until, lambda: device.hangs.is_set() or running.done())
                running.cancel()
            (end,) = await asyncio.gather(running, return_exceptions=True)
    device.fault = None
    device.go_on.set()
    await asyncio.to_thread(wait_until, lambda: not device.lock.locked())
    return end


@pytest.mark.slow
@pytest.mark.parametrize("stride", strides(13))
@pytest.mark.parametrize("guesses_left", [10, 2, 1])
@pytest.mark.parametrize("call", ["recover", "register"])
async def test_after_any_fault_of_the_host_the_right_password_returns_the_key(
    served, device, call, guesses_left, stride, record_property
):
    vault = served.vault
    give_key(vault, guesses_left)
    await interrupted(served, device, call, None)
    faults = itertools.product(
        range(len(device.performed)), ("fail", "fail late", "hang", "cancel")
    )
    cases = list(faults)[guesses_left % stride :: stride]
    for fault in cases:
        device.value, first = None, give_key(vault, guesses_left)
        before = set(vault.record.attempts)
        end = await interrupted(served, device, call, fault)
        counted = set(vault.record.attempts) - before
        assert not isinstance(end, errors.WrongPassword | errors.Tampered | MemoryError), fault
        assert not (counted and getattr(end, "charged", None) == "no"), fault
        async with client(served, device) as phone:
            # With one guess left and none of its own, the user has nothing to spare for a typo.
            if counted or len(vault.record.attempts) < vault.limit - 1:
                with pytest.raises((errors.WrongPassword, errors.Exhausted)):
                    await phone.recover("rigth")
            await phone.resume_registration()
            password = "right" if vault.active.registration_id == first else "newer"
            assert await phone.recover(password) == KEY, fault
    record_property("cases", len(cases))


@pytest.mark.slow
@pytest.mark.parametrize(
    ("kind", "error", "cause"),
    [
        ("token", errors.Unavailable, "token function did not finish"),
        ("stretch", errors.Unavailable, "Argon2id did not finish"),
        ("acquire", errors.StateFileError, "did not answer.*the state in Device"),
        ("load", errors.StateFileError, "did not answer.*the state in Device"),
        ("save", errors.StateFileError, "did not answer.*the state in Device"),
    ],
)
async def test_the_error_names_the_effect_that_hangs(
    served, device, monkeypatch, kind, error, cause
):
    """The deadline passes at the moment when the effect hangs, however busy the machine is."""
    give_key(served.vault, 10)
    await interrupted(served, device, "recover", None)
    device.value, device.performed, device.fault = None, [], (device.performed.index(kind), "hang")
    device.go_on.clear()
    loop = asyncio.get_running_loop()
    clock = loop.time
    async with client(served, device) as phone:
        running = asyncio.ensure_future(phone.recover("right"))
        await asyncio.to_thread(device.hangs.wait)
        monkeypatch.setattr(loop, "time", lambda: clock() + 100)  # after the SDK has set its timer
        with pytest.raises(error, match=cause):
            await running
    assert device.lock.locked() == (kind in {"load", "save"})  # a late write needs its lock
    device.go_on.set()
    await asyncio.to_thread(wait_until, lambda: "release" in device.performed)


WITHOUT_MEMORY = """
import resource, sys
from quorumvault import DeviceError, Vault
from quorumvault._io import runner

vault = Vault.from_connection(sys.argv[1], "alice", state_file=sys.argv[2])
vault.register("right")
used = int(open("/proc/self/statm").read().split()[5]) * resource.getpagesize()
stretch = runner.core_stretch
for each in (stretch, lambda given: given and stretch(given)):  # the second skips the check
    runner.core_stretch = each
    resource.setrlimit(resource.RLIMIT_DATA, (used + (48 << 20), -1))
    try:
        vault.recover("right")
    except DeviceError as error:
        resource.setrlimit(resource.RLIMIT_DATA, (-1, -1))
        print(error.charged, vault.status().guesses_remaining)
print(len(vault.recover("right")))
"""


@pytest.mark.slow
def test_a_process_without_memory_for_argon2id_spends_no_guess_and_blames_no_password(served):
    command = [
        sys.executable,
        "-c",
        WITHOUT_MEMORY,
        served.connection_file(),
        served.folder / "state",
    ]
    done = subprocess.run(command, capture_output=True, text=True, timeout=120, check=False)
    assert (done.stdout.split("\n"), done.stderr) == (["no 10", "yes 9", "32", ""], "")
    assert len({attempt for attempt, _, _ in served.vault.evaluated}) == 1


# ---------------------------------------------------------------- reasons, and removing the state


@pytest.mark.parametrize(
    ("raised", "reason"),
    [
        (OSError(errno.ENOSPC, "No space left on device"), "full"),
        (OSError(errno.EDQUOT, "Disk quota exceeded"), "full"),
        (errors.StateFileError("the key is lost", reason="damaged"), "damaged"),
        (PermissionError("the key store is locked"), "inaccessible"),
    ],
)
def test_a_failure_of_a_store_has_a_reason(served, raised, reason):
    class Failing(Device):
        def save(self, _):
            raise raised

    with open_vault(served, state_file=Failing()) as phone:
        with pytest.raises(errors.StateFileError) as caught:
            phone.recover("right")
        assert (caught.value.reason, caught.value.charged) == (reason, "no")


def test_the_state_of_another_vault_can_be_told_apart_and_removed(served):
    path = served.folder / "state"
    with open_vault(served, state_file=path) as phone:
        phone.register("right")
    with open_vault(served, state_file=path, opaque_public_key=os.urandom(32)) as phone:
        with pytest.raises(errors.StateFileError) as caught:
            phone.status()
        assert caught.value.reason == "other-vault"
        phone.remove_state()
    assert not path.exists()


def test_not_even_force_removes_a_state_that_is_in_use(served):
    store = Device()
    with open_vault(served, state_file=store) as phone:
        phone.register("right")
    with open_vault(served, state_file=store, timeout_s=0.1) as phone, store.lock:
        with pytest.raises(errors.StateFileError) as caught:
            phone.remove_state(force=True)
        assert caught.value.reason == "in-use"
    assert b'"registered":"' in store.value


def test_a_store_is_removed_by_its_own_method_or_else_emptied(served):
    class Removable(Device):
        def remove_state(self):
            self.value = None

    for store in (Device(), Removable()):
        with open_vault(served, state_file=store) as phone:
            phone.register("right", replace=True)
            phone.remove_state()
            assert (store.value is None) == isinstance(store, Removable)
            assert not phone.status().mine


@pytest.mark.parametrize("force", [False, True])
def test_without_a_state_file_the_process_keeps_the_attempts_until_they_are_removed(
    served, monkeypatch, force
):
    skip_pauses(monkeypatch)
    give_key(served.vault, 1)
    with open_vault(served) as phone:
        served.vault.interfere = lose_attempts
        with pytest.raises(errors.Unavailable):
            phone.recover("right")
        served.vault.interfere = None
        with contextlib.nullcontext() if force else pytest.raises(errors.Unfinished):
            phone.remove_state(force=force)
    with open_vault(served) as phone:
        with pytest.raises(errors.Exhausted):
            phone.recover("rigth")
        with pytest.raises(errors.Exhausted) if force else contextlib.nullcontext():
            assert phone.recover("right") == KEY


@pytest.mark.slow
def test_without_a_state_file_attempts_follow_the_registration(served, monkeypatch):
    def lose_answers(call, answer):
        reply = answer()
        return None if call.step == "attempt" else reply

    skip_pauses(monkeypatch)
    with open_vault(served) as phone:
        served.vault.interfere = lose_answers
        for password in ("rigth", "right"):
            give_key(served.vault, 1)
            with pytest.raises(errors.Unavailable):
                phone.recover(password)
        served.vault.interfere = None
        with open_vault(served) as other:
            assert other.recover("right") == KEY
        served.vault.interfere = lose_answers
        with pytest.raises(errors.Unavailable):
            phone.recover("right")
        served.vault.interfere = None
        phone.delete()
        phone.remove_state()


async def test_no_call_uses_a_store_while_an_abandoned_write_is_running(served, monkeypatch):
    class Reentrant(Device):
        """Like a lock of a database, which one connection can take twice."""

        def acquire(self):
            self.performed.append("acquire")
            return True

        def save(self, _):
            self.hangs.set()
            self.go_on.wait()

        def release(self):
            pass

    store = Reentrant()
    give_key(served.vault, 10)
    async with client(served, store) as phone:
        running = asyncio.ensure_future(phone.recover("right"))
        await asyncio.to_thread(store.hangs.wait)
        with monkeypatch.context() as patch:
            patch.setattr(storage, "UNLOCK_S", 0)
            running.cancel()
            await asyncio.wait([running])
        with pytest.raises(errors.StateFileError) as caught:
            await phone.status(timeout_s=0.1)
        assert (caught.value.reason, store.performed.count("acquire")) == ("in-use", 1)
        store.go_on.set()
        assert (await phone.status()).state == "active"
