"""Yubico's own library over a simulated device: searches, faults, and advice on the set-up."""

from __future__ import annotations

import subprocess
from contextlib import closing
from dataclasses import replace

import pytest
from typer.testing import CliRunner

import hsm
from hsm import errors, stamps
from hsm.provisioning import with_token
from quorumvault_cli.program import app
from tests.hsm.conftest import ENROLMENT
from tests.support.hsm.other_modules import SOFTHSM, run_python, yubico_libraries, yubihsm_token
from tests.support.hsm.yubihsm_device import MAX_SESSIONS, PASSWORD, PIN, Command, YubiHsm
from tests.support.waiting import wait_until

pytestmark = pytest.mark.slow


@pytest.fixture
def settings(yubihsm):
    return yubihsm_token(yubihsm)


def test_a_search_survives_an_object_that_vanishes_meanwhile(yubihsm, settings):
    """It runs in another process, because Yubico's library would crash it."""
    with_token(settings, lambda token: stamps.write(token, b"own"))
    vanished = set()

    def interfere(command, body):
        if command == Command.LIST_OBJECTS:
            yubihsm.put_opaque("of another process", b"value")
        elif command == Command.GET_OBJECT_INFO:
            asked = (body[2], int.from_bytes(body[:2]))
            if asked in yubihsm.objects and yubihsm.objects[asked].label == b"of another process":
                vanished.add(asked)
                del yubihsm.objects[asked]

    yubihsm.before = interfere
    work = "stamps.read(token) == b'own' and stamps.worker_objects(token) == []"
    assert run_python(settings, work) == "True"
    assert len(vanished) > 1


def test_a_stamp_that_another_process_wrote_since_the_login_is_read(settings):
    def read_after_the_other(token):
        stamps.write(token, b"old")
        run_python(settings, "stamps.write(token, b'new')")
        return stamps.read(token)

    assert with_token(settings, read_after_the_other) == b"new"


def test_a_stamp_in_a_data_object_of_an_older_library_is_found_and_replaced(yubihsm, settings):
    """Version 2.4.0 of Yubico's library accepts a private data object, and stores it like this."""
    with_token(settings, lambda token: stamps.write(token, b"older"))
    data_object = yubihsm.put_opaque("quorumvault/stamp", stamps.pack(7, b"newest"))
    assert with_token(settings, stamps.read) == b"newest"
    with_token(settings, lambda token: stamps.write(token, b"next"))
    assert with_token(settings, stamps.read) == b"next"
    assert data_object not in yubihsm.objects


def test_a_node_uses_the_device_again_after_it_was_unplugged(softhsm, yubihsm, settings):
    made = softhsm.start_on(settings)
    yubihsm.unplug()
    wait_until(lambda: not made.healthy)
    yubihsm.is_plugged = True
    wait_until(lambda: made.healthy)
    assert made.read_stamp() == ENROLMENT


def test_logins_give_their_sessions_back_and_a_lack_of_sessions_is_no_wrong_pin(yubihsm, settings):
    for _ in range(MAX_SESSIONS + 1):
        assert not with_token(settings, stamps.exists)
    yubihsm.session_limit = 0
    with pytest.raises(errors.HsmUnavailable, match="C_Login answered CKR_SESSION_COUNT"):
        with_token(settings, stamps.exists)
    yubihsm.session_limit = 1
    assert not with_token(settings, stamps.exists)


@pytest.mark.parametrize(
    ("pin", "kind", "words", "logins"),
    [
        (PASSWORD, errors.PinWrong, "four hexadecimal digits, followed by", 0),
        (f"long-{PASSWORD}", errors.PinWrong, "four hexadecimal digits, followed by", 0),
        (f"{PIN}-wrong", errors.PinWrong, "refused the PIN; it was tried once", 1),
        (f"0007{PASSWORD}", errors.HsmRefused, "key that this YubiHSM does not have", 2),
    ],
)
def test_each_mistake_in_the_pin_gets_its_own_advice(yubihsm, settings, pin, kind, words, logins):
    for _ in range(2):
        with pytest.raises(kind, match=words) as caught:
            with_token(replace(settings, pin=hsm.Pin(pin)), stamps.exists)
        assert PASSWORD not in str(caught.value)
    assert yubihsm.logins == logins


@pytest.fixture
def second():
    with closing(YubiHsm(serial=7654321)) as made:
        yield made


def test_one_of_two_devices_is_chosen_by_its_serial_number(softhsm, yubihsm, second):
    both = yubihsm_token(yubihsm, second)
    with pytest.raises(errors.TokenAmbiguous, match=r"'01234567', '07654321'.*--token-serial"):
        softhsm.provision(both)
    with pytest.raises(errors.TokenMissing, match=r"'42'.*'01234567', '07654321'.*token_serial"):
        softhsm.provision(replace(both, token_serial="42"))
    softhsm.provision(replace(both, token_serial="7654321"))
    (softhsm.root / "pin").write_text(PIN)
    options = [f"--module={both.module}", "--token-label=YubiHSM", f"--init-args={both.init_args}"]
    options += [f"--pin-file={softhsm.root}/pin", "--token-serial=07654321"]
    result = CliRunner().invoke(app, ["hsm", "destroy", "--yes", *options])
    assert "10 objects destroyed" in result.stderr
    assert (second.labels(), yubihsm.logins) == ([], 0)


def library_that_links(module, folder):
    path = folder / "libouter.so"
    subprocess.run(["cc", "-shared", "-o", path, "-Wl,--no-as-needed", module], check=True)  # noqa: S607
    return path


def test_a_library_that_only_links_a_module_is_named_but_still_works(softhsm):
    """Yubico's transport library is one. It links p11-kit, which would load every module here."""
    settings = replace(softhsm.ready(), module=library_that_links(SOFTHSM, softhsm.root))
    assert with_token(settings, stamps.read) == ENROLMENT
    with pytest.raises(errors.TokenMissing, match=r"no PKCS#11 module, but only links .*softhsm"):
        with_token(replace(settings, token_label="YubiHSM"), stamps.read)
    with pytest.raises(errors.TokenMissing, match=r"check hsm\.token_label"):
        with_token(replace(settings, token_label="YubiHSM", module=SOFTHSM), stamps.read)


def test_yubicos_other_library_is_not_taken_for_the_module(settings):
    with pytest.raises(errors.ModuleMissing, match="name the vendor's PKCS#11 module"):
        with_token(replace(settings, module=yubico_libraries() / "libyubihsm.so.2"), stamps.read)
