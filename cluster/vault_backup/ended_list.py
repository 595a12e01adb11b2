"""Lists of ended registrations, which keep a restore from undoing locks and deletions (I3).

A restore destroys the key of each listed account. So that one faulty node cannot cause this, an
entry counts only if nodes of two different seats list it.
"""

from __future__ import annotations

from collections import defaultdict
from contextlib import ExitStack, contextmanager, suppress
from dataclasses import replace
from tempfile import SpooledTemporaryFile
from typing import TYPE_CHECKING, Annotated, Final, TypeAlias

from msgspec import Meta

from cluster.limits import MIB
from cluster.membership.cluster_file import MAX_SHARDS
from cluster.state_machine.commands import MAX_TIME_MS
from cluster.state_machine.endings import ENTRY, HIDDEN, HIDDEN_KEY, MOVED, count_entries, split
from cluster.state_machine.restore import (
    AGREEING_SEATS,
    Ending,
    Hiding,
    Listed,
    Move,
    Reports,
    as_ending,
)
from cluster.vault_backup.document import (
    BackupDamagedError,
    Document,
    Number,
    Summary,
    UnixTime,
    read_document,
)
from cluster.vault_backup.manifest import reaches
from quorumvault_engines.identifiers import shard_of

if TYPE_CHECKING:
    from collections.abc import Callable, Collection, Iterable, Iterator, Sequence

    from cluster.membership.cluster_file import ClusterFile
    from cluster.types import RecordId

MAX_LIST_BYTES: Final = 256 * MIB
"""This leaves room for 2.4 million hidden keys, which is more than a shard can have accounts."""
GROWING_ENTRIES: Final = 1000
"""If a node's last list has fewer entries than this, the next list includes and replaces it.

A longer list stays in the storage, and the next list begins where it ends.
"""

Indices = Annotated[tuple[Number, ...], Meta(max_length=MAX_SHARDS)]


class EndedSummary(Summary, frozen=True, kw_only=True, tag="ended"):
    """The summary of a list of the locks and deletions in a range of each shard's log.

    The range begins after the index in `since`, and ends with the index in `through`.
    """

    since: Indices
    through: Indices
    entries: Number
    complete_at: UnixTime
    """The time before which a quorum has confirmed that `through` covers all changes, or 0 if there
    is no such confirmation."""
    journal: Annotated[str, Meta(max_length=64)]
    """Identifies the node's journal of endings. The value changes when the node starts or installs
    a snapshot, because the node may forget endings then."""
    partial: bool = False
    """Whether the list reached its size limit, so that some shards are left to the next list."""

    def __post_init__(self) -> None:
        if not reaches(self.through, self.since):
            raise ValueError("the list ends before it begins")

    @property
    def is_current(self) -> bool:
        """Whether a quorum confirmed that the list covers all changes before its `time`."""
        return self.complete_at == self.time

    @property
    def surely_complete_at(self) -> int:
        """The Unix time before which the list surely covers all locks and deletions, or 0.

        It is `complete_at`, made earlier if the node's clock was ahead of the requester's.
        """
        age_s = self.time - self.complete_at
        return max(0, self.earlier_time - age_s) if age_s >= 0 else 0

    def follows(self, earlier: EndedSummary) -> bool:
        """Whether this list of endings continues `earlier`.

        It does if it reaches at least as far in each shard's log, and the node has neither
        restarted nor installed a snapshot in between.
        """
        return self.journal == earlier.journal and reaches(self.through, earlier.through)

    def includes(self, earlier: EndedSummary) -> bool:
        """Whether this list contains everything in an earlier list from the same node."""
        return self.follows(earlier) and self.since == earlier.since and not self.partial


EndedList: TypeAlias = Document[EndedSummary]


def read_ended(data: bytes, name: str) -> EndedList:
    """Decode a list without a key; raises BackupDamagedError."""
    return read_document(data, EndedSummary, name)


def open_ended(key: bytes, ended: EndedList) -> bytes:
    """The packed entries of one list; raises BackupDamagedError."""
    entries = ended.unseal(key)
    with suppress(ValueError):
        if count_entries(entries) == ended.summary.entries:
            return entries
    raise BackupDamagedError(f"list {ended.summary.id} does not have the entries it counts")


def unpack(entries: bytes, *, moves: bool) -> Iterator[tuple[RecordId, Ending | Hiding | Move]]:
    """Decode packed entries into (record id, entry) pairs.

    If `moves` is false, the marker of a move to another vault is read as a plain ending. The
    deletion that is listed with it has a later era, and so supersedes it.
    """
    for entry in split(entries):
        record_id, era, kind = ENTRY.unpack_from(entry)
        if kind == HIDDEN:
            registration_id, deleted_ms = HIDDEN_KEY.unpack_from(entry, ENTRY.size)
            yield record_id, Hiding(era, registration_id, min(deleted_ms, MAX_TIME_MS - 1))
        else:
            yield record_id, Move(era + 1) if moves and kind == MOVED else Ending(era, bool(kind))


def outline(ended: EndedList) -> EndedList:
    """Return a list of endings without its entries if it is large, and whole if it is small.

    The entries of all lists together may not fit into memory. They stay in the storage.
    """
    return (
        ended if ended.summary.entries < GROWING_ENTRIES else replace(ended, data=b"", sealed=b"")
    )


@contextmanager
def agreed_endings(
    key: bytes, cluster: ClusterFile, lists: Iterable[EndedList], *, moves: bool
) -> Iterator[Callable[[int], dict[RecordId, Listed]]]:
    """Yield a function that returns, for one shard, the endings on which the lists agree.

    The entries are first sorted into a temporary file for each shard. The function applies `vote`
    to one of these files.

    Raises:
        BackupDamagedError, OSError.

    """

    def vote_on(shard: int) -> dict[RecordId, Listed]:
        files[shard].seek(0)
        entries = unpack(files[shard].read(), moves=moves)
        return vote((seat, *each) for seat, each in zip(seats[shard], entries, strict=True))

    with ExitStack() as stack:
        files = [stack.enter_context(SpooledTemporaryFile(1 << 16)) for _ in range(cluster.shards)]
        seats = [bytearray() for _ in files]
        for ended in lists:
            for seat in _by_seat(cluster, [ended]):
                for entry in split(open_ended(key, ended)):
                    shard = shard_of(entry, cluster.shards)
                    files[shard].write(entry)
                    seats[shard].append(seat)
        yield vote_on


def vote(entries: Iterable[tuple[int, RecordId, Ending | Hiding | Move]]) -> dict[RecordId, Listed]:
    """Return for each record the latest lock or deletion (*ending*) that two seats confirm.

    If a seat reports a hidden key, the result has the seats' reports instead. Each entry is (seat,
    record id, ending or move). A seat that lists an ending thereby also confirms all earlier
    endings of the same record.

    A move is no ending. But after a restart or a snapshot, a node lists it as a plain deletion. So
    a seat's deletion does not count if that seat, or a majority, has marked it as a move.
    """
    endings: list[tuple[int, RecordId, Ending | Hiding]] = []
    marked: dict[tuple[RecordId, Ending | Hiding], set[int]] = defaultdict(set)
    for seat, record_id, each in entries:
        if isinstance(each, Move):
            marked[record_id, Ending(each.era, locked=False)].add(seat)
        else:
            endings.append((seat, record_id, each))
    named: dict[RecordId, dict[int, Ending | Hiding]] = defaultdict(dict)
    for seat, record_id, ending in endings:
        seats = marked.get((record_id, ending), ())
        if seat not in seats and len(seats) <= AGREEING_SEATS:
            known = named[record_id].get(seat)
            named[record_id][seat] = ending if known is None else max(ending, known, key=_order)
    return {
        record_id: _agreed(by_seat.values())
        for record_id, by_seat in named.items()
        if len(by_seat) >= AGREEING_SEATS
    }


def _order(entry: Ending | Hiding) -> tuple[Ending, bool, Ending | Hiding]:
    """Return an entry's sort key. Within an era, a final deletion comes after one that hides.

    No two different entries have the same sort key.
    """
    return as_ending(entry), isinstance(entry, Ending), entry


def _agreed(latest: Collection[Ending | Hiding]) -> Listed:
    final = sorted([each for each in latest if isinstance(each, Ending)])
    if len(final) == len(latest):
        return final[-AGREEING_SEATS]
    return Reports(tuple(sorted(latest, key=_order)))


def complete_until(
    cluster: ClusterFile,
    lists: Iterable[EndedList],
    indices: Sequence[int],
    date: Callable[[EndedSummary], int] = lambda summary: summary.complete_at,
) -> int | None:
    """Return the Unix time up to which the lists are complete, or None if that is unknown.

    Complete means that two seats have each listed every ending after the log indices `indices`.
    `date` gives each list's time, by default from its node's clock. The result with that default is
    stored in `cluster.json`, and nodes of every release compare it with their own, so it must not
    change.
    """
    times = []
    for own in _by_seat(cluster, lists).values():
        reached, until = indices, 0
        for summary in sorted((each.summary for each in own), key=lambda each: each.since):
            if reaches(reached, summary.since):
                reached = [max(pair) for pair in zip(reached, summary.through, strict=True)]
                until = max(until, date(summary))
        if until:
            times.append(until)
    return sorted(times)[-AGREEING_SEATS] if len(times) >= AGREEING_SEATS else None


def _by_seat(cluster: ClusterFile, lists: Iterable[EndedList]) -> dict[int, list[EndedList]]:
    """Group the lists by seat, so that a node and its replacement count only once."""
    seats = {int(each.id): int(each.seat) for each in cluster.all_nodes()}
    found = defaultdict(list)
    for ended in lists:
        if ended.summary.node in seats:
            found[seats[ended.summary.node]].append(ended)
    return found
