"""The commands and flags that the command line advises for the remedies of the backup library."""

from __future__ import annotations

import os
import shlex
from typing import TYPE_CHECKING, Final

from quorumvault.backup.paths import parse_path_text
from quorumvault.storage.messages import Message, Remedy, message_of
from quorumvault_engines.text import shell_word

if TYPE_CHECKING:
    from collections.abc import Callable

    from quorumvault.backup.results import Kept, Notice


def _quote(text: str) -> str:
    """Quote a path, so that a hostile file name is harmless if the user pastes the command."""
    return "'" + text.replace("'", "'\\''") + "'"


def _file(text: str) -> str:
    """Quote a path for a command's argument that takes a plain file name.

    The escapes of `path_text` are decoded first, because such an argument does not understand them.
    """
    path = "/" * text.startswith("/") + os.fsdecode(b"/".join(parse_path_text(text)[0]))
    return _quote(path) if path.isprintable() else shell_word(path)


def _forget_device(device: str) -> str:
    return f": quorumvault backup forget {'-- ' * device.startswith('-')}{shlex.quote(device)}"


def _restore_deleted(generation: int, path: str, target: str | None, device: str | None) -> str:
    into = "NEW-FOLDER" if target is None else _quote(target)
    which = _select_backup(generation, device).removeprefix(": ")
    return f": quorumvault backup restore {into} {which} --missing --only {_quote(path)}"


def _select_backup(generation: int, device: str | None) -> str:
    return f": --at {generation}" + ("" if device is None else f" --device {shlex.quote(device)}")


ADVICE: Final[dict[str, Callable[..., str]]] = {
    # Making a backup
    "exclude": lambda patterns: ":" + "".join(f" --exclude {_quote(each)}" for each in patterns),
    "fix-pattern": lambda: "Each --exclude takes",
    "drop": lambda path: f": quorumvault backup create --drop {_quote(path)}",
    "new-source": lambda path: f": quorumvault backup create {_file(path)} --drop {_quote(path)}",
    "snapshot-database": lambda path: f': sqlite3 {_file(path)} ".backup COPY"',
    "create-backup": lambda: "; `quorumvault backup create` makes a new one",
    "new-disk": lambda: "To start on another disk: `quorumvault backup create --new-disk`",
    "free-storage": lambda: (
        ": `quorumvault backup list` shows them, and `quorumvault backup forget --backup NUMBER`"
        " removes one"
    ),
    "forget-device": _forget_device,
    # Restoring
    "list-backups": lambda: "; `quorumvault backup list` shows those that it holds",
    "list-files": lambda: ". To list all names: `quorumvault backup list --files`",
    "select-backup": _select_backup,
    "restore-from-older": lambda: "which --from-older restores",
    "restore-deleted": _restore_deleted,
    "restore-path": lambda path: f": quorumvault backup restore FOLDER --only {_quote(path)}",
    "restore-part": lambda: " with --only",
    "restore-missing": lambda: " with --missing",
    "skip-existing": lambda: "add --missing",
    "skip-database": lambda: "Add --missing to restore the other files",
    "check-mount": lambda: " (`rclone mount` needs --vfs-cache-mode writes)",
    # The key
    "recover-new-key": lambda: "Run `quorumvault backup recover`",
    "link-keys": lambda: "link the two keys with `quorumvault backup recover --link-keys`",
    "test-password": lambda: "`quorumvault backup recover`",
    "finish-or-recover": lambda: (
        "Finish it with `quorumvault backup new-key`, or run `quorumvault backup recover`"
    ),
    "finish-or-abandon": lambda: (
        "The same `quorumvault backup new-key` command finishes the new key, and"
        " `quorumvault backup new-key --abandon` gives it up"
    ),
    "finish-switch": lambda: (
        "`quorumvault backup switch --key` deletes it, and `quorumvault backup switch --password`"
        " returns to a password"
    ),
    "finish-disable": lambda: " (`quorumvault backup disable`, or `disable --cancel`)",
    "replace-leaked-key": lambda: ": `quorumvault backup new-key --leaked`",
    "replace-vault-key": lambda: "run `quorumvault backup change-password --replace`",
    "replace-with-new-key": lambda leaked: (
        f"run `quorumvault backup new-key {'--leaked ' * leaked}--replace`"
    ),
    "make-new-digits": lambda: "`quorumvault backup new-key --leaked` makes new ones",
    "new-account": lambda: "run `quorumvault backup change-password --new-account`",
    "new-profile": lambda: "run `quorumvault backup enable --profile NEW-NAME`",
    "reach-vault": lambda: (
        "Check the connection. If the token has expired, give `quorumvault backup create` a"
        " --token-command"
    ),
    "switch-to-digits": lambda: "run `quorumvault backup switch --key`",
    "show-digits": lambda: "`quorumvault backup show-digits` shows the new ones.",
    "keep-copies": lambda: ": `quorumvault backup disable --keep-copies`",
    "lock-key-again": lambda: (
        "run `quorumvault backup change-password`, or `quorumvault backup switch --key`"
    ),
    "give-up-key": lambda: "add --give-up-key",
    "delete-record": lambda: ": `quorumvault record delete --final` with the vault's options.",
    # Options of a storage
    "give-credentials": lambda: "credentials=@FILE",
    "allow-plain-http": lambda: "plain_http:=true",
}
"""Maps the code of a remedy (the next step that an error suggests) to a function that words it for
the command line."""


def with_advice(message: str | BaseException | Notice | Kept) -> str:
    """Return the text of a message from the backup library, with its remedies as commands."""
    if not isinstance(message, str | BaseException):
        message = message_of(message, message.message)
    return "".join(
        ADVICE[part.code](**part.fields) if isinstance(part, Remedy) else part
        for part in Message(message).parts
    )
