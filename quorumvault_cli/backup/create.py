"""What `quorumvault backup create` does, and which paths it remembers for the next time."""

from __future__ import annotations

import glob
import itertools
import os
import time
from contextlib import contextmanager
from dataclasses import dataclass, replace
from functools import partial
from pathlib import Path
from typing import TYPE_CHECKING

import msgspec
import typer

from quorumvault.backup.archiver.sources import is_inside, locate
from quorumvault.backup.errors import BackupError, SourceRefused
from quorumvault.backup.options import CreateOptions
from quorumvault.backup.paths import comparable, parse_path_text
from quorumvault.backup.patterns import Patterns
from quorumvault.storage.urls import same_storage
from quorumvault_cli.backup import last_run, saved_settings
from quorumvault_cli.backup.errors import Reported
from quorumvault_cli.backup.exclusions import Exclusions
from quorumvault_cli.backup.output import (
    MAX_LINES,
    Bars,
    as_dict,
    plural,
    say_some,
    some_patterns,
    speed,
    stoppable,
)
from quorumvault_cli.backup.session import absolute, display_url, open_session, reporting_errors
from quorumvault_cli.console import console
from quorumvault_cli.exits import Exit
from quorumvault_cli.output import one_line
from quorumvault_cli.terminal import say
from quorumvault_engines.text import size

if TYPE_CHECKING:
    from collections.abc import Callable, Iterator, Sequence
    from os import PathLike

    from quorumvault.backup.results import Made, Notice
    from quorumvault_cli.backup.last_run import LastBackup
    from quorumvault_cli.backup.options import BackupOptions
    from quorumvault_cli.backup.session import Session


def back_up(
    options: BackupOptions,
    given: CreateOptions,
    exclude_files: Sequence[Path],
    device_name: str | None,
) -> None:
    """Back up the given paths, or the remembered ones."""
    with reporting_errors(options.output):
        profile = saved_settings.folder(options.profile)
    with (
        last_run.recording(profile),
        open_session(
            options,
            "The previous backup is complete. The same command uploads only what is missing.",
            device_name=device_name,
        ) as session,
    ):
        session.lock()
        if not session.is_switching():  # the result has a notice about that
            session.report_unfinished()
        sources = sources_of(session, given, exclude_files)
        former = session.former.storage
        if former and not same_storage(former, session.settings.storage or ""):
            say(
                "This is another storage than last time: all that it lacks is uploaded, and the"
                f" backups in {one_line(display_url(former))} stay."
            )
        make = partial(session.backup.create, **vars(sources.options))
        report_created(session, sources, run_backup(session, sources, make))


@dataclass(frozen=True)
class Sources:
    """What one backup reads.

    Attributes:
        exclusions: where the patterns of `options` come from.
        not_named: the remembered paths that it does not read this time.

    """

    options: CreateOptions
    exclusions: Exclusions
    not_named: tuple[str, ...] = ()


def sources_of(session: Session, given: CreateOptions, exclude_files: Sequence[Path]) -> Sources:
    """Work out which paths and exclusions this backup uses.

    The given paths are made absolute. If there are none, the remembered paths are used. The
    remembered exclusions apply too, unless every remembered path is given again.
    """
    former, given = session.former, replace(given, require_files=True)
    remembered = tuple(each for each in former.paths if not _is_dropped(Path(each), given.drop))
    named = tuple(absolute(Path(each)) for each in given.paths)
    exclusions = Exclusions.given(given.exclude, exclude_files)
    if named and session.backup.status().last_created_s is None:
        remembered = ()  # they date from before `disable`
    if named and {*map(locate, map(Path, remembered))} <= {*map(locate, map(Path, named))}:
        exclusions, exclude = exclusions.resolve()
        still = {*exclude, *exclusions.patterns}
        if ended := [each for each in former.exclude if each not in still]:
            say_some([f"These earlier exclusions no longer apply: {some_patterns(ended)}"])
        return Sources(replace(given, paths=named, exclude=exclude), exclusions)
    if former.paths and not remembered:
        raise typer.BadParameter("--drop leaves nothing to back up: give other PATHS… too")
    if not remembered:
        raise typer.BadParameter(
            "what is to be backed up? Give PATHS…; the next command remembers them"
        )
    anchored = Exclusions(tuple(_anchored(former.exclude, remembered, named)))
    exclusions, exclude = (former.saved_exclusions() | anchored | exclusions).resolve()
    skip = former.skip_unreadable or given.skip_unreadable
    rest = tuple(each for each in remembered if named and not _is_replaced(Path(each), named))
    options = replace(given, paths=named or remembered, exclude=exclude, skip_unreadable=skip)
    return Sources(options, exclusions, rest)


def _anchored(
    patterns: Sequence[str], remembered: Sequence[str], named: Sequence[str]
) -> Iterator[str]:
    """Yield absolute forms of the exclusion patterns that a newly named path could break.

    A pattern that begins with the name of a `remembered` source folder is relative to that folder.
    If the user now names a path below the folder, the pattern could stop matching there. A path
    above the folder is usually harmless, because the pattern then matches at any depth. The
    exception is a pattern whose first component also matches the new path, as in `*/private`.
    """
    for old, new in itertools.product(remembered, named):
        sources = locate(Path(old)), locate(Path(new))
        if _is_within(old, [new]) != _is_within(new, [old]):
            for pattern in patterns:
                first, _, rest = pattern.removeprefix("./").partition("/")
                fits = (Patterns([first]).matches((each.name,), folder=True) for each in sources)
                if first and rest and next(fits) and (next(fits) or _is_within(new, [old])):
                    yield f"{glob.escape(os.fsdecode(sources[0].parent))}/{pattern}"


@dataclass
class Run:
    """A backup that was made, and how long that took."""

    made: Made
    seconds: float


def run_backup(session: Session, sources: Sources, make: Callable[..., Made]) -> Run:
    """Run a backup with progress bars, and return its result and duration.

    `make` is `Backup.create` or `Backup.new_key`, with the arguments from `sources` already bound.
    """
    bars, count = Bars(console), itertools.count()

    def tell(notice: Notice) -> None:
        if (told := next(count)) < MAX_LINES:
            say_some([notice])
        elif told == MAX_LINES:
            say("More patterns matched nothing (-o json lists them).")

    try:
        with _exclusions_saved(session, sources), bars, stoppable(console) as stop:
            made = make(progress=bars, stop=stop, on_notice=tell)
    except BackupError as error:
        if error.made is not None:
            _say_findings(_remember(session, sources, Run(error.made, bars.seconds)), sources)
        raise
    return Run(made, bars.seconds)


@contextmanager
def _exclusions_saved(session: Session, sources: Sources) -> Iterator[None]:
    """Save new exclusions before the backup runs.

    Even if this run fails, the next one must not upload the excluded files.
    """
    former = session.former
    exclusions = former.saved_exclusions() | sources.exclusions
    exclude = tuple(dict.fromkeys((*former.exclude, *sources.options.exclude)))
    if not former.paths or exclusions == former.saved_exclusions():
        yield
        return
    more = msgspec.structs.replace(former, exclude=exclude, exclusions=exclusions)
    saved_settings.save(session.profile, more)
    try:
        yield
    except SourceRefused:  # a pattern may be the mistake
        saved_settings.save(session.profile, former)
        raise


def _is_dropped(path: Path, drop: Sequence[str | PathLike[str]]) -> bool:
    """Whether `drop` names this source, by its full path or by its name alone."""
    source = locate(path)
    return any(
        comparable(b"/".join(names)) == comparable(wanted)
        for each in map(Path, drop)
        for typed, wanted in ((locate(each).path, source.path[1:]), (each, source.name))
        for names in parse_path_text(os.fsdecode(typed))
    )


def _is_replaced(path: Path, named: Sequence[str]) -> bool:
    """Whether a path in `named` replaces this remembered one, by containing it or by equal name."""
    return _is_within(str(path), named) or any(Path(each).name == path.name for each in named)


def _is_within(path: str, folders: Sequence[str]) -> bool:
    return any(is_inside(locate(Path(path)).path, locate(Path(each)).path) for each in folders)


def _remember(session: Session, sources: Sources, run: Run) -> LastBackup:
    """Save the paths and exclusions for the next backup, and save the report of this run."""
    used = sources.options
    added = [each for each in map(str, used.paths) if not _is_within(each, sources.not_named)]
    paths = (*sources.not_named, *added)
    for each in session.former.paths:
        if not _is_within(each, paths):
            say(one_line(f"{each} is no longer backed up."), style="yellow")
    session.save(
        paths=paths,
        exclude=tuple(used.exclude),
        exclusions=sources.exclusions,
        skip_unreadable=used.skip_unreadable,
    )
    return last_run.record(session.profile, run.made, int(time.time() - run.seconds))


def report_created(session: Session, sources: Sources, run: Run) -> None:
    """Save the new backup's paths and report in the profile, and print the result.

    The command then fails if the password may not open the backup on a new device, or if some paths
    could not be read.
    """
    made, seconds, backup = run.made, run.seconds, _remember(session, sources, run)
    report_doubts(made.doubts)
    code, error = "key-not-in-vault", last_run.key_failure(made)
    if made.partial and not error:
        code = "partial-backup"
        error = f"backup {made.generation} is partial: some paths could not be read"
    text = (
        f"Backup {backup.generation} is {'stored' if error else 'complete'} and verified:"
        f" {plural(backup.files, 'file')}, {size(backup.bytes)} in {seconds:.1f}"
        f" s{speed(made.bytes, seconds)}; {size(made.uploaded_bytes)} uploaded"
    )
    if made.removed_objects:
        text += f", {plural(made.removed_objects, 'old object')} removed"
    result = as_dict(made) | {"partial": made.partial, "seconds": round(seconds, 3)}
    session.report(result | ({"code": code} if error else {}), f"{text}.")
    _say_findings(backup, sources)
    if error:
        raise Reported(f"{error}; see above", Exit.PARTIAL)


def _say_findings(backup: LastBackup, sources: Sources) -> None:
    say_some([f"skipped: {each}" for each in backup.skipped])
    say_some([each.message for each in backup.kept])
    if sources.not_named:
        say("`quorumvault backup create` without PATHS reads these and the earlier ones.")
    # A pattern that matches nothing was named before the upload.
    say_some([each.message for each in backup.notices if each.code != "pattern-unmatched"])
    say_some([] if backup.vault is None else [backup.vault])


def report_doubts(doubts: Sequence[str]) -> None:
    """Print why the key's registration in the vault is not confirmed yet, and how to confirm it."""
    if doubts:
        say(
            "The key is stored, but not yet confirmed. This is usual while nodes are down:",
            style="yellow",
        )
        for doubt in doubts:
            say(f"  - {one_line(doubt)}")
        say("To confirm it, run `quorumvault backup recover` when all data centers are back.")
