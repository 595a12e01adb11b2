"""Tells a storage that refuses one object from a storage that fails as a whole.

The provider's answer does not say which it is: 403 and 500 can mean either. So after a failed
request another object is read. If that works and the request fails again, only its object is
affected, and the error is an `ObjectRefused`. Nothing is known about such an object. Callers go on
without it, but must not take it for missing or damaged.
"""

from __future__ import annotations

import contextlib
from typing import TYPE_CHECKING, Final, TypeVar

from quorumvault.storage.errors import (
    Damaged,
    NotDownloaded,
    NotThere,
    ObjectDenied,
    ObjectRefused,
    ObjectUnreachable,
    StorageDenied,
    StorageError,
    StorageFull,
    StorageUnreachable,
)
from quorumvault.storage.failures import classify
from quorumvault.storage.key_folders import KEY_FOLDER_PREFIX, is_in_key_folder
from quorumvault.storage.messages import Message
from quorumvault.storage.urls import is_name

if TYPE_CHECKING:
    from collections.abc import Callable, Iterator

T = TypeVar("T")

MAX_PROBES: Final = 100  # a storage that can read none of so many objects has failed as a whole
MAX_SLOW_PROBES: Final = 3  # the same for failures that the provider's retries make slow
MAX_PROBE_BYTES: Final = 5 << 20  # enough for the largest chunk of a file backup


class Refusals:
    """Makes the requests for single objects of one storage; safe to share among threads.

    Args:
        get: reads an object, up to a limit in bytes.
        walk: lists name and size of the objects in a folder whose names begin with a text.

    Attributes:
        errors: the objects and folders that were refused since `begin`, and not read since.

    """

    def __init__(
        self,
        get: Callable[[str, int], bytes],
        walk: Callable[[str, str], Iterator[tuple[str, int]]],
    ) -> None:
        self._get = get
        self._walk = walk
        self._smallest: tuple[int, str] | None = None  # of the objects that were read
        self._remembered: set[str] = set()
        self.errors: dict[str, ObjectRefused] = {}

    def begin(self, remembered: set[str]) -> None:
        """Begin a new operation, and keep the names of refused objects in `remembered` up to date.

        An object that only has to be fetched from iCloud or from an archive tier is not added.
        """
        self._remembered, self.errors = remembered, {}

    def attempt(self, name: str, request: Callable[[], T]) -> T:
        """Make a request that concerns one object or folder.

        Raises:
            ObjectRefused: it fails, while the storage reads other objects.
            StorageError: the storage fails as a whole, or the object does not exist.

        """
        try:
            return request()
        except (NotThere, StorageFull):
            raise
        except ObjectRefused as error:
            self.errors[name] = _refusal(error)
            raise
        except StorageError as error:
            if classify(error).kind == "capped":  # a smaller object may still fit under the cap
                raise
            # The vault's own backups share this code, and need all of their objects.
            if not is_in_key_folder(name) or not self._reads_other_than(name):
                raise
        try:
            return request()  # the whole storage may have been away for a moment
        except (NotThere, StorageFull):
            raise
        except StorageError as error:
            kind = classify(error).kind
            if kind == "capped":
                raise
            if kind != "archived":
                self._remembered.add(name)
            self.errors[name] = _refusal(error)
            raise _refusal(error) from error

    def was_read(self, name: str, size: int) -> None:
        """Record that an object was read."""
        self.errors.pop(name, None)
        self._remembered.discard(name)
        self._smallest = min(self._smallest or (size, name), (size, name))

    def _reads_other_than(self, name: str) -> bool:
        failed, slow = {name}, 0
        with contextlib.suppress(StorageError):  # the listing failed
            for other in self._candidates():
                if other in failed:
                    continue
                try:
                    self._get(other, MAX_PROBE_BYTES)
                except (StorageError, Damaged) as error:
                    failed.add(other)
                    slow += type(error) is StorageUnreachable
                    if len(failed) > MAX_PROBES or slow >= MAX_SLOW_PROBES:
                        break
                else:
                    return True
        return False

    def _candidates(self) -> Iterator[str]:
        if self._smallest is not None:
            yield self._smallest[1]
        yield from (name for name, _ in self._walk("", KEY_FOLDER_PREFIX) if is_name(name))


def _refusal(error: StorageError) -> ObjectRefused:
    """Convert a storage's error to an `ObjectRefused` with the same message.

    The result has no traceback, because many such errors may be kept in memory.
    """
    kinds = {
        NotDownloaded: NotDownloaded,
        StorageDenied: ObjectDenied,
        StorageUnreachable: ObjectUnreachable,
    }
    kind = next((new for old, new in kinds.items() if isinstance(error, old)), ObjectRefused)
    return kind(Message(error))
