"""Frames from and to the peers: steps 1 and 6 of a turn.

A peer's frames are taken only after its Hello was accepted since this node started, and only frames
of that incarnation: a frame from before a restart must not be taken for a new one. A frame that
this version does not know cuts the link (I9).
"""

from __future__ import annotations

from typing import TYPE_CHECKING, assert_never

from cluster.limits import MARKS_AGAIN_NS, MAX_INBOX_BYTES, STATUS_PERIOD_NS, TURN_INPUT_BYTES
from cluster.raft.messages import (
    Accepted,
    Forward,
    FrameError,
    HashReport,
    Hello,
    LedgerOffer,
    LedgerRequest,
    Marks,
    Nack,
    Pong,
    RaftMessages,
    SnapshotProgress,
    StatusHeartbeat,
    Welcome,
    decode_frame,
    shard_bits,
)
from cluster.raft.state import LEADER
from cluster.storage.state_hash import encode_hash
from cluster.types import ShardId

if TYPE_CHECKING:
    from cluster.components import HostComponents
    from cluster.raft.messages import HashPoint, Item
    from cluster.raft.state import Peer
    from cluster.storage.schema import ShardMark
    from cluster.types import NodeId


class PeerMessaging:
    """Exchanges frames with the peers of one host."""

    def __init__(self, parts: HostComponents) -> None:
        self._parts = parts
        self._core = parts.core
        self._incarnation = parts.durability.incarnation
        self._hello = Hello(parts.core.config.life_id.bytes, self._incarnation, parts.nonce)
        self._next_status = 0
        self._next_marks = 0

    # ---- links

    def link_up(self, peer_id: NodeId, *, greet: bool) -> None:
        """Frames to the peer can be sent."""
        peer = self._core.peers.get(peer_id)
        if peer is None:
            return  # it was replaced meanwhile
        peer.connected = True
        peer.connected_since = self._core.now()
        peer.welcomed = False
        self._queue_all_marks(peer)
        if greet:
            peer.outbox.greet(self._hello)

    def link_down(self, peer_id: NodeId) -> None:
        """Frames to the peer can no longer be sent."""
        peer = self._core.peers.get(peer_id)
        if peer is None:
            return
        peer.connected = False
        peer.rtt_ns = None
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

    def send_status(self, now: int) -> None:
        """Send a status heartbeat if it is due, and Hello again to peers that did not answer."""
        if now < self._next_status:
            return
        self._next_status = now + STATUS_PERIOD_NS
        core = self._core
        shards, total = core.config.worker.shards, core.config.shards
        status = StatusHeartbeat(
            now,
            core.hsm,
            core.reluctant,
            shard_bits((shard for shard in shards if self._parts.shares.serves(shard)), total),
            shard_bits((shard for shard in shards if core.groups[shard].durable_ledger), total),
            core.config.revision,
        )
        for peer in core.peers.values():
            if peer.connected:
                if not peer.welcomed:
                    peer.outbox.greet(self._hello)
                peer.outbox.add(status)
        if now >= self._next_marks:
            self._next_marks = now + MARKS_AGAIN_NS
            for peer in core.peers.values():
                self._queue_all_marks(peer)

    def send_hashes(self, points: list[HashPoint]) -> None:
        """Report this node's state hashes."""
        if points:
            for peer in self._core.peers.values():
                if peer.connected:
                    peer.outbox.add(HashReport(points), 48 * len(points))

    def flush(self, *, marks: bool) -> None:
        """Send the items in the outboxes.

        Changed marks travel with other items, because otherwise every batch would cost a frame to
        every peer. With `marks`, once a tick, they are sent in any case. If a frame is dropped, its
        marks go with the next one: without them a peer could not notice that this disk was rolled
        back.
        """
        counters = self._core.counters
        for peer in self._core.peers.values():
            sent: dict[int, ShardMark] = {}
            if peer.connected and peer.unsent_marks and (marks or peer.outbox):
                sent, peer.unsent_marks = peer.unsent_marks, {}
                peer.outbox.add(Marks(list(sent.values())), 24 * len(sent))
            for frame in peer.outbox.take(self._incarnation):
                if not peer.connected or not self._core.ports.network.send(peer.node_id, frame):
                    counters.frames_dropped += 1
                    self.report_unreachable(peer.node_id)
                    peer.unsent_marks = sent | peer.unsent_marks
                    continue
                counters.frames_sent += 1
                counters.bytes_sent += len(frame)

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
        peer.inbox.append(payload)
        peer.inbox_bytes += len(payload)

    def receive(self, now: int) -> bool:
        """Step 1: handle frames, in turns from all peers; True if some are left."""
        taken = 0
        waiting = [peer for peer in self._core.peers.values() if peer.inbox]
        while waiting and taken < TURN_INPUT_BYTES:
            for peer in waiting:
                payload = peer.inbox.popleft()
                peer.inbox_bytes -= len(payload)
                taken += len(payload)
                self._on_frame(peer, payload, now)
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
            peer.last_contact = now

    def _on_hello(self, peer: Peer, hello: Hello) -> None:
        if hello.cluster_id != self._core.config.life_id.bytes:
            raise FrameError("it belongs to another cluster")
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
        self._queue_all_marks(peer)

    def _on_welcome(self, peer: Peer, welcome: Welcome, incarnation: int) -> None:
        if not self._parts.gate.on_welcome(peer.node_id, welcome):
            self._core.alarm(
                f"node {peer.node_id} refuses this node, because it has seen its incarnation"
                f" {welcome.incarnation}: if one more node refuses it, it stops"
            )
        # An answer from before the peer's restart says nothing about the new process.
        if incarnation == peer.incarnation and welcome.nonce == self._hello.nonce:
            peer.welcomed = True

    def _on_item(self, peer: Peer, item: Item, now: int) -> None:  # noqa: C901 - one case for each
        parts = self._parts
        match item:
            case RaftMessages():
                self._on_raft_messages(peer, item)
            case Forward():
                self._check_shard(item.shard)
                parts.router.on_forward(peer, item)
            case Nack() | Accepted():
                self._check_shard(item.shard)  # each worker has sequence numbers of its own
                parts.router.on_answer(peer, item)
            case Marks():
                parts.memory.merge(peer.node_id, item.marks)
            case HashReport():
                self._on_hashes(peer, item, now)
            case StatusHeartbeat():
                peer.heartbeat_at = now
                peer.hsm, peer.reluctant = item.hsm, item.reluctant
                peer.serves_bits, peer.ledger_bits = item.serves, item.ledgers
                peer.revision = item.revision
                peer.outbox.add(Pong(item.sent_ns))
            case Pong():
                peer.rtt_ns = max(0, now - item.sent_ns)
            case SnapshotProgress():
                self._check_shard(item.shard)
                parts.sender.on_progress(peer.node_id, item, now)
            case LedgerRequest():
                self._check_shard(item.shard)
                parts.ledger_sender.on_request(peer, ShardId(item.shard), now)
            case LedgerOffer():
                self._check_shard(item.shard)
                parts.ledger_receiver.on_offer(peer, item)
            case Hello() | Welcome():
                raise FrameError("greetings are handled before")
            case _ as never:
                assert_never(never)

    def _check_shard(self, shard: int) -> None:
        if shard not in self._core.groups:
            raise FrameError(f"there is no shard {shard} here")

    def _on_hashes(self, peer: Peer, item: HashReport, now: int) -> None:
        for point in item.points:
            self._check_shard(point.shard)
            group = self._core.groups[point.shard]
            applied, leads = group.applied, peer.node_id == group.leader
            if leads and point.index == applied:
                state = encode_hash(self._core.overlay.shards[point.shard].hash)
                self._parts.hashes.record(ShardId(point.shard), applied, state, now)
            self._parts.hashes.on_report(peer.node_id, point, applied, now, from_leader=leads)

    def _on_raft_messages(self, peer: Peer, item: RaftMessages) -> None:
        if not self._parts.gate.open:
            return
        for shard, message in item.messages:
            self._check_shard(shard)
            try:
                self._parts.inbound.step(peer, ShardId(shard), message)
            except ValueError as error:
                raise FrameError(str(error)) from error
