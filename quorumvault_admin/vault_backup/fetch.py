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
from functools import cache, cached_property
from itertools import tee
from statistics import median_low
from typing import TYPE_CHECKING, Final
from urllib.parse import urlencode

import msgspec
from msgspec.structs import replace

from cluster.vault_backup.comparison import Relation
from cluster.vault_backup.document import BackupDamagedError, new_id, node_of, time_of
from cluster.vault_backup.ended_list import (
    AGREEING_SEATS,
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
from quorumvault_admin.vault_backup.repository import age_of_newest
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
vault, it is four times the size of a backup, in which an ended account takes about as much room."""
NEXT_STEPS: Final[Mapping[type[AdminError], str]] = {
    OtherHistoryError: "",
    NoQuorumError: "; if the majority is lost for good, back up each survivor with --node N",
    DegradedError: "",
    DeniedError: "",
    UnreachableError: "",
}
"""The advice for each kind of failure. Of several kinds, the one listed first is reported."""
_REPORTING: Final = threading.Lock()
"""If a report overtook an earlier one, the nodes would take the newest backup for lost."""


class _TemporaryFileError(DegradedError):
    """A temporary file on this machine failed, so asking another node would not help."""


@dataclass(slots=True)
class EndedRound:
    """The lists that were stored, and why other nodes gave none or outdated lists stay."""

    stored: list[EndedSummary] = field(default_factory=list)
    failures: list[AdminError] = field(default_factory=list)

    @property
    def complete(self) -> bool:
        """Whether the stored lists let a restore apply every ending from before this round."""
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


@dataclass(frozen=True)
class BackupFetcher:
    """Copies backups from one vault to one storage. The methods may raise StorageError."""

    client: AdminClient
    repository: Repository
    stop: threading.Event
    only: int | None = None
    """If set, only this node is asked, and its backup needs no quorum."""
    last_round: set[str] = field(default_factory=set)
    """The ids of the lists that the previous round stored. Their history is not checked again."""
    now: Callable[[], float] = field(kw_only=True)
    """The clock of this run, in Unix time."""
    clock_offset_s: int = 0
    """How far this machine's clock is ahead, if the nodes contradict it; for their metrics."""

    @cached_property
    def history(self) -> HistoryCheck:
        """Compares the nodes with the stored backups."""
        return HistoryCheck(self.client, self.repository, self._nodes)

    @property
    def _nodes(self) -> list[int]:
        return sorted(self.client.nodes) if self.only is None else [self.only]

    # ---- backups

    def backup(self, pace_s: float, progress: Progress) -> tuple[BackupSummary, list[AdminError]]:
        """Store a backup; return its summary, and the failures of the nodes that were skipped.

        The nodes take turns: the node after the one that made the newest stored backup is asked
        first.
        """
        backups = self.repository.backups()
        remove_leftovers(self.repository, backups, self.now())
        # Only the ids decide, so that no node can take another turn by misstating its time.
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
        history.references()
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
        node, stored = node_of(backup_id), 0
        for shard in range(begun.shards):
            if has_stalled(backup_id, stored, self.now()):
                raise DegradedError(
                    f"the backup of {self.client.label(node)} has moved only {stored:,} bytes"
                    " in hours; check the network to the node and to the storage"
                )
            call = calls.FetchShard(backup_id, shard)
            if begun.takes_pause:  # The node may pause until this shard's turn is over.
                turn_ends = time_of(backup_id) + pace_s * (shard + 1) / begun.shards
                call = replace(call, pause_s=max(0.0, turn_ends - self.now()))
            stored += self._copy_shard(node, call, progress)

    def _copy_shard(self, node: int, call: calls.FetchShard, progress: Progress) -> int:
        """Copy a shard, and return its size. An upload may be rerun, so it needs a file."""
        try:
            with tempfile.TemporaryFile() as file:
                for piece in self._call(node, call, SHARD):
                    progress.advance(file.write(piece))
                size = file.tell()
                file.seek(0)
                name = self.repository.shard_name(call.id, call.shard)
                self.repository.storage.put_file(name, file, size)
                return size
        except OSError as error:
            raise _TemporaryFileError(
                f"no backup was made: a temporary file failed ({error.strerror}); set TMPDIR to a"
                " directory with room for one shard"
            ) from error

    # ---- lists of ended registrations

    def ended(self) -> EndedRound:
        """Fetch and store a list from every node that answers."""
        sizes, done, last = self.repository.ended_sizes(), EndedRound(), {}
        for node in self._nodes:
            own = [each for each in sizes if node_of(each) == node]
            used = sum(sizes[each] for each in own)
            if used < MAX_NODE_LIST_BYTES or used < 4 * self._kept_size():
                last[node] = self._last_list(own)
            else:
                done.failures.append(
                    DegradedError(
                        f"the lists of {self.client.label(node)} take {used:,} bytes: check the"
                        f" node, then delete ended/*-n{node}.json in the storage"
                    )
                )
        first = self._kept_indices() if None in last.values() else ()
        known = self.last_round.copy()
        self.last_round.clear()
        with ThreadPoolExecutor(len(self._nodes)) as pool:
            asked = {
                pool.submit(self._next_list, node, last[node], first, known): node for node in last
            }
            for answer in as_completed(asked):
                node = asked[answer]
                try:
                    ended, compared = answer.result()
                except CancelledError:
                    raise
                except (AdminError, BackupDamagedError) as error:
                    done.failures.append(self._failure(node, error))
                else:
                    self._store_list(ended, compared=compared)
                    done.stored.append(ended.summary)
        done.failures += self._remove_replaced(done.stored, last)
        done.stored.sort(key=lambda each: each.node)
        done.failures.sort(key=str)
        return done

    def _kept(self) -> list[BackupSummary]:
        """The whole backups; none unless two nodes made them, because one may lie."""
        kept = [each.manifest.summary for each in self.repository.backups() if each.manifest]
        return kept if len({each.node for each in kept}) >= AGREEING_SEATS else []

    def _kept_size(self) -> int:
        return median_low([each.size for each in self._kept()] or [0])

    def _kept_indices(self) -> tuple[int, ...]:
        """The log indices that all backups reach. A restore needs no list of earlier endings."""
        return tuple(map(min, zip(*(each.indices for each in self._kept()), strict=False)))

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

        A failed comparison must not keep locks out of the storage (I3). The second result is False
        if the next round must compare again.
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
        """Fetch the list that follows `last`, or one from `since` if the node has none."""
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
        """Remove the lists that the new ones include. If that fails, return a warning."""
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

    def report(self, epoch: int, *, ended: bool) -> float | None:
        """Tell the nodes what is stored, and return the age of the newest backup of this epoch.

        An unreachable node is updated by the next report.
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
            listed = calls.Newest(self._storage_digest(), newest, previous, by_name=True)
            answers = {pool.submit(self._tell, node, body, listed): node for node in self._nodes}
            is_whole = cache(self.repository.is_whole)
            for answer in as_completed(answers):
                if wanted := answer.result():
                    whole = ",".join(each for each in wanted if is_whole(each))
                    gone = ",".join(each for each in wanted if not is_whole(each))
                    checked = replace(listed, whole=whole, gone=gone)
                    pool.submit(self._tell, answers[answer], body, checked)
        return age_s

    def _tell(self, node: int, body: bytes, found: calls.Newest) -> list[str]:
        """Send one report, and return the backups that the node wants to be asked for by name."""
        fields = msgspec.structs.asdict(found) | {calls.Stored.CLOCK_OFFSET: self.clock_offset_s}
        query = urlencode({name: value for name, value in fields.items() if value})
        answer = self.client.call(node, "POST", f"{calls.Stored.PATH}?{query}", body)
        with suppress(Unintelligible):
            if isinstance(answer, bytes):
                return decode(answer, calls.Wanted).wanted
        return []

    def _storage_digest(self) -> str:
        """One path names another folder on each machine, so the machine's name is included."""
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
