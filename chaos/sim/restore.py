"""What a restored vault inherits from the lost one, and the state in which it must begin.

`Remains.expected` follows restore.md, not `cluster.state_machine.restore`. The checkers take its
result as the first state of each record, and judge every answer of the restored vault against it.
"""

from __future__ import annotations

from dataclasses import dataclass
from typing import TYPE_CHECKING

from chaos.checkers.model import ModelState
from cluster.raft.boot import BootRefused, boot
from cluster.state_machine import ledger
from cluster.state_machine.record import decode_record
from cluster.types import ShardId
from quorumvault_admin.restore.founder_store import restored_batches
from quorumvault_engines.encoding import b64u_encode
from quorumvault_engines.identifiers import shard_of

if TYPE_CHECKING:
    from collections.abc import Iterator

    from chaos.sim.backups import BackupStorage
    from chaos.sim.clients import ClientAccount
    from chaos.sim.members import SimMembers
    from chaos.sim.node import SimNode
    from chaos.sim.reference import Reset
    from chaos.sim.world import World
    from cluster.state_machine.record import Record, Rules
    from cluster.types import RecordId, RegistrationId
    from quorumvault_admin.restore.records import RestoreSource


@dataclass(frozen=True, slots=True)
class Remains:
    """What the operator, the users and an attacker still have after a disaster."""

    members: SimMembers
    """The restored cluster.json."""
    storage: BackupStorage
    source: RestoreSource
    witnessed: dict[RecordId, int]
    """An era for each record. The restore must not bring back a key from before that era."""
    accounts: list[ClientAccount]
    proof_seeds: dict[RegistrationId, bytes]
    resets: list[Reset]
    """Every activation and proof that was logged before this restore."""

    @property
    def guesses(self) -> int:
        """The guesses that the specification allows for each restore."""
        return min(3, max(1, self.members.limit // 3))

    def _backed_up(self, record_id: RecordId) -> Record | None:
        shard = ShardId(shard_of(record_id, self.members.shards))
        stored = self.source.pairs_of(shard).get(record_id)
        return None if stored is None else decode_record(stored)

    def expected(self, record_id: RecordId) -> ModelState:
        """The state in which the record must come back."""
        first = self.members.rules.first_era
        endings = self.source.endings_of(ShardId(shard_of(record_id, self.members.shards)))
        old, ending = self._backed_up(record_id), endings.get(record_id)
        if ending is not None and (old is None or old.era < ending.era):
            era = first + ending.era % 2**32
            return ModelState(era + 1, era, locked=ending.locked)
        if old is None:
            return ModelState(first, first)
        version, era = first + old.version % 2**32, first + old.era % 2**32
        if old.active is None:
            return ModelState(version, era, locked=old.locked)
        spent = self.members.limit - self.guesses
        attempts = (*(bytes([place]) * 32 for place in range(spent)), *old.attempts[spent:])
        active = b64u_encode(old.active.registration_id)
        return ModelState(version, era, active, attempts=frozenset(map(b64u_encode, attempts)))

    def key_errors(self, records: dict[RecordId, Record]) -> Iterator[str]:
        """Compare the keys of the restored records with those of the backup (I3, I4)."""
        for account in self.accounts:
            old, new = self._backed_up(account.record_id), records.get(account.record_id)
            if old is None or old.active is None:
                continue
            back = new is not None and new.active == old.active
            if back and old.era < self.witnessed.get(account.record_id, 0):
                yield f"ended-key-back: {account.name} was locked or deleted after the backup"
            if not back and old.era >= self.storage.ended.get(account.record_id, 0):
                yield f"key-lost: the key of {account.name} is in the backup but was not restored"

    def replay_errors(self, world: World, rules: Rules) -> Iterator[str]:
        """Check that no ledger accepts a replayed proof or activation of the lost vault (I1)."""
        for record_id, outcome, record in self.resets:
            for node, row in _rows(world, record_id):
                by_log, _ = ledger.apply_outcome(rules, record_id, row, outcome)
                by_snapshot, _ = ledger.on_snapshot(rules, record_id, row, record)
                if by_log != row or by_snapshot != row:
                    yield (
                        f"old-life-replayed: the ledger of node {node.id} takes the"
                        f" {type(outcome).__name__} that began era {record.era}"
                    )

    def ledger_errors(self, world: World) -> Iterator[str]:
        """Check that each node's ledger has the same key and attempts as the node's record."""
        for account in self.accounts:
            for node, row in _rows(world, account.record_id):
                record, _ = node.worker_for(account.record_id).running.view(account.record_id)
                if record is None or record.active is None:
                    continue
                same_key = row.current == ledger.Current.of(record.active)
                if not same_key or set(row.ids) != set(record.attempts):
                    yield f"ledger-differs: node {node.id} has another count for {account.name}"


def _rows(world: World, record_id: RecordId) -> Iterator[tuple[SimNode, ledger.LedgerRow]]:
    """Yield the record's ledger row at each running node whose ledger is complete."""
    for node in world.alive:
        core = node.worker_for(record_id).running._core  # noqa: SLF001
        if core.groups[shard_of(record_id, world.shards)].ledger:
            yield node, core.overlay.row(record_id) or ledger.NO_ROW


def load_founders(world: World, source: RestoreSource) -> list[str]:
    """Load the backup into every founder. Return an error for each that could start without it."""
    errors = []
    for node in world.nodes.values():
        config = world.config(node.id)
        try:
            boot(node.store, node.stamp, config)
        except BootRefused:
            for batch in restored_batches(config, source):
                node.store.apply(batch)
        else:
            errors.append(f"empty-vault-founded: node {node.id} starts without the backup")
    return errors
