"""Exit codes, messages and JSON of the errors that end a `backup` command."""

from __future__ import annotations

import re
from typing import Final

from quorumvault.backup import errors
from quorumvault.backup.errors import BackupError
from quorumvault.errors import (
    Exhausted,
    Locked,
    SignInRequired,
    Unavailable,
    VaultError,
    WrongPassword,
)
from quorumvault.storage.errors import ObjectDenied, ObjectRefused, ObjectUnreachable
from quorumvault_cli import exits, vault_errors
from quorumvault_cli.backup.advice import with_advice
from quorumvault_cli.exits import Exit, Failure
from quorumvault_cli.output import one_line

_CODES: Final[dict[type[Exception], Exit]] = {
    errors.WrongKey: Exit.DENIED,
    errors.NoBackup: Exit.NOT_FOUND,
    errors.Damaged: Exit.DEGRADED,
    errors.FutureVersion: Exit.CONFLICT,
    errors.RolledBack: Exit.CONFLICT,
    errors.AnotherWriter: Exit.CONFLICT,
    errors.StorageError: Exit.CONNECTION,
    errors.StorageDenied: Exit.DENIED,
    errors.StorageFull: Exit.DEGRADED,
    errors.SourceUnreadable: Exit.DENIED,
    errors.SourceChanged: Exit.DEGRADED,
    errors.SourceRefused: Exit.USAGE,
    errors.UnfinishedRestore: Exit.CONFLICT,
    errors.TargetExists: Exit.CONFLICT,
    errors.TargetRefused: Exit.DENIED,
    errors.NameNotPossible: Exit.DEGRADED,
    errors.NoSpace: Exit.DEGRADED,
    errors.KeyUnknown: Exit.NOT_FOUND,
    errors.KeyReplaced: Exit.CONFLICT,
    errors.NoVerifier: Exit.NOT_FOUND,
    errors.NotEnabled: Exit.NOT_FOUND,
    errors.NotInBackup: Exit.NOT_FOUND,
    errors.AlreadyEnabled: Exit.CONFLICT,
    errors.InUse: Exit.CONFLICT,
    errors.DeviceStateError: Exit.CONFLICT,
    errors.WeakPassword: Exit.USAGE,
    errors.MistypedDigits: Exit.USAGE,
    errors.Cancelled: Exit.CANCELLED,
}
# JSON names an error by its public class, whether it concerns one object or the whole storage.
_PUBLIC_NAMES: Final[dict[type[Exception], str]] = {
    ObjectRefused: "StorageError",
    ObjectDenied: "StorageDenied",
    ObjectUnreachable: "StorageUnreachable",
}
NO_GUESSES: Final = (
    "all guesses are used, and the vault destroys the key permanently: without a device that still"
    " has the key, the backup is lost. On such a device, `quorumvault backup change-password`"
    " protects the key with a new password; otherwise start again with `quorumvault backup enable`"
)


class Reported(Failure):
    """A failure whose details are already on stdout, so that they are not printed again."""


class Refused(Failure):
    """A refusal by the command line, and not by the backup library.

    `code` identifies the refusal in JSON output.
    """

    def __init__(self, message: str, exit_code: Exit, code: str) -> None:
        super().__init__(message, exit_code)
        self.code = code


def code_of(kind: str) -> str:
    """Return the JSON `code` for an error's class name, such as `storage-full` for StorageFull."""
    return re.sub(r"(?<=[A-Za-z])(?=[A-Z][a-z])|_", "-", kind).lower()


def exit_code(error: BackupError | VaultError) -> Exit:
    """The exit code for an error of a backup or of the vault."""
    if isinstance(error, VaultError):
        return vault_errors.exit_code(error)
    return exits.exit_code(error, _CODES)


def message(error: BackupError | VaultError) -> str:
    """Return a one-line message for the error, worded for the owner of the backup."""
    if isinstance(error, VaultError) and error.earlier_guess:
        return (
            "all guesses are used, but an earlier guess of this device was interrupted. If its"
            " password was the right one, repeat the command with that password at once: the vault"
            " destroys the key when its grace period ends"
        )
    if isinstance(error, WrongPassword) and error.verified and not error.remaining:
        return f"wrong password; {NO_GUESSES}"
    if isinstance(error, Exhausted):
        return f"{NO_GUESSES}. If another device is recovering right now, wait for it and try again"
    if isinstance(error, Locked):
        return NO_GUESSES
    text = one_line(with_advice(error))
    if isinstance(error, SignInRequired) and error.charged == "no":
        text += ". No guess was counted."
    if isinstance(error, Unavailable) and error.charged == "unknown":
        text += (
            " It is unknown whether this guess was counted: typing the same password again repeats"
            " the same attempt and is not counted twice."
        )
    return text


def facts(error: BackupError | VaultError) -> dict[str, object]:
    """The error as JSON."""
    kind = _PUBLIC_NAMES.get(type(error)) or vault_errors.kind_of(error)
    text = one_line(with_advice(error))
    if isinstance(error, VaultError):
        return vault_errors.facts(error) | {"code": f"vault-{code_of(kind)}", "message": text}
    found: dict[str, object] = {"error": kind, "code": code_of(kind), "message": text}
    if isinstance(error, errors.Damaged | ObjectRefused):
        found |= {"objects": list(error.objects), "files": list(error.files)}
    if isinstance(error, errors.WeakPassword):
        found |= {"score": error.score, "advice": list(error.advice)}
    if isinstance(error, errors.MistypedDigits):
        found["positions"] = list(error.positions)
    return found
