"""Compares the key that this device holds with what the user gives, and with the storage.

A new phone may have created a key of its own before its owner restores the old phone's backup. If
the owner then gives the old digits or password, the command must not restore the new phone's nearly
empty backup instead.
"""

from __future__ import annotations

from typing import TYPE_CHECKING, Final

from quorumvault.backup.catalog import Catalog, list_folders
from quorumvault.backup.errors import AlreadyEnabled, NoVerifier
from quorumvault.backup.format.keys import Keys
from quorumvault.backup.format.manifest_v1 import GATE
from quorumvault.backup.key import digits
from quorumvault.backup.key.key_store import FileKeyStore
from quorumvault.backup.key.profile_storage import ask_briefly
from quorumvault_cli.backup import prompts, saved_settings
from quorumvault_cli.backup.errors import Refused
from quorumvault_cli.backup.options import Lock
from quorumvault_cli.exits import Exit
from quorumvault_cli.terminal import can_ask, say

if TYPE_CHECKING:
    from quorumvault.storage.client import Storage
    from quorumvault_cli.backup.options import Recovery
    from quorumvault_cli.backup.session import Session

ELSEWHERE: Final = "To open the backups of another key, add a new --profile NAME and --storage"


def warn_of_earlier_backups(session: Session) -> None:
    """Warn during `enable` that the new key will not open the backups already in the storage."""
    if _has_other_backups(session, None):
        say(
            "This storage has backups already, which a new key does not open. They stay there. To"
            " get their files, run `quorumvault backup restore` with their password or digits, a"
            " new --profile NAME and --storage.",
            style="yellow",
        )


def is_wanted(session: Session, recovery: Recovery) -> bool:
    """Whether a restore can use this device's present key. If not, a key must be recovered.

    Raises:
        AlreadyEnabled, Refused: the given digits or password are not those of this device.

    """
    status = session.backup.status()
    if not status.key_present or recovery.lock is None:
        return status.key_present
    if session.backup.status(ask_storage=True).key_replaced or not session.backup.devices():
        return False
    if recovery.lock is Lock.PASSWORD and status.mode == "digits":
        return False  # which is refused before a guess is made
    key = FileKeyStore(session.profile).load("current") or b""
    has_others = _has_other_backups(session, key)
    if (recovery.password_file, recovery.digits_file) == (None, None) and not (
        has_others and can_ask()
    ):
        say("This device has a key: no password and no digits are needed for its backups.")
    elif recovery.lock is Lock.PASSWORD:
        if not _check_password(session, recovery.password_file):
            return False
    else:
        may_replace = status.mode == "digits" and status.last_created_s is None
        _check_digits(session, recovery.digits_file, key, may_replace=may_replace)
        return True
    if has_others:
        say(
            f"The storage also has backups that this key does not open. {ELSEWHERE}.",
            style="yellow",
        )
    return True


def _check_digits(session: Session, file: str | None, key: bytes, *, may_replace: bool) -> None:
    """Read the 64 digits, and refuse them if they are not those of this device's key.

    With `may_replace`, the device switches to the key of these digits instead.
    """

    def accept(typed: str) -> None:
        if digits.compare(typed, key) is None:
            return
        if not may_replace:
            raise AlreadyEnabled(
                "these are not the digits of this device's key, so nothing was restored."
                f" {ELSEWHERE}. This device's own backups need no digits"
            )
        session.backup.recover_with_digits(typed)
        session.save()
        say("This device has the key of these digits now.")

    prompts.read_digits(file, accept)


def _check_password(session: Session, file: str | None) -> bool:
    """Read the password, and refuse it if it is not the one that this device knows.

    This uses no guess. Return False if the device cannot check passwords by itself.
    """
    try:
        session.backup.check_password("any")  # before stdin is read, which works only once
    except NoVerifier:
        return False
    if not session.backup.check_password(prompts.current_password(file)):
        raise Refused(
            "that is not the password that this device knows, so nothing was restored and no guess"
            f" was used. {ELSEWHERE}. This device's own backups need no password. If another device"
            " has changed it, run `quorumvault backup recover`",
            Exit.DENIED,
            "password-differs",
        )
    return True


def _has_other_backups(session: Session, key: bytes | None) -> bool:
    """Whether the storage has backups that the key does not open; False if it does not answer."""

    def look(storage: Storage) -> bool:
        own = Catalog(storage, Keys.of(key), skip_refused=True).all_keys if key else []
        return any(
            manifest.size != len(GATE)
            for folder in list_folders(storage)
            if all(keys.key_id.hex() != folder.key_id for keys in own)
            for manifest in storage.list(f"{folder.name}/manifests/")
        )

    options = saved_settings.option_values(session.settings.storage_options)
    return bool(ask_briefly(session.settings.storage, options, look))
