"""Holds copies of files on the local disk until the backup ends.

The spool is one file without a name, so the system frees it even after a crash. Each copy is
encrypted under a key that exists only in memory, so the freed blocks reveal nothing.
"""

from __future__ import annotations

import contextlib
import errno
import functools
import os
import shutil
import tempfile
from dataclasses import dataclass
from typing import IO, TYPE_CHECKING, Final

from cryptography.exceptions import InvalidTag
from cryptography.hazmat.primitives.ciphers.aead import AESGCM

from quorumvault.backup.archiver.source_file import fill

if TYPE_CHECKING:
    from collections.abc import Callable, Iterator
    from pathlib import Path

BLOCK_BYTES: Final = 1 << 20
"""The unit of encryption."""
SPARE_BYTES: Final = 64 << 20
"""A copy leaves at least this much of the disk free, so that the app can go on writing."""
_TAG_BYTES: Final = 16
_NONCE_BYTES: Final = 12


class SpoolError(Exception):
    """A temporary copy of a file cannot be written to the local disk; the message says why."""


@dataclass(frozen=True, slots=True)
class Spooled:
    """The encrypted copy of one file, inside the backup's temporary file (the spool)."""

    descriptor: int
    offset: int
    size: int
    cipher: AESGCM

    def reader(self) -> Callable[[memoryview, int], None]:
        """A function that fills a buffer with the bytes from an offset; it raises OSError."""
        block = functools.lru_cache(maxsize=1)(self._block)

        def read(buffer: memoryview, start: int) -> None:
            while buffer:
                number, skipped = divmod(start, BLOCK_BYTES)
                part = block(number)[skipped : skipped + buffer.nbytes]
                buffer[: part.nbytes] = part
                buffer, start = buffer[part.nbytes :], start + part.nbytes

        return read

    def _block(self, number: int) -> memoryview:
        length = min(BLOCK_BYTES, self.size - number * BLOCK_BYTES) + _TAG_BYTES
        sealed = os.pread(
            self.descriptor, length, self.offset + number * (BLOCK_BYTES + _TAG_BYTES)
        )
        try:
            return memoryview(self.cipher.decrypt(number.to_bytes(_NONCE_BYTES), sealed, None))
        except InvalidTag as error:
            raise OSError(errno.EIO, "its temporary copy in the profile is damaged") from error


class Spool:
    """A temporary file in `folder` that holds one backup's encrypted local copies of files.

    `storage` is the path of the backup's storage if that is a folder, and otherwise None.

    Attributes:
        upload_bytes: how much the backup may add to the storage.

    """

    def __init__(self, folder: Path, storage: Path | None) -> None:
        self._folder = folder
        self._storage = storage
        self._file: IO[bytes] | None = None
        self._size = 0
        self.upload_bytes = 0

    def close(self) -> None:
        """Free all copies. A later copy begins a new file."""
        file, self._file, self._size = self._file, None, 0
        if file is not None:
            with contextlib.suppress(OSError), file:  # its content is no longer needed
                file.truncate(0)  # a forked child of the app may still have it open

    @property
    def size(self) -> int:
        """The bytes that the copies take."""
        return self._size

    def room(self) -> int:
        """Return how many more bytes the copies may take on this disk; raises SpoolError.

        Some of the free space is reserved for the app and for the backup's storage.
        """
        with self._own_errors():
            return shutil.disk_usage(self._folder).free - self._reserved_bytes()

    def _reserved_bytes(self) -> int:
        with self._own_errors():
            is_shared = self._storage and _disk_of(self._storage) == _disk_of(self._folder)
        return SPARE_BYTES + (self.upload_bytes if is_shared else 0)

    def _check_room(self, size: int) -> None:
        if self.room() < size:
            needed = size + self._reserved_bytes()
            raise SpoolError(f"a copy of it needs {-(-needed >> 20)} MiB free in {self._folder}")

    @contextlib.contextmanager
    def all_or_nothing(self) -> Iterator[None]:
        """If the `with` block raises, discard the copies that were added in it."""
        size = self._size
        try:
            yield
        except BaseException:
            self._size = size
            if self._file is not None:
                with contextlib.suppress(OSError):  # closing frees them too
                    self._file.truncate(size)
            raise

    def add(self, descriptor: int, size: int, check: Callable[[], None]) -> Spooled:
        """Copy the first `size` bytes of a file, and call `check` after each block.

        Raises:
            SpoolError: the copy cannot be written.
            ChangedError, OSError: the file is shorter, or cannot be read.

        """
        self._check_room(size)
        if self._file is None:
            with self._own_errors():
                self._file = tempfile.TemporaryFile(buffering=0, dir=self._folder)  # noqa: SIM115 - see close
        copy = Spooled(self._file.fileno(), self._size, size, AESGCM(AESGCM.generate_key(256)))
        plain = memoryview(bytearray(min(size, BLOCK_BYTES)))
        buffer = memoryview(bytearray(plain.nbytes + _TAG_BYTES))
        for number, start in enumerate(range(0, size, BLOCK_BYTES)):
            block, sealed = plain[: size - start], buffer[: size - start + _TAG_BYTES]
            fill(descriptor, block, start)
            check()
            copy.cipher.encrypt_into(number.to_bytes(_NONCE_BYTES), block, None, sealed)
            with self._own_errors():
                while sealed:
                    written = os.pwrite(copy.descriptor, sealed, self._size)
                    sealed, self._size = sealed[written:], self._size + written
        return copy

    @contextlib.contextmanager
    def _own_errors(self) -> Iterator[None]:
        try:
            yield
        except OSError as error:
            raise SpoolError(f"a copy of it in {self._folder} failed: {error.strerror}") from error


def _disk_of(folder: Path) -> int:
    """The device on which a folder is, or will be created."""
    return next(each for each in (folder, *folder.parents) if each.exists()).stat().st_dev
