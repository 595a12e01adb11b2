"""What `quorumvault backup disable` does."""

from __future__ import annotations

from typing import TYPE_CHECKING, Final

import typer

from quorumvault.backup.errors import NotEnabled
from quorumvault.cli.backup import last_run, prompts
from quorumvault.cli.backup.errors import Refused
from quorumvault.cli.backup.output import as_dict, plural, say_some
from quorumvault.cli.backup.session import (
    CONTINUES,
    check_vault_options,
    open_session,
    storage_folder,
)
from quorumvault.cli.exits import Exit
from quorumvault.cli.terminal import can_ask, choose, say

if TYPE_CHECKING:
    from quorumvault.cli.backup.options import BackupVaultOptions

UNREADABLE: Final = (
    "Unless other devices may need it, the key is deleted in the vault too, and no password opens"
    " them again."
)
NEEDS_DIGITS: Final = "They can be opened only with the 64 digits."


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


def disable(options: BackupVaultOptions, *, delete_copies: bool | None, yes: bool) -> None:
    """Delete the key, and the backups in the storage if the user wants that."""
    with open_session(options, CONTINUES) as session:
        before = session.backup.status()
        if before.mode == "off" and before.unfinished is None:
            raise NotEnabled("backups are off on this device already")
        kept = NEEDS_DIGITS if before.mode == "digits" else UNREADABLE
        delete = delete_copies
        if delete is None:
            if not can_ask():
                raise typer.BadParameter(
                    "there is no terminal to ask about the stored backups:"
                    " give --delete-copies or --keep-copies"
                )
            say("What is to happen to the backups of this device in the storage?")
            say("  delete  Delete them.")
            say(f"  keep    Keep them. {kept}")
            delete = choose("Which", ["delete", "keep"]) == "delete"
        elif not delete:
            say(f"The backups in the storage stay. {kept}")
        prompts.require_yes("Disable backups, and delete the key permanently?", yes=yes)
        if before.mode == "password":
            check_vault_options(session)
        if delete and storage_folder(session.settings) is None:
            say("Looking for backups of other devices; this can take a minute …")
        ended = session.backup.disable(delete_copies=delete)
        last_run.erase(session.profile)
        vault = ", the key in the vault" if ended.record_deleted else ""
        removed = f", {plural(ended.removed_objects, 'object')} in the storage"
        copies = removed if delete else ". The backups in the storage stay"
        text = f"Backups are off. Deleted: the key on this device{vault}{copies}."
        session.report(as_dict(ended), text)
        say_some(ended.notices)
