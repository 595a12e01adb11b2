"""`Storage` reads and writes the objects at one URL, in the same way for every provider.

Its callers rely on these guarantees:

1. An object that `put` stored or `get` returned survives a power cut once `sync` has returned.
2. A failed or killed `put` leaves the previous object of that name whole, and shows no partial
   object, wherever the provider replaces objects atomically (a folder, S3). A WebDAV server may
   keep half an object under its final name: the size check after each write, and reading all chunks
   back before the manifest is written, detect it.
3. `size` and `get` ask for one object by name; only `list` may return an outdated result. Google
   Drive may miss an object that another device has just stored, but never finds a deleted one. A
   mounted share or a synchronised folder may return stale results from its cache.
4. Every failure is a `StorageError` whose message contains no secret, or `Damaged`.
5. If only one object of a backup can't be read, the error is an `ObjectRefused` (`refusals`).

docs/backup/storage.md lists the URL of each provider.
"""

from __future__ import annotations

import contextlib
import os
from dataclasses import dataclass
from pathlib import Path
from typing import TYPE_CHECKING, BinaryIO, Final, Protocol, Self, TypeVar, cast

from quorumvault.storage.errors import ObjectRefused, StorageError, TooShortError
from quorumvault.storage.executor import map_together
from quorumvault.storage.failures import too_large
from quorumvault.storage.folder import FolderStore
from quorumvault.storage.key_folders import KEY_FOLDER, KEY_FOLDER_PREFIX
from quorumvault.storage.packages import S3, require_package
from quorumvault.storage.refusals import Refusals
from quorumvault.storage.urls import check_name, check_prefix, is_name, parse_url, place
from quorumvault_engines.text import printable

if TYPE_CHECKING:
    import builtins
    from collections.abc import Callable, Collection, Iterable, Iterator, Mapping, Sequence

    from quorumvault.storage.calls import RetryPolicy
    from quorumvault.storage.urls import StorageUrl

T = TypeVar("T")
U = TypeVar("U")

MAX_NEARBY: Final = 30  # the folders that `Storage.nearby` looks into
PARALLEL_REQUESTS: Final = {"folder": 1, "s3": 16, "s3a": 16, "webdav": 16}
"""The number of concurrent small requests, by protocol. Sixteen requests for 64 KiB fill a link of
20 Mbit/s with a round trip of up to 200 ms."""
OTHER_PARALLEL_REQUESTS: Final = 8
"""The number of concurrent small requests for all other protocols. It is lower because an SFTP
server may limit its logins to 10, and Google Drive limits the rate of requests."""


@dataclass(frozen=True, slots=True)
class StoredObject:
    """One object of a listing.

    Attributes:
        name: relative to the storage's URL, with `/` between folders.
        size: in bytes; -1 if the provider's listing has no sizes.

    """

    name: str
    size: int


@dataclass(frozen=True, slots=True)
class Erased:
    """The result of `Storage.erase`.

    Attributes:
        objects: number of objects deleted.
        held: a sentence about what the provider may still hold, and what to do about it; "" if it
            holds nothing.

    """

    objects: int
    held: str


class _Store(Protocol):
    def walk(self, folder: str, start: str) -> Iterator[tuple[str, int]]: ...
    def entries(self, folder: str) -> list[tuple[str, bool, int]]: ...
    def get(self, name: str, limit: int) -> bytes: ...
    def open(self, name: str) -> BinaryIO: ...
    def size(self, name: str) -> int | None: ...
    def put(self, name: str, data: bytes | bytearray | memoryview) -> None: ...
    def put_file(self, name: str, file: BinaryIO, size: int) -> None: ...
    def delete(self, names: Sequence[str]) -> None: ...
    def remove_folder(self, folder: str) -> None: ...
    def erase_versions(self, prefix: str, keep: Collection[str]) -> str: ...
    def close(self) -> None: ...


class Storage:
    """The objects at one URL; safe to use from several threads.

    Args:
        url: a folder's path, `file:///…`, or a URL such as `s3://bucket/phone`.
        options: for the provider's package, such as `endpoint_url` for S3.
        retries: time limits and number of attempts, for providers other than a folder.

    Attributes:
        safe_url: the URL without credentials.
        folder: the folder on this device; None for other providers.
        refusals: knows which objects the storage has refused.
        parallel_requests: how many small requests should run at once to hide its latency.

    Raises:
        StorageError: the URL can't be used, or the provider's package is not installed.

    """

    def __init__(
        self,
        url: str,
        options: Mapping[str, object] | None = None,
        *,
        retries: RetryPolicy | None = None,
    ) -> None:
        location = parse_url(url, options)
        self._url, self._options = url, options
        self.safe_url = location.safe_url
        self.parallel_requests = PARALLEL_REQUESTS.get(location.protocol, OTHER_PARALLEL_REQUESTS)
        # Other servers may ban a device that sends a wrong password several times.
        self._may_overlap = location.protocol in {"s3", "s3a"}
        self.folder: Path | None = None
        self._store: _Store
        if location.protocol == "folder":
            self.folder = Path(location.address)
            self._store = FolderStore(location)
        else:
            self._store = _remote(location, retries)
        self.refusals = Refusals(self._store.get, self._store.walk)

    def __repr__(self) -> str:
        return f"Storage({self.safe_url!r})"

    def __enter__(self) -> Self:
        return self

    def __exit__(self, *_: object) -> None:
        self.close()

    def place(self) -> tuple[object, ...]:
        """A value that identifies this storage among all those that this machine can reach."""
        return place(self._url, self._options)

    def map(self, request: Callable[[T], U], items: Iterable[T]) -> builtins.list[U]:
        """Call `request` for each item, `parallel_requests` at a time; the results keep the order.

        Use it only for requests that are safe in any order. `map_together` says what happens after
        an error.
        """
        waiting, results = [*items], []
        if self.parallel_requests == 1 or len(waiting) <= 1:
            return [*map(request, waiting)]
        if not self._may_overlap:
            results.append(request(waiting.pop(0)))
            self._may_overlap = True
        return results + map_together(request, waiting, self.parallel_requests)

    def both(self, first: Callable[[], T], second: Callable[[], U]) -> tuple[T, U]:
        """Make two requests, at the same time if the storage allows it; return both results."""
        calls: tuple[Callable[[], object], ...] = (first, second)
        return cast("tuple[T, U]", tuple(self.map(lambda call: call(), calls)))

    def require_folder(self, key_folders: Sequence[str]) -> None:
        """Check, before writing, that one of the folders of earlier backups is there.

        A mount point without its disk looks like an empty folder. A bucket needs no such check.

        Raises:
            StorageUnreachable: the storage is a folder that does not exist or has none of them.

        """
        if isinstance(self._store, FolderStore):
            self._store.require_folder(key_folders)

    def list(self, prefix: str) -> Iterator[StoredObject]:
        """Every object whose name begins with the prefix, in no particular order.

        A listing may lack a recently stored object and show a recently deleted one.
        """
        folder, start = check_prefix(prefix)
        return (
            StoredObject(name, size)
            for name, size in self._store.walk(folder, start)
            if is_name(name)
        )

    def list_readable(self, prefix: str) -> builtins.list[StoredObject]:
        """As `list`, but the result is incomplete if the storage refuses one of the folders."""
        found: builtins.list[StoredObject] = []

        def collect() -> None:
            found.clear()
            found.extend(self.list(prefix))

        with contextlib.suppress(ObjectRefused):
            self.refusals.attempt(prefix, collect)
        return found

    def folders(self, start: str = "") -> builtins.list[str]:
        """The top-level folders whose names begin with `start`, sorted."""
        return [name for name in self._folders() if name.startswith(start) and is_name(name)]

    def _folders(self) -> builtins.list[str]:
        return sorted({name for name, is_folder, _ in self._store.entries("") if is_folder})

    def nearby(self) -> str | None:
        """The URL one level up or down that has backups, for a message; None if there is none."""
        url = str(self.folder or self._url).rstrip("/")
        below = []
        with contextlib.suppress(StorageError):
            below = [f"{url}/{name}" for name in self._folders()[:MAX_NEARBY]]
        for other in (url.rpartition("/")[0], *below):
            with contextlib.suppress(StorageError), Storage(other, self._options) as storage:
                if any(map(KEY_FOLDER.fullmatch, storage.folders(KEY_FOLDER_PREFIX))):
                    return printable(storage.safe_url)
        return None

    def put(self, name: str, data: bytes | bytearray | memoryview) -> None:
        """Store an object completely or not at all; durable once `sync` has returned.

        Raises:
            StorageFull, StorageDenied, StorageUnreachable, StorageError: it is not stored, or that
                is unknown.

        """
        self._store.put(check_name(name), data)

    def put_file(self, name: str, file: BinaryIO, size: int) -> None:
        """Store the next `size` bytes of a seekable file as `put` would, but in little memory."""
        start = file.tell()
        if file.seek(0, os.SEEK_END) < start + size:
            raise TooShortError
        file.seek(start)
        self._store.put_file(check_name(name), file, size)

    def get(self, name: str, limit: int) -> bytes:
        """The whole object.

        Raises:
            NotThere: no such object.
            Damaged: it has a bad sector, or more than `limit` bytes; no more than that was read.
            ObjectRefused: the provider refused this object, but reads others.
            StorageError: the provider refused or failed.

        """
        data = self.refusals.attempt(name, lambda: self._store.get(check_name(name), limit))
        self.refusals.was_read(name, len(data))
        if len(data) > limit:
            raise too_large(name, len(data), limit)
        return data

    def open(self, name: str) -> BinaryIO:
        """The object as a stream that reads ahead at most a few MiB; errors as for `get`.

        To get an ObjectRefused, open and read the stream within `refusals.attempt`.
        """
        return self._store.open(check_name(name))

    def size(self, name: str) -> int | None:
        """The object's size in bytes, None if it does not exist; never taken from a listing."""
        return self.refusals.attempt(name, lambda: self._store.size(check_name(name)))

    def delete(self, names: Sequence[str]) -> None:
        """Delete objects; missing ones are ignored.

        In a folder on this device, folders that become empty are removed too. Other providers keep
        them until `remove_folder`.
        """
        if names:
            self._store.delete([check_name(name) for name in names])

    def erase(self, prefix: str, *, keep: Collection[str] = ()) -> Erased:
        """Delete every object whose name begins with the prefix, and all its older versions.

        Use this for objects under a leaked key. Unlike `delete`, it also removes the copies that
        the provider retains, where that is permitted. An outdated listing may miss objects, so call
        it again later.

        Args:
            prefix: as for `list`.
            keep: names of objects to keep, with their versions.

        Raises:
            StorageError: the provider refused or failed; the same call resumes.

        """
        names = [stored.name for stored in self.list(prefix) if stored.name not in keep]
        self.delete(names)
        self.sync()
        return Erased(len(names), self._store.erase_versions(prefix, keep))

    def remove_folder(self, name: str) -> None:
        """Remove a folder whose objects were deleted; kept if a listing still shows an object.

        WebDAV and Google Drive delete a folder with its contents, so an object that the last
        listing lacked goes too: never call this for the folder of a backup that is still needed.
        """
        self._store.remove_folder(check_name(name))

    def remove_partial(self, prefix: str = "") -> int:
        """Remove the partial files that killed writes left under a folder; returns how many."""
        folder = "/".join(filter(None, check_prefix(prefix)))
        return self._store.remove_partial(folder) if isinstance(self._store, FolderStore) else 0

    def sync(self) -> None:
        """Return when everything stored, read or deleted before this call survives a power cut.

        It also covers the objects that were read, because a killed run may have stored them without
        a sync.

        Raises:
            StorageError: the disk failed or is full; recently stored objects may be lost.
        """
        if isinstance(self._store, FolderStore):  # a provider stores an object before it answers
            self._store.sync()

    def close(self) -> None:
        """Close the connections."""
        self._store.close()


def _remote(location: StorageUrl, retries: RetryPolicy | None) -> _Store:
    # The providers' packages load slowly, so a storage imports only its own.
    from quorumvault.storage.calls import RetryPolicy  # noqa: PLC0415

    if location.protocol == "gdrive":
        from quorumvault.storage.drive.store import DriveStore  # noqa: PLC0415

        return DriveStore(location, retries or RetryPolicy())

    require_package(location)
    if location.protocol in S3:
        from quorumvault.storage.s3.store import S3Store  # noqa: PLC0415

        return S3Store(location, retries or RetryPolicy())

    from quorumvault.storage.remote import RemoteStore  # noqa: PLC0415
    from quorumvault.storage.webdav import WebDavStore  # noqa: PLC0415

    store = WebDavStore if location.protocol == "webdav" else RemoteStore
    return store(location, retries or RetryPolicy())
