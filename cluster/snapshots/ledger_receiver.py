"""A new node asks other seats for their ledgers and merges them into its own (I1).

The node that it replaced gave shares which only the others' ledgers know of. So the new node gives
no shares of a shard until it has merged the rows of `threshold` other seats with complete ledgers,
and the result is durable. It merges them once it has durably applied at least as much as each of
those seats had, in pieces, and marks the ledger complete in the batch of the last one. After a
crash it starts again.
"""

from __future__ import annotations

from dataclasses import dataclass, field
from typing import TYPE_CHECKING

from cluster.limits import (
    LEDGER_AGAIN_NS,
    LEDGER_ANSWER_NS,
    LEDGER_LACKING_NS,
    LEDGER_RETRY_NS,
    LEDGER_ROWS_AT_ONCE,
    LEDGER_SHARDS_AT_ONCE,
    MAX_LEDGER_BYTES,
    SECOND,
    SNAPSHOT_SPACE,
    STAGE_RECORDS_PER_BATCH,
)
from cluster.raft.messages import LedgerRequest
from cluster.raft.proposals import NO_NODE
from cluster.snapshots.ledger_file import Merged, merge, own_rows, read, row_in
from cluster.snapshots.snapshot_file import SnapshotDamagedError, group_row
from cluster.state_machine import ledger_merge
from cluster.state_machine.ledger import NO_ROW
from cluster.storage.disk_space import SpaceLevel
from cluster.types import RecordId, Seat, ShardId
from quorumvault_engines.identifiers import shard_of

if TYPE_CHECKING:
    from collections.abc import Iterable

    from cluster.ports import Store
    from cluster.raft.durability import Durability
    from cluster.raft.messages import LedgerOffer
    from cluster.raft.state import HostState, Peer
    from cluster.snapshots.file_transfers import IncomingFiles
    from cluster.state_machine.ledger import LedgerRow
    from cluster.state_machine.record import Rules
    from cluster.types import NodeId
    from quorumvault_engines._engines import Pairs


@dataclass(slots=True)
class _Request:
    node: NodeId
    until: int
    """The deadline, after which another seat is asked."""
    repeat_at: int
    offered: bool = False


@dataclass(slots=True)
class _SeatLedger:
    """The ledger rows that one seat has sent for a shard. They are checked only when merged."""

    node: NodeId
    index: int
    """The seat's durable applied index at the time when it read the rows."""
    rows: Pairs
    received_at: int


@dataclass(slots=True)
class _Shard:
    """One shard whose ledger is not complete here."""

    requests: dict[Seat, _Request] = field(default_factory=dict)
    fetching: dict[Seat, str] = field(default_factory=dict)
    """For each seat, the name of the ledger file that is being fetched. The file is still wanted
    after the request has timed out."""
    ledgers: dict[Seat, _SeatLedger] = field(default_factory=dict)
    """The ledgers that have arrived, by seat. There are at most `threshold`, and they do not change
    while `merging` is set."""
    not_before: dict[Seat, int] = field(default_factory=dict)
    """When a seat may be asked again."""
    merge_number: int = 0
    """Counts the merges, so that the result of an outdated one can be dropped."""
    merging: bool = False
    merged: list[tuple[RecordId, LedgerRow]] | None = None
    """The rows of this node's ledger that the last merge has changed, and that are not yet in a
    batch."""
    touched: set[RecordId] = field(default_factory=set)
    """Records whose row here may have changed since the merge read it."""
    try_at: int = 0
    behind_at: int = 0
    """The last time at which this node had no leader for the shard, or had a snapshot to
    install."""
    lacking_since: int | None = None
    """Since when there has been no seat to ask."""

    @property
    def begun(self) -> bool:
        """Whether any ledger file of this shard was requested or has arrived."""
        return bool(self.requests or self.fetching or self.ledgers)


class LedgerReceiver:
    """Fetches and merges other seats' ledgers for each shard whose ledger is incomplete here.

    A founding node has no such shard.
    """

    def __init__(
        self, core: HostState, rules: Rules, durability: Durability, incoming: IncomingFiles
    ) -> None:
        self._core = core
        self._rules = rules
        self._durability = durability
        self._incoming = incoming
        self._shards = {group.shard: _Shard() for group in core.groups.values() if not group.ledger}

    # ---- asking

    def tick(self, now: int) -> None:
        """Send the requests and begin the merges that are due."""
        if not self._shards or self._core.room is SpaceLevel.FULL:
            return
        led = [s for s in sorted(self._shards) if self._follows(s)]
        for shard in self._shards.keys() - led:
            self._shards[shard].behind_at = now
        # Begun shards go first: a seat keeps only a few files, and theirs would block all others.
        led.sort(key=lambda shard: not self._shards[shard].begun)
        largest = max(each.count for each in self._core.overlay.shards.values())
        fitting = min(LEDGER_SHARDS_AT_ONCE, LEDGER_ROWS_AT_ONCE // max(1, largest))
        at_once = max(1, fitting // self._core.config.worker.count)
        for shard in led[:at_once]:
            state = self._shards[shard]
            for seat in [seat for seat, each in state.requests.items() if each.until <= now]:
                # The file may still arrive, but the next request needs its reserved space.
                self._incoming.uncount(state.fetching.get(seat, ""))
                self._pause(state, seat, LEDGER_AGAIN_NS)
            self._repeat_requests(shard, state, now)
            if self._needs_more(state):
                self._ask(shard, state, now)
            elif not state.merging and now >= state.try_at:
                self._begin_merge(shard, state, now)

    def _follows(self, shard: ShardId) -> bool:
        """Whether the shard has a leader, and this node has applied the change that adds it.

        Ledger rows that arrived before that could not be merged, and would keep other shards
        waiting.
        """
        group, own = self._core.groups[shard], self._core.config.node_id
        return group.leader != NO_NODE and own in group.learners + group.voters

    def _ask(self, shard: ShardId, state: _Shard, now: int) -> None:
        missing = self._core.config.threshold - len(state.ledgers) - len(state.requests)
        candidates = self._candidates(shard, state, now)
        for peer in candidates[: max(0, missing)]:
            until, repeat_at = now + LEDGER_ANSWER_NS, now + LEDGER_RETRY_NS
            state.requests[peer.seat] = _Request(peer.node_id, until, repeat_at)
            peer.outbox.add(LedgerRequest(shard))
        if candidates or not missing:
            state.lacking_since = None
        elif state.lacking_since is None:
            state.lacking_since = now
        elif now - state.lacking_since >= LEDGER_LACKING_NS:
            self._core.alarm_while(
                lambda: shard in self._shards,
                f"shard {shard}: this new node needs the ledgers of"
                f" {self._core.config.threshold} other seats; it has those of"
                f" {', '.join(str(seat) for seat in sorted(state.ledgers)) or 'none'}, and no other"
                " node has delivered one: start another node, or check the links if all are up",
            )

    def _repeat_requests(self, shard: ShardId, state: _Shard, now: int) -> None:
        """Ask again where no file was offered: the frame was lost, or the peer had no space."""
        for request in state.requests.values():
            peer = self._core.peers.get(request.node)
            if peer is not None and not request.offered and request.repeat_at <= now:
                request.repeat_at = now + LEDGER_RETRY_NS
                peer.outbox.add(LedgerRequest(shard))

    def _candidates(self, shard: ShardId, state: _Shard, now: int) -> list[Peer]:
        """Return the peers to ask next for their ledger, the nearest first.

        Peers that avoid leadership come last, because they may lack disk space.
        """

        def distance(peer: Peer) -> tuple[bool, float, Seat]:
            rtt = float("inf") if peer.rtt_ns is None else peer.rtt_ns
            return (peer.reluctant, rtt, peer.seat)

        tried = state.requests.keys() | state.fetching.keys() | state.ledgers.keys()
        fresh = [
            peer
            for peer in self._core.peers.values()
            if peer.heard(now)
            and peer.has_ledger(shard)
            and peer.seat not in tried
            and state.not_before.get(peer.seat, 0) <= now
        ]
        return sorted(fresh, key=distance)

    def link_lost(self, node: NodeId) -> None:
        """Forget the requests to a peer whose link is lost, so that another is asked at once."""
        for state in self._shards.values():
            for seat in [seat for seat, each in state.requests.items() if each.node == node]:
                del state.requests[seat]

    # ---- files of rows

    def on_offer(self, peer: Peer, offer: LedgerOffer) -> None:
        """Fetch the ledger file that a peer offers, if this node asked for it and has room."""
        shard = ShardId(offer.shard)
        state = self._shards.get(shard)
        request = None if state is None else state.requests.get(peer.seat)
        if state is None or request is None or request.node != peer.node_id or request.offered:
            return
        request.offered = True
        core = self._core
        what = f"shard {shard}: the ledger rows of node {peer.node_id} have {offer.size} bytes"
        if offer.size > MAX_LEDGER_BYTES:
            core.alarm(f"{what}, more than {MAX_LEDGER_BYTES}: another seat is asked")
            self._pause(state, peer.seat, LEDGER_AGAIN_NS)
            return
        if not self._incoming.has_room(offer.size):
            if self._incoming:  # there may be room once the other files are used
                self._pause(state, peer.seat, LEDGER_RETRY_NS)
                return
            core.alarm(f"{what}: no disk space, free {SNAPSHOT_SPACE} times as much")
            self._pause(state, peer.seat, LEDGER_AGAIN_NS)
            return
        state.fetching[peer.seat] = self._incoming.fetch(
            peer.node_id,
            offer.shard,
            offer.name,
            offer.size,
            lambda copy, ok: self._fetched(state, peer, offer, copy, ok=ok),
        )

    def _fetched(
        self, state: _Shard, peer: Peer, offer: LedgerOffer, file: str, *, ok: bool
    ) -> None:
        files, shards = self._core.ports.files, self._core.config.shards
        if ok and state.fetching.get(peer.seat) == file and self._needs_more(state):
            self._core.ports.background.run(
                lambda: read(files, file, offer, shards),
                lambda result: self._checked(state, peer, offer, file, result),
            )
        elif self._finish_file(state, peer.seat, file) and not ok:
            self._pause(state, peer.seat, LEDGER_RETRY_NS)

    def _checked(
        self, state: _Shard, peer: Peer, offer: LedgerOffer, file: str, result: Pairs | Exception
    ) -> None:
        core = self._core
        wanted = self._finish_file(state, peer.seat, file)
        if not isinstance(result, Exception):
            if wanted and self._needs_more(state):
                state.ledgers[peer.seat] = _SeatLedger(
                    peer.node_id, offer.index, result, core.now()
                )
        elif not isinstance(result, (SnapshotDamagedError, OSError)):
            raise result
        elif wanted:
            self._refuse(offer.shard, state, peer.seat, peer.node_id, str(result))
        core.ports.wake()

    def _refuse(self, shard: int, state: _Shard, seat: Seat, node: NodeId, why: str) -> None:
        self._core.alarm(
            f"shard {shard}: refused the ledger rows of node {node}: {why}; another seat is asked"
        )
        self._pause(state, seat, LEDGER_AGAIN_NS)

    def _needs_more(self, state: _Shard) -> bool:
        return len(state.ledgers) < self._core.config.threshold

    def _finish_file(self, state: _Shard, seat: Seat, file: str) -> bool:
        """Delete a fetched ledger file; return whether this node was still waiting for it."""
        self._incoming.remove(file)
        wanted = state.fetching.get(seat) == file
        if wanted:
            del state.fetching[seat]
            state.requests.pop(seat, None)
        return wanted

    def cancel(self) -> None:
        """Drop all requests and fetched files, because the disk is nearly full."""
        for state in self._shards.values():
            for file in state.fetching.values():
                self._incoming.remove(file)
            state.fetching.clear()
            state.requests.clear()

    def _pause(self, state: _Shard, seat: Seat, pause_ns: int) -> None:
        """Ask this seat again later; meanwhile another one may be asked."""
        state.requests.pop(seat, None)
        state.not_before[seat] = self._core.now() + pause_ns

    # ---- the merge

    def _begin_merge(self, shard: ShardId, state: _Shard, now: int) -> None:
        core = self._core
        if shard in core.overlay.snapshot_rows:  # the merge reads the store, which lacks them
            return
        applied = core.groups[shard].durable_applied
        inputs = dict(state.ledgers)
        if applied < max(each.index for each in inputs.values()):
            self._drop_unreachable(shard, state, applied, now)
            return
        state.merge_number += 1
        number = state.merge_number
        state.merging = True
        state.try_at = now + SECOND
        state.touched = set(core.overlay.ledger_changed)
        store, rules = core.ports.store, self._rules

        def merged(result: Merged | Exception | None) -> None:
            if isinstance(result, Exception):
                raise result
            if state.merge_number != number or not state.merging:
                return  # a snapshot was installed meanwhile
            if result is None:
                state.merging = False
            elif result.refused:
                state.merging = False
                for seat, why in result.refused.items():
                    self._refuse(shard, state, seat, state.ledgers.pop(seat).node, why)
            else:
                state.merged = result.rows
            core.ports.wake()

        core.ports.background.run(lambda: _merge(store, rules, shard, inputs), merged)

    def _drop_unreachable(self, shard: ShardId, state: _Shard, applied: int, now: int) -> None:
        """Drop a seat's ledger if this node does not reach its log index in time.

        Such an index may be forged. But if all ledgers are ahead, they are kept: at most two seats
        lie, so this node really is behind. The time counts only while this node has a leader and no
        snapshot to install.
        """
        if all(each.index > applied for each in state.ledgers.values()):
            return
        for seat, each in list(state.ledgers.items()):
            since = max(each.received_at, state.behind_at)
            if each.index > applied and now - since >= LEDGER_ANSWER_NS:
                del state.ledgers[seat]
                self._pause(state, seat, LEDGER_AGAIN_NS)
                self._core.alarm(
                    f"shard {shard}: seat {seat} gave ledger rows of index {each.index}, which this"
                    f" node did not reach in time (it has applied {applied}); another seat is asked"
                )

    def ledger_changed(self, records: Iterable[RecordId]) -> None:
        """Remember that these records' ledger rows may have changed while a merge was running."""
        if self._shards:
            for record_id in records:
                state = self._shards.get(ShardId(shard_of(record_id, self._core.config.shards)))
                if state is not None and state.merging:
                    state.touched.add(record_id)

    def snapshot_installed(self, shard: ShardId) -> None:
        """Restart the shard's merge, because a snapshot has changed this node's ledger."""
        state = self._shards.get(shard)
        if state is not None:
            state.merging = False
            state.merged = None
            state.behind_at = self._core.now()

    def apply_merges(self) -> list[RecordId]:
        """Put a piece of each finished merge into the batch; returns the changed records."""
        changed: list[RecordId] = []
        for shard, state in list(self._shards.items()):
            if state.merged is not None:
                changed += self._apply(shard, state, state.merged)
        return changed

    def _apply(
        self, shard: ShardId, state: _Shard, rows: list[tuple[RecordId, LedgerRow]]
    ) -> list[RecordId]:
        changed: list[RecordId] = []
        overlay = self._core.overlay
        piece, rows[-STAGE_RECORDS_PER_BATCH:] = rows[-STAGE_RECORDS_PER_BATCH:], []
        for record_id, row in piece:
            if record_id not in state.touched:
                overlay.put_row(record_id, overlay.row(record_id), row)
                changed.append(record_id)
        self._durability.require_sync()
        if rows:
            return changed
        for record_id in sorted(state.touched):
            if shard_of(record_id, self._core.config.shards) != shard:
                continue
            own = overlay.row(record_id)
            others = [row_in(each.rows, record_id) for each in state.ledgers.values()]
            row = ledger_merge.merge(self._rules, own, others)
            if row != (own or NO_ROW):
                overlay.put_row(record_id, own, row)
                changed.append(record_id)
        self._core.groups[shard].ledger = True
        self._durability.group_changed(shard)
        del self._shards[shard]
        return changed


def _merge(
    store: Store, rules: Rules, shard: ShardId, inputs: dict[Seat, _SeatLedger]
) -> Merged | None:
    """Merge other seats' ledger rows of a shard with this node's, on the background thread.

    Returns None if this node has durably applied less of the log than one of those seats had.
    """
    with store.reading() as view:
        if group_row(view, shard).applied < max(each.index for each in inputs.values()):
            return None
        own = own_rows(view, shard)
    return merge(rules, own, {seat: each.rows for seat, each in inputs.items()})
