"""Reads one open file: its bytes, holes and attributes, and whether it changed meanwhile.

A file must have the same size, mtime and ctime before and after it is read; of a growing file, only
the part that is read must stay the same. Writes through a memory map can go unnoticed.
"""

from __future__ import annotations

import errno
import hashlib
import os
import stat
import sys
import time
from typing import TYPE_CHECKING, Final

from quorumvault import _platform
from quorumvault.backup.format.entries import CONTENT_BYTES, INT64, File, clamp_time
from quorumvault.backup.threads import check_stop

if TYPE_CHECKING:
    import threading

    from quorumvault.backup.format.entries import Attributes, EntryPath

FRESH_NS: Final = 20_000_000
"""Kernel timestamps advance in ticks of up to 10 ms. A file that changed more recently than this
could change again without a new timestamp, so reading it waits."""
COARSE_TICK_NS: Final = 10_000_000
COARSE_FRESH_NS: Final = 3_000_000_000
"""The timestamps of FAT and some other file systems advance in steps of up to 2 s. On those, a file
that changed more recently than this is read again by the next backup."""
MIN_HOLE_BYTES: Final = 32_768
"""Smaller holes are stored as zeros, which limits the number of parts."""
MAX_ATTRIBUTE_BYTES: Final = 1_048_576
"""The limit for all attributes of one entry together, so that the entry fits in a page."""
READS_ATTRIBUTES: Final = sys.platform == "linux"


class ChangedError(Exception):
    """The file was changed while it was read."""


def fingerprint(status: os.stat_result) -> tuple[int, ...]:
    """Return the inode, size, mtime and ctime, which change whenever the file or folder does."""
    return status.st_ino, status.st_size, status.st_mtime_ns, status.st_ctime_ns


def is_unchanged(file: File, status: os.stat_result) -> bool:
    """Whether this status shows that the file is unchanged since an earlier backup."""
    return (
        file.ctime_ns == status.st_ctime_ns != 0
        and file.mtime_ns == status.st_mtime_ns
        and file.size == status.st_size
        and file.inode == status.st_ino & INT64
        and file.link == _link(status)
    )


def _link(status: os.stat_result) -> int:
    return (status.st_dev + 1) & INT64 if status.st_nlink > 1 else 0


def settled_status(descriptor: int, stop: threading.Event) -> os.stat_result:
    """Return the file's status, after a short wait if the file has only just changed.

    The wait lets the kernel's clock tick, so that any later change gives the file a new timestamp.
    """
    status = os.fstat(descriptor)
    age = time.time_ns() - status.st_ctime_ns
    if 0 <= age < FRESH_NS:
        stop.wait((FRESH_NS - age) / 1e9)
        check_stop(stop)
        status = os.fstat(descriptor)
    return status


def describe_file(path: EntryPath, descriptor: int, status: os.stat_result) -> File:
    """Return the backup entry of an open file, with its metadata but no chunks yet."""
    if not stat.S_ISREG(status.st_mode):
        raise OSError(errno.EINVAL, "it is no longer a regular file")
    ctime_ns = status.st_ctime_ns
    if not ctime_ns % COARSE_TICK_NS and any(
        abs(time.time_ns() - each) < COARSE_FRESH_NS for each in (ctime_ns, status.st_mtime_ns)
    ):
        ctime_ns = 0
    return File(
        path=path,
        mtime_ns=clamp_time(status.st_mtime_ns),
        mode=stat.S_IMODE(status.st_mode),
        owner=(status.st_uid, status.st_gid),
        attributes=read_attributes(descriptor),
        size=status.st_size,
        ctime_ns=clamp_time(ctime_ns),
        inode=status.st_ino & INT64,
        link=_link(status),
        ends_pack=False,
        parts=(),
    )


def read_attributes(descriptor: int) -> Attributes:
    """The extended attributes of a file or folder, sorted by name."""
    try:
        names = os.listxattr(descriptor) if READS_ATTRIBUTES else []
    except OSError as error:
        if error.errno not in {errno.ENOTSUP, errno.ENOSYS, errno.ENODATA}:
            raise
        return ()
    if not names:
        return ()
    found, size = [], 0
    for name in names:
        try:
            value = os.getxattr(descriptor, name)
        except OSError as error:
            if error.errno not in {errno.ENODATA, errno.ENOTSUP}:
                raise
            continue
        size += len(name) + len(value)
        if size > MAX_ATTRIBUTE_BYTES:
            raise OSError(errno.E2BIG, "it has more than 1 MiB of extended attributes")
        found.append((os.fsencode(name), value))
    return tuple(sorted(found))


def data_ranges(descriptor: int, start: int, length: int) -> list[tuple[int, int]]:
    """Return where this range of a sparse file has data, as (offset from `start`, length)."""
    if not _platform.FINDS_HOLES:
        data = os.pread(descriptor, length, start)
        return [] if data == bytes(length) else [(0, length)]
    ranges: list[tuple[int, int]] = []
    begin = 0
    try:
        while begin < length:
            end = min(length, os.lseek(descriptor, start + begin, os.SEEK_HOLE) - start)
            if ranges and begin - sum(ranges[-1]) < MIN_HOLE_BYTES:
                begin = ranges.pop()[0]
            if end > begin:
                ranges.append((begin, end - begin))
            if end == length:
                break
            begin = os.lseek(descriptor, start + end, os.SEEK_DATA) - start
            if begin <= end:
                raise ChangedError
    except OSError as error:
        if error.errno != errno.ENXIO:  # ENXIO: only a hole follows
            return [(0, length)]
    return ranges


def fill(descriptor: int, buffer: memoryview, start: int) -> None:
    """Fill the buffer with the file's bytes from `start`."""
    done = 0
    while done < buffer.nbytes:
        count = os.preadv(descriptor, [buffer[done:]], start + done)
        if count == 0:
            raise ChangedError
        done += count


def digest(descriptor: int, size: int, stop: threading.Event) -> bytes:
    """A hash of the first `size` bytes of the file."""
    hashed = hashlib.sha256()
    for start in range(0, size, CONTENT_BYTES):
        check_stop(stop)
        hashed.update(os.pread(descriptor, min(CONTENT_BYTES, size - start), start))
    return hashed.digest()


def check_at_rest(descriptor: int, stop: threading.Event) -> None:
    """Raise ChangedError unless the file stays as it is for as long as reading it takes."""
    status = settled_status(descriptor, stop)
    for start in range(0, status.st_size, CONTENT_BYTES):
        check_stop(stop)
        hashlib.sha256(os.pread(descriptor, CONTENT_BYTES, start))  # as a backup does
        check_unchanged(descriptor, status)


def check_unchanged(descriptor: int, before: os.stat_result) -> None:
    """Raise ChangedError unless the file is as it was."""
    # Some file systems, such as /proc, report a wrong size.
    if fingerprint(os.fstat(descriptor)) != fingerprint(before) or os.pread(
        descriptor, 1, before.st_size
    ):
        raise ChangedError
