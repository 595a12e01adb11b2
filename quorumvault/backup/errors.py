# ruff: noqa: N818 - named after what happened, like those of `quorumvault.errors`
# ruff: noqa: PLC0414 - `X as X` tells type checkers that the name is exported
"""The errors of backups, one class for each different remedy.

Every message names the affected thing and the next step; none contains a password, a key, a digit
of a key, or the contents of a file (I11). After any error the last complete backup is still
complete, and no file of the user's was overwritten.

The errors of a storage are defined in `quorumvault.storage`, and exported here too.
"""

from __future__ import annotations

from quorumvault.storage.errors import BackupError as BackupError
from quorumvault.storage.errors import Damaged as Damaged
from quorumvault.storage.errors import NotThere as NotThere
from quorumvault.storage.errors import StorageDenied as StorageDenied
from quorumvault.storage.errors import StorageError as StorageError
from quorumvault.storage.errors import StorageFull as StorageFull
from quorumvault.storage.errors import StorageUnreachable as StorageUnreachable


class Cancelled(BackupError):
    """The caller cancelled the call. Repeat the call to resume."""


# ---------------------------------------------------------------- contents of the storage


class NoBackup(BackupError):
    """The storage holds no complete backup."""


class NotInBackup(BackupError):
    """The backup lacks a file or folder; the message names an older backup, or similar names."""


class WrongKey(BackupError):
    """The storage holds only backups of other keys."""


class FutureVersion(BackupError):
    """The backup was written by a newer version; update quorumvault."""


class RolledBack(BackupError):
    """The newest backup in the storage is older than one that this device knows of."""


class AnotherWriter(BackupError):
    """Another device with the same key removed objects that this call needed; call again."""


# ---------------------------------------------------------------- files to back up


class SourceError(BackupError):
    """A file or folder can't be backed up; no new backup was made."""


class SourceUnreadable(SourceError):
    """A source does not exist, permission is missing, or the disk failed."""


class SourceChanged(SourceError):
    """A file changed during every attempt to read it."""


class SourceRefused(SourceError):
    """A source is a device file or a socket, or its name is too long or used by another source."""


class UnfinishedRestore(SourceError):
    """A restore into one of the sources was interrupted; finish it first."""


# ---------------------------------------------------------------- target of a restore


class TargetError(BackupError):
    """The files can't be restored to the target; none of them was left there."""


class TargetExists(TargetError):
    """A file exists in the target already; it was not touched."""


class TargetRefused(TargetError):
    """Permission is missing, a symlink is in the path, or the target is not a folder."""


class NameNotPossible(TargetError):
    """This system does not allow a file of that name."""


class NoSpace(TargetError):
    """The disk has no space left."""


# ---------------------------------------------------------------- key and device


class KeyUnknown(BackupError):
    """This device does not have the backup key: recover it with the password or the digits."""


class KeyReplaced(KeyUnknown):
    """This device's key was replaced: recover the new key with its password or digits."""


class NoVerifier(BackupError):
    """This device has no saved hash to test the password: recover with the password once."""


class NotEnabled(BackupError):
    """Backups are off on this device."""


class AlreadyEnabled(BackupError):
    """Backups are on already."""


class InUse(BackupError):
    """Another call on this device is using the same profile or restore target."""


class DeviceStateError(BackupError):
    """The profile on this device is damaged, writable by others, or from a newer version."""


class WeakPassword(BackupError):
    """The password can be guessed.

    Attributes:
        score: the zxcvbn score, 0 (worst) to 4.
        advice: sentences for the user.

    """

    def __init__(self, message: str, *, score: int, advice: tuple[str, ...] = ()) -> None:
        super().__init__(message)
        self.score = score
        self.advice = advice


class MistypedDigits(BackupError):
    """The 64 digits are not right.

    Attributes:
        positions: where the wrong digits are, counted from 1; empty if unknown.

    """

    def __init__(self, message: str, *, positions: tuple[int, ...] = ()) -> None:
        super().__init__(message)
        self.positions = positions
