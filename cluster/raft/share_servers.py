"""Decides whether this node may give its share for a guess. This is where guesses are limited.

To test a password, a client needs shares from three data centers, and a share cannot be taken
back. So everything that makes the guess count has to be permanent before the share leaves (rule
I2). `Shares.verdict` demands three things, and each one closes a way to a free guess:

1. **The record lists the attempt**, as this node has applied it. The charge is then committed on
   three disks. If a node gave its share as soon as the charge was proposed, an attacker could cut
   off the leader, collect the shares, and see the charge vanish at the next election.
2. **This node's own ledger lists it too.** The record is only as honest as the log, which a
   compromised leader can forge. The ledger counts by itself (`cluster.state_machine.ledger`).
3. **That ledger row is on disk.** Otherwise an attacker could take ten shares, crash the node, feed
   it a log without those attempts, and begin again with an empty row.

If one of these may still come true, the verdict is `Wait`. A crash at any point can cost the user
a guess, but it cannot give anybody a free guess.

A node that cannot be sure of its own state gives no shares at all: while it starts, while a peer
contradicts it, or while it is new and has not merged the ledgers of other seats. A node that does
give shares of a shard is called a *share server*.
"""

from __future__ import annotations

from typing import TYPE_CHECKING

from cluster.api import (
    Give,
    LaterEra,
    LedgerFull,
    NotAShareServer,
    ShareRefused,
    ShareServer,
    ShareVerdict,
    Wait,
)
from cluster.state_machine import ledger
from cluster.state_machine.ledger import ShareRefusal
from cluster.storage.disk_space import SpaceLevel
from cluster.types import AttemptId, Era, RecordId, RegistrationId, ShardId

if TYPE_CHECKING:
    from collections.abc import Iterable

    from cluster.raft.hash_check import HashCheck
    from cluster.raft.rollback_check import StartCheck
    from cluster.raft.state import Group, HostState, Peer
    from cluster.state_machine.record import Record, Rules


def is_server(core: HostState, peer: Peer, shard: ShardId, now: int) -> bool:
    """Whether the peer is a voter of the shard and reports that it gives shares."""
    return peer.heard(now) and peer.serves(shard) and peer.node_id in core.groups[shard].voters


class Shares:
    """Decides whether this node may give a share, and lists the other nodes that give shares."""

    def __init__(
        self, core: HostState, rules: Rules, hashes: HashCheck, start_check: StartCheck
    ) -> None:
        self._core = core
        self._rules = rules
        self._hashes = hashes
        self._start_check = start_check

    def served(self, groups: Iterable[Group]) -> list[int]:
        """Return the shards among `groups` for which this node can give shares."""
        if self._core.stopped or self._obstacle():
            return []
        own = self._core.config.node_id
        return [each.shard for each in groups if each.durable_ledger and own in each.voters]

    @property
    def in_doubt(self) -> bool:
        """Whether a peer contradicts a state hash or a committed entry of this worker."""
        return self._hashes.contradicted or bool(self._core.contradicted and self._core.unsettled)

    def serves(self, shard: ShardId) -> bool:
        """Whether this node can give shares for the records of the shard."""
        return bool(self.served([self._core.groups[shard]]))

    def _obstacle(self) -> str:
        """Why this node gives no shares of any shard; empty if it does."""
        if self._core.halted:
            return "its store is gone"
        if not self._core.hsm:
            return "the HSM is away"
        if self.in_doubt or self._core.sibling_in_doubt:
            return "its state is contradicted"
        if self._core.room is SpaceLevel.FULL:  # a full node takes no entries and falls behind
            return "its disk is full"
        return self._start_check.waiting_for

    def servers(self, shard: ShardId) -> list[ShareServer]:
        """Return the nodes that give shares of the shard, one per seat, the best to ask first."""
        core, now = self._core, self._core.now()
        found: list[ShareServer] = []
        if self.serves(shard):
            own = core.config.node_id
            found.append(ShareServer(own, core.config.seats[own], 0.0))
        for peer in core.peers.values():
            if is_server(core, peer, shard, now):
                rtt_ms = float("inf") if peer.rtt_ns is None else peer.rtt_ns / 1e6
                found.append(ShareServer(peer.node_id, peer.seat, rtt_ms))
        # This node hears of a commit from the leader, so no other peer's share can come sooner.
        first = (core.config.node_id, core.groups[shard].leader)
        found.sort(key=lambda server: (server.node_id not in first, server.rtt_ms, server.seat))
        nearest: dict[int, ShareServer] = {}
        for server in found:
            nearest.setdefault(server.seat, server)
        return list(nearest.values())

    def fewest_servers(self) -> int:
        """The shortest length of `servers` among all shards, without the cost of ordering them."""
        core, now = self._core, self._core.now()
        heard = [peer for peer in core.peers.values() if peer.heard(now)]
        seats = {
            shard: {x.seat for x in heard if x.node_id in group.voters and x.serves(shard)}
            for shard, group in core.groups.items()
        }
        for shard in self.served(core.groups.values()):
            seats[shard].add(core.config.seats[core.config.node_id])
        return min(map(len, seats.values()))

    def verdict(
        self, shard: ShardId, record_id: RecordId, era: Era, attempt_id: AttemptId
    ) -> ShareVerdict:
        """Decide whether this node may give its share for the attempt now, later, or not at all."""
        if shard not in self._core.groups:
            return NotAShareServer("another worker has the shard")
        if not self.serves(shard):
            not_ready = "not a voter of the shard with a complete ledger"
            return NotAShareServer(self._obstacle() or not_ready)
        core, rules = self._core, self._rules
        record = core.overlay.record(shard, record_id) or rules.absent()
        if record.era < era:
            return Wait()
        if record.era > era:
            return LaterEra(Era(record.era))
        if record.active is None:
            return ShareRefused("nothing is registered in this era")
        if attempt_id not in record.attempts:
            if len(record.attempts) >= rules.limit:
                return ShareRefused("the list is full without this attempt")
            return Wait()
        return _by_ledger(core, rules, record, record_id, attempt_id)


def _by_ledger(
    core: HostState, rules: Rules, record: Record, record_id: RecordId, attempt_id: AttemptId
) -> ShareVerdict:
    """Decide by this node's ledger on a share for an attempt that the record already lists."""
    if record.active is None:
        return ShareRefused(ShareRefusal.NOT_ACTIVE)
    registration = record.active.registration_id
    applied = core.overlay.row(record_id)
    refusal = ledger.share_refusal(rules, applied, record, registration, attempt_id)
    if refusal is ShareRefusal.LEDGER_FULL:
        return LedgerFull()
    if refusal is not None:
        return ShareRefused(refusal)
    durable = core.overlay.durable_row(record_id)
    if ledger.share_refusal(rules, durable, record, registration, attempt_id) is not None:
        return Wait()
    return Give(RegistrationId(registration), Era(record.era))
