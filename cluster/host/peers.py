"""Receives the peers' frames at the beginning of a turn, and sends frames at its end.

A peer's frames are accepted only after its greeting, the Hello. They must carry the same
*incarnation*, which is the number of the peer's start, so that a frame from before a restart is not
mistaken for a new one. A frame that this version does not know cuts the link (I9).
"""

from __future__ import annotations

from typing import TYPE_CHECKING, Final, assert_never

from msgspec.structs import replace

from cluster.host.access import own_access
from cluster.limits import (
    HEARTBEAT_TICKS,
    MARKS_AGAIN_NS,
    MAX_INBOX_BYTES,
    STATUS_PERIOD_NS,
    TURN_INPUT_BYTES,
)
from cluster.raft.answer_time import AnswerTime
from cluster.raft.messages import (
    Accepted,
    Condition,
    Forward,
    FrameError,
    HashReport,
    Hello,
    HostFrame,
    LedgerOffer,
    LedgerRequest,
    Marks,
    Nack,
    Pong,
    RaftMessages,
    SnapshotProgress,
    StatusHeartbeat,
    Waiting,
    Welcome,
    decode_frame,
    shard_bits,
)
from cluster.raft.replication import queue_status, send_due
from cluster.raft.state import LEADER, UNKNOWN_CONDITION
from cluster.state_hash import encode_hash
from cluster.types import Access, ShardId

if TYPE_CHECKING:
    from cluster.host.components import HostComponents
    from cluster.raft.messages import Item
    from cluster.raft.state import Peer
    from cluster.schema import ShardMark
    from cluster.types import NodeId

MAX_TIME_NS: Final = 2**63 - 1
"""The largest time that a frame can hold. Answers are capped at it, because a peer may send any
time."""


class PeerMessaging:
    """Exchanges frames with the peers of one host."""

    def __init__(self, parts: HostComponents) -> None:
        self._parts = parts
        self._core = parts.core
        self._incarnation = parts.durability.incarnation
        self._hello = Hello(parts.core.config.life_id.bytes, self._incarnation, parts.nonce)
        self._next_status = 0
        self._next_marks = 0
        self._status: StatusHeartbeat | None = None
        self._condition = Condition(Access.OPEN, 0)
        self._hears_all = False
        """Whether every peer is connected and has sent a status heartbeat recently."""

    # ---- links

    def link_up(self, peer_id: NodeId, *, greet: bool) -> None:
        """Mark the peer as connected, and queue this node's log positions for it.

        With `greet`, also queue a Hello.
        """
        peer = self._core.peers.get(peer_id)
        if peer is None:
            return  # it was replaced meanwhile
        peer.connected = True
        peer.well_since = self._core.now()
        peer.welcomed = False
        self._queue_all_marks(peer)
        if greet:
            peer.outbox.greet(self._hello)

    def link_down(self, peer_id: NodeId) -> None:
        """Mark the peer as disconnected, and drop its unsent messages and measured answer times."""
        peer = self._core.peers.get(peer_id)
        if peer is None:
            return
        peer.connected = self._hears_all = False
        peer.answers = AnswerTime()
        peer.rtt_ns = peer.pong_offset = peer.unsent_status = None
        peer.outbox.take(self._incarnation)
        peer.unsent_marks.clear()

    def greet_all(self) -> None:
        """Greet every connected peer."""
        for peer in self._core.peers.values():
            if peer.connected:
                peer.outbox.greet(self._hello)

    def _queue_all_marks(self, peer: Peer) -> None:
        peer.unsent_marks.update((group.shard, group.mark) for group in self._core.groups.values())

    # ---- out

    def tick(self, now: int) -> None:
        """Update the peers' health, and queue this node's status messages if they are due."""
        self._hears_all = True
        for peer in self._core.peers.values():
            peer.tick(now)
            self._hears_all &= peer.heard(now)
        if now >= self._next_status:
            self._queue_status(now)
        self._update_condition(now)

    def _update_condition(self, now: int) -> None:
        """Send this node's `Condition` to all peers as soon as it changes.

        While writes are slow, it is also sent in place of the Raft heartbeats that they hold up.
        """
        core, before = self._core, self._condition
        self._condition = Condition(own_access(core, now), core.disk.write_ms)
        changed = self._condition != before
        if changed or core.disk.write_ms:
            for peer in core.peers.values():
                if changed or peer.quiet_ticks >= HEARTBEAT_TICKS:
                    self._queue_condition(peer)

    def _queue_condition(self, peer: Peer) -> None:
        if peer.connected:
            peer.outbox.add(self._condition)

    def _queue_status(self, now: int) -> None:
        """Queue a status heartbeat, and Hello again for peers that did not answer."""
        self._next_status = now + STATUS_PERIOD_NS
        core = self._core
        shards, total = core.config.worker.shards, core.config.shards
        status = StatusHeartbeat(
            0,
            core.hsm,
            core.reluctant,
            shard_bits(self._parts.shares.served(core.groups.values()), total),
            shard_bits([shard for shard in shards if core.groups[shard].durable_ledger], total),
            core.config.revision,
        )
        for peer in core.peers.values():
            if peer.connected:
                if not peer.welcomed:
                    peer.outbox.greet(self._hello)
                queue_status(peer, status, has_changed=status != self._status)
        self._status = status
        if now >= self._next_marks:
            self._next_marks = now + MARKS_AGAIN_NS
            for peer in core.peers.values():
                self._queue_all_marks(peer)

    def flush(self) -> None:
        """Send the queued messages of each peer that has an urgent or overdue one."""
        send_due(self._core.peers.values(), self._send, hears_all=self._hears_all)

    def _send(self, peer: Peer, kind: type[HostFrame]) -> None:
        core, outbox = self._core, peer.outbox
        if peer.unsent_status is not None:
            outbox.add(replace(peer.unsent_status, sent_ns=core.now()))
            self._queue_condition(peer)
        if peer.pong_offset is not None:
            outbox.add(Pong(min(core.now() + peer.pong_offset, MAX_TIME_NS)))
        peer.unsent_status = peer.pong_offset = None
        sent: dict[int, ShardMark] = {}
        if peer.connected and peer.unsent_marks:
            sent, peer.unsent_marks = peer.unsent_marks, {}
            outbox.add(Marks(list(sent.values())), 24 * len(sent))
        peer.answers.sent(core.now())
        for frame in outbox.take(self._incarnation, kind):
            peer.quiet_ticks = 0
            if peer.connected and core.ports.network.send(peer.node_id, frame):
                core.counters.frames_sent += 1
                core.counters.bytes_sent += len(frame)
            else:
                core.counters.frames_dropped += 1
                self.report_unreachable(peer.node_id)
                # Without its marks, the peer could not notice that this disk was rolled back.
                peer.unsent_marks = sent | peer.unsent_marks

    def report_unreachable(self, peer: NodeId) -> None:
        """Tell raft-rs that a message to the peer was lost."""
        for group in self._core.groups.values():
            if group.role == LEADER:
                self._core.raft.report_unreachable(group.shard, peer)

    # ---- in

    def enqueue(self, sender: NodeId, payload: bytes) -> None:
        """Keep one frame for the next turn."""
        peer = self._core.peers.get(sender)
        if peer is None or peer.inbox_bytes + len(payload) > MAX_INBOX_BYTES:
            self._core.counters.frames_dropped += 1
            return
        peer.inbox.append((payload, self._core.now()))
        peer.inbox_bytes += len(payload)

    def receive(self) -> bool:
        """Handle queued frames, one from each peer at a time; return True if some are left."""
        taken = 0
        waiting = [peer for peer in self._core.peers.values() if peer.inbox]
        while waiting and taken < TURN_INPUT_BYTES:
            for peer in waiting:
                payload, arrived_at = peer.inbox.popleft()
                peer.inbox_bytes -= len(payload)
                taken += len(payload)
                self._on_frame(peer, payload, arrived_at)
            waiting = [peer for peer in waiting if peer.inbox]
        return bool(waiting)

    def _on_frame(self, peer: Peer, payload: bytes, now: int) -> None:
        counters = self._core.counters
        counters.frames_received += 1
        counters.bytes_received += len(payload)
        try:
            frame = decode_frame(payload)
            for item in frame.items:
                if isinstance(item, Hello):
                    self._on_hello(peer, item)
                elif isinstance(item, Welcome):
                    # Handled even if the peer's Hello was not accepted yet: both sides greet first.
                    self._on_welcome(peer, item, frame.incarnation)
                elif frame.incarnation == peer.incarnation:
                    self._on_item(peer, item, now)
        except FrameError as error:
            peer.inbox.clear()
            peer.inbox_bytes = 0
            self._core.alarm(f"node {peer.node_id} broke the protocol: {error}")
            self._core.ports.network.cut(peer.node_id, str(error))
            return
        if frame.incarnation == peer.incarnation:
            peer.contact(now)

    def _on_hello(self, peer: Peer, hello: Hello) -> None:
        if hello.cluster_id != self._core.config.life_id.bytes:
            raise FrameError("it belongs to another vault")
        own = self._core.config.node_id
        voter = all(own in group.voters for group in self._core.groups.values())
        welcome = self._parts.memory.on_hello(peer.node_id, hello, voter=voter)
        peer.outbox.greet(welcome, 64 + 24 * len(welcome.marks))
        if not welcome.accepted:
            self._core.alarm(
                f"node {peer.node_id} was refused: it is an older copy or a second process"
                f" (incarnation {hello.incarnation}, seen before: {welcome.incarnation})"
            )
            return
        if peer.incarnation != hello.incarnation:
            peer.incarnation = hello.incarnation
            peer.welcomed = False  # it restarted: greet the new process too
            peer.condition = UNKNOWN_CONDITION
        self._queue_all_marks(peer)

    def _on_welcome(self, peer: Peer, welcome: Welcome, incarnation: int) -> None:
        if not self._parts.start_check.on_welcome(peer.node_id, welcome):
            self._core.alarm(
                f"node {peer.node_id} refuses this node, because it has seen its incarnation"
                f" {welcome.incarnation}: if one more node refuses it, it stops"
            )
        # An answer from before the peer's restart says nothing about the new process.
        if incarnation == peer.incarnation and welcome.nonce == self._hello.nonce:
            peer.welcomed = True

    def _on_item(self, peer: Peer, item: Item, now: int) -> None:  # noqa: C901, PLR0912 - one case for each
        parts, core = self._parts, self._core
        match item:
            case RaftMessages():
                self._on_raft_messages(peer, item)
            case Marks():
                parts.stamp_waits.watch(parts.memory.merge(peer.node_id, item.marks))
                peer.answers.on_marks(item.marks, now)
            case Forward():
                core.check_shard(item.shard)
                parts.router.on_forward(peer, item)
            case Waiting():
                core.check_shard(item.shard)
                parts.router.on_waiting(core.groups[item.shard], item.nodes)
            case Nack() | Accepted():
                core.check_shard(item.shard)  # each worker has sequence numbers of its own
                parts.router.on_answer(peer, item)
            case HashReport():
                self._on_hashes(peer, item, now)
            case StatusHeartbeat():
                peer.heartbeat_at = now
                peer.hsm, peer.reluctant = item.hsm, item.reluctant
                peer.serves_bits, peer.ledger_bits = item.serves, item.ledgers
                peer.revision = item.revision
                peer.pong_offset = item.sent_ns - now
            case Condition():
                peer.condition = item
            case Pong():
                peer.rtt_ns = max(0, now - item.sent_ns)
                core.ports.network.answered(peer.node_id, peer.rtt_ns)
            case SnapshotProgress():
                core.check_shard(item.shard)
                parts.sender.on_progress(peer.node_id, item, now)
            case LedgerRequest():
                core.check_shard(item.shard)
                parts.ledger_sender.on_request(peer, ShardId(item.shard), now)
            case LedgerOffer():
                core.check_shard(item.shard)
                parts.ledger_receiver.on_offer(peer, item)
            case Hello() | Welcome():
                raise FrameError("greetings are handled before")
            case _ as never:
                assert_never(never)

    def _on_hashes(self, peer: Peer, item: HashReport, now: int) -> None:
        for point in item.points:
            self._core.check_shard(point.shard)
            group = self._core.groups[point.shard]
            applied, leads = group.applied, peer.node_id == group.leader
            if leads and point.index == applied:
                state = encode_hash(self._core.overlay.shards[point.shard].hash)
                self._parts.hashes.record(ShardId(point.shard), applied, state, now)
            self._parts.hashes.on_report(peer.node_id, point, applied, now, from_leader=leads)

    def _on_raft_messages(self, peer: Peer, item: RaftMessages) -> None:
        if not self._parts.start_check.passed:
            return
        try:
            self._parts.inbound.step_all(peer, item.messages)
        except ValueError as error:
            raise FrameError(str(error)) from error
