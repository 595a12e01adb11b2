"""The conditions of the specification that a search can leave out, to show that it can fail."""

from __future__ import annotations

from enum import Enum

from tools.guess_search.values import Value, epoch_of


class Guard(Enum):
    """A condition in the model. The value says what the condition ensures."""

    REGISTER_ERA = "a registration is stored only in its birth era"
    CHARGE_LIMIT = "the record lists at most `limit` attempts"
    PROOF_SIGNATURE = "the record verifies a proof"
    LATE_PROOF = "a late proof resets nothing"
    EXPIRE_FULL_LIST = "only an exhausted account is locked"
    HIDE_WITH_GUESSES = "an exhausted key is never hidden"
    UNDO_KEEPS_LIST = "an undo brings the list back"
    RESTORE_FILLS_HIDDEN = "a restore also fills the list of a hidden key"
    RESTORE_FILLS_LIST = "a restore fills the list with made-up attempts"
    RESTORE_LIFTS_ERA = "a restore lifts the era into the new epoch"
    RESTORE_DROPS_PENDING = "a restore drops the pending registration"

    LEDGER_LIMIT = "the ledger allows shares for at most `limit` attempts"
    LEDGER_SAME_REGISTRATION = "the ledger ignores an activation of its current registration"
    LEDGER_ID = "the ledger checks a registration's id"
    LEDGER_FLOOR = "the ledger refuses a registration below its floor"
    LEDGER_KEEPS_FLOOR = "the ledger keeps its floor when a registration ends"
    LEDGER_BIRTH_EPOCH = "the ledger refuses a registration of another epoch"
    LEDGER_CHARGE_ERA = "the ledger refuses a charge in an era that a proof has ended"
    LEDGER_NEWER_PROOF = "the ledger takes only a newer proof"
    LEDGER_SIGNATURE = "the ledger verifies a proof"
    LEDGER_PROOF_EPOCH = "the ledger refuses a proof of another epoch"
    LEDGER_KEEPS_HIDDEN = "the ledger keeps a hidden registration"
    LEDGER_IGNORES_UNDO = "an undo changes no row"
    SNAPSHOT_HIDDEN = "a snapshot treats a hidden registration like an active one"
    SNAPSHOT_PROOF = "the ledger takes the last proof of a snapshot"
    SNAPSHOT_PENDING = "a snapshot raises the floor only to the pending registration"

    MERGE_ID = "a merge checks the id in another seat's row"
    MERGE_FLOOR = "a merge checks the floor in another seat's row"
    MERGE_EPOCH = "a merge keeps a registration of another epoch only if all seats name it"
    MERGE_LATEST_IDS = "a merge keeps only the attempts since the latest proof"

    SHARE_CURRENT = "a share needs the ledger's current registration"
    SHARE_LISTED = "a share needs the attempt in the ledger"
    SHARE_OVERFULL = "a merged row with more than `limit` attempts allows no share"
    SHARE_DURABLE = "a share needs the attempt on the disk"


class Rules(Value, frozen=True):
    """The parameters of one life of the vault."""

    limit: int
    epoch: int = 0
    without: Guard | None = None

    def has(self, guard: Guard) -> bool:
        """Whether the model tests this condition."""
        return guard is not self.without

    def in_epoch(self, era: int) -> bool:
        """Whether the era belongs to this life."""
        return epoch_of(era) == self.epoch
