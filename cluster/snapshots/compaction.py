"""Compacts the Raft log by cutting off its oldest entries, in memory and on disk.

The log is cut when it is too long. Within ten minutes after an Activate, Delete or Expire it is
also cut up to that entry, even in a quiet shard: the earlier entries still contain the registration
that the command erased. It is never cut beyond what is durably applied here, nor beyond a snapshot
that a follower waits for.
"""

from __future__ import annotations

from typing import TYPE_CHECKING

from cluster.limits import (
    CUT_KEYS_PER_TURN,
    ERASE_AFTER_START_NS,
    ERASE_NS,
    LOG_CUT_BYTES,
    LOG_CUT_ENTRIES,
    LOG_KEEP_ENTRIES,
)
from cluster.schema import log_key
from cluster.types import check

if TYPE_CHECKING:
    from cluster.raft.durability import Durability
    from cluster.raft.state import Group, HostState
    from cluster.snapshots.sender import SnapshotSender
    from cluster.types import ShardId


class Compaction:
    """Cuts the logs of all shards."""

    def __init__(self, core: HostState, durability: Durability, sender: SnapshotSender) -> None:
        self._core = core
        self._durability = durability
        self._sender = sender
        self._found_at_start = {shard: group.erase_index for shard, group in core.groups.items()}
        self._planned: dict[ShardId, tuple[int, int]] = {}
        """For each shard, the next planned cut that removes erased data from the log, as (index,
        time)."""

    def tick(self, now: int) -> None:
        """Cut each log as far as necessary and possible."""
        for group in self._core.groups.values():
            target = max(_cut_by_size(group), self._cut_by_erasure(group, now))
            limit = min(
                group.durable_applied,
                self._sender.cut_limit(group, now),
                group.truncated_index + CUT_KEYS_PER_TURN,
            )
            self._cut(group, min(target, limit))

    def _cut_by_erasure(self, group: Group, now: int) -> int:
        """Return the index up to which the log must be cut now to remove erased keys, or 0.

        Only one cut is planned at a time, so that followers can still get the newest entries. An
        erased key is therefore gone after at most two cuts. Keys that were erased before this node
        started may be overdue, so their cut is planned first.
        """
        at_start = self._found_at_start[group.shard], now + ERASE_AFTER_START_NS
        index, due = self._planned.setdefault(group.shard, at_start)
        if index <= group.truncated_index:
            index, due = self._planned[group.shard] = group.erase_index, now + ERASE_NS // 2
        return index if now >= due else 0

    def _cut(self, group: Group, index: int) -> None:
        if index <= group.truncated_index:
            return
        raft = self._core.raft
        term = raft.term_at(group.shard, index)
        check(term is not None, f"shard {group.shard}: no term at {index}, where the log is cut")
        lo, hi = log_key(group.shard, group.truncated_index), log_key(group.shard, index + 1)
        self._durability.batch.delete_range("log", lo, hi)
        kept = (group.last_index - index) / (group.last_index - group.truncated_index)
        group.log_bytes = int(group.log_bytes * kept)
        group.truncated_index, group.truncated_term = index, term or 0
        self._durability.group_changed(group.shard)
        raft.compact(group.shard, index)


def _cut_by_size(group: Group) -> int:
    entries = group.last_index - group.truncated_index
    if group.log_bytes > LOG_CUT_BYTES:
        # If entries are large, keeping the usual number would exceed the byte limit.
        per_entry = group.log_bytes // entries + 1
        keep = min(LOG_KEEP_ENTRIES, LOG_CUT_BYTES // 2 // per_entry)
        return group.applied - keep
    return group.applied - LOG_KEEP_ENTRIES if entries > LOG_CUT_ENTRIES else 0
