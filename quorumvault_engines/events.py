"""The events of a tenant's accounts, and their signatures (docs/apps/events.md).

Webhooks follow the symmetric scheme of Standard Webhooks (https://www.standardwebhooks.com).
"""

from __future__ import annotations

import base64
import hmac
from typing import Final

from msgspec import Struct

from quorumvault_engines.api import Bytes32  # noqa: TC001 - msgspec reads the annotations

MISSING: Final = "events.missing"
TEST: Final = "webhook.test"
SECRET_PREFIX: Final = "whsec_"  # noqa: S105 - not a secret
SECRET_BYTES: Final = range(24, 65)


class EventData(Struct, frozen=True, omit_defaults=True):
    """The tenant and account that an event concerns, and the event's details.

    A deletion that can be undone has `undo_until`, in RFC 3339.
    """

    tenant: str
    account: str | None = None
    guesses_remaining: int | None = None
    version: int | None = None
    reason: str | None = None
    undo_until: str | None = None


class Event(Struct, frozen=True):
    """One event; its id is the same at every node."""

    id: str
    type: str
    timestamp: str
    data: EventData


class Gap(Struct, frozen=True):
    """This node lacks the events of a shard between two log indexes."""

    shard: int
    after: int
    until: int


class EventsAnswer(Struct, frozen=True):
    """The events after a cursor, and the next cursor."""

    events: list[Event]
    cursor: str
    more: bool
    gaps: list[Gap]


class AccountKeyAnswer(Struct, frozen=True):
    """The key of the tenant's account hashes."""

    account_key: Bytes32


def parse_secret(text: str) -> bytes:
    """The key in a webhook secret; raises ValueError, which does not show the text."""
    encoded = text.strip().removeprefix(SECRET_PREFIX)
    try:
        key = base64.b64decode(encoded + "=" * (-len(encoded) % 4), validate=True)
    except ValueError:
        key = b""
    if len(key) not in SECRET_BYTES:
        raise ValueError(
            "a webhook secret is whsec_ and 24 to 64 bytes in base64; "
            "make one with: echo whsec_$(openssl rand -base64 32)"
        )
    return key


def signature(key: bytes, event_id: str, timestamp: int, body: bytes) -> str:
    """One entry of the header `webhook-signature`."""
    digest = hmac.digest(key, f"{event_id}.{timestamp}.".encode() + body, "sha256")
    return f"v1,{base64.b64encode(digest).decode()}"
