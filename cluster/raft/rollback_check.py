"""Detects a rolled-back disk, or a second process of a node, by what the peers remember.

Raft assumes that a disk never goes back in time. A restored snapshot of a virtual machine does
just that: the node has forgotten entries that it acknowledged. Suppose that a guess was committed
on nodes 1, 2 and 3, and node 3 then returns with yesterday's disk. Nodes 3, 4 and 5 are a majority
that has never heard of the guess, and can elect a leader that overwrites it. So such a node must
not take part, and nothing on its own disk can tell it so.

The HSM's stamp catches a disk that lacks a start or a vote (`hsm_stamp`). But the stamp is written
only at starts and elections, and a software token may be rolled back together with the disk. The
peers cover the time between. Every node tells the others how far its disk has got in each shard,
which is a *mark*, and they keep the highest (`PeerMemory`). A starting node asks for its own marks
back, and neither handles nor sends a Raft message until it has compared them with its disk
(`StartCheck`). If the disk is behind, the node stops, and the operator has to replace it.

A second process with the same node id would vote twice in one term. So a greeting carries the
number of the node's start, its *incarnation*, and a random nonce. A peer refuses a lower
incarnation than it has seen, or the same one with another nonce.

These checks cannot notice an old disk while the peers that remember more are cut off, or were
rolled back too (THREAT_MODEL.md, Old disks). Also, a mark reaches the peers' disks a little after
the write that it reports. `cluster.host.inbound` catches some of the rest while the node runs. The
ledger bounds the guesses whatever happens to the log, as long as the node's own disk is current.
"""

from __future__ import annotations

from typing import TYPE_CHECKING

from cluster.limits import START_PATIENCE_NS
from cluster.next_step import replace_node
from cluster.raft.messages import Hello, Welcome
from cluster.schema import MarkRow, ShardMark, encode_row, marks_key
from cluster.types import HostStopped

if TYPE_CHECKING:
    from collections.abc import Iterable, Sequence

    from cluster.ports import Batch
    from cluster.types import NodeId

REFUSALS = 2
"""A running node stops when this many peers refuse it: a single one may lie."""


class _Remembered:
    __slots__ = ("incarnation", "marks", "nonce")

    def __init__(self, row: MarkRow | None) -> None:
        self.incarnation = 0 if row is None else row.incarnation
        self.nonce = b"" if row is None else row.nonce
        self.marks = {} if row is None else {mark.shard: mark for mark in row.marks}


class PeerMemory:
    """The start number and log positions that each peer has reported to this node.

    Changes are written with the next batch.
    """

    def __init__(
        self, peers: Iterable[NodeId], rows: dict[NodeId, MarkRow], shards: Sequence[int]
    ) -> None:
        self._known = {peer: _Remembered(rows.get(peer)) for peer in peers}
        self._dirty: set[NodeId] = set()
        self._shards = frozenset(shards)

    def adopt(self, peers: Iterable[NodeId]) -> None:
        """Set the peers, after a change of the cluster file."""
        self._known = {peer: self._known.get(peer) or _Remembered(None) for peer in peers}
        self._dirty &= self._known.keys()

    def on_hello(self, peer: NodeId, hello: Hello, *, voter: bool = True) -> Welcome:
        """Return the answer to a peer's Hello, with the log positions that it has reported before.

        The Hello is accepted, and its start number stored, unless this node has seen a later start
        of the peer, or the same start with another nonce.
        """
        known = self._known[peer]
        same = hello.incarnation == known.incarnation and hello.nonce == known.nonce
        accepted = same or hello.incarnation > known.incarnation
        marks = [known.marks[shard] for shard in sorted(known.marks)]
        welcome = Welcome(hello.nonce, accepted, known.incarnation, marks, voter)
        if accepted and not same:
            known.incarnation = hello.incarnation
            known.nonce = hello.nonce
            self._dirty.add(peer)
        return welcome

    def merge(self, peer: NodeId, marks: Iterable[ShardMark]) -> list[int]:
        """Store the log positions that a peer reports, and keep the highest for each shard.

        Returns the shards in which the peer's term has risen.
        """
        known, new_terms = self._known[peer], []
        for mark in marks:
            if mark.shard not in self._shards:
                continue
            old = known.marks.get(mark.shard)
            new = mark if old is None else _later(old, mark)
            if new != old:
                known.marks[mark.shard] = new
                self._dirty.add(peer)
                if old is None or new.term > old.term:
                    new_terms.append(mark.shard)
        return new_terms

    def mark_of(self, peer: NodeId, shard: int) -> ShardMark:
        """Return the highest log position that the peer has reported, or all zeros if none."""
        mark = self._known[peer].marks.get(shard) if peer in self._known else None
        return mark or ShardMark(shard, 0, 0, 0)

    def commit_of(self, peer: NodeId, shard: int) -> int:
        """The highest commit index that the peer has reported."""
        return self.mark_of(peer, shard).commit

    def term_of(self, peer: NodeId, shard: int) -> int:
        """The highest term that the peer has reported."""
        return self.mark_of(peer, shard).term

    @property
    def dirty(self) -> bool:
        """Whether there are changes that have not been added to a batch yet."""
        return bool(self._dirty)

    def write(self, batch: Batch) -> None:
        """Add the changes since the last batch."""
        for peer in sorted(self._dirty):
            known = self._known[peer]
            marks = tuple(map(known.marks.__getitem__, sorted(known.marks)))
            row = MarkRow(known.incarnation, known.nonce, marks)
            batch.put("marks", marks_key(peer), encode_row(row))
        self._dirty.clear()


def _later(old: ShardMark, new: ShardMark) -> ShardMark:
    if new.term == old.term and new.last_index >= old.last_index and new.commit >= old.commit:
        return new
    if new.term > old.term:
        term, last = new.term, new.last_index
    elif new.term == old.term:
        term, last = old.term, max(old.last_index, new.last_index)
    else:
        term, last = old.term, old.last_index
    return ShardMark(old.shard, term, last, max(old.commit, new.commit))


class StartCheck:
    """The check at a node's start that its disk is not behind what its peers remember of it.

    It passes when `needed` other voters have sent back the log positions (*marks*) that this node
    once reported. It also waits for the remaining members, for at most START_PATIENCE_NS. `needed`
    answers are enough when two data centers are down. Otherwise a remaining member may be the only
    one that remembers: disks that were rolled back together have also forgotten each other's marks.
    """

    def __init__(
        self, nonce: bytes, durable: Sequence[ShardMark], needed: int, others: Iterable[NodeId]
    ) -> None:
        self._nonce = nonce
        self._durable = {mark.shard: mark for mark in durable}
        self._needed = needed
        self._silent = set(others)
        self._returned: set[NodeId] = set()
        self._refused: set[NodeId] = set()
        self._enough_since: int | None = None
        self._passed = False

    @property
    def passed(self) -> bool:
        """Whether Raft may run."""
        return self._passed

    @property
    def waiting_for(self) -> str:
        """What the check still needs, in words; empty if it has passed."""
        if self._passed:
            return ""
        missing = max(0, self._needed - len(self._returned))
        if missing:
            return f"marks of this node from {missing} more voters"
        return "marks of this node from the remaining members, for up to 2 s"

    def adopt(self, peers: Iterable[NodeId]) -> None:
        """Set the peers, after a change of the cluster file; a passed check stays passed."""
        if not self._passed:
            self._returned &= set(peers)
            self._silent &= set(peers)

    def tick(self, now: int) -> None:
        """Pass the check if nothing is left to wait for."""
        if self._passed or len(self._returned) < self._needed:
            self._enough_since = None
            return
        if self._enough_since is None:
            self._enough_since = now
        self._passed = not self._silent or now - self._enough_since >= START_PATIENCE_NS

    def on_welcome(self, peer: NodeId, welcome: Welcome) -> bool:
        """Handle a peer's answer to this node's Hello.

        Returns False if this node is already running and only this peer refuses it.

        At a start, one refusal stops the node, because that peer may be the only one that
        remembers. A running node was accepted by two peers. If a second process had its id, more
        than one peer would notice, so a single refusal may be a lie.

        Raises:
            HostStopped: the peer saw a later start of this node, or more than its disk has.

        """
        if welcome.nonce != self._nonce:
            return True  # the answer is for an earlier process of this node
        if not welcome.accepted:
            self._refused.add(peer)
            if self._passed and len(self._refused) < REFUSALS:
                return False
            raise HostStopped(
                f"node {peer} has seen incarnation {welcome.incarnation} of this node id already:"
                " this is an older copy, or there is a second process; stop the other one, or "
                + replace_node()
            )
        self._refused.discard(peer)
        if self._passed:
            return True
        for mark in welcome.marks:
            self._check(peer, mark)
        self._silent.discard(peer)
        if welcome.voter:
            self._returned.add(peer)
        return True

    def _check(self, peer: NodeId, mark: ShardMark) -> None:
        own = self._durable.get(mark.shard)
        if own is None:
            return
        behind = (
            own.term < mark.term
            or (own.term == mark.term and own.last_index < mark.last_index)
            or own.commit < mark.commit
        )
        if behind:
            raise HostStopped(
                f"the data directory is older than what node {peer} saw of it (shard {mark.shard}:"
                f" term {own.term} last {own.last_index} commit {own.commit}, seen {mark.term}"
                f" {mark.last_index} {mark.commit}): it was rolled back; " + replace_node()
            )
