"""What `quorumvault backup disable` does."""

from __future__ import annotations

from typing import TYPE_CHECKING, Final

import typer

from quorumvault.backup.errors import NotEnabled
from quorumvault_cli.backup import last_run, prompts
from quorumvault_cli.backup.errors import Refused
from quorumvault_cli.backup.options import refuse_unused
from quorumvault_cli.backup.output import as_dict, plural, say_some
from quorumvault_cli.backup.session import (
    CONTINUES,
    check_vault_options,
    open_session,
    storage_folder,
)
from quorumvault_cli.exits import Exit, Failure
from quorumvault_cli.terminal import can_ask, choose, confirm, say

if TYPE_CHECKING:
    from quorumvault_cli.backup.options import BackupVaultOptions
    from quorumvault_cli.backup.session import Session

CONSEQUENCE: Final = (
    "Without the key in the vault, no password will open any backup of this account, in any"
    " storage."
)
LAST_COPY: Final = (
    "This device may have the last copy of its key. If you go on, the backups that stay may open"
    " only with its 64 digits, which `quorumvault backup show-digits` shows."
)


def cancel_disable(options: BackupVaultOptions) -> None:
    """Keep backups on after an interrupted `disable`."""
    with open_session(options, CONTINUES) as session:
        if not session.backup.status().disabling:
            raise Refused(
                "no `disable` was interrupted; nothing was changed",
                Exit.CONFLICT,
                "nothing-to-cancel",
            )
        session.backup.abandon()
        after = session.backup.status(ask_vault=True)
        session.report(as_dict(after), "Backups stay on.")
        if not session.report_replaced():
            session.report_lock(after.lock)


def disable(
    options: BackupVaultOptions,
    *,
    delete_copies: bool | None,
    delete_vault_key: bool,
    give_up_key: bool,
    no_other_device: bool,
    yes: bool,
) -> None:
    """Delete this device's key.

    The device's backups and the key in the vault are deleted only if the user asks for that.
    """
    with open_session(options, CONTINUES) as session:
        before = session.backup.status()
        if before.mode == "off" and before.unfinished is None:
            raise NotEnabled("backups are off on this device already")
        if before.mode == "digits" and before.unfinished is None:
            refuse_unused(
                "64 digits protect the key",
                delete_vault_key=delete_vault_key,
                give_up_key=give_up_key,
            )
        delete = _ask_about_copies() if delete_copies is None else delete_copies
        asks = can_ask() and not yes
        if not delete:
            refuse_unused("the backups stay", no_other_device=no_other_device)
        no_other_device = no_other_device or (delete and asks and _ask_about_devices())
        if before.mode == "digits":
            say("The backups that stay can be opened only with the 64 digits.")
        if delete_vault_key:
            say(CONSEQUENCE, style="yellow")
        elif give_up_key:
            say(LAST_COPY, style="yellow")
        elif before.mode == "password" and asks:
            give_up_key, delete_vault_key = _ask_about_key(session)
        prompts.require_yes("Disable backups, and delete the key from this device?", yes=yes)
        if before.mode == "password" and delete_vault_key:
            check_vault_options(session)
        if no_other_device and storage_folder(session.settings) is None:
            say("Looking for backups of other devices; this can take a minute …")
        ended = session.backup.disable(
            delete_copies=delete,
            delete_vault_key=delete_vault_key,
            give_up_key=give_up_key,
            no_other_device=no_other_device,
        )
        last_run.erase(session.profile)
        vault = ", the key in the vault" if ended.record_deleted else ""
        removed = f", {plural(ended.removed_objects, 'object')} in the storage"
        copies = removed if delete else ". The backups in the storage stay"
        text = f"Backups are off. Deleted: the key on this device{vault}{copies}."
        session.report(as_dict(ended), text)
        say_some(ended.notices)


def _ask_about_key(session: Session) -> tuple[bool, bool]:
    """Ask the user what to do about the key.

    Return two answers: whether to give up this device's key although it may be the last copy, and
    whether to delete the key in the vault.
    """
    status = session.backup.status(ask_vault=True)
    session.report_lock(status.lock)
    if not status.key_present or status.lock is None or status.lock.safety == "safe":
        say(CONSEQUENCE, style="yellow")
        return False, confirm("Delete the key in the vault too?")
    say(LAST_COPY, style="yellow")
    if not confirm("Give up the key all the same?"):
        raise Failure("nothing was changed", Exit.CANCELLED)
    return True, False


def _ask_about_devices() -> bool:
    """Ask whether this is the only device that backs up to the storage."""
    say("Devices share their data, and another device's backup may not have arrived here yet.")
    say("So the data is deleted only if there is no other device.")
    return confirm("Is this the only device that backs up to this storage?")


def _ask_about_copies() -> bool:
    """Whether the user wants this device's backups to be deleted."""
    if not can_ask():
        raise typer.BadParameter(
            "there is no terminal to ask about the stored backups:"
            " give --delete-copies or --keep-copies"
        )
    say("What is to happen to the backups of this device in the storage?")
    return choose("Which", ["delete", "keep"]) == "delete"
