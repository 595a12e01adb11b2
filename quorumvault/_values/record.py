"""The status of the account's record."""

from __future__ import annotations

from dataclasses import dataclass, field
from typing import TYPE_CHECKING, Final, Literal

if TYPE_CHECKING:
    from datetime import datetime

    from quorumvault_engines.api import Receipt

ERAS_PER_EPOCH: Final = 2**40
"""The number of eras in an epoch.

A restore adds a multiple of this to the era of every account, even of one without a record.
"""


@dataclass(frozen=True, slots=True)
class RecordStatus:
    """What the vault keeps for the account.

    Attributes:
        state: "exhausted" means that all guesses are used and the grace period is running.
        registration_id: the 32-byte id of the active registration.
        pending: the id of a registration that was never activated.
        era: the record's counter of new registrations, proofs, locks and deletions.
        guesses_remaining: 0 when exhausted or locked; None when there is nothing to guess.
        limit: the number of wrong guesses that destroy the key.
        receipt: says how recent the record is, so that the client can notice a rollback.
        mine: whether the active registration is the last one made with this state file. It is
            correct even after a crash in `register`, or a move to a new vault.
        restored: whether the vault was restored from a backup while this state file was in use. It
            is False again once the active registration changes.
        move: the progress of a move from a previous vault, which `recover` completes. With "due",
            the key is still in the old vault, and the other fields describe that record. With
            "unfinished", the old vault may still have a copy of the key. With "elsewhere", another
            device has moved the key.
        moved_from: the id of the registration in the old vault, if a login with this state file
            moved the key from there.
        unfinished_registration: whether the state file has an interrupted registration, which must
            be resumed or abandoned.
        abandoned_is_active: whether the registration that this device abandoned last has taken
            effect all the same. Its password and key are then the valid ones.
        record_id: the 32-byte id by which the vault's operator finds the account's history.
        deleted_at: when the key was deleted, if `undo_deletion` can still bring it back. Only a
            token that may undo gets this field and the next two; otherwise they are None.
        undo_until: until when that is possible.
        undone: whether an undo has brought the active key back.

    """

    state: Literal["none", "active", "exhausted", "locked"]
    registration_id: bytes | None
    pending: bytes | None
    era: int
    guesses_remaining: int | None
    limit: int
    receipt: Receipt
    mine: bool = False
    restored: bool = False
    move: Literal["due", "unfinished", "elsewhere"] | None = None
    moved_from: bytes | None = None
    unfinished_registration: bool = False
    abandoned_is_active: bool = False
    record_id: bytes | None = field(default=None, compare=False)
    deleted_at: datetime | None = None
    undo_until: datetime | None = None
    undone: bool | None = field(default=None, compare=False)


# A pickle of an earlier release lacks the newest fields, which then get their defaults. In
# Python 3.11.2, `dataclass` would replace a method of this name.
RecordStatus.__setstate__ = lambda self, state: self.__init__(*state)  # type: ignore[attr-defined]


def was_used(era: int) -> bool:
    """Whether a record with this era ever had a key, or was deleted."""
    return era % ERAS_PER_EPOCH > 0
