"""Several processes of a node use one token."""

from __future__ import annotations

import fcntl
import os
import subprocess
import sys
from collections import Counter
from dataclasses import replace
from functools import partial

import pytest

from tests.support.hsm.other_modules import P11KitServer

pytestmark = pytest.mark.slow

ROUNDS = 2


def share(softhsm, settings, pin, storage="auto"):
    (softhsm.root / "pin").write_text(pin)
    program = [sys.executable, "-m", "tests.support.hsm.token_sharers"]
    token = [settings.module, settings.token_label, settings.init_args, storage]
    printed = subprocess.check_output([*program, *token, softhsm.root, str(ROUNDS)], text=True)
    return Counter(printed.splitlines())


@pytest.mark.parametrize(
    ("name", "storage"),
    [
        ("softhsm", "data-object"),
        ("softhsm", "key-ids"),
        ("nss", "auto"),
        ("yubihsm", "auto"),
        pytest.param("kryoptic", "auto", marks=pytest.mark.gate),
    ],
)
def test_workers_log_in_and_write_their_stamps_at_the_same_time(softhsm, blank, name, storage):
    settings = blank(name)
    assert share(softhsm, settings, settings.pin.reveal(), storage) == {
        "login": 4 * ROUNDS,
        "ok": 4,
    }


def test_workers_share_a_token_behind_p11_kit(softhsm, monkeypatch):
    direct = softhsm.blank()
    server = P11KitServer(softhsm.root / "p11-kit", direct.token_label)
    monkeypatch.setenv("P11_KIT_SERVER_ADDRESS", server.address)
    with server:
        assert share(softhsm, replace(direct, module=server.client), direct.pin.reveal())["ok"] == 4


@pytest.mark.parametrize("name", ["softhsm", "softhsm with locked folders", "yubihsm"])
def test_all_workers_together_try_a_wrong_pin_once(softhsm, blank, request, name):
    settings = blank(name.split()[0])
    if "locked" in name:
        for folder in (softhsm.tokens, softhsm.root):
            descriptor = os.open(folder, os.O_RDONLY)
            request.addfinalizer(partial(os.close, descriptor))
            fcntl.flock(descriptor, fcntl.LOCK_EX)
    printed = share(softhsm, settings, "0002wrong-pin")
    assert printed.pop("login") == 1
    assert [count for line, count in printed.items() if "refused the PIN" in line] == [4]
