"""The result of a backup, and what the user should be told about it."""

from __future__ import annotations

from dataclasses import dataclass
from typing import TYPE_CHECKING, Literal, TypeAlias

from quorumvault.storage.messages import Advising

if TYPE_CHECKING:
    from quorumvault.backup.key.lock_state import KeyLock

Reason: TypeAlias = Literal[
    "missing", "empty", "other-disk", "not-named", "unreadable", "changing", "unsupported"
]


@dataclass(frozen=True, slots=True)
class Notice(Advising):
    """A `message` to show the user, with a stable `code` for programs.

    Codes:
        files-deleted, files-excluded, files-overwritten: Many files have gone or changed, as after
            ransomware.
        database-interrupted, database-locked, databases-apart, file-growing, link-not-followed,
            time-not-kept: A file's backup might not match the original.
        pattern-unmatched, source-excluded: An exclusion pattern matches nothing, or excludes a
            whole source.
        left-out: The backup skipped a socket, a named pipe, a profile, the storage's folder, or a
            file with the 64 digits. Each is reported only the first time.
        last-backup-missing, damage-remains, removal-blocked, profile-copied: The storage or the
            profile needs attention.
        files-lost, name-not-possible, unfinished-backup, carried-over, newer-backup: A restore is
            incomplete, or did not return the newest data.
        older-backup: A restore with `missing` found nothing to restore, but an older backup has
            files that the target lacks.
        files-refused, objects-refused: The storage refused to deliver some objects, which may be
            intact.
        nothing-dropped: A path in `drop` is in no source of this device.
        attributes-not-kept: This system cannot back up extended attributes and ACLs.
        other-restore-unfinished: An unfinished restore prevents backups of its target folder.
        former-key-damaged: The backups under a former key cannot be opened.
        hidden-folder-stays: A finished restore could not remove its hidden working folder.
        password-changed, key-replaced, old-backups-stay, leaked-key-erased, spare-digits-outdated:
            The password or the key has changed.
        password-remains: A switch to the digits was interrupted, and the password may still work.
        other-devices, record-kept, copies-elsewhere: `disable` has left something behind.

    """

    code: str
    message: str


@dataclass(frozen=True, slots=True)
class Kept(Advising):
    """A file or folder that was not read, and is carried over from an earlier backup.

    Attributes:
        files: how many files were carried over; 0 if no earlier backup had any.
        unavailable: how many files could not be carried over, because the storage has lost them.
        generation, created_s: the number and time of the backup that last read the path; 0 if
            `files` is 0.
        message: an explanation for the user, with the next step.

    """

    path: str
    reason: Reason
    files: int
    unavailable: int
    generation: int
    created_s: int
    message: str


@dataclass(frozen=True, slots=True)
class Lost:
    """A file that could not be restored. `older` is the newest backup that has a version of it."""

    path: str
    older: int | None = None


@dataclass(frozen=True, slots=True)
class Made:
    """A complete new backup.

    Attributes:
        generation: its number, higher than that of every earlier backup.
        backup_id: 16 random bytes.
        created_s: Unix time.
        bytes: the total size of all files.
        uploaded_objects, uploaded_bytes: what this call uploaded, including the manifest.
        stored_bytes: size of all objects of this backup in the storage.
        removed_objects: how many older objects were deleted, not counting spare copies of
            manifests.
        skipped: paths that could not be read.
        doubts: why the registration is not confirmed; set only by `new_key` with a password.
        lock: the state of the key in the vault; None if no password protects the key.
        device: the name of this device in the storage.
        kept: the paths that were carried over or left out. Show them to the user.
        notices: other things to tell the user.

    """

    generation: int
    backup_id: bytes
    created_s: int
    files: int
    folders: int
    bytes: int
    chunks: int
    uploaded_objects: int
    uploaded_bytes: int
    stored_bytes: int
    removed_objects: int
    skipped: tuple[str, ...]
    doubts: tuple[str, ...] = ()
    lock: KeyLock | None = None
    device: str = ""
    kept: tuple[Kept, ...] = ()
    notices: tuple[Notice, ...] = ()

    @property
    def partial(self) -> bool:
        """Whether something that was to be backed up could not be read."""
        return any(each.reason != "not-named" or each.unavailable for each in self.kept)
