"""Checks every share that a node gives (I1-I3).

A node may give a share under three conditions. It has applied the log entry that charged the
attempt for this registration and era. The attempt is in its ledger on disk. And it has not locked
the registration.

In one era of a registration, a seat gives shares for at most `limit` attempts, and at most `limit`
attempts get the shares of three seats. A further era needs a proof. The first era after a restore
has the restore's lower limit. An era that an undo has begun counts as part of the one before the
deletion.
"""

from __future__ import annotations

from collections import defaultdict
from typing import TYPE_CHECKING

from chaos.sim.reference import LoggedCharge
from chaos.witness import WitnessedAttempt
from cluster.state_machine.ledger import decode_row

if TYPE_CHECKING:
    from collections.abc import Callable

    from chaos.sim.reference import Reference
    from chaos.sim.worker import SimWorker
    from cluster.api import Give
    from cluster.types import AttemptId, RecordId, RegistrationId

THRESHOLD = 3


class ShareLog:
    """Records every share that the nodes give in a run, and checks that each was allowed."""

    def __init__(self, reference: Reference, limit: int, broken: Callable[[str], None]) -> None:
        self._reference = reference
        self._limit = limit
        self._report_violation = broken
        self._seats: dict[tuple[RegistrationId, int, AttemptId], set[int]] = defaultdict(set)
        self._by_seat: dict[tuple[RegistrationId, int, int], set[AttemptId]] = defaultdict(set)
        self._evaluated: dict[tuple[RegistrationId, int], set[AttemptId]] = defaultdict(set)
        self._eras: dict[RegistrationId, set[int]] = defaultdict(set)
        self._proven: dict[RegistrationId, set[int]] = defaultdict(set)
        self._combined: dict[tuple[bytes, AttemptId], bytes] = {}
        self.given: dict[tuple[WitnessedAttempt, int], None] = {}
        """The (attempt, seat) of every share that was given, in order."""
        self.evaluations = 0
        self.restored: dict[tuple[bytes, int], int] = {}
        """The reduced limit of guesses for each (registration, era) that a restore brought back."""

    def record_proof(self, registration: RegistrationId, era: int) -> None:
        """Record that the owner has signed a proof in this era, so one more era may follow."""
        self._proven[registration].add(era)

    def count(self, seat: int, attempt: AttemptId, verdict: Give) -> None:
        """Count a share that a seat's HSM has computed."""
        registration, era = verdict.registration_id, verdict.era
        self.given[WitnessedAttempt(registration.hex(), era, attempt.hex()), seat] = None
        list_era = self._reference.keys.list_eras.get((registration, era), era)
        seats = self._seats[registration, list_era, attempt]
        if seat not in seats:
            seats.add(seat)
            self._check_limits(registration, list_era, attempt, seat)

    def check_evaluation(self, registration: bytes, attempt: AttemptId, evaluation: bytes) -> None:
        """Check that all nodes which combine an attempt's shares get the same element (I5)."""
        if self._combined.setdefault((registration, attempt), evaluation) != evaluation:
            self._report_violation(
                f"two-evaluations: attempt {attempt.hex()[:8]} has two different results"
            )

    def check(
        self, worker: SimWorker, record_id: RecordId, attempt: AttemptId, verdict: Give
    ) -> None:
        """Check that the node may give this share now."""
        share = LoggedCharge(record_id, attempt, verdict.registration_id, verdict.era)
        name = f"attempt {share.attempt_id.hex()[:8]} in era {share.era}"
        where = self._reference.charged.get(share)
        if where is None:
            self._report_violation(
                f"share-without-charge: node {worker.id}, {name}: no log charged it"
            )
            return
        applied = worker.running._core.groups[where[0]].applied  # noqa: SLF001
        if applied < where[1]:
            self._report_violation(
                f"share-before-charge: node {worker.id}, {name}: charged at {where[1]}, applied"
                f" here is {applied}"
            )
        key = worker.store.ledger_key(share.record_id, worker.slot.total_shards)
        stored = worker.store.get("ledger", key)
        if stored is None or share.attempt_id not in decode_row(stored).ids:
            self._report_violation(
                f"share-before-ledger: node {worker.id}, {name}: not in its ledger on disk"
            )
        locked = self._reference.expired.get(share.registration_id)
        if locked is not None and applied >= locked[1]:
            self._report_violation(
                f"share-after-lock: node {worker.id}, {name}: locked at {locked[1]}"
            )

    def _check_limits(
        self, registration: RegistrationId, era: int, attempt: AttemptId, seat: int
    ) -> None:
        name = f"registration {registration.hex()[:8]} in era {era}"
        limit = self.restored.get((registration, era), self._limit)
        own = self._by_seat[registration, era, seat]
        own.add(attempt)
        if len(own) > limit:
            self._report_violation(
                f"budget-of-seat: {name}: seat {seat} gave shares for {len(own)} attempts"
            )
        self._eras[registration].add(era)
        if len(self._eras[registration]) > 1 + len(self._proven[registration]):
            self._report_violation(
                f"free-reset: {name}: shares in eras {sorted(self._eras[registration])}, proofs"
                f" made in {sorted(self._proven[registration])}"
            )
        if len(self._seats[registration, era, attempt]) == THRESHOLD:
            self.evaluations += 1
            done = self._evaluated[registration, era]
            done.add(attempt)
            if len(done) > limit:
                self._report_violation(
                    f"budget: {name}: {len(done)} attempts were evaluated; the limit is {limit}"
                )
