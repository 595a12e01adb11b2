"""The backup service: stores backups and lists of ended registrations until it is stopped.

Each of the two tasks has its own thread, so that a long backup does not delay the lists. A task
that fails is tried again after a pause.
"""

from __future__ import annotations

import asyncio
import threading
import time
from typing import TYPE_CHECKING, Final, Protocol

from cluster.duties import Duty, Supervisor
from quorumvault._io.threads import Worker
from quorumvault.storage.errors import BackupError
from quorumvault_admin.errors import (
    AdminError,
    CancelledError,
    DegradedError,
    DeniedError,
    IncompleteError,
    NoQuorumError,
    UnreachableError,
)
from quorumvault_admin.vault_backup.retention import GRACE_S
from quorumvault_engines.inputs import InputError

if TYPE_CHECKING:
    from collections.abc import Callable, Sequence

    from cluster.vault_backup.manifest import BackupSummary
    from quorumvault_admin.vault_backup.job import BackupJob
    from quorumvault_admin.vault_backup.retention import Pruned

RETRY_S: Final = 5.0
"""The first pause after a failure. It doubles up to MAX_RETRY_S or the task's interval."""
MAX_RETRY_S: Final = 300.0
DUE_SHARE: Final = 0.95
"""A backup is due when the newest one is older than this fraction of the interval.

The fraction is below 1 because a backup's time is slightly later than the start of the run that
made it. With 1, the next run would find that no backup is due yet.
"""
STOP_S: Final = 6.0
"""How long a stopping service waits for its tasks to clean up."""
LISTS_S: Final = 3600.0
"""One run of the task that stores the lists counts as hung after this time, which is much longer
than the timeouts of a storage."""


class ServiceLog(Protocol):
    """Receives what the service does. The methods are called from the tasks' threads."""

    def warn(self, *problems: object) -> None:
        """Report that a task has failed unexpectedly, or hangs."""

    def log(self, text: str) -> None:
        """Report that a problem which was passed to `warn` has ended."""

    def storage_had_no_backup(self) -> None:
        """Report that a backup is made early, because none exists since the last restore."""

    def backup_stored(self, summary: BackupSummary, pruned: Pruned) -> None:
        """A backup was stored, and old ones were removed."""

    def task_ran(self, task: str, problems: Sequence[Exception]) -> None:
        """Report that a task has run once, with these problems.

        The task is either "backups" or "lists", which stores the lists of endings.
        """


class BackupService:
    """Repeats a job until its `stop` event is set."""

    def __init__(self, job: BackupJob, log: ServiceLog) -> None:
        self._job = job
        self._log = log
        self._epoch = 0
        self._threads: list[Worker] = []
        self._backup_missing = threading.Event()

    def run(self, every_s: float, ended_every_s: float) -> None:
        """Store backups and lists of endings until the service is stopped.

        A backup is stored every `every_s` seconds, and the lists every `ended_every_s` seconds.
        """
        asyncio.run(self._serve(every_s, ended_every_s))

    async def _serve(self, every_s: float, ended_every_s: float) -> None:
        warn, say = self._log.warn, self._log.log
        supervisor = Supervisor(lambda text, is_problem: warn(text) if is_problem else say(text))
        backup_s = self._job.pace_s + GRACE_S
        duties = (
            self._duty("backups", self._run_backup_task, every_s, backup_s, self._backup_missing),
            self._duty("lists", self._run_lists_task, ended_every_s, LISTS_S, threading.Event()),
        )
        for duty in duties:
            supervisor.start(duty)
        while not self._job.stop.is_set():  # noqa: ASYNC110 - a signal handler sets it
            await asyncio.sleep(0.5)
        for duty in duties:
            await duty.stop()
        ends = [each.submit(lambda: None, is_last=True) for each in self._threads]
        await asyncio.wait(ends, timeout=STOP_S)

    def run_once(self, every_s: float) -> None:
        """Store the lists of endings once, and a backup if one is due.

        The storage is read first, so that wrong storage settings are the first error to be
        reported.

        Raises:
            IncompleteError: the settings may be right, but the vault gave no backup.

        """
        with self._job.fetcher() as fetcher:
            fetcher.repository.ended_ids()
        try:
            self._log.task_ran("lists", self._run_lists_task(every_s)[1])
            self._log.task_ran("backups", self._run_backup_task(every_s)[1])
        except (DegradedError, DeniedError, NoQuorumError, UnreachableError) as error:
            raise IncompleteError(str(error)) from error

    def _duty(
        self,
        task: str,
        run_task: Callable[[float], tuple[float, Sequence[Exception]]],
        every_s: float,
        limit_s: float,
        wake: threading.Event,
    ) -> Duty:
        """Return the duty that calls `run_task` in a thread, again and again.

        Setting `wake` ends the pause between two calls. `run_task` returns when to call it next, in
        seconds after its own start, and the failures of nodes.
        """
        retry_s, due_at = RETRY_S, 0.0
        self._threads.append(thread := Worker(task))

        def work() -> None:
            nonlocal retry_s, due_at
            began = time.monotonic()
            try:
                next_s, problems = run_task(every_s)
                pause_s, retry_s = began + next_s - time.monotonic(), RETRY_S
            except CancelledError:
                return
            except (AdminError, BackupError, InputError) as error:
                pause_s, problems = min(retry_s, every_s), [error]
                retry_s = min(2 * retry_s, MAX_RETRY_S)
            self._log.task_ran(task, problems)
            wake.clear()
            due_at = time.monotonic() + pause_s

        async def until_due() -> None:
            while (left_s := due_at - time.monotonic()) > 0 and not wake.is_set():  # noqa: ASYNC110
                await asyncio.sleep(min(left_s, 1.0))
            if self._job.stop.is_set():
                await asyncio.Event().wait()  # the task is not run again

        return Duty(task, lambda: thread.submit(work), until_due, limit_s)

    def _run_backup_task(self, every_s: float) -> tuple[float, Sequence[Exception]]:
        with self._job.fetcher() as fetcher:
            # Wait until a backup is due, so that frequent restarts do not push out older backups.
            age_s = fetcher.repository.age_s(fetcher.now(), self._epoch)
            if age_s is not None and age_s < DUE_SHARE * every_s:
                return every_s - age_s, []
            summary, failures = self._job.store_backup(fetcher)
            if age_s is None:
                self._log.storage_had_no_backup()
            fetcher.report(summary.epoch, ended=False)
            pruned = self._job.prune(fetcher)
            self._log.backup_stored(summary, pruned)
        return every_s, failures + pruned.failures

    def _run_lists_task(self, every_s: float) -> tuple[float, Sequence[Exception]]:
        """Store the lists of endings, and wake the backup task if the vault has no backup.

        Backups from before the last restore do not count. Return the seconds until the next run,
        and the failures of nodes.
        """
        ended, age_s = self._job.store_lists()
        self._epoch = ended.epoch
        if age_s is None:
            self._backup_missing.set()
        return every_s, ended.failures
