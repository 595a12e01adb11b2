"""`cluster backup`, once or as a service."""

from __future__ import annotations

import datetime as dt
import threading
import time
from contextlib import contextmanager
from dataclasses import dataclass
from typing import TYPE_CHECKING, Final
from uuid import UUID

import typer

from quorumvault.admin.client import AdminClient
from quorumvault.admin.vault_backup.fetch import BackupFetcher, all_failed
from quorumvault.admin.vault_backup.repository import Repository, open_storage
from quorumvault.admin.vault_backup.retention import prune
from quorumvault.backup.errors import StorageFull
from quorumvault.backup.progress import SILENT, Progress
from quorumvault.cli.backup import saved_settings
from quorumvault.cli.backup.output import Bars, plural
from quorumvault.cli.exits import EXIT_CODES, Exit, Failure, failing
from quorumvault.cli.options import Format
from quorumvault.cli.output import one_line, print_json
from quorumvault.cli.terminal import console, say
from quorumvault.cli.vault_backup.listing import facts_of
from quorumvault_engines.text import size

if TYPE_CHECKING:
    from collections.abc import Callable, Iterable, Iterator
    from pathlib import Path

    from cluster.backup.manifest import BackupSummary, Manifest
    from quorumvault.admin.vault_backup.fetch import EndedRound
    from quorumvault.admin.vault_backup.retention import Pruned

RETRY_S: Final = 5.0
"""The pause after a failure; it doubles up to MAX_RETRY_S, or the job's interval."""
MAX_RETRY_S: Final = 300.0
DUE_SHARE: Final = 0.95
"""A backup is due after this share of the interval, as the last one started slightly late."""
STOP_S: Final = 3.0
"""How long a stopping service waits for each job to clean up."""


@dataclass(frozen=True, kw_only=True)
class Job:
    """The options of the command, and its stop signal."""

    url: str
    storage_options: list[str] | None
    connection: Path
    node: int | None
    keep: int | None
    output: Format
    stop: threading.Event
    timed: bool = False
    """Each line begins with the time, as in a log."""

    def connect(self) -> tuple[AdminClient, UUID]:
        """Read the connection file and its certificates."""
        client = AdminClient.from_connection(self.connection)
        if self.node is not None:
            client.require(self.node)
        try:
            return client, UUID(str(client.cluster_id))
        except ValueError as error:
            raise Failure(
                f"--connection {self.connection} has no valid cluster_id: copy it"
                " from cluster.json",
                Exit.USAGE,
            ) from error

    @contextmanager
    def fetcher(self) -> Iterator[BackupFetcher]:
        """Reconnect for each run, because certificates, members and credentials may change."""
        client, cluster_id = self.connect()
        with open_storage(self.url, self.storage_options) as storage:
            yield BackupFetcher(client, Repository(storage, cluster_id), self.stop, self.node)

    def show(self, lines: list[str], facts: dict[str, object]) -> None:
        """Print a result."""
        if self.output is Format.JSON:
            print_json(facts)
        else:
            typer.echo("\n".join(map(self._line, lines)))

    def log(self, text: str) -> None:
        """Print a message."""
        say(self._line(text))

    def warn(self, problems: Iterable[str]) -> None:
        """Print each problem once."""
        for problem in dict.fromkeys(problems):
            say(self._line(one_line(f"Warning: {problem}")), style="yellow")

    def _line(self, text: str) -> str:
        return f"{dt.datetime.now(dt.UTC):%Y-%m-%dT%H:%M:%SZ} {text}" if self.timed else text


def back_up(job: Job) -> None:
    """Store one backup, remove old ones, and store one round of lists."""
    with job.fetcher() as fetcher, Bars(console) as bars:
        manifest, failures = _backup(job, fetcher, bars)
        bars.phase("clean", None)
        pruned = prune(fetcher.repository, job.keep)
        ended = fetcher.ended()
        fetcher.report(manifest.summary.epoch, ended=ended.complete)
    job.warn(map(str, [*failures, *ended.failures]))
    lines, facts = _backup_result(manifest.summary, pruned)
    more_lines, more_facts = _ended_result(ended)
    job.show(lines + more_lines, facts | more_facts)


def store_ended(job: Job) -> None:
    """Store one round of lists."""
    ended, _ = _ended_round(job)
    job.warn(map(str, ended.failures))
    job.show(*_ended_result(ended))
    if job.node is None and not ended.complete:
        raise Failure(
            "fewer than two lists are known to be complete; see 'quorumvault cluster status', and"
            " run this again",
            Exit.DEGRADED,
        )


def serve(job: Job, every_s: float, ended_every_s: float) -> None:
    """Run both jobs until the stop signal; a long backup does not delay the lists."""
    job.connect()  # mistakes in the options end the service; later failures do not
    saved_settings.check_url(job.url, "URL")
    saved_settings.option_values(saved_settings.storage_options(job.storage_options))
    job.log(
        f"Storing a backup every {every_s:g} s, and ended registrations every {ended_every_s:g} s."
    )
    service = _Service()
    threads = [
        threading.Thread(target=_repeat, args=(job, *each), daemon=True)
        for each in (
            ("backups", service.backup_turn, every_s, service.backup_missing),
            ("lists", service.ended_turn, ended_every_s, threading.Event()),
        )
    ]
    for thread in threads:
        thread.start()
    while all(each.is_alive() for each in threads) and not job.stop.is_set():
        threads[0].join(0.2)
    if not job.stop.is_set():
        raise Failure("the service failed with the error above; start it again", Exit.UNEXPECTED)
    for thread in threads:
        thread.join(STOP_S)


def _repeat(
    job: Job,
    name: str,
    turn: Callable[[Job, float], tuple[float, list[Failure]]],
    every_s: float,
    wake: threading.Event,
) -> None:
    """Call `turn` until the service stops, and log each problem when it first appears.

    `turn` returns the seconds from its start to the next call, and its failures. `wake` ends
    the pause early.
    """
    known: list[str] = []
    retry_s = RETRY_S
    while not job.stop.is_set():
        began = time.monotonic()
        try:
            with failing(EXIT_CODES):
                next_s, failures = turn(job, every_s)
            pause_s, retry_s = began + next_s - time.monotonic(), RETRY_S
        except Failure as failure:
            if failure.exit_code is Exit.CANCELLED:
                return
            pause_s, failures = min(retry_s, every_s), [failure]
            retry_s = min(2 * retry_s, MAX_RETRY_S)
        problems = [f"{name}: {each}" for each in failures]
        job.warn(each for each in problems if each not in known)
        if known and not problems:
            job.log(f"The {name} work again.")
        known = problems
        wake.clear()
        until = time.monotonic() + pause_s
        while (left_s := until - time.monotonic()) > 0 and not wake.is_set():
            if job.stop.wait(min(left_s, 1.0)):
                return


def _backup(job: Job, fetcher: BackupFetcher, progress: Progress) -> tuple[Manifest, list[Failure]]:
    """Store a backup. If the storage is full, prune it to --keep and try once more."""
    try:
        return fetcher.backup(progress)
    except StorageFull:
        removed = prune(fetcher.repository, job.keep).removed
        if not removed:
            raise
    job.warn([f"the storage was full; removed {plural(len(removed), 'backup')} beyond --keep"])
    return fetcher.backup(progress)


class _Service:
    """The two jobs. Each round of lists also checks that the storage still has a backup."""

    def __init__(self) -> None:
        self._epoch = 0
        self.backup_missing = threading.Event()

    def backup_turn(self, job: Job, every_s: float) -> tuple[float, list[Failure]]:
        with job.fetcher() as fetcher:
            # Wait until a backup is due, so that frequent restarts do not push out older backups.
            age_s = fetcher.repository.age_s(time.time(), self._epoch)
            if age_s is not None and age_s < DUE_SHARE * every_s:
                return every_s - age_s, []
            manifest, failures = _backup(job, fetcher, SILENT)
            if age_s is None:
                job.log("The storage had no backup of the current vault, so one was made at once.")
            fetcher.report(manifest.summary.epoch, ended=False)
            job.show(*_backup_result(manifest.summary, prune(fetcher.repository, job.keep)))
        return every_s, failures

    def ended_turn(self, job: Job, every_s: float) -> tuple[float, list[Failure]]:
        ended, age_s = _ended_round(job)
        self._epoch = ended.epoch
        if age_s is None:
            self.backup_missing.set()
        return every_s, ended.failures


def _ended_round(job: Job) -> tuple[EndedRound, float | None]:
    """Store a round of lists; also returns the age of the newest backup."""
    with job.fetcher() as fetcher:
        ended = fetcher.ended()
        if not ended.stored:
            raise all_failed("list of ended registrations", ended.failures)
        return ended, fetcher.report(ended.epoch, ended=ended.complete)


def _backup_result(summary: BackupSummary, pruned: Pruned) -> tuple[list[str], dict[str, object]]:
    contents = f"{plural(summary.records, 'record')}, {size(summary.size)}"
    lines = [f"Stored backup {summary.id} of node {summary.node}: {contents}."]
    if not summary.barrier:
        lines.append("No quorum was asked, so it may lack the latest changes.")
    if pruned.removed:
        lines.append(f"Removed {plural(len(pruned.removed), 'older backup')}.")
    lines += [f"Kept {backup_id}: {why}." for backup_id, why in pruned.spared.items()]
    return lines, facts_of(summary) | {"removed": pruned.removed, "spared": pruned.spared}


def _ended_result(ended: EndedRound) -> tuple[list[str], dict[str, object]]:
    nodes = [each.node for each in ended.stored]
    line = f"Stored the ended registrations of {plural(len(nodes), 'node')}."
    return [line], {"ended_nodes": nodes, "ended_complete": ended.complete}
