"""Records the last run of `backup create`, so that `create`, `status` and `list` can report it.

Nobody reads the output of a nightly backup, so the profile keeps all of its messages. A warning
that many files have gone or changed is called a loss here. It is kept as long as an older backup
has those files.
"""

from __future__ import annotations

import contextlib
import json
import time
from typing import TYPE_CHECKING, Final, Literal

import msgspec
import typer
from msgspec import Struct
from msgspec.structs import replace

from quorumvault import _files
from quorumvault.backup.series import Series
from quorumvault.backup.stored import parse_manifest_name
from quorumvault_cli.backup.advice import with_advice
from quorumvault_cli.backup.errors import Reported
from quorumvault_cli.backup.output import lock_text
from quorumvault_cli.exits import Failure
from quorumvault_cli.output import one_line
from quorumvault_cli.terminal import say

if TYPE_CHECKING:
    from collections.abc import Iterable, Iterator
    from pathlib import Path

    from quorumvault.backup.operations.status import Status
    from quorumvault.backup.results import Made, Notice

FILE: Final = "app-last-run.json"
MAX_FILE_BYTES: Final = 256 << 20  # enough for messages about half a million unreadable files
MAX_LOSSES: Final = 1_000
LOSSES: Final = {
    "files-deleted": "many files deleted",
    "files-excluded": "files newly excluded",
    "files-overwritten": "many files overwritten",
}
"""The codes of the notices that report a loss, each with its remark in `backup list`."""


class Finding(Struct, frozen=True):
    """A message that a run of `backup create` gave about the backup numbered `generation`.

    Attributes:
        code: the code of a notice, or the reason why files were carried over.
        offers: the number of the older backup from which the message suggests restoring files.

    """

    generation: int
    code: str
    message: str
    offers: int | None = None


class LastBackup(Struct, frozen=True):
    """The report of the last stored backup.

    `vault` is the warning that this backup gave about the key in the vault, if any.
    """

    generation: int
    created_s: int
    files: int
    bytes: int
    partial: bool
    skipped: tuple[str, ...]
    kept: tuple[Finding, ...]
    notices: tuple[Finding, ...]
    vault: str | None


class LastRun(Struct, frozen=True):
    """The last run and the last backup. If the run stored nothing, the backup is an earlier one.

    Attributes:
        outcome: "unfinished" if the run is still going on or was killed, and "removed" if its
            backup has been removed since.
        error: why the run failed, which it may have done after it stored its backup.
        losses: earlier backups' warnings that many files have gone or changed, newest first.

    """

    started_s: int = 0
    outcome: Literal["complete", "partial", "failed", "unfinished", "removed"] = "unfinished"
    error: str | None = None
    backup: LastBackup | None = None
    losses: tuple[Finding, ...] = ()

    def all_losses(self) -> list[Finding]:
        """Return the warnings that many files have gone or changed, of this and earlier backups."""
        notices = () if self.backup is None else self.backup.notices
        return [*(each for each in notices if each.code in LOSSES), *self.losses]


def _load(profile: Path) -> LastRun | None:
    try:
        text = _files.read_file(profile / FILE, MAX_FILE_BYTES)
        return None if text is None else msgspec.convert(json.loads(text), LastRun)
    except (OSError, ValueError, RecursionError):
        say(one_line(f"{profile / FILE} is unreadable; the next backup replaces it."))
        return None


def _save(profile: Path, run: LastRun) -> None:
    # msgspec cannot encode this, because a message may have a path that is not valid UTF-8.
    _files.replace_file(profile / FILE, json.dumps(msgspec.to_builtins(run)).encode("ascii"))


def erase(profile: Path) -> None:
    """Remove the profile's record of the last run, when backups are turned off."""
    with contextlib.suppress(OSError):
        (profile / FILE).unlink()


def current(profile: Path, status: Status) -> LastRun | None:
    """Load the record of the last run, corrected for backups that were made or removed since."""
    run = _load(profile)
    if run is None or status.mode == "off":
        return None
    stored, last = _stored_generations(profile), (status.generation, status.last_created_s)
    if (backup := run.backup) is not None and (backup.generation, backup.created_s) == last:
        notices = tuple(_correct_offer(each, stored) for each in backup.notices)
        run = replace(run, backup=replace(backup, notices=notices))
    elif backup is not None:  # the backup was removed, or another program has made a newer one
        if run.outcome in {"complete", "partial"} and backup.generation not in stored:
            run = replace(run, outcome="removed")
        run = replace(run, backup=None, losses=tuple(run.all_losses()))
    losses = _restorable_losses(run.losses, stored)
    return replace(run, losses=tuple(_correct_offer(each, stored) for each in losses))


def _stored_generations(profile: Path) -> set[int]:
    """The numbers of this device's complete backups."""
    names = (name for name, own in Series(profile).state.backups.items() if own.confirmed)
    return {each[0] for each in map(parse_manifest_name, names) if each}


def _restorable_losses(losses: Iterable[Finding], stored: set[int]) -> tuple[Finding, ...]:
    """Return the warnings about lost files for which this device still has an older backup."""
    return tuple(each for each in losses if stored and min(stored) < each.generation)


def _correct_offer(finding: Finding, stored: set[int]) -> Finding:
    """Return the finding, with a correction if it recommends a backup that has been removed."""
    if finding.offers is None or finding.offers in stored:
        return finding
    correction = f"Backup {finding.offers} has been removed since."
    return replace(finding, message=f"{finding.message} ({correction})")


def _make_finding(generation: int, notice: Notice) -> Finding:
    offered = (each.fields for each in notice.remedies if each.code == "restore-deleted")
    offers = next((int(str(each["generation"])) for each in offered), None)
    return Finding(generation, notice.code, with_advice(notice), offers)


@contextlib.contextmanager
def recording(profile: Path) -> Iterator[None]:
    """Record that a run has begun, and its error if it fails. `record` saves a run's success."""
    started_s = int(time.time())

    def note(**changes: object) -> None:
        # The backup itself reports a missing profile or a full disk.
        with contextlib.suppress(OSError):
            _save(profile, replace(_load(profile) or LastRun(), started_s=started_s, **changes))

    note(outcome="unfinished", error=None)
    try:
        yield
    except Reported:  # the backup is stored, and `record` has saved the outcome already
        raise
    except (Failure, typer.BadParameter, OSError) as error:
        note(outcome="failed", error=one_line(str(error)))
        raise


def key_failure(made: Made) -> str | None:
    """Return an error text if the password may not open the new backup, and otherwise None."""
    if made.lock is None or made.lock.safety != "at-risk":
        return None
    return f"backup {made.generation} is stored, but your password may not open it on a new device"


def record(profile: Path, made: Made, started_s: int) -> LastBackup:
    """Save the report of a new backup, and return the report."""
    number, largest_first = made.generation, sorted(made.kept, key=lambda each: -each.files)
    kept = {each.path for each in made.kept}
    is_replaced = any(each.code == "key-replaced" for each in made.notices)
    error = key_failure(made)
    # The notice about a new key says all, if the vault has confirmed that it has that key.
    lock = None if is_replaced and made.lock and made.lock.safety == "safe" else made.lock
    backup = LastBackup(
        generation=number,
        created_s=made.created_s,
        files=made.files,
        bytes=made.bytes,
        partial=made.partial,
        skipped=tuple(each for each in made.skipped if each not in kept),
        kept=tuple(Finding(number, each.reason, with_advice(each)) for each in largest_first),
        notices=tuple(_make_finding(number, each) for each in made.notices),
        vault=None if lock is None else lock_text(lock, key_replaced=is_replaced),
    )
    earlier = (_load(profile) or LastRun()).all_losses()
    losses = _restorable_losses(earlier, _stored_generations(profile))[:MAX_LOSSES]
    outcome: Final = "failed" if error else "partial" if made.partial else "complete"
    run = LastRun(started_s, outcome, error, backup, losses)
    try:
        _save(profile, run)
    except OSError as error:
        why = f"cannot write {profile / FILE}: {error.strerror}"
        say(one_line(f"`backup status` will not show this run: {why}."), style="yellow")
    return backup
