# ruff: noqa: N818 - named after what happened, like those of `quorumvault.errors`
"""The errors that a storage raises. Applications import them from `quorumvault.backup`."""

from __future__ import annotations

import typing

from quorumvault.errors import PicklableError
from quorumvault.storage import messages


class BackupError(PicklableError):
    """Base class of the backup client's errors.

    Attributes:
        made: the `Made` of the new backup, if only the removal of older data failed; else None.

    """

    made: typing.Any = None  # naming `Made` would be an import cycle

    def __init__(self, *args: object, **kwargs: object) -> None:
        if args and isinstance(args[0], messages.Message):
            self._message = args[0]
            args = (str(args[0]), *args[1:])
        super().__init__(*args, **kwargs)

    @property
    def remedies(self) -> tuple[messages.Remedy, ...]:
        """The steps that the message advises, each with a code and fields."""
        return messages.remedies_of(self)


class Damaged(BackupError):
    """A stored object is missing, truncated, changed, or swapped with another object.

    Attributes:
        objects: names of the damaged objects in the storage, at most 1,000.
        files: paths of files that can't be restored because of the damage, at most 1,000.

    """

    def __init__(
        self, message: str, *, objects: tuple[str, ...] = (), files: tuple[str, ...] = ()
    ) -> None:
        super().__init__(message)
        self.objects = objects
        self.files = files


class StorageError(BackupError):
    """The storage provider refused or failed; the message quotes the provider's error."""


class StorageUnreachable(StorageError):
    """The storage does not answer. Repeat the call later to resume."""


class StorageDenied(StorageError):
    """The provider rejects the credentials, or they lack a permission."""

    _ssh_login: typing.Literal["refused", "too-many-keys"] | None = None
    """Set if an SSH server accepted no key or password, so that other keys may succeed."""


class StorageFull(StorageError):
    """The storage has no space left."""


class NotThere(StorageError):
    """The object does not exist in the storage."""


class ObjectRefused(StorageError):
    """The storage refuses single objects while it delivers others. They may well be intact.

    Attributes:
        objects, files: as for `Damaged`, if the error sums up a verification or a restore.
    """

    def __init__(
        self, message: str, *, objects: tuple[str, ...] = (), files: tuple[str, ...] = ()
    ) -> None:
        super().__init__(message)
        self.objects = objects
        self.files = files


class ObjectDenied(ObjectRefused, StorageDenied):
    """The permission to read one object is missing."""


class ObjectUnreachable(ObjectRefused, StorageUnreachable):
    """The storage fails to deliver one object."""


class NotDownloaded(ObjectUnreachable):
    """The object exists, but a synchronised folder has only its placeholder."""


class TooShortError(ValueError):
    """The caller's file has fewer bytes than the caller said: not the provider's fault."""

    def __init__(self) -> None:
        super().__init__("the file to store has fewer bytes than announced")


def raise_damaged(name: str, what: str) -> typing.NoReturn:
    """Raise `Damaged` for one object."""
    raise Damaged(f"the object {name} in the storage is damaged: {what}", objects=(name,)) from None
