"""The lines of an audit trail and their hash chain (audit.md, Format)."""

from __future__ import annotations

import hashlib
import json
from typing import TYPE_CHECKING, Final, get_args

import msgspec
from msgspec import Struct
from msgspec.structs import replace

from cluster.state_machine.outbox import Gap, HidingEvent, Kind
from node.monitoring.untrusted import cut
from quorumvault_engines.api import MOVED
from quorumvault_engines.text import timestamp

if TYPE_CHECKING:
    from collections.abc import Iterator

    from cluster.state_machine.outbox import AccountEvent, Asker, Position

FIRST_PREV: Final = "0" * 64
"""The `prev` of line 1."""
DIRECTORY_NODE: Final = 0
"""The `node` of lines in the trail of the cluster directory."""
MAX_TEXT: Final = 300
"""Characters of a text from outside that are recorded."""
RELEASED: Final = "key-released"
KINDS: Final = (
    *get_args(Kind),
    RELEASED,
    *("exhausted", "request", "result", "refused", "command", "started", "stopped"),
    *("certificate", "checkpoint", "gap", "pruned", "trail-lost"),
)
LOSSES: Final = ("gap", "trail-lost")
"""The kinds of line which say that a trail lacks events."""
_HASH_FIELD: Final = b',"hash":"%s"}'
_HASH_FIELD_BYTES: Final = len(_HASH_FIELD % FIRST_PREV.encode())

Details = dict[str, str | int | list[int]]


class Line(Struct, frozen=True, kw_only=True, omit_defaults=True):
    """One line. Readers ignore unknown fields and kinds; the hash covers them too."""

    seq: int = 0
    time: str = ""
    life: str = ""
    node: int = 0
    kind: str
    actor: str | None = None
    id: str | None = None
    tenant: str | None = None
    account: str | None = None
    record: str | None = None
    version: int | None = None
    guesses_remaining: int | None = None
    reason: str | None = None
    undo_until: str | None = None
    at: str | None = None
    shard: int | None = None
    after: int | None = None
    index: int | None = None
    position: int | None = None
    details: Details | None = None
    prev: str = ""
    hash: str = ""

    @property
    def place(self) -> Position:
        """Return the log index of this event or gap, and its position within that log entry."""
        return self.index or 0, self.position or 0

    @property
    def date(self) -> str:
        """When the event was proposed, or else when the line was written."""
        return self.at or self.time


decode_line = msgspec.json.Decoder(Line).decode


def parse_line(data: bytes) -> Line | None:
    """Decode a line from outside; None if it is not one."""
    try:
        line = decode_line(data)
    except (msgspec.DecodeError, UnicodeDecodeError, RecursionError):
        return None
    return line if line.seq > 0 else None


def encode_line(line: Line) -> tuple[bytes, str]:
    """Return the line as ASCII with its hash as the last field, and that hash."""
    line = replace(line, hash="")
    if line.record is None or not _is_plain(data := msgspec.json.encode(line)):
        data = json.dumps(msgspec.to_builtins(line), separators=(",", ":")).encode()
    start = data[:-1]
    digest = hashlib.sha256(start).hexdigest()
    return start + _HASH_FIELD % digest.encode(), digest


def _is_plain(data: bytes) -> bool:
    """Whether JSON from msgspec is printable ASCII, and so needs no further escaping.

    Otherwise it must be encoded with `json`, which is much slower.
    """
    return data.isascii() and b"\x7f" not in data


def hash_matches(data: bytes) -> bool:
    """Whether an encoded line ends with the hash of the bytes before."""
    digest = hashlib.sha256(data[:-_HASH_FIELD_BYTES]).hexdigest()
    return data.endswith(_HASH_FIELD % digest.encode())


def lines_of(event: AccountEvent | Gap, epoch: int, asker: Asker | None = None) -> Iterator[Line]:
    """Yield the audit lines for an account event, or for a gap where events are missing.

    Each gives one line, except that an account's last wrong guess is followed by a line of the kind
    `exhausted`.
    """
    entry = f"{epoch}-{event.shard}-{event.index}"
    line = Line(
        kind="gap",
        id=f"{entry}-{event.position}",
        shard=event.shard,
        index=event.index,
        position=event.position,
    )
    if isinstance(event, Gap):
        yield replace(line, after=event.after)
        return
    line = replace(
        line,
        kind=RELEASED if event.is_release else event.kind,
        tenant=event.owner.tenant if event.owner else None,
        account=event.owner.account.hex() if event.owner else None,
        record=event.record_id.hex(),
        version=event.version,
        guesses_remaining=None if event.moved else event.guesses_remaining,
        reason=MOVED if event.moved else None,
        at=timestamp(event.time_ms / 1000) if event.time_ms else None,
        details=asker and _describe(asker),
    )
    if isinstance(event, HidingEvent):
        line = replace(line, undo_until=timestamp(event.undo_until_ms / 1000))
    yield line
    if event.kind == "wrong-guess" and event.guesses_remaining == 0:
        position = event.position + 1
        yield replace(line, kind="exhausted", id=f"{entry}-{position}", position=position)


def _describe(asker: Asker) -> Details:
    details: Details = {"issuer": cut(asker.issuer, MAX_TEXT), "token_digest": asker.token_digest}
    if asker.auth_time is not None:
        details["signed_in"] = timestamp(asker.auth_time)
    return details | {"request_id": asker.request_id}
