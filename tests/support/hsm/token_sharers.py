"""A program that forks four workers, which log in to one token and write their stamps at once.

Each prints `login` for a try of the PIN, and at its end `ok` or its error.
"""

from __future__ import annotations

import os
import sys
from functools import partial
from pathlib import Path

from hsm import HsmError, login, softhsm_header, stamps
from hsm.provisioning import with_token
from hsm.settings import HsmSettings, Pin, PinSource

WORKERS = 4


def write_stamps(token, label: str) -> None:
    for number in range(3):
        data = label.encode() + bytes([number]) * 200
        stamps.write(token, data, label)
        assert stamps.read(token, label) == data


def main(module: str, label: str, init_args: str, storage: str, folder: str, rounds: str) -> None:
    source = PinSource(Path(folder, "pin"), Path(folder, "pin-refused"), records_refusal=True)
    settings = HsmSettings(
        Path(module), label, Pin("unused"), init_args, stamp_storage=storage, pin_source=source
    )
    softhsm_header.DIRECTORY_WAIT_S = 0.2
    try_pin = login._try_pin
    login._try_pin = lambda *args: os.write(1, b"login\n") and try_pin(*args)
    for index in range(WORKERS):
        if os.fork() == 0:
            work, result = partial(write_stamps, label=stamps.label_of(index, WORKERS)), "ok"
            try:
                for _ in range(int(rounds)):
                    with_token(settings, work)
            except HsmError as error:
                result = str(error)
            os.write(1, f"{result}\n".encode())
            os._exit(0)
    for _ in range(WORKERS):
        os.wait()


main(*sys.argv[1:])
