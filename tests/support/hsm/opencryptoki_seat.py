"""A program that provisions and uses a seat on opencryptoki. with-opencryptoki.sh runs it."""

from __future__ import annotations

import asyncio
import os
import sys
from dataclasses import replace
from itertools import pairwise
from pathlib import Path
from uuid import uuid4

import hsm
from hsm import stamps
from hsm.pin_change import change_pin
from hsm.provisioning import with_token
from tests.support.hsm.other_modules import run_python

FACTORY_SO_PIN = hsm.Pin("87654321")


def follow_another_process(settings: hsm.HsmSettings, token) -> None:
    assert stamps.read(token) == b"last"
    run_python(settings, "stamps.write(token, b'of another process')")
    assert stamps.read(token) == b"of another process"


async def main() -> None:
    settings = hsm.HsmSettings(Path(os.environ["OPENCRYPTOKI_MODULE"]), "seat-2", hsm.Pin("first"))
    hsm.init_token(settings.module, token_label="seat-2", so_pin=FACTORY_SO_PIN, pin=settings.pin)
    ceremony = hsm.run_ceremony(uuid4())
    seat = {"seat": 2, "cluster_id": ceremony.cluster_id, "check_values": ceremony.check_values}
    words = ceremony.shares[2][:3]
    hsm.provision(settings, package=ceremony.packages[2], words=words, enrolment=b"new", **seat)
    assert change_pin(settings, hsm.Pin("second"))
    settings = replace(settings, pin=hsm.Pin("second"))
    for found, written in pairwise([b"new", bytes(stamps.MAX_STAMP_BYTES), b"last"]):
        device = hsm.Hsm(settings, **seat)
        device.start()  # the start compares each key with its check value
        assert device.read_stamp() == found
        assert len(await device.subset_prfs(b"r" * 32)) == 6
        await device.write_stamp(written)
        device.close()
    with_token(settings, lambda token: follow_another_process(settings, token))
    sys.stdout.write(f"destroyed {hsm.destroy(settings)} objects\n")


asyncio.run(main())
