"""The leader's side of a snapshot: build it, offer it, and report failures to raft-rs.

raft-rs waits for ever for the result of a snapshot, so a failure is reported after an error, a lost
link, or some seconds without a progress report from the receiver. raft-rs then offers the same
snapshot again, which does not disturb a fetch that is still running. While a snapshot is under way,
the log entries after it are kept, up to a limit in bytes and minutes: without it the follower would
need another snapshot.

After a receiver has reported a failure, the file is checked. If it is missing or damaged, the
snapshot is withdrawn, and raft-rs asks for a new one.
"""

from __future__ import annotations

from dataclasses import dataclass
from typing import TYPE_CHECKING

from cluster.limits import (
    SNAPSHOT_HOLD_BYTES,
    SNAPSHOT_HOLD_NS,
    SNAPSHOT_REUSE_NS,
    SNAPSHOT_SILENCE_NS,
)
from cluster.raft.messages import SNAPSHOT, RaftHeader
from cluster.raft.state import LEADER
from cluster.snapshots.file_transfers import FileBuilder, FileCheck
from cluster.snapshots.snapshot_file import SnapshotManifest, build, encode_manifest
from cluster.types import NodeId, ShardId

if TYPE_CHECKING:
    from cluster.raft.messages import SnapshotProgress
    from cluster.raft.state import Group, HostState
    from cluster.schema import GroupRow

NO_LIMIT = 2**63


@dataclass(slots=True)
class _Offer:
    """A snapshot that raft-rs may send."""

    manifest: SnapshotManifest
    check: FileCheck
    made_at: int
    needed_at: int
    """When the offer was last sent, or a receiver last reported that it is still working on it."""


@dataclass(slots=True)
class _Transfer:
    """A snapshot that a receiver is fetching."""

    name: str
    """The file being fetched; a newer one may be offered by now."""
    heard_at: int


class SnapshotSender:
    """Builds snapshots of the shards that this node leads, and tracks their transfers."""

    def __init__(self, core: HostState) -> None:
        self._core = core
        self._offers: dict[ShardId, _Offer] = {}
        self._builder = FileBuilder(core, "out", "snapshot")
        self._transfers: dict[tuple[ShardId, NodeId], _Transfer] = {}
        """By shard and receiver."""

    def build_wanted(self) -> None:
        """Build the snapshots that raft-rs asks for."""
        for shard, _ in self._core.raft.snapshots_wanted():
            self._build(ShardId(shard))

    def _build(self, shard: ShardId) -> None:
        """Start to build a snapshot of the shard, unless one is on offer or none can be built now.

        Skipping the request is harmless, because raft-rs repeats it.
        """
        group = self._core.groups[shard]
        if self._builder.busy or group.role != LEADER or not self._builder.has_room(shard):
            return
        offer = self._offers.get(shard)
        if offer is not None and offer.manifest.index >= group.truncated_index:
            return  # it was built since raft-rs asked

        def built(result: tuple[SnapshotManifest, GroupRow] | None) -> None:
            if result is None:
                self._core.counters.snapshots_failed += 1
            else:
                self._builder.sizes[shard] = result[0].size
                self._offer(shard, *result)

        self._builder.build(
            shard, lambda store, files, name: build(store, files, shard, name), built
        )

    def _offer(self, shard: ShardId, manifest: SnapshotManifest, row: GroupRow) -> None:
        core = self._core
        group = core.groups[shard]
        outdated = (row.voters, row.learners) != (group.voters, group.learners)
        if group.role != LEADER or manifest.index < group.truncated_index or outdated:
            core.ports.files.remove(manifest.name)
            return
        self._withdraw(shard)
        self._offers[shard] = _Offer(manifest, FileCheck(core, manifest), core.now(), core.now())
        core.counters.snapshots_built += 1
        core.raft.set_snapshot(
            shard,
            encode_manifest(manifest),
            manifest.index,
            manifest.term,
            row.voters,
            row.learners,
        )
        core.ports.wake()

    def members_changed(self, shard: ShardId) -> None:
        """Withdraw the shard's snapshot: raft-rs refuses one whose members lack the receiver."""
        self._withdraw(shard)
        for key in [key for key in self._transfers if key[0] == shard]:
            self._fail(*key)

    def _withdraw(self, shard: ShardId) -> None:
        offer = self._offers.pop(shard, None)
        if offer is not None:
            self._core.raft.clear_snapshot(shard)
            self._core.ports.files.remove(offer.manifest.name)

    def watch_messages(self, group: Group, messages: list[tuple[int, bytes]]) -> None:
        """Record which peers are sent a snapshot."""
        if group.shard not in self._offers:
            return
        for to, message in messages:
            if RaftHeader.of(self._core.raft, message).kind == SNAPSHOT:
                offer = self._offers[group.shard]
                offer.needed_at = now = self._core.now()
                self._transfers[group.shard, NodeId(to)] = _Transfer(offer.manifest.name, now)

    def on_progress(self, node: NodeId, progress: SnapshotProgress, now: int) -> None:
        """Handle a receiver's progress report."""
        shard = ShardId(progress.shard)
        offer, transfer = self._offers.get(shard), self._transfers.get((shard, node))
        if offer is not None and progress.state == "going":
            offer.needed_at = now
        elif offer is not None and progress.state == "failed":
            self._check(shard, offer, node)
        if transfer is None or transfer.name != progress.name:
            return
        if progress.state == "going":
            transfer.heard_at = now
        elif progress.state == "done":
            del self._transfers[shard, node]
            self._core.raft.report_snapshot(shard, node, True)
        else:
            self._fail(shard, node)

    def _check(self, shard: ShardId, offer: _Offer, node: NodeId) -> None:
        def checked(is_lost: bool) -> None:  # noqa: FBT001 - a callback
            if is_lost and self._offers.get(shard) is offer:
                self._withdraw(shard)

        offer.check.run(node, checked)

    def link_lost(self, node: NodeId) -> None:
        """Fail all snapshot transfers to a node, because the link to it is lost."""
        for key in [key for key in self._transfers if key[1] == node]:
            self._fail(*key)

    def tick(self, now: int) -> None:
        """Fail the transfers whose receiver has fallen silent, and withdraw old snapshots."""
        for key, transfer in list(self._transfers.items()):
            if now - transfer.heard_at >= SNAPSHOT_SILENCE_NS:
                self._fail(*key)
        for shard, offer in list(self._offers.items()):
            if now - offer.made_at >= SNAPSHOT_REUSE_NS:
                self._withdraw(shard)

    def _fail(self, shard: ShardId, node: NodeId) -> None:
        del self._transfers[shard, node]
        self._core.counters.snapshots_failed += 1
        self._core.raft.report_snapshot(shard, node, False)

    def not_leader(self, shard: ShardId) -> None:
        """Withdraw the snapshot of a shard that is no longer led here, and forget its transfers.

        The next leader builds its own snapshot.
        """
        self._withdraw(shard)
        for key in [key for key in self._transfers if key[0] == shard]:
            del self._transfers[key]

    def cut_limit(self, group: Group, now: int) -> int:
        """Return the index beyond which the log must not be cut, because a snapshot is on offer."""
        offer = self._offers.get(group.shard)
        if offer is None or group.log_bytes > SNAPSHOT_HOLD_BYTES:
            return NO_LIMIT
        return offer.manifest.index if now - offer.needed_at < SNAPSHOT_HOLD_NS else NO_LIMIT
