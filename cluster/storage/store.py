"""The store of a node: an LMDB environment with a MAC on every value (I4, I9).

- A batch is written completely or not at all. It survives a power failure once `commit` returns;
  fsync cannot be switched off.
- A read returns what was written, or raises. Reads, commits and `space` also raise once an older
  copy is written over the open files.
- One thread commits: in a node, the disk thread (`cluster.storage.disk_thread`).
- `get` and `items` keep the interpreter lock, which is cheapest for the event loop. Other threads
  use `reading`, so that they do not stop the loop while they wait for the disk.

The work for each row is done in the crate (`quorumvault_engines/src/store.rs`).
"""

from __future__ import annotations

import contextlib
import fcntl
import os
import resource
from typing import TYPE_CHECKING, Final

from cluster.levels import FIRST_LEVEL
from cluster.storage.disk_space import Space
from cluster.storage.format import (
    DATA_FILE,
    FORMAT_KEY,
    LOCK_BYTES,
    LOCK_FILE,
    STORE_TABLE,
    CommitFailedError,
    StoreError,
    StoreInUseError,
    check_state_key,
    damaged,
    format_row,
)
from cluster.storage.open_file import OpenFile
from cluster.storage.scan import Scanned, scan
from quorumvault_engines._engines import StoreDamage, StoreEnv
from quorumvault_engines.durable_file import sync_directory

if TYPE_CHECKING:
    from collections.abc import Iterator, Sequence
    from pathlib import Path

    from cluster.ports import Batch, Table
    from quorumvault_engines._engines import CommitQueue, StoreOp, StoreView, Tally

DEFAULT_MAP_BYTES: Final = 64 << 30
"""The size of LMDB's memory map. It is large from the start, because growing it would break open
readers. The file is sparse, and an unused map costs only 48 KiB of memory."""
MIN_MAP_BYTES: Final = 1 << 20
FIRST_ITEMS: Final = 4
MAX_ITEMS: Final = 1024
"""The most rows that `items` reads ahead. It starts with fewer, because many callers stop after the
first row."""


class _View:
    """Checked reads in one read transaction."""

    __slots__ = ("_path", "_view")

    def __init__(self, view: StoreView, path: Path) -> None:
        self._view = view
        self._path = path

    def get(self, table: Table, key: bytes) -> bytes | None:
        """Return the value under `key` without its MAC, or None."""
        try:
            return self._view.get(table, key)
        except (StoreDamage, OSError) as error:
            raise _unreadable(self._path, error) from error

    def items(self, table: Table, lo: bytes, hi: bytes) -> Iterator[tuple[bytes, bytes]]:
        """Yield the (key, value) pairs with lo ≤ key < hi, in ascending order."""
        rest: bytes | None = lo
        most = FIRST_ITEMS
        while rest is not None:
            try:
                rows, rest = self._view.items(table, rest, hi, most)
            except (StoreDamage, OSError) as error:
                raise _unreadable(self._path, error) from error
            yield from rows
            most = min(4 * most, MAX_ITEMS)

    def packed(
        self, table: Table, prefix: bytes, shard: int = 0, shards: int = 1
    ) -> Iterator[bytes]:
        """Yield the shard's rows whose key is `prefix` and a record id, in packed chunks."""
        rest: bytes | None = prefix
        while rest is not None:
            try:
                chunk, rest = self._view.packed(table, prefix, rest, shard, shards)
            except (StoreDamage, OSError) as error:
                raise _unreadable(self._path, error) from error
            if chunk:
                yield chunk


class LmdbStore:
    """A node's durable store in LMDB. Create it with `LmdbStore.open`.

    Every read raises StoreDamagedError for a value that is not the one that was written.
    """

    def __init__(self, file: OpenFile, env: StoreEnv, lock: int, scanned: Scanned) -> None:
        self._path = file.path.parent
        self.file = file
        self._env = env
        self._lock = lock
        self._level, self._tallies = scanned
        self._views: set[StoreView] = set()
        self._closed = False
        self._failed = False
        self._writes = 0
        """The number of writes in the latest batch, for error messages."""

    @classmethod
    def open(
        cls, path: Path, state_key: bytes, *, map_bytes: int = DEFAULT_MAP_BYTES, workers: int = 1
    ) -> LmdbStore:
        """Check the whole store in directory `path` and open it, or create an empty one there.

        Raises:
            StoreInUseError: another process has opened it.
            StoreForeignError: other data, or a newer format.
            StoreWrongKeyError: written with another state key.
            StoreDamagedError: bytes, rows or pages are not those that were written.
            StoreError: the directory cannot be used.

        """
        check_state_key(state_key)
        if map_bytes < MIN_MAP_BYTES:
            raise StoreError(f"store {path}: map_bytes {map_bytes} is under {MIN_MAP_BYTES}")
        with contextlib.ExitStack() as undo:
            lock = _lock_directory(path)
            undo.callback(os.close, lock)
            if _is_absent(path):
                _create(path, state_key, map_bytes)
            file = _data_file(path)
            scanned = scan(path, state_key, workers)
            env = _environment(path, state_key, map_bytes)
            undo.pop_all()
        return cls(file, env, lock, scanned)

    def take_tally(self, table: Table, prefix: bytes) -> Tally | None:
        """Return the counts and hash of the rows under `prefix`, as computed on opening the store.

        The result is None once a batch was written, on a second call, or if a row is not valid.
        """
        return self._tallies.pop((table, prefix), None)

    def get(self, table: Table, key: bytes) -> bytes | None:
        """Return the durable value under `key`, or None."""
        try:
            return self._env.get(table, key)
        except (StoreDamage, OSError) as error:
            raise _unreadable(self._path, error) from error

    def items(self, table: Table, lo: bytes, hi: bytes) -> Iterator[tuple[bytes, bytes]]:
        """Yield the (key, value) pairs with lo ≤ key < hi in order, from one consistent state."""
        with self.reading(release_gil=False) as view:
            yield from view.items(table, lo, hi)

    def packed(
        self, table: Table, prefix: bytes, shard: int = 0, shards: int = 1
    ) -> Iterator[bytes]:
        """Yield the shard's rows under `prefix` in packed chunks, from one consistent state."""
        with self.reading() as view:
            yield from view.packed(table, prefix, shard, shards)

    @contextlib.contextmanager
    def reading(self, *, release_gil: bool = True) -> Iterator[_View]:
        """Read one consistent state, on any thread.

        LMDB cannot reuse freed pages meanwhile, so do not keep it open for minutes.
        """
        try:
            view = self._env.view(release_gil=release_gil)
        except (StoreDamage, OSError) as error:
            raise _unreadable(self._path, error) from error
        self._views.add(view)
        try:
            yield _View(view, self._path)
        finally:
            view.close()
            self._views.discard(view)

    def commit(self, batch: Batch) -> None:
        """Write the batch in one transaction; it is durable when this returns.

        Raises:
            CommitFailedError: the batch may or may not be on disk; the process must end. Every
                further commit fails too.
            StoreDamagedError: the same, because the store is not as the last commit left it.

        """
        with self._committing():
            self._env.commit(self._ops(batch))

    def submit(self, batch: Batch, queue: CommitQueue) -> None:
        """Queue the batch for the thread that runs `serve`. The queue reports when it is done."""
        queue.submit(self._ops(batch))

    def serve(self, queue: CommitQueue) -> None:
        """Commit the batches of the queue until it ends; raises like `commit`."""
        with self._committing():
            queue.serve(self._env)

    def _ops(self, batch: Batch) -> Sequence[StoreOp]:
        self._tallies.clear()
        self._writes = len(batch)
        if batch.level <= self._level:
            return batch.ops
        self._level = batch.level
        return [*batch.ops, _put_format(batch.level)]

    @contextlib.contextmanager
    def _committing(self) -> Iterator[None]:
        if self._failed:
            raise CommitFailedError(
                f"store {self._path}: an earlier batch failed: restart the node"
            )
        try:
            yield
        except BaseException as error:
            self._failed = True
            if isinstance(error, StoreDamage):
                raise damaged(self._path, error) from error
            if isinstance(error, OSError):
                raise CommitFailedError(
                    f"store {self._path}: a batch of {self._writes} writes failed "
                    f"({str(error)[:200]}): free space on the disk or check it, "
                    "then start the node again",
                ) from error
            raise

    @property
    def level(self) -> int:
        """The format level that the store's format row states."""
        return self._level

    def space(self) -> Space:
        """Return the used and free space of the map and the disk; it raises like a read."""
        try:
            used, total = self._env.space()
        except (StoreDamage, OSError) as error:
            raise _unreadable(self._path, error) from error
        try:
            # Still the right disk if another one is mounted at the path.
            disk = os.fstatvfs(self._lock)
        except OSError as error:
            raise StoreError(
                f"store: cannot read the free space ({error}): check the disk"
            ) from error
        return Space(used, total, disk.f_bavail * disk.f_frsize, disk.f_blocks * disk.f_frsize)

    def close(self) -> None:
        """End all reads, close the store and unlock it; does nothing the second time."""
        if not self._closed:
            self._closed = True
            self._env.close()
            for view in self._views.copy():
                view.close()
            fcntl.flock(self._lock, fcntl.LOCK_UN)  # a forked child may still share the descriptor
            os.close(self._lock)


def _put_format(level: int) -> StoreOp:
    return "put", STORE_TABLE, FORMAT_KEY, format_row(level)


def _lock_directory(path: Path) -> int:
    """Lock the directory itself, until the returned descriptor is closed."""
    try:
        path.mkdir(mode=0o700, parents=True, exist_ok=True)
        handle = os.open(path, os.O_RDONLY | os.O_DIRECTORY)
    except OSError as error:
        raise StoreError(
            f"store directory {path} cannot be used ({error.strerror}): check path and permissions",
        ) from error
    try:
        fcntl.flock(handle, fcntl.LOCK_EX | fcntl.LOCK_NB)
    except OSError as error:
        os.close(handle)
        raise StoreInUseError(
            f"store {path} is open in another process: stop that node first",
        ) from error
    return handle


def _is_absent(path: Path) -> bool:
    """Whether no store was completely created here."""
    try:
        data = path / DATA_FILE
        if not data.exists():
            return True
        if data.stat().st_size > 0:
            return False
        data.unlink()
    except OSError as error:
        raise StoreError(
            f"store {path} cannot be read ({error.strerror}): check path and permissions",
        ) from error
    return True


def _create(path: Path, state_key: bytes, map_bytes: int) -> None:
    """Create the store in a subdirectory and move it, so that a partial one is never used."""
    making = path / "making"
    try:
        making.mkdir(mode=0o700, exist_ok=True)
        for left in making.iterdir():
            left.unlink()
        with contextlib.closing(_map(making, state_key, map_bytes, new=True)) as env:
            env.commit([_put_format(FIRST_LEVEL)])
        (making / DATA_FILE).rename(path / DATA_FILE)
        for left in making.iterdir():
            left.unlink()
        making.rmdir()
        sync_directory(path)
        sync_directory(path.parent)
    except OSError as error:
        raise _not_mapped(path, "created", error) from error


def _data_file(path: Path) -> OpenFile:
    try:
        return OpenFile(path / DATA_FILE)
    except OSError as error:
        raise StoreError(
            f"store {path} cannot be read ({error.strerror}): check path and permissions",
        ) from error


def _environment(path: Path, state_key: bytes, map_bytes: int) -> StoreEnv:
    try:
        return _map(path, state_key, map_bytes, new=False)
    except StoreDamage as error:
        raise damaged(path, error) from error
    except OSError as error:
        raise _not_mapped(path, "opened", error) from error


def _map(path: Path, state_key: bytes, map_bytes: int, *, new: bool) -> StoreEnv:
    # LMDB would map a sparse lock file, and writing to that on a full disk raises SIGBUS.
    lock = path / LOCK_FILE
    if not (lock.exists() and lock.stat().st_blocks):
        lock.touch(0o600)
        lock.write_bytes(bytes(LOCK_BYTES))
    return StoreEnv(path, state_key, map_bytes, new=new)


def _not_mapped(path: Path, verb: str, error: OSError) -> StoreError:
    step = "check space and permissions"
    if resource.getrlimit(resource.RLIMIT_AS)[0] != resource.RLIM_INFINITY:
        step += ", and that store.map_bytes is well below the limit on address space (ulimit -v)"
    return StoreError(f"store {path} cannot be {verb} ({str(error)[:200]}): {step}")


def _unreadable(path: Path, error: StoreDamage | OSError) -> StoreError:
    if isinstance(error, StoreDamage):
        return damaged(path, error)
    return StoreError(f"store {path} cannot be read ({error}): restart the node")
