"""A vault in memory whose honest nodes each have their own record and ledger.

With an honest log their records are equal. A forged snapshot makes them differ, and then only the
ledgers limit the guesses (I1).
"""

from __future__ import annotations

import functools
from dataclasses import dataclass

import msgspec
from msgspec.structs import replace

from chaos.conformance.vault import SEATS, THRESHOLD, HonestVault
from chaos.conformance.wire import Call, Reply
from cluster.state_machine import ledger
from cluster.state_machine.commands import RecordCommand
from cluster.state_machine.record import Record, apply, decode_record, encode_record
from tests.support.seeded_runs.accounts import CopiedVault


@dataclass
class Replica:
    record: Record | None
    row: ledger.LedgerRow | None


class LedgerVault(CopiedVault):
    """A vault with a record and a ledger for each honest node.

    `record` belongs to the node that was asked last. A liar shows an honest node's record.
    """

    def __init__(self, template: HonestVault, liars: tuple[int, ...]) -> None:
        super().__init__(template)
        row, _ = ledger.on_snapshot(self.rules, self.record_id, None, self.record)
        self.replicas = {seat: Replica(self.record, row) for seat in SEATS if seat not in liars}
        self.evaluate = functools.cache(template.evaluate)
        self.honest_shares_needed = THRESHOLD - len(liars)
        self.last_counted: Call | None = None
        """The latest request that has added an attempt to a list."""

    def look_from(self, node: int | None = None) -> LedgerVault:
        self.record = self.replicas.get(node, self.replicas[SEATS[-1]]).record
        return self

    def commit(self, command: RecordCommand):
        for replica in self.replicas.values():
            replica.record, outcome = apply(self.rules, replica.record, command)
            replica.row, _ = ledger.apply_outcome(self.rules, self.record_id, replica.row, outcome)
        return super().commit(command)

    def forge(self, nodes: list[int], **changes: object) -> None:
        """Send each node a snapshot with these changes to its record. Invalid ones are refused."""
        version = self.receipt()["version"] + 10
        for replica in map(self.replicas.get, nodes):
            if replica.record is None:
                continue
            forged = replace(replica.record, **{"version": version, "last_proof": None} | changes)
            try:
                replica.record = decode_record(encode_record(forged))
            except msgspec.DecodeError:
                continue
            replica.row, _ = ledger.on_snapshot(self.rules, self.record_id, replica.row, forged)
        self.look_from()

    def receipt(self) -> dict[str, object]:
        """Return a receipt with the highest version of any node, so that no rollback shows."""
        versions = [each.record.version for each in self.replicas.values() if each.record]
        return super().receipt() | {"version": max(versions, default=0)}

    def evaluates(self, attempt_id: bytes) -> bool:
        """Whether enough honest nodes give their shares, if the liars give theirs."""
        if self.active is None:
            return False
        asked = self.active.registration_id, attempt_id
        refusals = [
            ledger.share_refusal(self.rules, each.row, each.record, *asked)
            for each in self.replicas.values()
        ]
        return refusals.count(None) >= self.honest_shares_needed

    def _answer(self, call: Call) -> Reply:
        self.look_from(call.node)
        self._asked = self._attempt_id(call) if call.step == "attempt" else None
        was_listed = self._asked in self.listed
        reply = super()._answer(call)
        if self._asked in self.listed and not was_listed:
            self.last_counted = call
        return reply

    def _evaluate(self, node: int, rid: bytes, element: bytes, *, verify: bool):
        if self._asked and not self.evaluates(self._asked):
            return None
        return self.evaluate(rid, element), verify
