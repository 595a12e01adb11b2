"""The witness file, a log for tests of each share given or refused and each combined evaluation.

A line is written before the share leaves the node, so that a checker can count what was really
evaluated (I1, I5): an attempt is evaluated when three distinct seats gave shares. Each line is one
write(2) to an append-only file, so it survives a crash of the process. It has only hashes and ids,
no account and no element (I11). The file is optional.
"""

from __future__ import annotations

import hashlib
import os
import time
from typing import TYPE_CHECKING, Literal

import msgspec
from msgspec import Struct

if TYPE_CHECKING:
    from collections.abc import Sequence
    from pathlib import Path

Kind = Literal["attempt", "registration", "evaluation"]
Result = Literal["given", "refused", "combined"]


class Line(Struct, frozen=True):
    """One entry of the witness file, a log for tests: a share given or refused, or an evaluation.

    Ids and hashes are lower-case hex, or empty.
    """

    t_ns: int
    node: int
    seat: int
    kind: Kind
    record_id: str
    registration_id: str
    era: int
    attempt_id: str
    result: Result
    reason: str
    element_sha256: str
    """SHA-256 of the share, or of the combined evaluation."""
    seats: tuple[int, ...]
    """The seats whose shares were combined; for a share, this node's seat."""


class WitnessFile:
    """Appends lines to `path`; does nothing if that is None.

    Raises:
        OSError: the file cannot be opened, or a line cannot be written: then no share is given.

    """

    def __init__(self, path: Path | None, node: int, seat: int) -> None:
        self._node = node
        self._seat = seat
        self._encoder = msgspec.json.Encoder()
        flags = os.O_WRONLY | os.O_CREAT | os.O_APPEND | os.O_CLOEXEC
        self._file = None if path is None else os.open(path, flags, 0o600)

    def write(
        self,
        kind: Kind,
        result: Result,
        *,
        record_id: bytes,
        era: int,
        registration_id: bytes = b"",
        attempt_id: bytes = b"",
        reason: str = "",
        element: bytes = b"",
        seats: Sequence[int] = (),
    ) -> None:
        """Append an entry about a share or a combined evaluation, if there is a witness file."""
        if self._file is None:
            return
        line = Line(
            t_ns=time.time_ns(),
            node=self._node,
            seat=self._seat,
            kind=kind,
            record_id=record_id.hex(),
            registration_id=registration_id.hex(),
            era=era,
            attempt_id=attempt_id.hex(),
            result=result,
            reason=reason,
            element_sha256=hashlib.sha256(element).hexdigest() if element else "",
            seats=tuple(seats) or (self._seat,),
        )
        os.write(self._file, self._encoder.encode(line) + b"\n")

    def close(self) -> None:
        """Close the file."""
        if self._file is not None:
            os.close(self._file)
            self._file = None
