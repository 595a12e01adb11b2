"""A token survives a real power cut at each write of a change of its PIN, which logs in twice."""

from __future__ import annotations

import os
from contextlib import suppress
from dataclasses import replace
from itertools import pairwise

import pytest

from chaos.process.disk import NodeDisk, why_no_power_cut
from hsm import Pin, errors, login, stamps
from quorumvault_engines.durable_file import replace_file
from tests.hsm.conftest import ENROLMENT
from tests.support import forked, write_faults
from tests.support.sampling import strides

pytestmark = [
    pytest.mark.slow,
    pytest.mark.skipif(why_no_power_cut() is not None, reason=str(why_no_power_cut())),
]


@pytest.fixture
def disk(softhsm):
    made = NodeDisk(softhsm.root / "data", softhsm.root / "aside")
    yield made
    made.unmount()


@pytest.mark.parametrize("stride", strides(12))
@pytest.mark.parametrize("commits", [True, False], ids=["after a journal commit", "without one"])
def test_the_token_has_one_of_its_pins_and_the_new_one_if_the_command_ended(
    softhsm, disk, commits, stride
):
    settings = softhsm.ready()
    disk.mount_with_token(softhsm.tokens, for_power_cuts=True)
    old, new = softhsm.root / "old", softhsm.root / "new"

    def opens(pin):
        login._refused_pins.clear()
        with suppress(errors.PinWrong):
            return softhsm.on_token(replace(settings, pin=Pin(pin)), stamps.read) == ENROLMENT

    def change(point):
        new.write_text(os.urandom(8).hex())
        faults = write_faults.WriteFaults(softhsm.tokens)
        faults.begin(point, write_faults.kill)
        options = ("--module", settings.module, "--token-label", settings.token_label)
        pins = ("--pin-file", old, "--new-pin-file", new)
        words = faults.arguments(forked.PROGRAM, "hsm", "change-pin", *options, *pins)
        code = forked.run(words, module=write_faults.__name__).returncode
        assert faults.was_injected == (point is not None) == (code != 0)
        if commits:  # This makes a truncation durable, but not the data that was written after it.
            replace_file(disk.path / "other", b"")
        disk.cut_power()
        if opens(new.read_text()):
            new.replace(old)
        else:
            assert point is not None
            assert opens(old.read_text()), point
        return faults.points

    old.write_text(settings.pin.reveal())
    points = change(None)
    after_writes = [b for a, b in pairwise(points) if "token.object" in a.path]
    for point in after_writes[::stride] if stride > 1 else points:
        change(point)
