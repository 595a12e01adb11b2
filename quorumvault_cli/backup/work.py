"""Implements the commands list, verify and status of `quorumvault backup`.

They have their own module, because the backup client takes a third of a second to import, and
printing help does not need it.
"""

from __future__ import annotations

from typing import TYPE_CHECKING

import msgspec

from quorumvault.backup.errors import NoBackup
from quorumvault.backup.paths import comparable_device, real_path
from quorumvault_cli import pasting
from quorumvault_cli.backup import last_run
from quorumvault_cli.backup.errors import NO_GUESSES
from quorumvault_cli.backup.output import (
    MAX_LINES,
    Bars,
    as_dict,
    local_time,
    lock_text,
    plural,
    print_line,
    print_stream,
    some_patterns,
    stoppable,
    unfinished_text,
)
from quorumvault_cli.backup.session import display_url, open_session
from quorumvault_cli.console import console
from quorumvault_cli.options import TextFormat
from quorumvault_cli.output import print_json, table
from quorumvault_engines.text import size

if TYPE_CHECKING:
    from collections.abc import Iterator

    from quorumvault.backup.operations.status import Status
    from quorumvault.backup.show import Summary
    from quorumvault_cli.backup.last_run import LastRun
    from quorumvault_cli.backup.options import BackupOptions, BackupVaultOptions, Selection
    from quorumvault_cli.backup.session import Session

UNCHANGED = "Nothing was changed."


def list_backups(options: BackupOptions, device: str | None, number: int | None) -> None:
    """List all backups, or those of one device or with one number."""
    with open_session(options, UNCHANGED) as session:
        session.report_replaced(needs_storage=True)
        found = session.backup.list()
        if device is not None:
            names = ", ".join(dict.fromkeys(each.device for each in found if each.device))
            wanted = comparable_device(device)
            found = [each for each in found if comparable_device(each.device) == wanted]
            if not found:
                raise NoBackup(
                    f"there is no backup of a device {device!r}; these have backups: {names}"
                )
        found = [each for each in found if number in {None, each.generation}]
        if not found:
            whose = "" if device is None else f" of {device!r}"
            raise NoBackup(f"there is no backup {number}{whose}; see `quorumvault backup list`")
        run = last_run.current(session.profile, session.backup.status())
        losses = [] if run is None else run.all_losses()

        def losses_of(backup: Summary) -> list[str]:
            own = (each for each in losses if backup.own and each.generation == backup.generation)
            return sorted({each.code for each in own})

        if session.output is TextFormat.JSON:
            print_json({"backups": [as_dict(each) | {"losses": losses_of(each)} for each in found]})
            return
        rows = [
            (
                each.generation,
                *_contents(each),
                size(each.stored_bytes),
                f"{each.device} (this one)" if each.own else each.device,
                "; ".join(
                    filter(None, [_remark(each), *map(last_run.LOSSES.get, losses_of(each))])
                ),
            )
            for each in found
        ]
        for line in table(("BACKUP", "MADE", "FILES", "SIZE", "STORED", "DEVICE", ""), rows):
            print_line(line)


def _contents(backup: Summary) -> tuple[str, str, str]:
    """Return a backup's time, file count and size as text; each is "?" without the manifest."""
    if backup.damage and not backup.created_s:
        return "?", "?", "?"
    return local_time(backup.created_s), f"{backup.files:,}", size(backup.bytes)


def _remark(backup: Summary) -> str:
    if backup.damage:
        return f"{'not readable now' if backup.refused else 'damaged'}: {backup.damage}"
    if not backup.finished:
        return "unfinished"
    more = f" and {len(backup.kept) - 1:,} more" if len(backup.kept) > 1 else ""
    return f"carried over: {backup.kept[0]}{more}" if backup.kept else ""


def list_files(options: BackupOptions, selection: Selection) -> None:
    """List the files and folders of one backup."""
    with open_session(options, UNCHANGED) as session:
        session.report_replaced(needs_storage=True)
        items = session.backup.files(**vars(selection))
        if session.output is TextFormat.JSON:
            rows = (
                as_dict(each) | {"path": real_path(each.path), "target": real_path(each.target)}
                for each in items
            )
            print_stream("files", rows)
            return
        for each in items:
            folder = each.kind == "folder"
            print_line(
                f"{'-' if folder else size(each.size):>10}  {local_time(each.mtime_ns / 1e9):16}"
                f"  {each.path}{'/' if folder else ''}{each.target and f' -> {each.target}'}"
            )


def verify(options: BackupOptions, selection: Selection) -> None:
    """Read a whole backup and check it."""
    with open_session(options, "Nothing was changed; the next check starts again.") as session:
        session.report_replaced(needs_storage=True)
        with Bars(console) as bars, stoppable(console) as stop:
            checked = session.backup.verify(**vars(selection), progress=bars, stop=stop)
        session.report(
            as_dict(checked) | {"seconds": round(bars.seconds, 3)},
            f"Backup {checked.generation} is complete: {plural(checked.files, 'file')} of"
            f" {checked.device},"
            f" {size(checked.bytes)} in {plural(checked.objects, 'object')},"
            f" {size(checked.stored_bytes)} stored; read in {bars.seconds:.1f} s.",
        )


def status(options: BackupVaultOptions, *, guesses: bool) -> None:
    """Print what this device knows, and whether the vault still has the key."""
    with open_session(options, UNCHANGED, needs_storage=False) as session:
        found = session.backup.status(ask_vault=True, ask_storage="briefly")
        settings = session.settings
        run = last_run.current(session.profile, found)
        remaining = session.backup.guesses() if guesses else None
        if session.output is TextFormat.JSON:
            result = as_dict(found) | {
                "storage": None if settings.storage is None else display_url(settings.storage),
                "account": settings.account,
                "paths": list(settings.paths),
                "exclude": list(settings.exclude),
                "exclude_files": list(settings.saved_exclusions().files),
                "skip_unreadable": settings.skip_unreadable,
                "profile": str(session.profile),
                "last_run": msgspec.to_builtins(run),
            }
            print_json(result | ({"guesses_remaining": remaining} if guesses else {}))
            return
        for name, text in _status_lines(session, found, run):
            print_line(f"{name + ':':13} {pasting.completed(text)}")
        if guesses:
            print_line(f"{'guesses left:':13} {_guesses_left(found, remaining)}")


def _guesses_left(found: Status, remaining: int | None) -> str:
    if found.mode == "digits":
        return "unlimited: with 64 digits no vault is needed"
    if remaining is None:
        return "the vault has no key for this account"
    return str(remaining) if remaining else pasting.completed(f"0; {NO_GUESSES}")


def _run_lines(run: LastRun, trouble: str | None) -> Iterator[tuple[str, str]]:
    when = local_time(run.started_s)
    if run.outcome == "failed":
        yield "last run", f"{when}, failed: {run.error}"
    elif run.outcome == "unfinished":
        yield "last run", f"{when}, not finished: it is still running, or it was killed"
    elif run.outcome == "removed":
        yield "last run", f"{when}; its backup has been removed"
    if (backup := run.backup) is not None:
        state = "partial: not everything could be read" if backup.partial else "complete"
        yield "contents", f"{plural(backup.files, 'file')}, {size(backup.bytes)}, {state}"
        yield from _some("skipped", list(backup.skipped))
        yield from _some("not read", [each.message for each in backup.kept])
        yield from _some("notice", [each.message for each in backup.notices])
        if backup.vault not in {None, trouble}:
            yield "notice", f"At the last backup: {backup.vault}"
    yield from _some(
        "earlier", [f"At backup {each.generation}: {each.message}" for each in run.losses]
    )


def _some(name: str, texts: list[str]) -> Iterator[tuple[str, str]]:
    yield from ((name, text) for text in texts[:MAX_LINES])
    if len(texts) > MAX_LINES:
        yield name, f"and {len(texts) - MAX_LINES:,} more (-o json lists them)"


def _status_lines(
    session: Session, found: Status, run: LastRun | None
) -> Iterator[tuple[str, str]]:
    trouble = None if found.lock is None else lock_text(found.lock, key_replaced=found.key_replaced)
    yield from _backup_lines(found, trouble)
    if run is not None:
        yield from _run_lines(run, trouble)
    if found.damaged_objects:
        advice = (
            "`quorumvault backup create` uploads again what this device still has, and `verify`"
            " looks again"
        )
        yield "damaged", f"{plural(found.damaged_objects, 'object')} in the storage; {advice}"
    if found.unfinished is not None:
        yield "unfinished", unfinished_text(found)
    yield from _settings_lines(session)


def _settings_lines(session: Session) -> Iterator[tuple[str, str]]:
    settings = session.settings
    if settings.paths:
        yield "files", ", ".join(settings.paths)
    if settings.exclude:
        yield "excluded", some_patterns(settings.exclude)
    if files := settings.saved_exclusions().files:
        yield "exclude file", ", ".join(files)
    if settings.skip_unreadable:
        yield "skipped", "unreadable files (--skip-unreadable); give the PATHS again to end that"
    if settings.storage is not None:
        yield "storage", display_url(settings.storage)
    if settings.account is not None:
        yield "account", settings.account
    yield "profile", str(session.profile)


def _backup_lines(found: Status, trouble: str | None) -> Iterator[tuple[str, str]]:
    if found.mode == "off":
        yield "backups", "off; `quorumvault backup enable` enables them, `restore` gets one back"
        return
    if trouble is None:
        yield "backups", f"on, with {'a password' if found.mode == 'password' else '64 digits'}"
    else:
        yield "backups", "on"
        yield "password", trouble
    if not found.key_present:
        yield "key", "not on this device: `quorumvault backup restore` gets it back"
    if found.key_replaced:
        yield "key", "replaced by a newer one: `quorumvault backup recover` gets that"
    elif found.spare_digits == "outdated":
        yield "spare digits", "of an old key: `quorumvault backup show-digits` shows the new ones"
    if found.device is not None:
        yield "device", found.device
    yield "keep", f"a replaced backup stays for {plural(found.keep_days, 'day')}"
    if found.last_created_s is not None:
        yield "last backup", f"{local_time(found.last_created_s)}, number {found.generation}"
    elif found.generation:  # It has read another device's backup, which may be gone by now.
        yield "last backup", "none from this device: `quorumvault backup create PATHS…` creates one"
    else:
        yield "last backup", "none yet: `quorumvault backup create PATHS…` creates one"
