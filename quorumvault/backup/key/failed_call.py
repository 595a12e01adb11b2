"""Remembers a call that failed during its registration, to recognise when the app repeats it.

Each registration allows new guesses. If every repetition made a new registration, a malicious node
could make the calls fail and keep guessing (I6). A killed call needs no such note, because the user
must then type the password again.

The note is a separate file, because earlier versions refuse unknown fields in the profile.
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
    """Describes the key and password that a failed call tried to register in the vault.

    Attributes:
        change: the kind of key change, by the name under which the profile stores it.
        key_id: the id of the key, in hexadecimal.
        verifier: recognises the password, and names the registration.
        at_s: when the call or its last repeat was made (Unix time).
    """

    change: str
    key_id: str
    verifier: Verifier
    at_s: int = 0


class FailedCallFile:
    """The file `failed-call.json` in a profile, which remembers a failed registration.

    Errors of the disk are ignored, so that they never hide the outcome of the app's call.
    """

    def __init__(self, folder: Path) -> None:
        self._path = folder / "failed-call.json"

    def load(self) -> FailedCall | None:
        """Return the saved call, or None if there is none or it is too old."""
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
        """Delete the file, so that the next call does not count as a repetition."""
        with contextlib.suppress(OSError):
            if self._path.exists():
                durable_file.remove_file(self._path)
