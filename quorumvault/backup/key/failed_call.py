"""Remembers a call that failed with its registration under way, to recognise the app's repeats.

Each registration has guesses of its own. If every repeat made one, a node that lets the calls fail
could go on guessing (I6). A killed call needs no note, because the user must then type again.

The note is a file of its own, because earlier versions refuse unknown fields in the profile.
"""

from __future__ import annotations

import contextlib
import time
from typing import TYPE_CHECKING, Final

import msgspec

from quorumvault import _files
from quorumvault._internal import LAPSE_AFTER_S
from quorumvault.backup.key.verifier import Verifier  # noqa: TC001 - msgspec reads annotations
from quorumvault_engines import durable_file

if TYPE_CHECKING:
    from pathlib import Path

MAX_NOTE_BYTES: Final = 4096


class FailedCall(msgspec.Struct, frozen=True):
    """What the call has tried to register.

    Attributes:
        change: the tag of its change in the profile.
        key_id: the id of the key, in hexadecimal.
        verifier: recognises the password, and names the registration.
        at_s: when the call or its last repeat was made (Unix time).

    """

    change: str
    key_id: str
    verifier: Verifier
    at_s: int = 0


class FailedCallFile:
    """The note in a profile's folder. Errors of the disk never hide the outcome of the call."""

    def __init__(self, folder: Path) -> None:
        self._path = folder / "failed-call.json"

    def load(self) -> FailedCall | None:
        """The call, unless it has lapsed."""
        with contextlib.suppress(OSError, ValueError):
            if text := _files.read_file(self._path, MAX_NOTE_BYTES):
                call = msgspec.json.decode(text, type=FailedCall)
                return call if time.time() - call.at_s < LAPSE_AFTER_S else None
        return None

    def save(self, call: FailedCall) -> None:
        """Store the call with the present time."""
        dated = msgspec.structs.replace(call, at_s=int(time.time()))
        with contextlib.suppress(OSError):
            _files.replace_file(self._path, msgspec.json.encode(dated))

    def remove(self) -> None:
        """Let the next call count as a new one."""
        with contextlib.suppress(OSError):
            if self._path.exists():
                durable_file.remove_file(self._path)
