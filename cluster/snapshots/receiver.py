"""The receiver's side of a snapshot: fetch the file, check it, stage it, then install it.

Each shard has two slots for its records and ledger rows. The snapshot is staged in the unused one,
in pieces, and only then raft-rs gets the message. One small batch installs it: slot, hash,
positions, members and an empty log.

A snapshot never replaces this node's ledger (I1): the ledger's rule for snapshots is applied to
each record and row while the file is checked, and again at the installation to rows that changed
since.
"""

from __future__ import annotations

from dataclasses import dataclass, field
from typing import TYPE_CHECKING

from cluster.limits import (
    SNAPSHOT_MEMORY_BYTES,
    SNAPSHOT_PROGRESS_NS,
    SNAPSHOT_SPACE,
    SNAPSHOTS_IN_MEMORY,
    STAGE_RECORDS_PER_BATCH,
)
from cluster.membership.changes import snapshot_members_error
from cluster.raft.messages import FrameError, RaftHeader, SnapshotProgress
from cluster.raft.proposals import NO_NODE
from cluster.schema import log_key, record_prefix
from cluster.snapshots.contents import Parsed, parse
from cluster.snapshots.snapshot_file import SnapshotDamagedError, SnapshotManifest, decode_manifest
from cluster.state_hash import decode_hash
from cluster.state_machine import ledger
from cluster.state_machine.record import Rules, decode_record
from cluster.types import InvariantError, NodeId, RecordId, ShardId, check
from quorumvault_engines.identifiers import shard_of

if TYPE_CHECKING:
    from collections.abc import Iterator

    from cluster.ports import Table
    from cluster.raft.durability import Durability
    from cluster.raft.messages import TransferState
    from cluster.raft.state import Group, HostState
    from cluster.snapshots.file_transfers import IncomingFiles
    from cluster.snapshots.spare_slots import SpareSlots
    from quorumvault_engines._engines import Pairs


@dataclass(slots=True)
class _Stage:
    peer: NodeId
    manifest: SnapshotManifest
    data: bytes
    """The snapshot's manifest, encoded as in the raft-rs message."""
    message: bytes
    file: str
    offer: tuple[NodeId, SnapshotManifest]
    """The latest offer, whose sender gets the reports; it may be for a newer file."""
    fetched: bool = False
    loaded: bool = False
    """Whether the background thread has begun to read the file, which takes memory."""
    parsed: Parsed | None = None
    unwritten: Iterator[tuple[Table, bytes]] = field(default_factory=lambda: iter(()))
    """The pieces of the snapshot that are not yet written to the store."""
    touched: set[RecordId] = field(default_factory=set)
    """Records whose ledger row may have changed since the file was parsed."""
    stepped: bool = False
    """Whether the snapshot's message has been passed to raft-rs."""


class SnapshotReceiver:
    """Fetches, checks and installs snapshots, at most one at a time for each shard."""

    def __init__(
        self,
        core: HostState,
        rules: Rules,
        durability: Durability,
        incoming: IncomingFiles,
        spare_slots: SpareSlots,
    ) -> None:
        self._core = core
        self._rules = rules
        self._durability = durability
        self._incoming = incoming
        self._spare_slots = spare_slots
        self._stages: dict[ShardId, _Stage] = {}
        self._next_progress = 0

    def active(self, shard: ShardId) -> bool:
        """Whether a snapshot of this shard is being fetched, checked or written to the store."""
        return shard in self._stages

    # ---- fetching

    def on_offer(self, peer: NodeId, group: Group, data: bytes, message: bytes) -> None:
        """Handle a peer's snapshot message. Its file is fetched before raft-rs gets the message.

        Raises:
            FrameError: the manifest is damaged, or belongs to another message.

        """
        try:
            manifest = decode_manifest(data)
        except SnapshotDamagedError as error:
            raise FrameError(str(error)) from error
        shard = group.shard
        header = RaftHeader.of(self._core.raft, message)
        index, term = header.at, header.log_term
        if (manifest.shard, manifest.index, manifest.term) != (shard, index, term):
            raise FrameError("it sent a snapshot whose manifest is of another shard or position")
        if not self._may_offer(peer, group, header.term) or self._has_foreign_members(
            peer, group, manifest, message
        ):
            return
        if index <= self._core.raft.status(shard).commit:
            self._decline(shard, manifest, message)
            return
        old = self._stages.get(shard)
        if old is not None and old.data == data:
            old.message = message  # the same offer again, perhaps in a later term
            return
        if old is not None:
            # Starting again after each election might never end. The log can bring the rest.
            old.offer = peer, manifest
            return
        if not self._incoming.has_room(manifest.size):
            if not self._incoming:  # otherwise there may be room once the other files are used
                self._core.alarm(
                    f"shard {shard}: no disk space for a snapshot of {manifest.size} bytes: free"
                    f" {SNAPSHOT_SPACE} times as much"
                )
            self._report(shard, peer, manifest, "failed")
            return
        file = self._incoming.fetch(
            peer,
            manifest.shard,
            manifest.name,
            manifest.size,
            lambda copy, ok: self._fetched(shard, copy, ok=ok),
        )
        self._stages[shard] = _Stage(peer, manifest, data, message, file, (peer, manifest))

    def _may_offer(self, peer: NodeId, group: Group, term: int) -> bool:
        """Whether the snapshot's sender can be the shard's leader.

        It cannot if its term is old, or if another node is known to lead in that term.
        """
        status = self._core.raft.status(group.shard)
        other_leads = term == status.term and status.leader not in (NO_NODE, peer)
        if other_leads:
            self._core.alarm(
                f"shard {group.shard}: refused a snapshot from node {peer}: node {status.leader}"
                f" leads in term {term}"
            )
        return term >= status.term and not other_leads

    def _has_foreign_members(
        self, peer: NodeId, group: Group, manifest: SnapshotManifest, message: bytes
    ) -> bool:
        """Return True, with an alarm, if the snapshot's members conflict with the cluster file."""
        config = self._core.config
        voters, learners = (tuple(map(NodeId, ids)) for ids in self._core.raft.members_of(message))
        votes = config.node_id in group.voters
        why = snapshot_members_error(config, voters, learners, manifest.revision, votes=votes)
        if why is not None:
            self._core.alarm(
                f"shard {group.shard}: refused a snapshot from node {peer}: its members come from"
                f" revision {manifest.revision} of cluster.json, and this node's own, revision"
                f" {config.revision}, rules them out ({why})",
                until=lambda: self._core.config is not config,
            )
            self._report(group.shard, peer, manifest, "failed")
        return why is not None

    def _decline(self, shard: ShardId, manifest: SnapshotManifest, message: bytes) -> None:
        """Pass an outdated snapshot to raft-rs, which declines it and tells the leader.

        Raises FrameError if its term differs from that of the committed entry here. No honest
        leader has such a snapshot, but raft-rs would accept one at exactly the commit index.
        """
        known = self._core.raft.term_at(shard, manifest.index)
        if known is not None and known != manifest.term:
            raise FrameError("it sent a snapshot that contradicts what is committed here")
        self._core.raft.step_snapshot(shard, message)

    def _fetched(self, shard: ShardId, file: str, *, ok: bool) -> None:
        stage = self._stages.get(shard)
        if stage is None or stage.file != file:  # dropped meanwhile
            self._incoming.remove(file)
        elif ok:
            stage.fetched = True
            self._load_next()
        else:
            self._drop(shard, stage, "it could not be fetched")

    def _load_next(self) -> None:
        """Start checking fetched files in the order of their offers, as far as memory allows."""
        room = SNAPSHOT_MEMORY_BYTES // self._core.config.worker.count
        sizes = [stage.manifest.size for stage in self._stages.values() if stage.loaded]
        for shard, stage in self._stages.items():
            # The check reads the store, which must have the rows of the shard's last snapshot.
            if not stage.fetched or stage.loaded or shard in self._core.overlay.snapshot_rows:
                continue
            sizes.append(stage.manifest.size)
            if len(sizes) > (SNAPSHOTS_IN_MEMORY if sum(sizes) <= room else 1):
                return
            self._load(shard, stage)

    def _load(self, shard: ShardId, stage: _Stage) -> None:
        core = self._core
        stage.loaded = True
        # The file is parsed against the durable ledger, which lacks these changes.
        stage.touched = set(core.overlay.ledger_changed)

        def parsed(result: Parsed | Exception) -> None:
            if isinstance(result, (SnapshotDamagedError, OSError)):
                self._drop(shard, stage, str(result))
            elif isinstance(result, Exception):
                raise result
            else:
                stage.parsed = result
                stage.unwritten = _pieces(result)
            core.ports.wake()

        store, files, worker = core.ports.store, core.ports.files, core.config.worker
        core.ports.background.run(
            lambda: parse(store, files, self._rules, worker, stage.file, stage.manifest), parsed
        )

    def _drop(self, shard: ShardId, stage: _Stage, why: str) -> None:
        """Abandon a snapshot, tell its sender, and have the rows that it has written deleted."""
        if self._stages.get(shard) is not stage:
            return
        del self._stages[shard]
        core = self._core
        core.counters.snapshots_failed += 1
        group, needed = core.groups[shard], stage.manifest.index
        core.alarm(
            f"shard {shard}: the snapshot of node {stage.peer} was dropped: {why}",
            until=lambda: group.commit >= needed,
        )
        self._spare_slots.uncleared.add(shard)
        self._incoming.remove(stage.file)
        self._report(shard, *stage.offer, "failed")

    def cancel(self) -> None:
        """The disk is nearly full: drop every snapshot that was not passed to raft-rs yet."""
        for shard, stage in list(self._stages.items()):
            if not stage.stepped:
                self._drop(shard, stage, "the disk is nearly full")

    def _report(
        self, shard: ShardId, leader: NodeId, manifest: SnapshotManifest, state: TransferState
    ) -> None:
        peer = self._core.peers.get(leader)
        if peer is not None and peer.connected:
            peer.outbox.add(SnapshotProgress(shard, manifest.name, state), 96)

    def tick(self, now: int) -> None:
        """Start checking fetched snapshot files, and report progress to their senders."""
        if not self._stages:
            return
        self._load_next()
        if now >= self._next_progress:
            self._next_progress = now + SNAPSHOT_PROGRESS_NS
            for shard, stage in list(self._stages.items()):
                if self._gives_way(stage):
                    self._drop(shard, stage, "that node is away, and a newer one was offered")
                else:
                    self._report(shard, *stage.offer, "going")

    def _gives_way(self, stage: _Stage) -> bool:
        """Whether to abandon a fetch because its sender is gone and another node offers a snapshot.

        The newer offer would otherwise have to wait until the fetch times out.
        """
        sender = self._core.peers.get(stage.peer)
        is_disconnected = sender is None or not sender.connected
        return is_disconnected and not stage.fetched and stage.offer[0] != stage.peer

    # ---- staging

    def ledger_changed(self, records: list[RecordId]) -> None:
        """Remember that these records' ledger rows may have changed during a snapshot."""
        if not self._stages:
            return
        for record_id in records:
            stage = self._stages.get(ShardId(shard_of(record_id, self._core.config.shards)))
            if stage is not None:
                stage.touched.add(record_id)

    def stage_next(self) -> None:
        """Add the next piece of each checked snapshot to the batch.

        After the last piece, pass the snapshot's message to raft-rs.
        """
        for shard, stage in list(self._stages.items()):
            if stage.parsed is None or stage.stepped or shard in self._spare_slots.uncleared:
                continue
            if stage.parsed.complete != self._core.groups[shard].ledger:
                # The ledger was merged meanwhile, so the stricter rule holds for every row.
                stage.parsed, stage.loaded, stage.unwritten = None, False, iter(())
                self._spare_slots.uncleared.add(shard)
            elif piece := next(stage.unwritten, None):
                self._write(shard, *piece, stage.parsed.census.level)
            elif stage.manifest.index <= self._core.raft.status(shard).commit:
                self._drop(shard, stage, "the log has caught up")
            elif self._awaits_leader(shard, stage):
                continue
            elif self._core.raft.step_snapshot(shard, stage.message):
                stage.stepped = True
            else:
                self._drop(shard, stage, "raft refused it")

    def _awaits_leader(self, shard: ShardId, stage: _Stage) -> bool:
        """Whether the snapshot was offered in an earlier term, and no new leader is known yet."""
        status = self._core.raft.status(shard)
        sent_in = RaftHeader.of(self._core.raft, stage.message).term
        return status.leader == NO_NODE and sent_in < status.term

    def _write(self, shard: ShardId, table: Table, packed: bytes, level: int) -> None:
        prefix = record_prefix(shard, self._core.overlay.shards[shard].slot ^ 1)
        batch = self._durability.batch
        batch.put_packed(table, prefix, packed)
        batch.level = max(batch.level, level)  # The records may arrive before the cluster file.
        self._durability.require_sync()

    # ---- installing

    def install(self, group: Group, data: bytes) -> Parsed:
        """Switch the shard to the snapshot that raft-rs has accepted, all within the next batch."""
        shard = group.shard
        stage = self._stages.pop(shard, None)
        if stage is None or stage.parsed is None or not stage.stepped or stage.data != data:
            raise InvariantError(f"shard {shard}: raft installs a snapshot that was not staged")
        manifest, parsed = stage.manifest, stage.parsed
        self._core.overlay.switch_slot(shard, manifest.records, decode_hash(manifest.hash))
        self._install_ledger(shard, stage.touched, parsed)
        batch = self._durability.batch
        batch.delete_range("log", log_key(shard, 0), log_key(ShardId(shard + 1), 0))
        self._spare_slots.uncleared.add(shard)
        group.applied = group.last_index = group.truncated_index = manifest.index
        group.applied_term = group.last_term = group.truncated_term = manifest.term
        group.commit = max(group.commit, manifest.index)
        group.log_bytes = 0
        group.erase_index = 0
        status = self._core.raft.status(shard)
        group.voters = tuple(NodeId(node) for node in status.voters)
        group.learners = tuple(NodeId(node) for node in status.learners)
        group.revision = max(group.revision, manifest.revision)
        self._durability.group_changed(shard)
        self._core.counters.snapshots_installed += 1
        self._incoming.remove(stage.file)
        self._report(shard, *stage.offer, "done")
        self._load_next()
        return parsed

    def _install_ledger(self, shard: ShardId, touched: set[RecordId], parsed: Parsed) -> None:
        overlay, complete = self._core.overlay, self._core.groups[shard].ledger
        changes = parsed.ledger
        check(complete == parsed.complete, f"shard {shard}: a merge overtook a staged snapshot")
        changes.leave_out(touched)
        added = len(changes.rows) - len(changes.replaced)
        overlay.put_rows(shard, changes.rows, added, changes.hash_change)
        for alarm in changes.alarms.values():
            self._alarm(shard, alarm)
        for record_id in sorted(touched):
            if shard_of(record_id, self._core.config.shards) != shard:
                continue
            value = parsed.records.get(record_id)
            record = None if value is None else decode_record(value)
            before = overlay.row(record_id)
            after, why = ledger.on_snapshot(
                self._rules, record_id, before, record, complete=complete
            )
            if after is not None:  # also if it is unchanged: the staged row is outdated
                overlay.put_row(record_id, before, after)
            self._alarm(shard, None if why is None else why.text)

    def _alarm(self, shard: ShardId, alarm: str | None) -> None:
        if alarm is not None:
            self._core.ledger_refused(shard, f"{alarm} (from a snapshot)")


def _pieces(parsed: Parsed) -> Iterator[tuple[Table, bytes]]:
    """Yield a snapshot's records and ledger rows in pieces, for the shard's unused slot.

    A changed ledger row comes after its earlier value, and so overwrites it.
    """
    parts: list[tuple[Table, Pairs]] = [
        ("records", parsed.records),
        ("ledger", parsed.own),
        ("ledger", parsed.ledger.rows),
    ]
    for table, rows in parts:
        for start in range(0, len(rows), STAGE_RECORDS_PER_BATCH):
            yield table, rows.packed(start, start + STAGE_RECORDS_PER_BATCH)
