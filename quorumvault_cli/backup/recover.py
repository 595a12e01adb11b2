"""Implements `quorumvault backup recover` and `restore`: get the key, then restore the files.

Before every guess, the command asks the vault how many guesses remain, which costs no guess. If
only a few remain, it asks the user for confirmation.
"""

from __future__ import annotations

from dataclasses import replace
from pathlib import Path
from typing import TYPE_CHECKING, Any, NoReturn

import typer

from quorumvault._internal import SavedState
from quorumvault.backup.errors import (
    AlreadyEnabled,
    BackupError,
    Damaged,
    NameNotPossible,
    TargetRefused,
)
from quorumvault.backup.key.device_profile import VAULT_FILE
from quorumvault.backup.operations.back_up import SPARE_DIGITS_OUTDATED
from quorumvault.backup.operations.recover import LINK_KEYS
from quorumvault.errors import Exhausted, NotRegistered, WrongPassword
from quorumvault.storage.errors import ObjectRefused
from quorumvault_cli.backup import held_key, prompts
from quorumvault_cli.backup.errors import NO_GUESSES, Refused, Reported, facts
from quorumvault_cli.backup.options import Lock, refuse_unused
from quorumvault_cli.backup.output import (
    Bars,
    as_dict,
    device_text,
    local_time,
    plural,
    print_line,
    say_some,
    speed,
    stoppable,
)
from quorumvault_cli.backup.session import check_vault_options, open_session, storage_folder
from quorumvault_cli.console import console
from quorumvault_cli.exits import Exit, Failure
from quorumvault_cli.options import TextFormat
from quorumvault_cli.output import one_line, print_json
from quorumvault_cli.terminal import can_ask, choose, confirm, say
from quorumvault_engines.text import size

if TYPE_CHECKING:
    from quorumvault.backup.restore import Restored
    from quorumvault_cli.backup.options import BackupVaultOptions, Recovery, Selection
    from quorumvault_cli.backup.session import Session


def restore(
    options: BackupVaultOptions,
    target: Path,
    selection: Selection,
    recovery: Recovery,
    wanted: dict[str, Any],
) -> None:
    """Recover the key if this device does not have it, then restore the `wanted` files."""
    with open_session(
        options,
        "No file is in place yet. The same command continues, and reads only what is missing.",
    ) as session:
        if not held_key.is_wanted(session, recovery):
            _recover_key(session, recovery)
            say("This device has the key now.")
        session.report_replaced()
        chosen = selection
        if chosen.device is None and chosen.generation is None:
            chosen = replace(chosen, device=_ask_device(session))
        with Bars(console) as bars, stoppable(console) as stop:
            restored = session.backup.restore(
                target, partial=True, **wanted, **vars(chosen), progress=bars, stop=stop
            )
        result = as_dict(restored) | {"seconds": round(bars.seconds, 3)}
        if restored.partial:
            _report_losses(session, restored, result, from_older=wanted["from_older"])
        existing = (
            f" Already there, and not changed: {plural(restored.existing, 'file')}."
            if restored.existing
            else ""
        )
        session.report(
            result | ({} if restored.finished else {"code": "unfinished-backup"}),
            f"Backup {restored.generation} is restored: {plural(restored.files, 'file')},"
            f" {size(restored.bytes)} in {bars.seconds:.1f} s{speed(restored.bytes, bars.seconds)},"
            f" in {target.absolute()}. It was made by {restored.device} on"
            f" {local_time(restored.created_s)}.{existing}",
        )
        say_some(restored.notices)
        if restored.damaged:
            say(
                "This device has found damaged objects in the storage, but no restored file is"
                " affected. `quorumvault backup verify` looks again.",
                style="yellow",
            )
        if not restored.finished:
            raise Reported(
                f"backup {restored.generation} is unfinished, and lacks files", Exit.PARTIAL
            )


def _report_losses(
    session: Session, restored: Restored, result: dict[str, object], *, from_older: bool
) -> NoReturn:
    """List the files that were not restored from this backup, and end the command with an error."""
    there = plural(restored.files + restored.existing, "file")
    done = f"backup {restored.generation} is restored only in part: {there} in {restored.target}"
    codes = {each.code for each in restored.notices}
    error: BackupError = (NameNotPossible if "name-not-possible" in codes else TargetRefused)(done)
    files = tuple(each.path for each in restored.lost)
    if "files-lost" in codes:
        error = Damaged(done, objects=restored.damaged, files=files)
    elif "files-refused" in codes:
        error = ObjectRefused(done, files=files)
    if session.output is TextFormat.JSON:
        print_json(facts(error) | {"restored": result})
    else:
        state = "restored from" if from_older else "lost, but in"
        for each in restored.lost:
            label = f"{state} backup {each.older}" if each.older else "not restored"
            print_line(f"{label}: {each.path}")
    say_some(restored.notices)
    raise Reported(done, Exit.DEGRADED)


def recover(options: BackupVaultOptions, recovery: Recovery) -> None:
    """Bring the key to this device, and restore nothing."""
    with open_session(options, "The same command starts again.") as session:
        _recover_key(session, recovery)
        status = session.backup.status()
        paths = "" if session.former.paths else " PATHS…"
        session.report(
            as_dict(status), f"This device has the key. Next: `quorumvault backup create{paths}`."
        )
        if status.key_replaced:
            say_some(["A newer key has replaced it: run this again with its password or digits."])
        elif status.spare_digits == "outdated":
            say_some([SPARE_DIGITS_OUTDATED])


def _recover_key(session: Session, recovery: Recovery) -> None:
    password_file, digits_file = recovery.password_file, recovery.digits_file
    if (recovery.lock or _method(session)) is Lock.PASSWORD:
        _recover_with_password(
            session, password_file, yes=recovery.yes, link_keys=recovery.link_keys
        )
    else:
        refuse_unused("64 digits protect the key", link_keys=recovery.link_keys)
        prompts.read_digits(digits_file, session.backup.recover_with_digits)
        _warn_of_digits_in(storage_folder(session.settings), digits_file)
    session.save()


def _ask_device(session: Session) -> str | None:
    """Ask which device's backup to restore; return None if there is at most one device."""
    devices = session.backup.devices()
    if len(devices) <= 1:
        return None
    if not can_ask():
        raise Refused(
            "several devices have backups here; give --device NAME. "
            + "; ".join(map(device_text, devices)),
            Exit.USAGE,
            "device-needed",
        )
    say("Several devices have backups here:")
    width = len(str(len(devices)))  # no number may be the beginning of another
    by_number = {f"{number:0{width}}": each for number, each in enumerate(devices, 1)}
    for number, each in by_number.items():
        say(f"  {number}  {device_text(each)}")
    return by_number[choose("Which", [*by_number])].name


def _method(session: Session) -> Lock:
    """Return whether a password or 64 digits protect the key; ask if the profile does not say."""
    if session.backup.status().mode != "off":
        return session.lock()
    if not can_ask():
        raise typer.BadParameter(
            "this device does not have the key: give --password-file or --digits-file"
        )
    say("This device does not have the key. What do you have?")
    say("  password  The password that you chose when you enabled backups.")
    say("  key       The 64 digits that you kept.")
    return Lock(choose("Which", [each.value for each in Lock]))


def _recover_with_password(
    session: Session, password_file: str | None, *, yes: bool, link_keys: bool
) -> None:
    """Recover the key with a password; on a terminal, ask again until the password is right."""
    check_vault_options(session)
    session.report_unfinished()
    status = session.backup.status(ask_storage=True)
    if status.mode == "digits" and status.key_present and not status.key_replaced:
        raise AlreadyEnabled(
            f"this device has a key, and 64 digits lock it: it has no password."
            f" {held_key.ELSEWHERE}"
        )
    shown = False
    refused: list[str | bytes] = []
    while True:
        remaining = _guesses(session)
        if remaining is None:
            raise NotRegistered(
                "the vault has no key for this account. Check --account or the token; if the"
                " account has a new id, use a token for its former id. If you have 64 digits, use"
                " --key. If another device still has the key, make a backup there and follow its"
                " advice"
            )
        if not remaining and not _can_repeat(session):
            raise Exhausted(NO_GUESSES)
        prompts.confirm_guess(remaining, yes=yes, shown=shown)
        password = prompts.guess(password_file, refused)
        say("Asking the vault …")
        try:
            session.backup.recover_with_password(password, link_keys=link_keys)
        except AlreadyEnabled as error:
            _confirm_link(error, is_typed=password_file is None)
            link_keys = shown = True
        except (WrongPassword, Exhausted) as wrong:
            has_guesses = isinstance(wrong, WrongPassword) and wrong.remaining > 0
            if password_file is not None or not (has_guesses or wrong.earlier_guess):
                raise
            say(one_line(f"{wrong}."), style="yellow")
            shown = True
            if isinstance(wrong, WrongPassword):
                refused.append(password)
        else:
            return


def _confirm_link(error: AlreadyEnabled, *, is_typed: bool) -> None:
    """Ask whether to link the vault's key with the different key of this device's backups.

    Once the keys are linked, this device uses the vault's key, which then also opens the device's
    existing backups. The command ends if the user declines, if nobody can be asked, or if linking
    would not resolve `error`.
    """
    if LINK_KEYS not in error.remedies or not can_ask():
        raise error
    say("The password is right, but its key is not the one that this device's backups have.")
    say("That happens after `new-key` on a device with another storage. If you link the two keys,")
    say("this device takes the new one, and whoever has that can open these backups too.")
    say("Link them only if the vault's key is the newer one: an older key may have leaked.")
    if not confirm("Link the two keys?"):
        raise Failure("nothing was changed", Exit.CANCELLED)
    if is_typed:  # a typed password is good for one login
        say("Type the password once more.")


def _guesses(session: Session) -> int | None:
    if session.backup.status().mode != "digits":
        return session.backup.guesses()
    with session.vault() as vault:  # the key that replaces its own may have a password
        return vault.status().guesses_remaining


def _warn_of_digits_in(storage: Path | None, digits_file: str | None) -> None:
    if storage is None or digits_file in {None, "-"}:
        return
    if prompts.is_inside(Path(str(digits_file)), storage):
        say(
            one_line(
                f"{digits_file} is in the folder of the backups: whoever can read that can open"
                " them. Move it to another device."
            ),
            style="yellow",
        )


def _can_repeat(session: Session) -> bool:
    """Whether a guess of this device is unfinished, so that the same password can repeat it."""
    return SavedState(session.profile / VAULT_FILE).has_open_attempt()
