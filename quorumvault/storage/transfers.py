"""What the stores share: walks through folders, exact reads, streams, and uploads in parts."""

from __future__ import annotations

import contextlib
import io
from typing import TYPE_CHECKING, BinaryIO, Final, TypeAlias

from quorumvault.storage.errors import StorageUnreachable, TooShortError
from quorumvault.storage.urls import is_name

if TYPE_CHECKING:
    from collections.abc import Callable, Iterator

    from fsspec import AbstractFileSystem

# Attempts per write, because another device may be removing the parent folders one by one.
FOLDER_TRIES: Final = 5
BUFFER_BYTES: Final = 64 << 10
BLOCK_BYTES: Final = 4 << 20  # read or written at once
MAX_SINGLE_BYTES: Final = 32 << 20  # larger objects are uploaded in parts
PART_BYTES: Final = 8 << 20  # one part of a multipart upload; S3 requires at least 5 MiB
DELETE_THREADS: Final = 4
LIST_THREADS: Final = 8
FOLDERS_AT_ONCE: Final = 64  # each takes one of the server's file descriptors

Listing: TypeAlias = list[tuple[str, bool, int]]
"""(name, is_folder, size) for each entry of a folder."""


def walk_folders(
    entries: Callable[[str], Listing],
    folder: str,
    start: str,
    entries_of_many: Callable[[list[str]], dict[str, Listing]] = lambda _: {},
) -> Iterator[tuple[str, int]]:
    """Name and size of every file under `folder` whose path there begins with `start`.

    `entries_of_many` lists several folders at once. Any folder that is missing from its result is
    listed with `entries`.
    """

    def walk(listing: Listing) -> Iterator[tuple[str, int]]:
        yield from ((name, size) for name, is_folder, size in listing if not is_folder)
        # A folder with another kind of name is not ours, and may be very deep.
        folders = [name for name, is_folder, _ in listing if is_folder and is_name(name)]
        for first in range(0, len(folders), FOLDERS_AT_ONCE):
            batch = folders[first : first + FOLDERS_AT_ONCE]
            listed = entries_of_many(batch)
            for name in batch:
                yield from walk(listed.pop(name) if name in listed else entries(name))

    top = entries(folder)
    yield from walk([each for each in top if each[0].rpartition("/")[2].startswith(start)])


class MemoryFile:
    """Bytes as a file for reading. Unlike `io.BytesIO`, it copies nothing."""

    def __init__(self, data: bytes | bytearray | memoryview) -> None:
        self._data = memoryview(data)
        self._position = 0

    def __len__(self) -> int:
        return len(self._data)

    def read(self, size: int = -1) -> memoryview:
        """The next bytes."""
        block = self._data[self._position :][: size if size >= 0 else None]
        self._position += len(block)
        return block

    def tell(self) -> int:
        """The position of the next read."""
        return self._position

    def seek(self, offset: int, whence: int = io.SEEK_SET) -> int:
        """Set the position of the next read."""
        self._position = offset + (0, self._position, len(self))[whence]
        return self._position


def read_exactly(file: BinaryIO, size: int) -> bytes:
    """Read `size` bytes; raises TooShortError if there are fewer."""
    data = file.read(size)
    if len(data) != size:
        raise TooShortError
    return data


def read_blocks(file: BinaryIO, size: int, block_bytes: int) -> Iterator[bytes]:
    """The next `size` bytes of a file, block by block."""
    for start in range(0, size, block_bytes):
        yield read_exactly(file, min(size - start, block_bytes))


def upload(fs: AbstractFileSystem, path: str, file: BinaryIO, size: int) -> None:
    """Upload in parts; a failed upload is discarded, not completed."""
    target = fs.open(path, "wb", block_size=PART_BYTES)
    try:
        for block in read_blocks(file, size, BLOCK_BYTES):
            target.write(block)
    except BaseException:
        with contextlib.suppress(Exception):  # not every package can; report the first error
            target.discard()  # type: ignore[attr-defined]
        with contextlib.suppress(AttributeError):
            target.closed = True  # type: ignore[misc] # or its finalizer completes the upload
        raise
    target.close()


def open_blocks(name: str, size: int, read: Callable[[int, int], bytes]) -> BinaryIO:
    """Open a remote object as a stream. `read(start, end)` fetches a range of its bytes."""
    return io.BufferedReader(_Blocks(name, size, read), BUFFER_BYTES)


class _Blocks(io.RawIOBase):
    """A remote object as a raw stream; each block is a request with retries."""

    def __init__(self, name: str, size: int, read: Callable[[int, int], bytes]) -> None:
        super().__init__()
        self._read = read
        self._name = name
        self._size = size
        self._position = 0
        self._block = memoryview(b"")

    def readable(self) -> bool:
        return True

    def readinto(self, into: memoryview) -> int:  # type: ignore[override]
        if not self._block and self._position < self._size:
            end = min(self._position + BLOCK_BYTES, self._size)
            block = self._read(self._position, end)
            if not block:
                raise StorageUnreachable(
                    f"{self._name} became shorter while it was read: try again"
                )
            self._position += len(block)
            self._block = memoryview(block)
        count = min(len(into), len(self._block))
        into[:count] = self._block[:count]
        self._block = self._block[count:]
        return count
