"""The history of a run: the requests of the clients, and the answers.

An operation has two events: `invoke` before the request is sent, then `ok` (done), `fail` (not
done, and never will be) or `info` (unknown). A client has one operation open at a time. The
checkers read nothing else from clients. A history can be saved as JSON lines.
"""

from __future__ import annotations

import hashlib
import time
from dataclasses import dataclass
from typing import TYPE_CHECKING, Any, Literal

import msgspec
from msgspec import Struct

from quorumvault_engines.encoding import b64u_decode

if TYPE_CHECKING:
    from collections.abc import Mapping
    from pathlib import Path

Op = Literal["register", "activate", "attempt", "prove", "observe", "delete", "undo"]
Phase = Literal["invoke", "ok", "fail", "info"]


class Seen(Struct, frozen=True, omit_defaults=True):
    """The receipt of an answer."""

    cluster_id: str
    shard: int
    index: int
    version: int
    restore_epoch: int


class Event(Struct, frozen=True, omit_defaults=True):
    """One step in a client's history: a request that is about to be sent, or its outcome.

    Fields whose values are not known are left out. Ids are in base64url, as in the API.
    """

    t_ns: int
    client: int
    node: int
    op: Op
    phase: Phase
    account: str
    registration_id: str = ""
    era: int | None = None
    attempt_id: str = ""
    charged: str = ""
    guesses_remaining: int | None = None
    state: str = ""
    receipt: Seen | None = None
    code: str = ""
    replayed: bool | None = None
    """For an answered attempt: whether it had been charged before."""
    pending: str | None = None
    """For `observe`: the pending registration; empty if there is none."""
    wrapped: str = ""
    """A hash that identifies the wrapped key which was registered, or which the vault returned."""
    forged: bool = False
    """For an invoke: the signature is wrong, so the request must fail."""
    activates: bool = False
    """For `register`: the request includes the activation."""
    final: bool = False
    """For `delete`: the request asks for a final deletion."""
    hidden: str | None = None
    """For `observe` with a token that may undo: the hidden registration; empty if there is none."""


ANSWER_FIELDS = (
    "registration_id", "era", "attempt_id", "guesses_remaining", "state", "replayed"
)  # fmt: skip


@dataclass(frozen=True)
class Reply:
    """The answer to one request; status 0 if there is none."""

    node: int
    status: int
    body: Mapping[str, Any]
    sent: bool
    """False if no connection was made."""

    @property
    def ok(self) -> bool:
        """True for a success."""
        return self.status == 200

    @property
    def code(self) -> str:
        """The problem's code; `unreachable` or `lost` without an answer."""
        if self.status == 0:
            return "lost" if self.sent else "unreachable"
        return str(self.body.get("code", ""))

    @property
    def charged(self) -> str:
        """Whether this request charged the attempt, as far as the client knows."""
        if self.status == 0:
            return "unknown" if self.sent else "no"
        return "" if self.ok else str(self.body.get("charged", ""))

    @property
    def retryable(self) -> bool:
        """Whether the same request may be sent again."""
        return self.status == 0 or bool(self.body.get("retryable", False))

    def phase(self, op: Op) -> Phase:
        """Return `ok` if the operation was done, `fail` if not, and `info` if that is unknown."""
        if self.ok:
            return "ok"
        if not self.sent or op == "observe":
            return "fail"
        if op == "attempt" and self.status:
            return "fail" if self.charged == "no" else "info"
        return "fail" if 400 <= self.status < 500 else "info"

    def facts(self, op: Op) -> dict[str, Any]:
        """Return the values from this reply that are stored in its event in the history."""
        body = self.body
        known: dict[str, Any] = {name: body[name] for name in ANSWER_FIELDS if name in body}
        known |= {"charged": self.charged, "code": self.code}
        if op == "observe" and self.ok:
            known["pending"] = (body["pending"] or {}).get("registration_id", "")
        if "undone" in body:
            known["hidden"] = body.get("deleted", {}).get("registration_id", "")
        if "wrapped_key" in body:
            known["wrapped"] = wrapped_name(b64u_decode(body["wrapped_key"]))
        if "receipt" in body:
            known["receipt"] = msgspec.convert(body["receipt"], Seen)
        return known


def wrapped_name(wrapped: bytes) -> str:
    """Return a short hash of a wrapped key, which stands for that key in the history."""
    return hashlib.sha256(wrapped).hexdigest()[:32]


class OperationHistory:
    """Events in order; `t_ns` is monotonic time."""

    def __init__(self) -> None:
        self.events: list[Event] = []

    def add(self, event: Event) -> None:
        """Append an event to the history."""
        self.events.append(event)

    @staticmethod
    def now_ns() -> int:
        """This machine's monotonic time."""
        return time.monotonic_ns()

    def write(self, path: Path) -> None:
        """Write all events as JSON lines."""
        encoder = msgspec.json.Encoder()
        path.write_bytes(b"".join(encoder.encode(event) + b"\n" for event in self.events))


def read(path: Path) -> list[Event]:
    """Read what `OperationHistory.write` wrote.

    Raises:
        msgspec.DecodeError: a line is no event.
    """
    decoder = msgspec.json.Decoder(Event)
    return [decoder.decode(line) for line in path.read_bytes().splitlines()]
