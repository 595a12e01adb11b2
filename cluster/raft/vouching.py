"""Decides whether this node vouches that an account never had a key (I7).

An entry is stored by three voters before it is committed, but they may hear of the commit much
later. So a node looks at the entries that it has not applied too. One node's word proves nothing:
`node.api.first_era` counts them. The argument is in state-machine.md, A start without a Barrier.
"""

from __future__ import annotations

from collections import deque
from typing import TYPE_CHECKING

from cluster.state_machine.log_entry import NORMAL_ENTRY

if TYPE_CHECKING:
    from collections.abc import Iterable, Sequence

    from cluster.raft.state import Group, HostState
    from cluster.types import NodeId, RecordId

Entry = tuple[int, int, int, bytes]
"""Index, term, kind and data."""


class UnappliedEntries:
    """The end of one shard's log, after the applied index."""

    def __init__(self, entries: Iterable[Entry], applied: int) -> None:
        self._entries = deque(each for each in entries if each[0] > applied)

    def add(self, entries: Sequence[Entry]) -> None:
        """Note new entries, which replace all from the index of the first one on."""
        while self._entries and self._entries[-1][0] >= entries[0][0]:
            self._entries.pop()
        self._entries.extend(entries)

    def applied(self, index: int) -> None:
        """Forget the entries up to this index."""
        while self._entries and self._entries[0][0] <= index:
            self._entries.popleft()

    def clear(self) -> None:
        """Forget all entries, because a snapshot has replaced the log."""
        self._entries.clear()

    def may_change(self, record_id: RecordId) -> bool:
        """Whether an entry changes the members, or may have a command for the record.

        Every command contains its record id as it is, so no entry has to be decoded.
        """
        return any(kind != NORMAL_ENTRY or record_id in data for _, _, kind, data in self._entries)


def vouch(core: HostState, group: Group, record_id: RecordId) -> tuple[NodeId, ...] | None:
    """The shard's voters, or None if anything here may end the record's first era."""
    record = core.overlay.record(group.shard, record_id)
    if record is not None and record.era != core.config.rules.first_era:
        return None
    return None if group.unapplied.may_change(record_id) else tuple(sorted(group.voters))
