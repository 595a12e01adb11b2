"""Fetches backups and lists of ended registrations from the nodes, and stores them.

All data arrives sealed. A node that fails or sends invalid data is skipped.
"""

from __future__ import annotations

import hashlib
import socket
import tempfile
import threading
from concurrent.futures import ThreadPoolExecutor, as_completed
from contextlib import suppress
from dataclasses import dataclass, field
from functools import cache, cached_property, partial
from itertools import tee
from statistics import median_low
from typing import TYPE_CHECKING, Final
from urllib.parse import urlencode

import msgspec
from msgspec.structs import replace

from cluster.state_machine.restore import AGREEING_SEATS
from cluster.vault_backup.comparison import Relation
from cluster.vault_backup.document import BackupDamagedError, new_id, node_of, time_of
from cluster.vault_backup.ended_list import (
    GROWING_ENTRIES,
    MAX_LIST_BYTES,
    read_ended,
)
from cluster.vault_backup.manifest import MAX_MANIFEST_BYTES, reaches, read_manifest
from cluster.vault_backup.shard_file import MAX_FILE_BYTES
from node.monitoring.untrusted import Unintelligible, decode
from node.vault_backup import calls
from quorumvault.storage.errors import StorageError
from quorumvault_admin.errors import (
    AdminError,
    CancelledError,
    DegradedError,
    DeniedError,
    NoQuorumError,
    UnreachableError,
)
from quorumvault_admin.https import StreamLimits
from quorumvault_admin.vault_backup.histories import (
    HistoryCheck,
    OtherHistoryError,
    continues,
    contradict,
)
from quorumvault_admin.vault_backup.repository import SMALL_SHARD_BYTES, age_of_newest
from quorumvault_admin.vault_backup.retention import (
    GRACE_S,
    has_stalled,
    removal_failed,
    remove_leftovers,
)

if TYPE_CHECKING:
    from collections.abc import Callable, Container, Iterator, Mapping, Sequence

    from cluster.vault_backup.document import Document, S
    from cluster.vault_backup.ended_list import EndedList, EndedSummary
    from cluster.vault_backup.manifest import BackupSummary
    from quorumvault.storage.progress import Progress
    from quorumvault_admin.client import AdminClient
    from quorumvault_admin.vault_backup.repository import Repository

CALL: Final = StreamLimits(read_s=20.0, total_s=40.0, size=MAX_MANIFEST_BYTES)
SHARD: Final = StreamLimits(read_s=300.0, total_s=GRACE_S, size=MAX_FILE_BYTES)
LIST: Final = StreamLimits(read_s=8.0, total_s=50.0, size=MAX_LIST_BYTES)
MAX_NODE_LIST_BYTES: Final = 4 * MAX_LIST_BYTES
"""The size limit for all stored lists of one node, so that no node can fill the storage. In a large
vault, the limit is four times the size of a backup instead, because a locked or deleted account
takes about as much room in a list as in a backup."""
NEXT_STEPS: Final[Mapping[type[AdminError], str]] = {
    OtherHistoryError: "",
    NoQuorumError: "; if the majority is lost for good, back up each survivor with --node N",
    DegradedError: "",
    DeniedError: "",
    UnreachableError: "",
}
"""The advice for each kind of failure. Of several kinds, the one listed first is reported."""
_REPORTING: Final = threading.Lock()
"""Keeps the reports to the nodes in order. If an older report arrived after a newer one, the nodes
would conclude that the newest backup is lost."""


class _TemporaryFileError(DegradedError):
    """A temporary file on this machine failed, so asking another node would not help."""


@dataclass(slots=True)
class EndedRound:
    """The result of fetching a list of ended registrations from every node.

    `failures` says why a node gave no list, or why outdated lists could not be removed.
    """

    stored: list[EndedSummary] = field(default_factory=list)
    failures: list[AdminError] = field(default_factory=list)

    @property
    def complete(self) -> bool:
        """Whether the stored lists of endings have every lock and deletion up to this round."""
        return sum(each.is_current for each in self.stored) >= AGREEING_SEATS

    @property
    def epoch(self) -> int:
        """The vault's current epoch: the lowest one that a node reported.

        If the highest were used, one lying node could make all backups seem to predate a restore.
        """
        return min((each.epoch for each in self.stored), default=0)


def all_failed(what: str, failures: Sequence[AdminError]) -> AdminError:
    """Return one error for the failures of all nodes that were asked."""
    first_of_kind = {
        next((kind for kind in NEXT_STEPS if isinstance(each, kind)), DegradedError): each
        for each in reversed(failures)
    }
    kind = next(each for each in NEXT_STEPS if each in first_of_kind)
    asked = f" by any of {len(failures)} nodes" if len(failures) > 1 else ""
    return kind(f"no {what} was made{asked}: {first_of_kind[kind]}{NEXT_STEPS[kind]}")


def _usual_size(backups: Sequence[BackupSummary]) -> int:
    return median_low([each.size for each in backups] or [0])


def _common_indices(backups: Sequence[BackupSummary]) -> tuple[int, ...]:
    """Return, for each shard, the log index that all of these backups have reached.

    A restore needs no list for the locks and deletions up to that index.
    """
    return tuple(map(min, zip(*(each.indices for each in backups), strict=False)))


@dataclass(frozen=True)
class BackupFetcher:
    """Copies backups from one vault to one storage. The methods may raise StorageError."""

    client: AdminClient
    repository: Repository
    stop: threading.Event
    only: int | None = None
    """If set, only this node is asked, and its backup needs no quorum."""
    last_round: set[str] = field(default_factory=set)
    """The ids of the lists that the previous round stored. These lists are not compared with the
    stored backups again."""
    now: Callable[[], float] = field(kw_only=True)
    """The clock of this run, in Unix time."""
    clock_offset_s: int = 0
    """How far this machine's clock is ahead, if the nodes contradict it; for their metrics."""

    @cached_property
    def history(self) -> HistoryCheck:
        """The object that compares the nodes with the stored backups."""
        return HistoryCheck(self.client, self.repository, self._nodes)

    @property
    def _nodes(self) -> list[int]:
        return sorted(self.client.nodes) if self.only is None else [self.only]

    # ---- backups

    def backup(self, pace_s: float, progress: Progress) -> tuple[BackupSummary, list[AdminError]]:
        """Store a backup; return its summary, and the failures of the nodes that were skipped.

        The nodes are used in rotation: the node after the one that made the newest stored backup is
        asked first.
        """
        backups = self.repository.backups()
        self.history.references(backups)
        remove_leftovers(self.repository, backups, self.now())
        # Only the ids decide, so that no node can be chosen again by misstating its time.
        past = [each.id for each in backups if time_of(each.id) <= self.now()]
        last = node_of(max(past)) if past else 0
        failures: list[AdminError] = []
        for node in sorted(self._nodes, key=lambda each: each <= last):
            try:
                return self._backup_of(node, pace_s, progress), failures
            except (CancelledError, _TemporaryFileError):
                raise
            except (AdminError, BackupDamagedError, Unintelligible) as error:
                failures.append(self._failure(node, error))
        raise all_failed("backup", failures)

    def _backup_of(self, node: int, pace_s: float, progress: Progress) -> BackupSummary:
        repository, backup_id = self.repository, new_id(self.now(), node)
        begin = calls.Begin(backup_id, barrier=self.only is None)
        history = self.history
        begun = decode(b"".join(self._call(node, begin, CALL)), calls.Begun)
        unfit = {Relation.CONTRADICTS, Relation.BEHIND} if begin.barrier else {Relation.CONTRADICTS}

        def fits(backup: BackupSummary) -> bool:
            try:
                return history.relation(node, backup) not in unfit
            except StorageError:  # An unreadable backup must not prevent all later ones.
                return True

        history.require(node, fits)
        try:
            progress.phase("upload", None)
            self._copy_shards(backup_id, begun, pace_s, progress)
            repository.storage.put(repository.end_name(backup_id), msgspec.json.encode(self.now()))
            manifest = read_manifest(b"".join(self._call(node, calls.Finish(backup_id), CALL)))
            self._check(manifest, backup_id)
            new = manifest.summary
            history.require(
                node,
                lambda each: continues(new, each) if new.barrier else not contradict(new, each),
            )
            cluster = self.client.call(node, "GET", "/v1/cluster", timeout_s=CALL.read_s)
            if isinstance(cluster, bytes):  # the copy is optional: a restore works without it
                repository.storage.put(repository.cluster_file_name(backup_id), cluster)
            repository.verify(manifest, progress)
            repository.storage.sync()
            repository.storage.put(repository.manifest_name(backup_id), manifest.data)
            repository.storage.sync()
        except BaseException:
            with suppress(StorageError):  # a later run removes the leftovers
                repository.remove_backup(backup_id)
            raise
        return manifest.summary

    def _copy_shards(
        self, backup_id: str, begun: calls.Begun, pace_s: float, progress: Progress
    ) -> None:
        storage, node, stored = self.repository.storage, node_of(backup_id), 0
        small: dict[str, bytes] = {}
        for shard in range(begun.shards):
            if has_stalled(backup_id, stored, self.now()):
                raise DegradedError(
                    f"the backup of {self.client.label(node)} has moved only {stored:,} bytes"
                    " in hours; check the network to the node and to the storage"
                )
            call = calls.FetchShard(backup_id, shard)
            if begun.takes_pause:  # The node may pause until this shard's time slot ends.
                slot_ends = time_of(backup_id) + pace_s * (shard + 1) / begun.shards
                call = replace(call, pause_s=max(0.0, slot_ends - self.now()))
            stored += self._copy_shard(node, call, progress, small)
            if len(small) >= storage.parallel_requests or shard == begun.shards - 1:
                storage.map(lambda each: storage.put(*each), small.items())
                small.clear()

    def _copy_shard(
        self, node: int, call: calls.FetchShard, progress: Progress, small: dict[str, bytes]
    ) -> int:
        """Copy a shard from a node to the storage, and return its size.

        The shard goes through a temporary file, because an upload may have to be repeated. A small
        shard is only added to `small`, so that several can be uploaded at once.
        """
        try:
            with tempfile.TemporaryFile() as file:
                for piece in self._call(node, call, SHARD):
                    progress.advance(file.write(piece))
                size = file.tell()
                file.seek(0)
                name = self.repository.shard_name(call.id, call.shard)
                if size <= SMALL_SHARD_BYTES:
                    small[name] = file.read()
                else:
                    self.repository.storage.put_file(name, file, size)
                return size
        except OSError as error:
            raise _TemporaryFileError(
                f"no backup was made: a temporary file failed ({error.strerror}); set TMPDIR to a"
                " directory with room for one shard"
            ) from error

    # ---- lists of ended registrations

    def ended(self) -> EndedRound:
        """Fetch and store a list of ended registrations from every node that answers."""
        sizes, done, lists = self.repository.ended_sizes(), EndedRound(), {}
        kept = cache(self._kept)
        for node in self._nodes:
            own = [each for each in sizes if node_of(each) == node]
            used = sum(sizes[each] for each in own)
            if used < MAX_NODE_LIST_BYTES or used < 4 * _usual_size(kept()):
                lists[node] = own
            else:
                done.failures.append(
                    DegradedError(
                        f"the lists of {self.client.label(node)} take {used:,} bytes: check the"
                        f" node, then delete ended/*-n{node}.json in the storage"
                    )
                )
        found = self.repository.storage.map(self._last_list, lists.values())
        last = dict(zip(lists, found, strict=True))
        first = _common_indices(kept()) if None in last.values() else ()
        known = self.last_round.copy()
        self.last_round.clear()

        def copy(node: int) -> EndedSummary:
            ended, compared = self._next_list(node, last[node], first, known)
            self._store_list(ended, compared=compared)
            return ended.summary

        with ThreadPoolExecutor(len(self._nodes)) as pool:
            asked = {pool.submit(copy, node): node for node in last}
            for answer in as_completed(asked):
                node = asked[answer]
                try:
                    done.stored.append(answer.result())
                except CancelledError:
                    raise
                except (AdminError, BackupDamagedError) as error:
                    done.failures.append(self._failure(node, error))
        done.failures += self._remove_replaced(done.stored, last)
        done.stored.sort(key=lambda each: each.node)
        done.failures.sort(key=str)
        return done

    def _kept(self) -> list[BackupSummary]:
        """Return the summaries of the whole backups in the storage.

        The result is empty unless they come from at least two nodes, because one node may lie.
        """
        kept = [each.manifest.summary for each in self.repository.backups() if each.manifest]
        return kept if len({each.node for each in kept}) >= AGREEING_SEATS else []

    def _last_list(self, ids: Sequence[str]) -> EndedSummary | None:
        for list_id in ids:
            if time_of(list_id) <= self.now():
                with suppress(BackupDamagedError):  # fall back to the previous list
                    return self.repository.ended_list(list_id).summary
        return None

    def _next_list(
        self, node: int, last: EndedSummary | None, since: tuple[int, ...], known: Container[str]
    ) -> tuple[EndedList, bool]:
        """Fetch a list, and refuse it if it is from another history than the stored backups.

        If the comparison cannot be made, the list is accepted, because account locks must still
        reach the storage (I3). The second result is False if the next round must compare again.
        """
        if last is not None and last.id in known:
            ended = self._list_of(node, last, since)
            if ended.summary.follows(last):
                return ended, True
        try:
            self.history.references()
        except StorageError:
            return self._list_of(node, last, since), False
        ended, compared = self._list_of(node, last, since), True

        def fits(backup: BackupSummary) -> bool:
            nonlocal compared
            if ended.summary.is_current and not reaches(ended.summary.through, backup.indices):
                return False
            try:
                return self.history.relation(node, backup, LIST.read_s) is not Relation.CONTRADICTS
            except UnreachableError:  # Over a slow link, a new try would delay every round.
                return True
            except (AdminError, StorageError):
                compared = False
                return True

        self.history.require(node, fits)
        return ended, compared

    def _list_of(self, node: int, last: EndedSummary | None, since: tuple[int, ...]) -> EndedList:
        """Fetch a node's next list of endings, which continues or replaces the stored list `last`.

        If the node has no stored list, the new one begins at the log indices `since`.
        """
        if last is not None:
            grows = last.entries < GROWING_ENTRIES and not last.partial
            since = last.since if grows else last.through
        call = calls.FetchEnded(new_id(self.now(), node), since)
        ended = read_ended(b"".join(self._call(node, call, LIST)), "its list")
        self._check(ended, call.id)
        return ended

    def _store_list(self, ended: EndedList, *, compared: bool) -> None:
        storage, summary = self.repository.storage, ended.summary
        storage.put(self.repository.ended_name(summary.id), ended.data)
        storage.sync()
        # Without a quorum, an empty node looks like one that is behind.
        if compared and summary.is_current:
            self.last_round.add(summary.id)

    def _remove_replaced(
        self, stored: Sequence[EndedSummary], last: Mapping[int, EndedSummary | None]
    ) -> list[AdminError]:
        """Remove the old lists of endings whose entries the newly `stored` lists include.

        Return a warning if the removal fails.
        """
        names = [
            self.repository.ended_name(old.id)
            for new in stored
            if (old := last[new.node]) and old.id != new.id and new.includes(old)
        ]
        try:
            self.repository.storage.delete(names)
        except StorageError as error:
            return [removal_failed(error)]
        return []

    # ---- shared by backups and lists

    def report(self, epoch: int, *, ended: bool, once: bool = False) -> float | None:
        """Tell the nodes which backups the storage has, and return the age of the newest one.

        The age is in seconds, and backups from before `epoch` do not count.

        An unreachable node is updated by the next report. `once` tells the nodes that the report
        comes from a single command, and not from the backup service.
        """
        if self.only is not None:  # backups made with --node do not count towards the age metric
            return None
        with _REPORTING, ThreadPoolExecutor(len(self._nodes)) as pool:
            now = self.now()
            for_age, for_ids = tee(self.repository.confirmed(now))
            age_s = age_of_newest(for_age, now, epoch)
            body = msgspec.json.encode(calls.Stored(None if age_s is None else int(age_s), ended))
            ids = (each.id for each in for_ids)
            newest, previous = next(ids, None), next(ids, None)
            listed = calls.Newest(self._storage_digest(), newest, previous)
            tell = partial(self._tell, body=body, once=once)
            answers = {pool.submit(tell, node, listed): node for node in self._nodes}
            is_whole = cache(self.repository.is_whole)
            for answer in as_completed(answers):
                if wanted := answer.result():
                    whole = ",".join(each for each in wanted if is_whole(each))
                    gone = ",".join(each for each in wanted if not is_whole(each))
                    checked = replace(listed, whole=whole, gone=gone)
                    pool.submit(tell, answers[answer], checked)
        return age_s

    def _tell(self, node: int, found: calls.Newest, *, body: bytes, once: bool) -> list[str]:
        """Send a report to one node, and return the ids of the backups that it wants checked."""
        fields = msgspec.structs.asdict(found) | {calls.Stored.CLOCK_OFFSET: self.clock_offset_s}
        fields[calls.Stored.ONCE] = int(once)
        query = urlencode({name: value for name, value in fields.items() if value})
        answer = self.client.call(node, "POST", f"{calls.Stored.PATH}?{query}", body)
        with suppress(Unintelligible):
            if isinstance(answer, bytes):
                return decode(answer, calls.Wanted).wanted
        return []

    def _storage_digest(self) -> str:
        """Return a hash that identifies the storage.

        For a local folder it includes the host name, because the same path is a different folder on
        each machine.
        """
        storage = self.repository.storage
        host = socket.gethostname() if storage.folder else ""
        return hashlib.sha256(repr((host, storage.place())).encode()).hexdigest()[:16]

    def _call(self, node: int, call: calls.Call, limits: StreamLimits) -> Iterator[bytes]:
        self._end_if_stopped()
        for piece in self.client.stream(node, call.PATH, msgspec.json.encode(call), limits):
            self._end_if_stopped()
            yield piece

    def _end_if_stopped(self) -> None:
        if self.stop.is_set():
            raise CancelledError("stopped; the stored backups are whole")

    def _check(self, document: Document[S], document_id: str) -> None:
        self.repository.check_place(document.summary, document_id)
        if not document.issued_by(self.client.authorities):
            raise BackupDamagedError(f"{document_id} is signed under an unknown authority")

    def _failure(self, node: int, error: Exception) -> AdminError:
        if isinstance(error, AdminError):
            return error
        return DegradedError(f"{self.client.label(node)}: {error}; check the node and the storage")
