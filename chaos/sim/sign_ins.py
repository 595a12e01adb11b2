"""A model of the limit on a sign-in's guesses, which judges every charge of the agreed log.

It follows state-machine.md, Sign-ins, and shares no code with the state machine.
"""

from __future__ import annotations

from dataclasses import dataclass, field
from typing import TYPE_CHECKING

from cluster.state_machine.commands import Attributed, ChargeOutcome, OutcomeStatus
from cluster.state_machine.record import ExtendedRecord, HiddenRecord

if TYPE_CHECKING:
    from cluster.state_machine.commands import RecordCommand
    from cluster.state_machine.record import Record


@dataclass(slots=True)
class SignInModel:
    """Models which sign-ins have guessed at one account, and which of them are blocked.

    A sign-in is identified by its time, which is the claim `auth_time` of its tokens.
    """

    blocked: list[int] = field(default_factory=list)
    counted: list[int] = field(default_factory=list)

    @classmethod
    def restored(cls, record: Record) -> SignInModel:
        """Return the model of a record that a restore has brought back."""
        if not isinstance(record, ExtendedRecord | HiddenRecord):
            return cls()
        known = (record.hidden if isinstance(record, HiddenRecord) else record).sign_ins
        return cls([known.blocked_through], [known.latest] * known.guesses)

    def fits(self, record: Record) -> bool:
        """Whether the record blocks and counts the same sign-ins as the model."""

        def summary(model: SignInModel) -> tuple[int, int, int]:
            return max(model.blocked, default=0), max(model.counted, default=0), len(model.counted)

        return summary(self) == summary(self.restored(record))

    def begin_era(self, *, has_key: bool) -> None:
        """Begin a new era, after a proof, an activation, a lock, a final deletion or a purge."""
        self.counted = []
        if not has_key:
            self.blocked = []

    def charge(self, command: RecordCommand, outcome: ChargeOutcome) -> bool:
        """Apply a charge to the model, and return whether the vault's outcome was right."""
        if outcome.status not in (OutcomeStatus.DONE, OutcomeStatus.SIGN_IN_REQUIRED):
            return True
        done = outcome.status is OutcomeStatus.DONE
        if not isinstance(command, Attributed) or command.sign_in is None:
            self.blocked, self.counted = [], []
            return done
        is_last = outcome.guesses_remaining == (0 if done else 1)
        used_up = is_last or len(self.counted) >= command.sign_in.max_guesses
        earlier = self.blocked + self.counted if used_up else self.blocked
        if any(command.sign_in.auth_time <= each for each in earlier):
            return not done
        self.blocked = earlier
        self.counted = [*([] if used_up else self.counted), command.sign_in.auth_time]
        return done
