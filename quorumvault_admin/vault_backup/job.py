"""One run of the vault's backup.

A run stores a backup, removes old ones, and stores each node's list of ended registrations.
"""

from __future__ import annotations

import threading
from contextlib import contextmanager
from dataclasses import dataclass, field
from typing import TYPE_CHECKING
from uuid import UUID

from quorumvault.storage.errors import StorageFull
from quorumvault.storage.progress import SILENT
from quorumvault_admin.client import AdminClient
from quorumvault_admin.errors import InvalidInputError
from quorumvault_admin.vault_backup import PACE_S
from quorumvault_admin.vault_backup.dating import choose_clock, read_clocks
from quorumvault_admin.vault_backup.fetch import BackupFetcher, all_failed
from quorumvault_admin.vault_backup.repository import Repository
from quorumvault_admin.vault_backup.retention import prune

if TYPE_CHECKING:
    from collections.abc import Callable, Iterator
    from contextlib import AbstractContextManager
    from pathlib import Path

    from cluster.vault_backup.manifest import BackupSummary
    from quorumvault.storage.client import Storage
    from quorumvault.storage.progress import Progress
    from quorumvault_admin.errors import AdminError
    from quorumvault_admin.vault_backup.fetch import EndedRound
    from quorumvault_admin.vault_backup.retention import Pruned


@dataclass(frozen=True, slots=True)
class BackupResult:
    """What one run stored and removed. `failures` says why nodes were skipped for the backup."""

    summary: BackupSummary
    failures: list[AdminError]
    pruned: Pruned
    ended: EndedRound


@dataclass(frozen=True, kw_only=True)
class BackupJob:
    """Backs up one vault to one storage. A StorageError is passed on untranslated.

    The connection file is read and the storage is opened again for each run, because members,
    certificates and credentials may change while the backup service runs.

    Attributes:
        connection: the vault's connection file, with admin access.
        open_storage: opens the storage for one run.
        warn: receives a problem that does not end the run.
        node: if set, only this node is backed up, and its backup needs no quorum.
        keep: how many whole backups stay in the storage; None keeps all.
        pace_s: the longest time over which a node spreads a backup to spare its clients.
        stop: setting it ends a run with `CancelledError`, and the unfinished backup is removed.

    """

    connection: Path
    open_storage: Callable[[], AbstractContextManager[Storage]]
    warn: Callable[[str], None]
    node: int | None = None
    keep: int | None = None
    pace_s: float = PACE_S
    stop: threading.Event = field(default_factory=threading.Event)
    _last_round: set[str] = field(default_factory=set, init=False)
    _clock_warnings: list[str] = field(default_factory=list, init=False)

    def run(self, progress: Progress = SILENT) -> BackupResult:
        """Store a backup, remove old ones, and store each node's list of ended registrations."""
        with self.fetcher() as fetcher:
            summary, failures = self.store_backup(fetcher, progress)
            # Report the backup before its predecessor may be removed.
            fetcher.report(summary.epoch, ended=False, once=True)
            progress.phase("clean", None)
            pruned = self.prune(fetcher)
            ended = fetcher.ended()
            fetcher.report(summary.epoch, ended=ended.complete, once=True)
        return BackupResult(summary, failures, pruned, ended)

    def store_lists(self, *, once: bool = False) -> tuple[EndedRound, float | None]:
        """Store only the lists of ended registrations; also return the newest backup's age."""
        with self.fetcher() as fetcher:
            ended = fetcher.ended()
            if not ended.stored:
                raise all_failed("list of ended registrations", ended.failures)
            return ended, fetcher.report(ended.epoch, ended=ended.complete, once=once)

    def store_backup(
        self, fetcher: BackupFetcher, progress: Progress = SILENT
    ) -> tuple[BackupSummary, list[AdminError]]:
        """Store a backup. If the storage is full, remove old backups and try once more."""
        try:
            return fetcher.backup(self.pace_s, progress)
        except StorageFull:
            removed = len(self.prune(fetcher).removed)
            if not removed:
                raise
        noun = "backup" if removed == 1 else "backups"
        self.warn(f"the storage was full; removed {removed:,} {noun} beyond --keep")
        return fetcher.backup(self.pace_s, progress)

    def prune(self, fetcher: BackupFetcher) -> Pruned:
        """Remove the backups and the lists of endings that are no longer needed."""
        return prune(fetcher.repository, self.keep, fetcher.history.verdict, fetcher.now())

    def connect(self) -> tuple[AdminClient, UUID]:
        """Read the connection file and its certificates; return a client and the cluster id."""
        client = AdminClient.from_connection(self.connection)
        if self.node is not None:
            client.require(self.node)
        try:
            return client, UUID(str(client.cluster_id))
        except ValueError as error:
            raise InvalidInputError(
                f"--connection {self.connection} has no valid cluster_id: copy it from cluster.json"
            ) from error

    @contextmanager
    def fetcher(self) -> Iterator[BackupFetcher]:
        """Connect to the nodes and to the storage for one run. A wrong clock only warns."""
        client, cluster_id = self.connect()
        clocks, warnings = read_clocks(client)
        known, self._clock_warnings[:] = set(self._clock_warnings), warnings
        for warning in warnings:
            if warning not in known:
                self.warn(warning)
        with self.open_storage() as storage:
            repository = Repository(storage, cluster_id)
            yield BackupFetcher(
                client,
                repository,
                self.stop,
                self.node,
                self._last_round,
                now=choose_clock(clocks, repository, self.node),
                clock_offset_s=round(clocks.own_offset_s),
            )
