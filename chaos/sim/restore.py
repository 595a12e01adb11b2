"""What a restored vault inherits from the lost one, and the state in which it must begin.

`Remains.expected` follows restore.md and deletion.md, not `cluster.state_machine.restore`. The
checkers take its result as the first state of each record, and judge every answer against it.
"""

from __future__ import annotations

from dataclasses import dataclass
from typing import TYPE_CHECKING

from chaos.checkers.model import ModelState
from chaos.sim.backups import confirmed, entries_of
from chaos.sim.keys import rows
from cluster.raft.boot import BootRefused, boot
from cluster.state_machine import ledger
from cluster.state_machine.record import HiddenRecord, UndoneRecord, decode_record
from cluster.state_machine.restore import Hiding
from cluster.types import ShardId
from quorumvault_admin.restore.founder_store import restored_batches
from quorumvault_engines.encoding import b64u_encode
from quorumvault_engines.identifiers import shard_of

if TYPE_CHECKING:
    from collections.abc import Iterator

    from chaos.sim.backups import BackupStorage
    from chaos.sim.clients import ClientAccount
    from chaos.sim.members import SimMembers
    from chaos.sim.reference import Reset
    from chaos.sim.world import World
    from cluster.state_machine.record import Record, Registration, Rules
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
    """For each record, the latest era in which two honest seats saw it without a key.

    The restore must not bring back a key from before that era.
    """
    witnessed_hidden: dict[RecordId, int]
    """For each record, the latest era in which two honest seats saw its key deleted.

    A key from before that era may come back hidden, but not active.
    """
    accounts: list[ClientAccount]
    proof_seeds: dict[RegistrationId, bytes]
    resets: list[Reset]
    """Every activation and proof that was logged before this restore."""

    @property
    def guesses(self) -> int:
        """The number of guesses that the specification allows an account after each restore."""
        return min(3, max(1, self.members.limit // 3))

    def _backed_up(self, record_id: RecordId) -> Record | None:
        shard = ShardId(shard_of(record_id, self.members.shards))
        stored = self.source.pairs_of(shard).get(record_id)
        return None if stored is None else decode_record(stored)

    def expected(self, record_id: RecordId) -> ModelState:
        """The state in which the record must come back."""
        first = self.members.rules.first_era
        endings = self.source.endings_of(ShardId(shard_of(record_id, self.members.shards)))
        old, entries = self._backed_up(record_id), entries_of(endings.get(record_id))
        key, listed, list_era = _key_of(old)
        name = key and key.registration_id
        own = [x for x in entries if isinstance(x, Hiding) and x.registration_id == name]
        others, is_hidden = confirmed([x for x in entries if x not in own]), len(own) > 1
        ending = others if others.era > list_era else confirmed(own if is_hidden else entries)
        if others.era > list_era or ending.era > (0 if old is None else old.era):
            era = first + ending.era % 2**32
            state = ModelState(era + 1, era, locked=ending.locked)
            if others.era > list_era or not is_hidden or len(listed) >= self.members.limit:
                return state
        elif old is None:
            return ModelState(first, first)
        else:
            version, era = first + old.version % 2**32, first + old.era % 2**32
            state, is_hidden = ModelState(version, era, locked=old.locked), old.active is None
        if key is None:
            return state
        spent = self.members.limit - self.guesses
        attempts = (*(bytes([place]) * 32 for place in range(spent)), *listed[spent:])
        active, names = b64u_encode(key.registration_id), frozenset(map(b64u_encode, attempts))
        if is_hidden:
            return state._replace(hidden=ModelState(active=active, attempts=names))
        return state._replace(active=active, attempts=names)

    def hidden_by_lists(self, records: dict[RecordId, Record]) -> int:
        """The number of restored keys that are hidden, although they were active in the backup."""
        hidden = (each for each, record in records.items() if isinstance(record, HiddenRecord))
        return sum(not isinstance(self._backed_up(each), HiddenRecord) for each in hidden)

    def key_errors(self, records: dict[RecordId, Record]) -> Iterator[str]:
        """Compare the keys of the restored records with those of the backup (I3, I4)."""
        for account in self.accounts:
            old, new = self._backed_up(account.record_id), records.get(account.record_id)
            key, listed, _ = _key_of(old)
            if old is None or key is None:
                continue
            back = _key_of(new)[0] == key
            if new and new.active and old.era < self.witnessed_hidden.get(account.record_id, 0):
                yield f"hidden-key-back: {account.name} was deleted after the backup"
            may_be_lost = old.era < self.storage.ended.get(account.record_id, 0) and (
                key.registration_id in self.storage.gone
                or self.storage.has_lies
                or len(listed) >= self.members.limit
            )
            if back and old.era < self.witnessed.get(account.record_id, 0):
                yield f"ended-key-back: {account.name} was locked or deleted after the backup"
            if not back and not may_be_lost:
                yield f"key-lost: the key of {account.name} is in the backup but was not restored"

    def replay_errors(self, world: World, rules: Rules) -> Iterator[str]:
        """Check that no ledger accepts a replayed proof or activation of the lost vault (I1)."""
        for record_id, outcome, record in self.resets:
            for node, row in rows(world, record_id):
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
            for node, row in rows(world, account.record_id):
                record, _ = node.worker_for(account.record_id).running.view(account.record_id)
                if record is None or record.active is None:
                    continue
                same_key = row.current == ledger.Current.of(record.active)
                if not same_key or set(row.ids) != set(record.attempts):
                    yield f"ledger-differs: node {node.id} has another count for {account.name}"


def _key_of(record: Record | None) -> tuple[Registration | None, tuple[bytes, ...], int]:
    """Return a record's active or hidden registration, its attempts, and the era of their list.

    That is the era in which the list of attempts began, which is earlier than the record's own era
    after a deletion or an undo.
    """
    if record is None:
        return None, (), 0
    if isinstance(record, HiddenRecord):
        return record.hidden.registration, record.hidden.attempts, record.hidden.list_era
    list_era = record.list_era if isinstance(record, UndoneRecord) else record.era
    return record.active, record.attempts, list_era


def load_founders(world: World, source: RestoreSource) -> list[str]:
    """Load the backup into the empty store of each node of the restored vault.

    Return an error for each node that could start without the backup.
    """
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
