"""Neither a wrong PIN nor a change of the PIN locks the token's user."""

from __future__ import annotations

from dataclasses import replace

import pytest
from typer.testing import CliRunner

from hsm import Pin, errors, login
from hsm.pin_change import change_pin
from hsm.settings import PinSource
from quorumvault_cli.program import app
from quorumvault_engines.durable_file import replace_file
from tests.support.hsm.other_modules import BUSY, DEVICE_ERROR
from tests.support.waiting import wait_until

pytestmark = pytest.mark.slow

NEW = "new-pin-5678"


def log_in(softhsm, settings):
    softhsm.on_token(settings, lambda _: None)


def with_pin_file(softhsm, settings, pin):
    source = PinSource(softhsm.root / "pin", softhsm.root / "pin-refused", records_refusal=True)
    replace_file(source.file, pin.encode())
    return replace(settings, pin_source=source)


def test_the_last_pin_try_before_a_lockout_is_never_used(softhsm, blank, vendor):
    settings = blank("cloudhsm")
    for number in range(7):
        with pytest.raises(errors.PinWrong if number < 4 else errors.PinFinalTry):
            log_in(softhsm, replace(settings, pin=Pin(f"wrong-{number}")))
    assert vendor["logins"] == 4


def test_restarts_with_a_wrong_pin_file_cost_one_try(softhsm, blank, vendor):
    settings = blank("cloudhsm")
    for _ in range(3):
        settings = with_pin_file(softhsm, settings, "wrong-pin")  # a new pod gets a new file
        login._refused_pins.clear()  # as in a new process
        with pytest.raises(errors.PinWrong):
            log_in(softhsm, settings)
    assert vendor["logins"] == 1
    assert b"wrong-pin" not in settings.pin_source.refusal_file.read_bytes()
    log_in(softhsm, with_pin_file(softhsm, settings, settings.pin.reveal()))
    assert not settings.pin_source.refusal_file.exists()


def test_going_back_to_an_earlier_wrong_pin_costs_no_try(softhsm, blank, vendor):
    settings = blank("cloudhsm")
    for pin in ("wrong-pin", "other-wrong-pin") * 2:  # as when a release is rolled back
        login._refused_pins.clear()
        with pytest.raises(errors.PinWrong):
            log_in(softhsm, with_pin_file(softhsm, settings, pin))
    assert vendor["logins"] == 2


def test_a_pin_try_that_the_token_counted_is_not_repeated_whatever_the_error(
    softhsm, blank, vendor
):
    settings = replace(blank("plain"), pin=Pin("wrong-pin"))
    vendor.fail("C_Login", BUSY, 2, late=True)
    for _ in range(2):
        with pytest.raises(errors.PinWrong):
            log_in(softhsm, settings)
    assert vendor["logins"] == 1


def test_a_running_node_tries_its_old_pin_once_and_then_reads_its_pin_file(softhsm, blank, vendor):
    settings = blank("plain")
    made = softhsm.start_on(with_pin_file(softhsm, settings, settings.pin.reveal()))
    change_pin(settings, Pin(NEW))
    vendor.fail("C_Sign", DEVICE_ERROR)
    wait_until(lambda: "refused the PIN" in made.reason)
    made._module.call(made._reopen)
    assert vendor["wrong_pins"] == 1
    with_pin_file(softhsm, settings, NEW)
    wait_until(lambda: made.healthy)


@pytest.mark.parametrize("name", ["softhsm", "nss"])
def test_the_command_changes_the_pin_and_can_be_repeated(softhsm, blank, name):
    settings = blank(name)
    softhsm.provision(settings)
    (softhsm.root / "old").write_text(settings.pin.reveal())
    (softhsm.root / "new").write_text(f"\ufeff{NEW}\r\n")
    arguments = [
        "change-pin", "--module", str(settings.module), "--token-label", settings.token_label,
        "--pin-file", f"{softhsm.root}/old", "--new-pin-file", f"{softhsm.root}/new",
        "--init-args", settings.init_args,
    ]  # fmt: skip
    for word in ("now", "already"):
        result = CliRunner().invoke(app, ["hsm", *arguments], catch_exceptions=False)
        assert f"{word} has the new PIN" in result.stderr
    softhsm.hsm(replace(settings, pin=Pin(NEW))).start()


@pytest.mark.parametrize(
    ("code", "step"), [(0xA1, "allowed length"), (0xA2, "allowed length"), (0x7, "form of the PIN")]
)
def test_a_pin_of_the_wrong_form_gets_its_own_advice(softhsm, blank, vendor, code, step):
    settings = blank("plain")
    vendor.fail("C_Login", code)
    with pytest.raises(errors.HsmError, match=step):
        log_in(softhsm, settings)


@pytest.mark.parametrize("took_effect", [False, True])
def test_repeating_an_interrupted_pin_change_completes_it(blank, vendor, took_effect):
    settings = blank("plain")
    vendor.fail("C_SetPIN", BUSY, late=took_effect)
    with pytest.raises(errors.PinChangeUnconfirmed, match="keep both files"):
        change_pin(settings, Pin(NEW))
    assert change_pin(settings, Pin(NEW)) is not took_effect
    assert vendor["wrong_pins"] == 0


@pytest.mark.parametrize(
    ("name", "pin", "step"), [("softhsm", "1", "choose a PIN"), ("yubihsm", NEW, "vendor's tool")]
)
def test_a_refused_change_keeps_the_old_pin(softhsm, blank, name, pin, step):
    settings = blank(name)
    with pytest.raises(errors.HsmRefused, match=step):
        change_pin(settings, Pin(pin))
    log_in(softhsm, settings)
