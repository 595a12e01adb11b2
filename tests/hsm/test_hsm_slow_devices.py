"""A slow device is spared and measured, and a call that does not return is named."""

from __future__ import annotations

import threading
from dataclasses import replace
from types import SimpleNamespace

import pytest

import hsm
from hsm import device, errors, pkcs11_thread
from hsm.pin_change import change_pin
from hsm.speed import describe_hmac
from tests.support.waiting import wait_until

pytestmark = pytest.mark.slow

COMMANDS = {
    "provision": lambda softhsm, settings: softhsm.provision(settings),
    "start": lambda softhsm, settings: softhsm.hsm(settings).start(),
    "change-pin": lambda _, settings: change_pin(settings, hsm.Pin("new-pin-5678")),
    "destroy": lambda _, settings: hsm.destroy(settings),
}
EVERY_COMMAND_CALLS = ["C_Initialize", "C_GetTokenInfo", "C_Login"]


@pytest.mark.parametrize(
    ("command", "function"),
    [
        *((command, function) for command in COMMANDS for function in EVERY_COMMAND_CALLS),
        ("provision", "C_CreateObject"),
        ("provision", "C_GenerateKey"),
        ("start", "C_Sign"),
        ("change-pin", "C_SetPIN"),
        ("destroy", "C_DestroyObject"),
    ],
)
def test_a_call_that_does_not_return_is_named(
    softhsm, blank, vendor, monkeypatch, command, function
):
    settings = blank("plain")
    if command != "provision":
        softhsm.provision(settings)
    thread = softhsm.module().thread
    report = thread.hanging_call
    with monkeypatch.context() as patch:
        patch.setattr(pkcs11_thread, "HUNG_S", 0.05)
        # On a busy machine, a call that does return may take longer than this limit too.
        patch.setattr(thread, "hanging_call", lambda limit: vendor["hang"] == 2 and report(limit))
        vendor.hang(function)
        with pytest.raises(errors.HsmError, match=f"call {function} has not returned"):
            COMMANDS[command](softhsm, settings)
    vendor.heal()
    thread.call(lambda: None)


def test_work_that_was_given_up_behind_a_hanging_call_never_runs(softhsm, monkeypatch):
    thread, hangs, ran = pkcs11_thread.Pkcs11Thread("test"), threading.Event(), []
    thread.post(lambda: thread.watch("C_Sign", hangs.wait))
    monkeypatch.setattr(pkcs11_thread, "HUNG_S", 0.05)
    with pytest.raises(errors.CallHangs):
        thread.call(lambda: ran.append(1))
    monkeypatch.undo()
    hangs.set()
    assert thread.call(lambda: ran) == []


def test_a_running_node_names_the_call_and_can_still_stop(softhsm, blank, vendor, monkeypatch):
    made = softhsm.start_on(blank("plain"))
    with monkeypatch.context() as patch:
        patch.setattr(device, "STUCK_S", 0.05)
        patch.setattr(pkcs11_thread, "HUNG_S", 0.05)
        vendor.hang("C_Sign")
        wait_until(lambda: vendor["hang"] == 2 and "call C_Sign has not returned" in made.reason)
        assert not made.healthy
        made.close()
    vendor.heal()
    softhsm.module().call(made._close)


@pytest.mark.parametrize("hmac_ms", [0.05, 5, 11, 12, 50, 99, 243, 1000])
def test_health_checks_take_a_tenth_of_the_time_and_reach_every_key(softhsm, monkeypatch, hmac_ms):
    now, checked = [0.0], []

    def check(number):
        now[0] += hmac_ms / 1000
        checked.append(number)

    checks = [lambda number=number: check(number) for number in range(10)]
    monkeypatch.setattr(device, "HEALTH_EVERY_S", 1.0)
    monkeypatch.setattr(device, "time", SimpleNamespace(monotonic=lambda: now[0]))
    monkeypatch.setattr(device, "health_checks", lambda *_: checks)
    made, token = softhsm.hsm(None), SimpleNamespace(module=SimpleNamespace(in_process=False))
    for _ in range(10):
        begun = now[0]
        pause_s = made._check_some(token, None)
        spent_s = now[0] - begun
        assert spent_s / (spent_s + pause_s) <= 0.1001
        assert spent_s <= 0.1001 + hmac_ms / 1000, "a login waits for at most one more call"
        assert pause_s == 1.0 or hmac_ms > 10
    assert set(checked) == set(range(10))
    assert len(checked) == 30 or hmac_ms >= 50, "a fast device gets three checks at a time"


def test_provision_says_how_many_logins_a_slow_device_serves(softhsm, blank, vendor):
    settings = replace(blank("plain"), stamp_storage="key-ids")
    vendor["sign_ms"] = 10
    assert softhsm.provision(settings).hmac_ms >= 10
    assert "about 0.4 logins a second" in describe_hmac(243)
    assert "about 2,500 logins a second" in describe_hmac(0.04)
