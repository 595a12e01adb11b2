"""Facts about a node's files, disk, clock, ports and machine for `quorumvault doctor`.

These functions are safe while the node is running: they take no lock, do not open the store, and
write only an unnamed temporary file on the data directory's disk.
"""

from __future__ import annotations

import contextlib
import ctypes
import datetime as dt
import errno
import fcntl
import os
import platform
import resource
import statistics
import struct
import tempfile
import time
from pathlib import Path
from typing import TYPE_CHECKING, Final

from cluster.storage.data_dir import IDENTITY_NAME, LOCK_NAME, DataDirError
from cluster.storage.disk_space import Space
from cluster.storage.format import LOCK_FILE
from cluster.storage.layout import data_files, layouts
from cluster.transport.listening import bind
from node.hardening import open_files
from node.startup.checks import SECRET_FILES, named_files, nearest_existing
from node.startup.conversion import needs_conversion
from node.startup.move import check_room, check_room_to_convert
from quorumvault._constants import VERSION
from quorumvault_admin.doctor.facts import (
    ClockFacts,
    DirectoryFacts,
    DiskFacts,
    FileFacts,
    MachineFacts,
    MoveFacts,
    PortFacts,
    SyncFacts,
    UserFacts,
)
from quorumvault_admin.memory import available_memory
from quorumvault_engines.inputs.values import join_address
from quorumvault_engines.version import commit, describe

if TYPE_CHECKING:
    from collections.abc import Iterator, Mapping

    from node.config.node_toml import NodeConfig

SYNC_COUNT: Final = 200
SYNC_BYTES: Final = 4096
"""The bytes written before each fsync, which is the size of one page of the store."""
SYNC_MAX_S: Final = 3.0
"""The test ends after this time: fewer fsyncs are enough to recognise a slow disk."""
TIME_ERROR: Final = 5
"""Returned by adjtimex(2) while the kernel's clock is not synchronised."""
TIMEX_BYTES: Final = 512
"""Large enough for struct timex on any Linux. With a zeroed struct, adjtimex(2) only reads."""
FLOCK: Final = struct.Struct("hhqqi0q")
"""Linux's struct flock: type, whence, start, length and process id."""


def file(key: str, path: Path, *, secret: bool) -> FileFacts:
    """Try to open the file that the setting `key` names, and read its mode and owner."""
    try:
        with path.open("rb") as opened:
            found = os.fstat(opened.fileno())
    except OSError as error:
        return FileFacts(key, str(path), secret, error=error.strerror or str(error))
    own_group = found.st_gid in (os.getegid(), *os.getgroups())
    return FileFacts(key, str(path), secret, "", found.st_mode & 0o7777, found.st_uid, own_group)


def files(config: NodeConfig) -> list[FileFacts]:
    """Inspect every file that a node reads when it starts."""
    named = named_files(config)
    return [file(key, path, secret=key in SECRET_FILES) for key, path in named.items()]


def user(config: NodeConfig) -> UserFacts:
    """Find out who the current user is, and whether that user can update the cluster file."""
    owner = None
    with contextlib.suppress(OSError):
        owner = config.data_dir.stat().st_uid
    folder = config.cluster_file.parent
    return UserFacts(os.geteuid(), owner, str(folder), os.access(folder, os.W_OK | os.X_OK))


def directory(path: Path) -> DirectoryFacts:
    """Find out whether the data directory has been used, and which process uses it now."""
    exists, has_identity = map(os.path.exists, (path, path / IDENTITY_NAME))
    holder = _holder(path / LOCK_NAME)
    is_held_elsewhere = not holder and any(map(_is_open_elsewhere, data_files(path)))
    return DirectoryFacts(str(path), exists, has_identity, holder, is_held_elsewhere)


def _is_open_elsewhere(data_file: Path) -> bool:
    """Whether a process in another PID namespace has opened this store.

    /proc/locks omits such a process. But LMDB holds a record lock, which can be tested without
    taking it, and for which the kernel then reports the process id 0.
    """
    try:
        with data_file.with_name(LOCK_FILE).open("rb") as lock:
            wanted = FLOCK.pack(fcntl.F_WRLCK, os.SEEK_SET, 0, 1, 0)
            kind, *_, process = FLOCK.unpack(fcntl.fcntl(lock, fcntl.F_GETLK, wanted))
    except OSError:
        return False
    return bool(kind != fcntl.F_UNLCK and process == 0)


def _holder(lock: Path) -> int:
    """Return the id of the process that holds the lock, or 0 if no visible process does.

    This reads the kernel's list of locks, because trying to lock could prevent a node from
    starting.
    """
    try:
        inode = lock.stat().st_ino
        rows = Path("/proc/locks").read_text("ascii").splitlines()
    except (OSError, ValueError):
        return 0
    for row in rows:
        # An example row: "1: FLOCK ADVISORY WRITE 2412 fe:00:1837 0 EOF".
        words = row.split()
        if len(words) >= 6 and words[1] == "FLOCK" and words[5].rpartition(":")[2] == str(inode):
            return max(int(words[4]), 0)
    return 0


def disk(path: Path, map_bytes: int) -> DiskFacts:
    """Inspect the file system of the data directory. The directory need not exist yet.

    Raises:
        OSError: the properties of the file system cannot be read.

    """
    place = nearest_existing(path)
    found = os.statvfs(place)
    used = 0
    with contextlib.suppress(OSError):
        # Each store has its own LMDB map, so the largest store reaches the limit first.
        used = max((file.stat().st_size for file in data_files(path)), default=0)
    space = Space(used, map_bytes, found.f_bavail * found.f_frsize, found.f_blocks * found.f_frsize)
    kind = _file_system(place)
    return DiskFacts(str(place), kind, bool(found.f_flag & os.ST_RDONLY), space)


def move(config: NodeConfig, shards: int) -> MoveFacts | None:
    """Describe how the next start will move the shards or convert the stores, if it will.

    The space that this needs is estimated from the sizes of the stores' files, because only an
    open store knows how many of its pages are in use.

    Raises:
        OSError: the properties of a disk cannot be read.

    """
    try:
        found = layouts(config.data_dir)
        used = sum(file.stat().st_size for stores in found.values() for file in stores)
    except OSError:  # the check of the data directory reports this error
        return None
    if len(found) != 1:
        return None
    ((source, files),) = found.items()
    unconverted = [file for file in files if needs_conversion(file.parent)]
    if source == config.workers and not unconverted:
        return None
    try:
        if source != config.workers:
            check_room(config, shards, source, used)
        else:
            for file in unconverted:
                check_room_to_convert(config, file.parent, file.stat().st_size)
    except DataDirError as error:
        return MoveFacts(source, config.workers, str(error))
    return MoveFacts(source, config.workers)


def _file_system(place: Path) -> str:
    """Return the type of the file system that contains `place`.

    That is the one with the longest matching mount point. If several are mounted at that point, the
    last one hides the others.
    """
    real = place.resolve()
    best, kind = -1, "unknown"
    with contextlib.suppress(OSError):
        for row in Path("/proc/self/mountinfo").read_text("utf-8").splitlines():
            mounted, _, described = row.partition(" - ")
            point = Path(mounted.split()[4].encode().decode("unicode_escape"))
            if real.is_relative_to(point) and len(point.parts) >= best:
                best, kind = len(point.parts), described.split()[0]
    return kind


def sync(place: Path) -> SyncFacts:
    """Append to an unnamed file in the folder `place`, and measure each fsync."""
    times: list[float] = []
    try:
        with _unnamed_file(place) as descriptor:
            until = time.monotonic() + SYNC_MAX_S
            while len(times) < SYNC_COUNT and time.monotonic() < until:
                os.write(descriptor, bytes(SYNC_BYTES))
                begun = time.perf_counter()
                os.fsync(descriptor)
                times.append((time.perf_counter() - begun) * 1000)
    except OSError as error:
        return SyncFacts(error=f"{place}: {error.strerror}")
    times.sort()
    return SyncFacts(len(times), statistics.median(times), times[(len(times) * 99 - 1) // 100])


@contextlib.contextmanager
def _unnamed_file(place: Path) -> Iterator[int]:
    try:
        descriptor = os.open(place, os.O_TMPFILE | os.O_RDWR, 0o600)
    except OSError as error:
        if error.errno not in (errno.EOPNOTSUPP, errno.EISDIR):
            raise
        # The file system has no unnamed files: create a named one beside the directory, and unlink
        # it at once.
        descriptor, name = tempfile.mkstemp(dir=place.parent)
        Path(name).unlink()
    try:
        yield descriptor
    finally:
        os.close(descriptor)


def clock(config: NodeConfig) -> ClockFacts:
    """Read the wall clock, its synchronisation, and the time of the node's newest file."""
    newest, newest_path = 0.0, ""
    stores = data_files(config.data_dir)
    for path in (
        config.cluster_file,
        config.tls.cert_file,
        config.data_dir / IDENTITY_NAME,
        *stores,
    ):
        with contextlib.suppress(OSError):
            changed = path.stat().st_mtime
            if changed > newest:
                newest, newest_path = changed, str(path)
    return ClockFacts(
        now=dt.datetime.now(dt.UTC),
        newest=dt.datetime.fromtimestamp(newest, dt.UTC),
        newest_path=newest_path,
        synchronised=_synchronised(),
    )


def _synchronised() -> bool | None:
    try:
        state = ctypes.CDLL(None).adjtimex(ctypes.create_string_buffer(TIMEX_BYTES))
    except (OSError, AttributeError):
        return None
    return None if state < 0 else state != TIME_ERROR


def ports(listen: Mapping[str, tuple[str, int]]) -> list[PortFacts]:
    """Bind each listener's address briefly, without listening."""
    return [_port(name, host, number) for name, (host, number) in listen.items()]


def _port(name: str, host: str, number: int) -> PortFacts:
    address = join_address(host, number)
    try:
        bind(host, number).close()
    except OSError as error:
        taken = error.errno == errno.EADDRINUSE
        return PortFacts(name, address, taken=taken, error=error.strerror or str(error))
    return PortFacts(name, address)


def machine() -> MachineFacts:
    """Limits of this process, available memory, and versions."""
    return MachineFacts(
        open_files=open_files(),
        core_bytes=resource.getrlimit(resource.RLIMIT_CORE)[0],
        memory_available=available_memory(),
        version=f"quorumvault {describe(VERSION, commit())}",
        python=platform.python_version(),
    )
