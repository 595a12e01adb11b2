"""The Raft host of one node. It runs in turns, each in the order that keeps acknowledged data safe.

raft-rs decides what the log contains, but it never touches a disk or a socket. For each shard it
hands out a *Ready*: entries to store, messages to send, and committed entries to apply. The host
does that work for all shards at once, so that one fsync serves them all. Raft's promises hold only
if the host keeps the order below (raft-host.md, One turn).

**Take in.** A turn passes the peers' messages to raft-rs (`peers.py`), runs the timers
(`timers.py`), and forwards this node's commands to their leaders (`cluster.raft.forwarding`).
None of that starts a disk write, so it goes on while the disk is busy.

**Take the Readies, unless a batch is being written.** The leader appends the queued commands, and
the host moves the contents of each Ready into the next batch (`ready.py`). Without the pause,
unwritten entries would pile up in memory behind a stalled disk. That node would also go on sending
heartbeats, so nobody would take over the shards that it can no longer serve.

**Deliver the outcomes.** Committed entries are applied in memory, and waiting requests learn their
outcome at once. That is safe before the write: an entry is handed out as committed only when a
quorum and this node have it on disk, so a crash merely applies it again. A *share* for a guess
needs more than that, and waits for the write (`cluster.raft.share_servers`).

**Write, then speak.** The disk thread makes the batch durable, and only then do votes and
acknowledgements leave (`cluster.raft.durability`). A node that acknowledged an entry and lost it in
a crash could help to elect a leader without that entry. If the entry was a counted guess, the guess
would be free.

Two checks come before all of this. A starting node says nothing until the HSM has recorded its
start, and it runs no Raft until its peers have confirmed that its disk has not gone back in time
(`cluster.raft.rollback_check`).

Disk, HSM, network, time and randomness are handed in (`cluster.ports`), so the simulator runs this
same code.
"""

from __future__ import annotations

from typing import TYPE_CHECKING

from msgspec.structs import replace

from cluster.host.components import HostComponents
from cluster.host.peers import PeerMessaging
from cluster.host.ready import ReadyHandler
from cluster.host.status import status
from cluster.host.timers import HostTimers
from cluster.limits import OVERLOAD_HOLD_NS, SECOND
from cluster.membership.config import is_newer, membership_diff
from cluster.raft.messages import is_routine
from cluster.raft.state import Peer
from cluster.raft.vouching import vouch
from cluster.schema import META_IDENTITY, META_SHARDED_LEDGER, StoreIdentity, encode_row
from cluster.storage.disk_space import SpaceLevel
from cluster.types import HostStopped, Index, ShardId, check
from quorumvault_engines.identifiers import shard_of

if TYPE_CHECKING:
    from collections.abc import Callable, Mapping

    from cluster.api import ProposalResult, ShareServer, ShareVerdict, TransferResult
    from cluster.host.status import HostStatus
    from cluster.membership.config import ClusterConfig
    from cluster.ports import Ports
    from cluster.raft.boot import BootState
    from cluster.raft.proposals import Waiter
    from cluster.state_machine.apply import KeyChange
    from cluster.state_machine.commands import Command, RecordCommand
    from cluster.state_machine.endings import Journal
    from cluster.state_machine.ledger import LedgerRow
    from cluster.state_machine.outbox import Asker, Pending, Position
    from cluster.state_machine.record import Record
    from cluster.types import Access, AttemptId, Era, NodeId, RecordId


class Host:
    """The Raft groups of one worker: all of the node, unless it has several (workers.md).

    Call it on the loop thread only, and through `failstop.py`: after an exception it must not
    be called again. Callbacks come on the loop thread too, never inside the call that registered
    them.
    """

    def __init__(
        self,
        config: ClusterConfig,
        state: BootState,
        ports: Ports,
        *,
        nonce: bytes | None = None,
        on_doubt: Callable[[bool], None] = lambda _doubt: None,
    ) -> None:
        """Create the host. `nonce` and `on_doubt` are only for a node with several workers.

        All workers that start together must have the same `nonce` and `state.incarnation`.
        `on_doubt` is called when a peer contradicts this worker's state, and again when the
        contradiction is resolved.
        """
        self._on_doubt = on_doubt
        self._in_doubt = False
        self._boot: BootState | None = state
        self._calls: list[Callable[[], None]] = []
        """Callbacks to run at the end of the turn."""
        self._parts = HostComponents(config, state, ports, self._call_soon, self._on_durable, nonce)
        self._core = self._parts.core
        self._messaging = PeerMessaging(self._parts)
        self._ready_handler = ReadyHandler(self._parts)
        self._timers = HostTimers(self._parts, self._messaging)
        self._stamped = False
        """The HSM has recorded this start. Until then, a copy of the disk from before the start
        would pass for the current one, so the node must not promise its peers anything."""
        self._tick_due = self._in_turn = False

    # ---- start

    def start(self) -> None:
        """Write the incarnation to disk, stamp it into the HSM, and then greet the peers."""
        boot, self._boot = self._boot, None  # free the log entries in it: raft-rs has its own copy
        check(boot is not None, "host: start is called once")
        if boot is None:
            return
        core, durability = self._core, self._parts.durability
        for name in core.ports.files.names():
            core.ports.files.remove(name)
        for group in core.groups.values():
            self._parts.reconciler.compare_revision(group)
        if boot.founding:
            for group in core.groups.values():
                durability.group_changed(group.shard)
            durability.batch.put("meta", META_SHARDED_LEDGER, b"")
        if not boot.incarnation_on_disk:
            config = core.config
            identity = StoreIdentity(
                config.life_id.bytes,
                config.node_id,
                config.shards,
                config.limit,
                boot.incarnation,
            )
            durability.batch.put("meta", META_IDENTITY, encode_row(identity))
        durability.require_sync()
        durability.write_or_defer(core.now())

    def _on_durable(self, rows: list[RecordId] | None) -> None:
        """Handle a batch that has reached the disk, and notify the watchers of its ledger rows.

        After the first batch, this also records the node's start in the HSM stamp.
        """
        if not self._stamped:
            self._stamp_start()
        self._parts.watchers.notify(rows)

    def _stamp_start(self) -> None:
        def written(ok: bool) -> None:  # noqa: FBT001 - the port's callback
            if ok and not (self._stamped or self._core.halted):
                self._stamped = True
                self._messaging.greet_all()
                self._flush()

        self._parts.durability.write_stamp(written)

    # ---- for the driver (runtime.py)

    def on_frame(self, sender: NodeId, payload: bytes) -> None:
        """Queue a frame from a peer. Frames are dropped until the HSM has stamped this start."""
        if self._stamped and not self._core.stopped:
            self._messaging.enqueue(sender, payload)
            if not is_routine(payload):
                self._core.ports.wake()

    def on_link_up(self, peer: NodeId) -> None:
        """Greet a peer whose link has come up, and send the commands that were waiting for it."""
        self._messaging.link_up(peer, greet=self._stamped)
        self._parts.proposals.reconnected(peer)
        for group in self._core.groups.values():
            if group.leader == peer:
                self._parts.proposals.wake(group.shard)
        self._core.ports.wake()

    def on_link_down(self, peer: NodeId) -> None:
        """Drop the queued frames of a peer whose link is lost, and give up transfers with it."""
        self._messaging.link_down(peer)
        if self._parts.start_check.passed:
            self._messaging.report_unreachable(peer)
        self._parts.sender.link_lost(peer)
        self._parts.ledger_receiver.link_lost(peer)
        self._core.ports.wake()

    def on_tick(self) -> None:
        """Advance the timers in the next turn; call it every 100 ms."""
        self._tick_due = True
        self._core.ports.wake()

    def turn(self) -> None:
        """Run one turn, in the order at the top of this file. `Ports.wake` asks for one."""
        core, parts = self._core, self._parts
        if core.stopped:
            return
        core.counters.turns += 1
        self._in_turn = True
        now = core.now()
        ticked, self._tick_due = self._tick_due, False
        if self._stamped:
            more = self._messaging.receive()
            if ticked:
                self._timers.tick(now)
            if parts.start_check.passed:
                parts.router.send(now)
                if not parts.durability.busy:
                    more = self._make_batch(now) or more
            if more:
                core.ports.wake()
        elif ticked:
            self._tick_unstamped(now)
        if parts.shares.in_doubt != self._in_doubt:
            self._in_doubt = not self._in_doubt
            self._on_doubt(self._in_doubt)
        self._flush()
        self._in_turn = False
        calls, self._calls = self._calls, []
        for call in calls:
            call()

    def _make_batch(self, now: int) -> bool:
        """Put the pending work of raft-rs in a batch, deliver the outcomes, and start the write.

        Returns True if raft-rs has more work that can be taken at once.
        """
        parts = self._parts
        parts.spare_slots.clear_next()
        if self._core.room is not SpaceLevel.FULL:
            parts.receiver.ledger_changed(parts.ledger_receiver.apply_merges())
            parts.receiver.stage_next()
        parts.router.append()
        taken = self._ready_handler.take_all(now)
        self._ready_handler.deliver()
        parts.durability.write_or_defer(now)
        return taken and not parts.durability.busy and bool(self._core.raft.has_ready())

    def _tick_unstamped(self, now: int) -> None:
        self._parts.proposals.tick(now)
        self._parts.leadership.tick(now)
        self._parts.transfers.tick(now)
        if self._parts.durability.stamp_due(now):
            self._stamp_start()

    def _flush(self) -> None:
        if self._stamped and not self._core.stopped:
            self._messaging.flush()

    def _call_soon(self, call: Callable[[], None]) -> None:
        self._calls.append(call)
        if not self._in_turn:
            self._core.ports.wake()

    def stop(self) -> None:
        """Stop: the host sends nothing more, and calls nothing back."""
        self._core.stopped = True
        self._calls.clear()

    def halt(self) -> None:
        """Stop writing, acknowledging and giving shares, because the store's file is gone (I4, I9).

        This lasts until the next start. To its peers the host looks dead. It still reports its
        status, and proposals time out.
        """
        self._core.halted = True
        self._stamped = False

    # ---- for the node

    def propose(
        self,
        command: Command,
        *,
        timeout_s: float,
        done: Callable[[ProposalResult], None],
        shard: ShardId | None = None,
    ) -> Waiter:
        """Have `command` applied, and call `done` with the result.

        `shard` is for a Barrier only; any other command goes to the shard of its record.
        """
        return self._parts.router.propose(command, timeout_s=timeout_s, done=done, shard=shard)

    def add_waiting(self, record_id: RecordId, peer: NodeId) -> None:
        """Record that a peer waits for the record's present or most recent command to be committed.

        The leader then sends that peer the entry and its commit at once.
        """
        self._parts.proposals.add_waiting(self._shard_of(record_id), [peer])
        self._core.ports.wake()

    def view(self, record_id: RecordId) -> tuple[Record | None, Index]:
        """Return the record as this node has applied it, and the applied index of its shard."""
        shard = self._shard_of(record_id)
        record = self._core.overlay.record(shard, record_id)
        return record, Index(self._core.groups[shard].applied)

    def vouch(self, record_id: RecordId) -> tuple[NodeId, ...] | None:
        """Return the shard's voters if this node can confirm that the account never had a key (I7).

        Otherwise return None. See `cluster.raft.vouching`.
        """
        group = self._core.groups[self._shard_of(record_id)]
        return (
            vouch(self._core, group, record_id) if self._parts.shares.serves(group.shard) else None
        )

    def may_be_late(self, record_id: RecordId, attempt_id: AttemptId, sent_after_ns: int) -> bool:
        """Whether a request may be a duplicate that arrives after its attempt's era has ended (I5).

        The request is known to have been sent after `sent_after_ns`. See `late_copies.py`.
        """
        return self._parts.late_copies.suspects(
            self._shard_of(record_id), attempt_id, sent_after_ns
        )

    def _shard_of(self, record_id: RecordId) -> ShardId:
        return ShardId(shard_of(record_id, self._core.config.shards))

    def endings(self) -> dict[int, Journal]:
        """Return each shard's journal of the records that were locked or deleted."""
        return self._parts.machine.endings

    def expect(self, command: RecordCommand, asker: Asker) -> None:
        """Remember who requested a command, for the audit trail. Call this before proposing it."""
        self._core.overlay.outbox.expect(command, asker)

    def report_key_changes(self, count: Callable[[str, KeyChange], None]) -> None:
        """Have `count(tenant, change)` called whenever a command changes an account's key.

        Only commands that were passed to `expect` are reported, even if their client has
        disconnected. Moves to another vault and test accounts are left out.
        """
        self._parts.machine.on_key_change = count

    def pending_events(self, after: Mapping[int, Position], limit: int) -> Pending:
        """Return up to `limit` account events of each shard that the audit trail still lacks."""
        applied = {shard: group.durable_applied for shard, group in self._core.groups.items()}
        return self._core.overlay.outbox.pending(after, applied, limit)

    def release_events(self, positions: Mapping[int, Position], head: bytes) -> None:
        """Delete the events up to `positions`, which the audit trail has recorded.

        The next batch does that, and also stores `head`, which identifies the trail's last line.
        """
        self._core.overlay.outbox.delete_recorded(self._parts.durability.batch, positions, head)

    def ledger_row(self, record_id: RecordId) -> LedgerRow | None:
        """This node's durable ledger row."""
        return self._core.overlay.durable_row(record_id)

    def share_verdict(self, record_id: RecordId, era: Era, attempt_id: AttemptId) -> ShareVerdict:
        """Whether this node may give its share for the attempt now."""
        return self._parts.shares.verdict(self._shard_of(record_id), record_id, era, attempt_id)

    def sync_ledger_row(self, record_id: RecordId) -> None:
        """Write the record's ledger row to disk soon, because a share request waits for it."""
        if record_id in self._core.overlay.ledger_changed and not self._parts.durability.busy:
            self._parts.durability.require_sync()
            self._core.ports.wake()

    def watch(self, record_id: RecordId, callback: Callable[[], None]) -> Callable[[], None]:
        """Call `callback` whenever the record changes or its ledger row becomes durable.

        Returns a function that removes the callback.
        """
        return self._parts.watchers.watch(record_id, callback)

    def share_servers(self, shard: ShardId) -> list[ShareServer]:
        """Return the nodes that give shares of the shard, one per seat, the best to ask first."""
        return self._parts.shares.servers(shard)

    def fewest_share_servers(self) -> int:
        """Return the lowest number, over all shards, of nodes that can give shares."""
        return self._parts.shares.fewest_servers()

    def nodes_heard(self) -> int:
        """The number of nodes that this one hears, itself included."""
        now = self._core.now()
        return 1 + sum(peer.heard(now) for peer in self._core.peers.values())

    def set_hsm(self, *, working: bool) -> None:
        """Tell the host whether the HSM works, according to the node's health check."""
        self._core.hsm = working
        self._timers.update_campaigns()
        if working and self._boot is None and not self._core.stopped:
            if self._stamped:
                self._parts.durability.stamp()
            elif self._parts.durability.stamp_due(self._core.now() + SECOND):
                self._stamp_start()
        self._core.ports.wake()

    def set_sibling_doubt(self, *, doubt: bool) -> None:
        """Tell the host whether a peer contradicts the state of another worker of this node.

        While that is so, this worker gives no shares either (I9).
        """
        self._core.sibling_in_doubt = doubt

    def set_room(self, room: SpaceLevel) -> None:
        """Tell the host how much space the disk has left."""
        if room is not self._core.room:
            self._core.room = room
            self._timers.update_campaigns()
            if room is SpaceLevel.FULL:
                self._parts.receiver.cancel()
                self._parts.ledger_receiver.cancel()
            self._core.ports.wake()

    def adopt(self, config: ClusterConfig) -> None:
        """Follow a newer cluster file; the same one again changes nothing.

        Call it after links to replaced members are cut, and before links to new ones come up.

        Raises:
            HostStopped: the file says that this node was replaced.
            InvariantError: the file does not continue the present one: check that with
                `cluster_file.extends` before.

        """
        core, parts = self._core, self._parts
        config = config.for_worker(core.config.worker)
        if not is_newer(core.config, config):
            return
        retirement = config.retirement()
        if retirement is not None:
            raise HostStopped(retirement)
        went, came = membership_diff(core.config, config)
        for node in went:
            self.on_link_down(node)
            del core.peers[node]
        for node in came:
            core.peers[node] = Peer(node, config.seats[node])
        if config.level > core.config.level:
            parts.durability.require_sync()  # raises the store's format, also in an idle vault
        core.config = config
        parts.memory.adopt(core.peers)
        parts.start_check.adopt(core.peers)
        parts.hashes.adopt(core.peers)
        self._timers.reconcile_soon()
        core.ports.wake()

    def status(self) -> HostStatus:
        """The present state; cheap enough to be called once a second."""
        if self._core.halted:
            last = status(self._parts, waiting_for="its store: it halted when that was gone")
            groups = tuple(replace(each, role="follower", leader=0) for each in last.groups)
            return replace(last, groups=groups, batch_in_flight_ms=0.0)
        unstamped = "" if self._stamped else "the HSM to stamp this start"
        return status(self._parts, waiting_for=unstamped or self._parts.start_check.waiting_for)

    def drain(self, done: Callable[[], None]) -> None:
        """Refuse new proposals and transfer all leadership to other nodes, before this node stops.

        `done` is called when this node leads no shard, or after 5 s.
        """
        self._core.stopping = True
        self._parts.leadership.drain(done)
        self._core.ports.wake()

    def set_drained(self, *, drained: bool) -> None:
        """Tell the host whether an operator has drained this node, so that it avoids leadership.

        A drained node still votes, gives shares and proposes. It keeps a shard that no other node
        can lead.
        """
        self._core.drained = drained
        self._core.ports.wake()

    def set_certificate(self, *, valid: bool) -> None:
        """Tell the host whether this node's certificate is valid.

        While it is invalid, the node avoids leadership, because it could not reopen a lost link.
        """
        self._core.certificate_valid = valid

    def set_overloaded(self, *, overloaded: bool) -> None:
        """Tell the host whether overload makes this worker refuse the calls of many accounts."""
        if self._core.overloaded:
            self._core.overloaded_until = self._core.now() + OVERLOAD_HOLD_NS
        self._core.overloaded = overloaded

    def set_access(self, access: Access) -> None:
        """Tell the host how well clients can use this node, given faults outside the host."""
        self._core.access = access

    def set_median_time(self, unix_s: float) -> None:
        """Tell the host the present time by the median of the nodes' clocks."""
        self._core.median_clock_ns = int(unix_s * SECOND) - self._core.now()

    def median_time_ms(self) -> int | None:
        """Return the Unix time in milliseconds by the median of the nodes' clocks, if known."""
        return self._core.median_time_ms()

    def level(self) -> int:
        """Return the format level in which this node writes its stored data."""
        return self._core.config.level

    def transfer(self, shard: int, to: int, done: Callable[[TransferResult], None]) -> None:
        """Transfer a shard that this node leads to node `to`; `done` is called within 5 s."""
        self._parts.transfers.start(shard, to, done)
        self._core.ports.wake()

    def balance(self) -> list[ShardId]:
        """Transfer each shard led here to its preferred seat; returns the affected shards."""
        started = self._parts.leadership.balance()
        self._core.ports.wake()
        return started
