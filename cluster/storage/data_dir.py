"""The data directory of a node: it belongs to one node and is used by one start of it (I9).

- `node.lock` is locked by the running node and contains its process id.
- `identity.json` names cluster and node. It is written before anything else.
- `store/` or `store-N/` has the stores (`cluster.storage.layout`).
- `snapshots/` contains snapshot files in transit, `snapshots-I/` those of a further worker.

The identity is not authenticated; it only gives a clear error for the wrong directory. The store's
MAC key ties the data to the node.
"""

from __future__ import annotations

import fcntl
import os
import re
from typing import TYPE_CHECKING, Final
from uuid import UUID  # noqa: TC003 - msgspec reads the annotations at run time

import msgspec
from msgspec import Struct

from cluster.next_step import replace_node
from cluster.storage.layout import STORE_NAME
from cluster.storage.snapshot_dir import SnapshotDirectory
from quorumvault_engines.durable_file import replace_file
from quorumvault_engines.text import printable

if TYPE_CHECKING:
    from pathlib import Path

FORMAT_VERSION: Final = 1
SEVERAL_STORES_FORMAT: Final = 2
"""The format of a data directory with several stores. It makes releases that know only `store/`
refuse the directory before they touch it."""
FORMATS: Final = (FORMAT_VERSION, SEVERAL_STORES_FORMAT)
LOCK_NAME: Final = "node.lock"
IDENTITY_NAME: Final = "identity.json"
SNAPSHOTS_NAME: Final = "snapshots"
_WORKER_SNAPSHOTS: Final = re.compile(SNAPSHOTS_NAME + "-[0-9]{1,3}")
_TEMPORARY_PREFIXES: Final = (f".{IDENTITY_NAME}.", "identity.new")


class DataDirError(Exception):
    """The data directory cannot be used; the message names the next step."""


class DataDirInUseError(DataDirError):
    """Another process uses the data directory (exit code 8)."""


class DataDirForeignError(DataDirError):
    """The directory is another node's or cluster's, or is no data directory (exit code 8)."""


class DirectoryIdentity(Struct, frozen=True, forbid_unknown_fields=True):
    """Content of identity.json."""

    format: int
    cluster_id: UUID
    node_id: int


class DataDir:
    """A locked data directory. Create it with `DataDir.claim`."""

    def __init__(self, path: Path, lock: int, identity: DirectoryIdentity) -> None:
        self.path = path
        self.store = path / STORE_NAME
        self.snapshots = path / SNAPSHOTS_NAME
        self._lock: int | None = lock
        self._identity = identity
        self._pid = os.getpid()

    @classmethod
    def claim(cls, path: Path, cluster_id: UUID, node_id: int) -> DataDir:
        """Lock the directory for this process; initialise an empty or absent one.

        Old snapshot files are removed at once, because they may have filled the disk.

        Raises:
            DataDirInUseError: another process has locked it.
            DataDirForeignError: it belongs to another node or cluster, or is something else.
            DataDirError: it cannot be read or written.

        """
        wanted = DirectoryIdentity(FORMAT_VERSION, cluster_id, node_id)
        try:
            path.mkdir(mode=0o700, parents=True, exist_ok=True)
            lock = _lock(path)
            try:
                if not _has_identity(path, wanted):
                    _write_identity(path, wanted)
                (path / SNAPSHOTS_NAME).mkdir(mode=0o700, exist_ok=True)
                for folder in snapshot_folders(path):
                    files = SnapshotDirectory(folder)
                    for name in files.names():
                        files.remove(name)
            except BaseException:
                os.close(lock)
                raise
        except OSError as error:
            raise _unusable(path, error) from error
        return cls(path, lock, wanted)

    def snapshots_of(self, worker: int) -> Path:
        """Return a worker's snapshot folder, creating it if needed; raises OSError."""
        folder = self.path / f"{SNAPSHOTS_NAME}-{worker}" if worker else self.snapshots
        folder.mkdir(mode=0o700, exist_ok=True)
        return folder

    def set_format(self, *, several_stores: bool) -> None:
        """Replace the format in identity.json durably; raises OSError."""
        version = SEVERAL_STORES_FORMAT if several_stores else FORMAT_VERSION
        _write_identity(self.path, msgspec.structs.replace(self._identity, format=version))

    def release(self) -> None:
        """Unlock the directory; does nothing the second time, or in a forked worker."""
        if self._lock is not None and os.getpid() == self._pid:
            fcntl.flock(self._lock, fcntl.LOCK_UN)  # a forked child may still share the descriptor
            os.close(self._lock)
            self._lock = None


def snapshot_folders(path: Path) -> list[Path]:
    """Return the snapshot folders of all workers that have run in data directory `path`."""
    try:
        further = [each for each in path.iterdir() if _WORKER_SNAPSHOTS.fullmatch(each.name)]
    except OSError:
        further = []
    return [path / SNAPSHOTS_NAME, *further]


def check_owner(path: Path, cluster_id: UUID, node_id: int) -> None:
    """Check the identity as `DataDir.claim` does, but change nothing; raises DataDirError."""
    try:
        _has_identity(path, DirectoryIdentity(FORMAT_VERSION, cluster_id, node_id))
    except FileNotFoundError:
        return
    except OSError as error:
        raise _unusable(path, error) from error


def _unusable(path: Path, error: OSError) -> DataDirError:
    return DataDirError(
        f"data directory {path} cannot be used ({error.strerror}): "
        "check path, permissions and space",
    )


def _write_identity(path: Path, identity: DirectoryIdentity) -> None:
    replace_file(path / IDENTITY_NAME, msgspec.json.encode(identity) + b"\n")


def _lock(path: Path) -> int:
    handle = os.open(path / LOCK_NAME, os.O_RDWR | os.O_CREAT, 0o600)
    try:
        fcntl.flock(handle, fcntl.LOCK_EX | fcntl.LOCK_NB)
    except BlockingIOError:
        holder = os.pread(handle, 20, 0).decode("ascii", "replace").strip() or "unknown"
        os.close(handle)
        raise DataDirInUseError(
            f"data directory {path} is in use by process {holder}: stop that node first, "
            "which may run in another container, or correct data_dir",
        ) from None
    # Overwrite first and truncate afterwards: that needs no new block on a full disk.
    os.ftruncate(handle, os.pwrite(handle, f"{os.getpid()}\n".encode(), 0))
    return handle


def _has_identity(path: Path, wanted: DirectoryIdentity) -> bool:
    """Return False for an empty directory; raises DataDirForeignError, OSError."""
    file = path / IDENTITY_NAME
    try:
        data = file.read_bytes()
    except FileNotFoundError:
        others = [entry.name for entry in path.iterdir() if entry.name != LOCK_NAME]
        others = [name for name in others if not name.startswith(_TEMPORARY_PREFIXES)]
        if others:
            raise DataDirForeignError(
                f"data directory {path} has no {IDENTITY_NAME} but contains {min(others)!r}: "
                "give the node an empty directory, or its own",
            ) from None
        return False
    try:
        found = msgspec.json.decode(data, type=DirectoryIdentity)
    except msgspec.DecodeError as error:
        raise DataDirForeignError(
            f"{file} is damaged or was written by another program ({printable(str(error))}): "
            "check data_dir and which disk is mounted there. If both are right, "
            f"keep the directory for inspection and {replace_node(wanted.node_id)}",
        ) from error
    if found.format not in FORMATS:
        raise DataDirForeignError(
            f"data directory {path} has format {found.format}, this program reads "
            f"up to {max(FORMATS)}: run the version that wrote it",
        )
    if (found.cluster_id, found.node_id) != (wanted.cluster_id, wanted.node_id):
        raise DataDirForeignError(
            f"data directory {path} belongs to node {found.node_id} of vault "
            f"{found.cluster_id}, not to node {wanted.node_id} of {wanted.cluster_id}: "
            "do not delete it, but attach this node's own disk, or correct data_dir or node_id",
        )
    return True
