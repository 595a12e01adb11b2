"""Sends ledger rows to a new node, from a node whose own ledger is complete.

There is one file for each shard, fetched like a snapshot. They are built one after the other. A
node in an attacked data center must neither fill the other nodes' disks nor keep them busy. Hence:

- a file serves all who ask, and is deleted when no node needs it or it expires;
- it is built again before that only if this node's own check finds it missing or damaged;
- a node gets as many files as an honest one asks for at once, and none for a shard whose ledger it
  ever reported as complete;
- a node that is short of disk space builds none.
"""

from __future__ import annotations

from dataclasses import dataclass, field
from typing import TYPE_CHECKING

from cluster.limits import LEDGER_KEEP_NS, LEDGER_SHARDS_AT_ONCE
from cluster.snapshots.file_transfers import FileBuilder, FileCheck
from cluster.snapshots.ledger_file import build
from cluster.storage.disk_space import SpaceLevel
from cluster.storage.snapshot_dir import LEDGER_PREFIX

if TYPE_CHECKING:
    from cluster.raft.messages import LedgerOffer
    from cluster.raft.state import HostState, Peer
    from cluster.types import NodeId, ShardId

OFFER_BYTES = 160


@dataclass(slots=True)
class _File:
    offer: LedgerOffer
    check: FileCheck
    until: int
    """The time at which the file is deleted."""
    members: frozenset[NodeId]
    """The peers when the file was begun. A node that joined later needs a newer file, because its
    predecessor may have given shares since then."""
    receivers: set[NodeId] = field(default_factory=set)


class LedgerSender:
    """Builds files of this node's ledger rows, and offers them to the new nodes that ask."""

    def __init__(self, core: HostState) -> None:
        self._core = core
        self._builder = FileBuilder(core, LEDGER_PREFIX, "file of ledger rows")
        self._files: dict[ShardId, _File] = {}
        self._requests: dict[ShardId, set[NodeId]] = {}
        """The nodes that wait for each shard's file; shards are in order of their first request."""
        self._complete: set[tuple[NodeId, ShardId]] = set()
        """Ledgers that were ever reported as complete; a later denial is ignored."""

    def on_request(self, peer: Peer, shard: ShardId, now: int) -> None:
        """Handle a new node's request for this node's ledger rows of a shard."""
        founder = peer.node_id in self._core.config.founders  # its ledger was complete at the start
        if founder or not self._core.groups[shard].durable_ledger:
            return
        if not self._needs(peer.node_id, shard):
            return
        if self._core.room is not SpaceLevel.ENOUGH:
            self._core.alarm(
                f"the new node {peer.node_id} waits for this node's ledger rows: free space on this"
                " disk, or start another node"
            )
            return
        file = self._files.get(shard)
        if file is not None and peer.node_id in file.members and now < file.until:
            self._offer_again(shard, file, peer.node_id)
        else:
            self._request(shard, peer.node_id)

    def _offer_again(self, shard: ShardId, file: _File, node: NodeId) -> None:
        """Offer an existing file to a node again, or rebuild it if it is missing or damaged.

        The check comes first, because a node that gets a damaged file waits a minute to ask again.
        """

        def checked(is_lost: bool) -> None:  # noqa: FBT001 - a callback
            peer = self._core.peers.get(node)
            if peer is None or self._files.get(shard) is not file:
                return  # a node that still needs it asks again
            if is_lost:
                self._remove(shard)
                self._request(shard, node)
            else:
                self._offer(file, peer)

        file.check.run(node, checked)

    def _request(self, shard: ShardId, node: NodeId) -> None:
        self._requests.setdefault(shard, set()).add(node)
        self._build_next()

    def tick(self, now: int) -> None:
        """Delete files that no node needs, and build the next."""
        for shard, file in list(self._files.items()):
            if now >= file.until or not self._is_needed(shard, file):
                self._remove(shard)
        self._build_next()

    def _needs(self, node: NodeId, shard: ShardId) -> bool:
        """Whether `node` is a member that has never reported a complete ledger of the shard."""
        peer = self._core.peers.get(node)
        if peer is not None and peer.has_ledger(shard):
            self._complete.add((node, shard))
        return peer is not None and (node, shard) not in self._complete

    def _is_needed(self, shard: ShardId, file: _File) -> bool:
        return any(self._needs(node, shard) for node in file.receivers)

    def _may_get_more(self, node: NodeId) -> bool:
        offered = [shard for shard, file in self._files.items() if node in file.receivers]
        # With fewer files than workers, each worker might wait for a seat that serves the others.
        most = max(LEDGER_SHARDS_AT_ONCE, self._core.ports.network.workers_of(node))
        return sum(self._needs(node, shard) for shard in offered) < most

    def _offer(self, file: _File, peer: Peer) -> None:
        file.receivers.add(peer.node_id)
        peer.outbox.add(file.offer, OFFER_BYTES)

    def _remove(self, shard: ShardId) -> None:
        self._core.ports.files.remove(self._files.pop(shard).offer.name)

    # ---- building

    def _build_next(self) -> None:
        """Begin the first requested file that one of its receivers may get now."""
        for shard, nodes in list(self._requests.items()):
            if self._builder.busy:
                return
            nodes &= {node for node in nodes if self._needs(node, shard)}
            if nodes and not any(self._may_get_more(node) for node in nodes):
                continue
            if not nodes or not self._builder.has_room(shard):
                del self._requests[shard]  # a node that still needs it asks again
                continue
            for other, file in list(self._files.items()):
                if other == shard or not self._is_needed(other, file):
                    self._remove(other)
            self._build(shard)

    def _build(self, shard: ShardId) -> None:
        core = self._core
        members = frozenset(core.peers)

        def built(offer: LedgerOffer | None) -> None:
            waiting = self._requests.pop(shard, set())
            if offer is not None:
                self._builder.sizes[shard] = offer.size
                until = core.now() + LEDGER_KEEP_NS
                file = self._files[shard] = _File(offer, FileCheck(core, offer), until, members)
                for node in sorted(waiting & members & core.peers.keys()):
                    self._offer(file, core.peers[node])
                if waiting - members:
                    self._requests[shard] = waiting - members
            self._build_next()
            core.ports.wake()

        self._builder.build(
            shard, lambda store, files, name: build(store, files, shard, name), built
        )
