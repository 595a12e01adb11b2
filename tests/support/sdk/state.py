"""The fields of the client's state, for tests that read or edit one.

The core alone interprets the state in the product. These types are a second reader, which refuses
what release 0.10.0 refuses. `state_format.py` has the stored form.
"""

from __future__ import annotations

import hmac
from typing import Annotated, Final
from uuid import UUID

from msgspec import UNSET, Meta, Struct, UnsetType, field

from quorumvault.errors import Charged
from quorumvault_engines.api import Binary, Bytes32, Counter, Ke1, Ke2, Receipt

FORMAT: Final = 1
MAX_EARLIER_ATTEMPTS: Final = 30


class Pins(Struct, frozen=True, forbid_unknown_fields=True):
    """Values that must never change after they were first proven."""

    cluster_id: UUID | None = None
    opaque_public_key: Bytes32 | None = None
    record_id: Bytes32 | None = None


class Opened(Struct, frozen=True, forbid_unknown_fields=True):
    """A KE2 that opened, and the proof that was signed for it."""

    registration_id: Bytes32
    attempt_id: Bytes32
    era: int
    ke2: Ke2
    proof_body: Binary
    endpoints: tuple[Annotated[int, Meta(ge=0, le=255)], ...] = ()
    """The positions of the nodes whose answers were signed for this KE1, the latest last."""
    has_lapsed: bool = field(default=False, name="was_superseded")
    """Its typing has ended, so another proof may be signed (`typed_password.rs`)."""


class Try(Struct, frozen=True, forbid_unknown_fields=True):
    """An answer that has not opened, and the data center that has used its one try for it."""

    node: int
    seat: int | None
    era: int
    remaining: int
    verified: bool


class OpenAttempt(Struct, frozen=True, forbid_unknown_fields=True):
    """The attempt of one typed password, saved before it is first sent."""

    ke1: Ke1
    client_state: Binary
    charged: Charged
    opened: Opened | None = None
    tries: tuple[Try, ...] = ()
    used_at: Counter = 0
    """The Unix time of the last call of the typing that has the proof or the tries, if known."""


class OpenRegistration(Struct, frozen=True, forbid_unknown_fields=True):
    """The saved requests of a registration that may not be active yet."""

    registration_id: Bytes32
    content: Bytes32
    put_body: Binary
    activation_body: Binary
    seats: tuple[int, ...]
    verified: bool


class Unconfirmed(Struct, frozen=True, forbid_unknown_fields=True):
    """An active registration that too few data centers confirmed; `seats` started it."""

    registration_id: Bytes32
    seats: tuple[int, ...]


class Restore(Struct, frozen=True, forbid_unknown_fields=True):
    """The registration that was active when three data centers confirmed a restore of the vault."""

    registration_id: Bytes32 | None


class Move(Struct, frozen=True, forbid_unknown_fields=True):
    """How far the key has moved from the previous vault.

    Attributes:
        source: the registration there that this device moves or replaces.
        registration: the requests that a login has made for it; the next login repeats them.
        copy: the id of that registration in the current vault.
        done: this device has nothing left to do in the previous vault.
        source_era: the era there when the user asked for the state's open registration.

    """

    source: Bytes32 | None = None
    registration: OpenRegistration | None = None
    copy: Bytes32 | None = None
    done: bool = False
    source_era: Counter | UnsetType = UNSET


class State(Struct, frozen=True, forbid_unknown_fields=True):
    """What a client keeps between two calls."""

    format: int = FORMAT
    pins: Pins = Pins()
    receipt: Receipt | None = None
    registration: OpenRegistration | None = None
    attempt: OpenAttempt | None = None
    """The attempt of the password that was typed last."""
    unconfirmed: Unconfirmed | None = None
    registered: Bytes32 | None = None
    """The last registration that a call with this file completed."""
    recovered: Bytes32 | UnsetType = UNSET
    """`key_digest` of the last key that a call with this file has returned."""
    recovered_from: Bytes32 | UnsetType = UNSET
    """That key's registration, if another device made it, until two data centers have shown it."""
    sealed: Bytes32 | UnsetType = UNSET
    """`key_digest` of the key of the last registration that was sealed and not finished."""
    restore: Restore | UnsetType = UNSET
    previous: State | UnsetType = UNSET
    """The state for the previous vault."""
    move: Move | UnsetType = UNSET
    earlier_attempts: tuple[OpenAttempt, ...] = ()
    """The unfinished attempts of other passwords, the oldest first. Any may be the right one."""
    abandoned: Bytes32 | UnsetType = UNSET
    """The registration that was abandoned last. The vault may have activated it all the same."""
    abandoned_content: Bytes32 | UnsetType = UNSET
    """Its `content`, unless a release before 0.6.0 has abandoned it."""

    @property
    def attempts(self) -> tuple[OpenAttempt, ...]:
        """All unfinished attempts at this vault, the oldest first."""
        return (*self.earlier_attempts, *([] if self.attempt is None else [self.attempt]))

    def is_unconfirmed_key(self, key: bytes | None) -> bool:
        """Whether this key has come from a recovery that may have heard only one node."""
        source = self.recovered_from
        return bool(source and key and key_digest(source, key) == self.recovered)

    @property
    def cluster_id(self) -> UUID | None:
        """The vault that this state belongs to, if any has answered."""
        return self.pins.cluster_id or (self.receipt.cluster_id if self.receipt else None)

    @property
    def has_open_registration(self) -> bool:
        """Whether a registration that the user has asked for is unfinished, in either vault."""
        return any(each and each.registration for each in (self, self.previous))

    @property
    def has_open_attempt(self) -> bool:
        """Whether an attempt is unfinished, in either vault."""
        return any(each and each.attempts for each in (self, self.previous))


def key_digest(registration_id: bytes, backup_key: bytes) -> Bytes32:
    """Recognises a random key, and does not reveal it."""
    return Bytes32(hmac.digest(backup_key, b"quorumvault recovered" + registration_id, "sha256"))
