"""Lists of ended registrations, which keep a restore from undoing locks and deletions (I3).

A restore destroys the key of each listed account. So that one faulty node cannot cause this, an
entry counts only if nodes of two different seats list it.
"""

from __future__ import annotations

from collections import defaultdict
from typing import TYPE_CHECKING, Annotated, Final, TypeAlias

from msgspec import Meta

from cluster.limits import MIB
from cluster.membership.cluster_file import MAX_SHARDS
from cluster.state_machine.endings import ENTRY
from cluster.state_machine.restore import Ending
from cluster.vault_backup.document import (
    BackupDamagedError,
    Document,
    Number,
    Summary,
    UnixTime,
    read_document,
)
from cluster.vault_backup.manifest import reaches

if TYPE_CHECKING:
    from collections.abc import Iterable, Sequence

    from cluster.membership.cluster_file import ClusterFile
    from cluster.types import RecordId

WITNESSES: Final = 2
MAX_LIST_BYTES: Final = 128 * MIB
"""This leaves room for 2.4 million entries, which is more than a shard can have accounts."""

Indices = Annotated[tuple[Number, ...], Meta(max_length=MAX_SHARDS)]


class EndedSummary(Summary, frozen=True, kw_only=True, tag="ended"):
    """Describes a list of the endings in each shard after index `since`, up to `through`."""

    since: Indices
    through: Indices
    entries: Number
    complete_at: UnixTime
    """A quorum confirmed that `through` covers all changes before this time; 0 if none did."""
    journal: Annotated[str, Meta(max_length=64)]
    """Identifies the node's journal of endings. The value changes when the node starts or installs
    a snapshot, because the node may forget endings then."""
    partial: bool = False
    """Whether the list reached its size limit, so that some shards are left to the next list."""

    def __post_init__(self) -> None:
        if not reaches(self.through, self.since):
            raise ValueError("the list ends before it begins")

    def includes(self, earlier: EndedSummary) -> bool:
        """Whether this list contains everything in an earlier list from the same node."""
        return (self.journal, self.since) == (earlier.journal, earlier.since) and not self.partial


EndedList: TypeAlias = Document[EndedSummary]


def read_ended(data: bytes, name: str) -> EndedList:
    """Decode a list without a key; raises BackupDamagedError."""
    return read_document(data, EndedSummary, name)


def open_ended(key: bytes, ended: EndedList) -> list[tuple[RecordId, Ending]]:
    """The entries of one list; raises BackupDamagedError."""
    entries = ended.unseal(key)
    if len(entries) != ended.summary.entries * ENTRY.size:
        raise BackupDamagedError(f"list {ended.summary.id} does not have the entries it counts")
    return [(name, Ending(era, locked)) for name, era, locked in ENTRY.iter_unpack(entries)]


def agreed_endings(
    key: bytes, cluster: ClusterFile, lists: Iterable[EndedList]
) -> dict[RecordId, Ending]:
    """Decrypt the lists and `vote` on their entries; raises BackupDamagedError."""
    return vote(
        (seat, record_id, ending)
        for seat, own in _by_seat(cluster, lists).items()
        for ended in own
        for record_id, ending in open_ended(key, ended)
    )


def vote(entries: Iterable[tuple[int, RecordId, Ending]]) -> dict[RecordId, Ending]:
    """For each record, the latest ending that two seats confirm.

    Each entry is (seat, record id, ending). A seat that lists an ending thereby also confirms all
    earlier endings of the same record.
    """
    named: dict[RecordId, dict[int, Ending]] = defaultdict(dict)
    for seat, record_id, ending in entries:
        named[record_id][seat] = max(ending, named[record_id].get(seat, ending))
    return {
        record_id: sorted(by_seat.values())[-WITNESSES]
        for record_id, by_seat in named.items()
        if len(by_seat) >= WITNESSES
    }


def complete_until(
    cluster: ClusterFile, lists: Iterable[EndedList], indices: Sequence[int]
) -> int | None:
    """Return the Unix time up to which the lists are complete, or None if that is unknown.

    Complete means that two seats have each listed every ending after the log indices `indices`.
    """
    times = []
    for own in _by_seat(cluster, lists).values():
        reached, until = indices, 0
        for summary in sorted((each.summary for each in own), key=lambda each: each.since):
            if reaches(reached, summary.since):
                reached = [max(pair) for pair in zip(reached, summary.through, strict=True)]
                until = max(until, summary.complete_at)
        if until:
            times.append(until)
    return sorted(times)[-WITNESSES] if len(times) >= WITNESSES else None


def _by_seat(cluster: ClusterFile, lists: Iterable[EndedList]) -> dict[int, list[EndedList]]:
    """Group the lists by seat, so that a node and its replacement count as one witness."""
    seats = {int(each.id): int(each.seat) for each in cluster.all_nodes()}
    found = defaultdict(list)
    for ended in lists:
        if ended.summary.node in seats:
            found[seats[ended.summary.node]].append(ended)
    return found
