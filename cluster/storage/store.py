"""The store of a node: an LMDB environment with a MAC on every value (I4, I9).

- A batch is written completely or not at all. It survives a power failure once `commit` returns;
  fsync cannot be switched off.
- A read returns what was written, or raises.
- Only the disk thread (`cluster.storage.disk_thread`) calls `commit`. `get` and `items` belong to
  the thread that opened the store. Any thread may use `reading`.
"""

from __future__ import annotations

import contextlib
import fcntl
import os
import threading
from typing import TYPE_CHECKING, Final

import lmdb

from cluster.levels import FIRST_LEVEL
from cluster.ports import TABLES, Batch, Table
from cluster.storage.disk_space import Space
from cluster.storage.durable_file import sync_directory
from cluster.storage.format import (
    DATA_FILE,
    FORMAT_KEY,
    REPLACE_NODE,
    STORE_TABLE,
    TXN_KEY,
    CommitFailedError,
    Macs,
    StoreDamagedError,
    StoreError,
    StoreInUseError,
    TableSum,
    check_format,
    check_txn,
    format_row,
    read_sums,
    sum_key,
    txn_row,
)
from cluster.storage.scan import scan
from cluster.types import check

if TYPE_CHECKING:
    from collections.abc import Iterator
    from pathlib import Path

DEFAULT_MAP_BYTES: Final = 64 << 30
"""The file is sparse: an unused map costs 48 KiB of memory. Growing it would kill live readers."""
MIN_MAP_BYTES: Final = 1 << 20
MAX_SPARE_TRANSACTIONS: Final = 8


class _View:
    """Checked reads in one read transaction."""

    __slots__ = ("_dbs", "_macs", "_txn")

    def __init__(
        self, txn: lmdb.Transaction[bytes], dbs: dict[str, lmdb._Database], macs: Macs
    ) -> None:
        self._txn = txn
        self._dbs = dbs
        self._macs = macs

    def get(self, table: Table, key: bytes) -> bytes | None:
        """Return the value without its MAC, or None."""
        try:
            stored = self._txn.get(key, db=self._dbs[table])
        except lmdb.Error as error:
            raise _unreadable(table, error) from error
        return None if stored is None else self._macs.open(table, key, stored)

    def items(self, table: Table, lo: bytes, hi: bytes) -> Iterator[tuple[bytes, bytes]]:
        """Yield (key, value) with lo ≤ key < hi, ascending."""
        try:
            with self._txn.cursor(self._dbs[table]) as cursor:
                if not cursor.set_range(lo):
                    return
                for key, stored in cursor.iternext(keys=True, values=True):
                    if key >= hi:
                        return
                    yield key, self._macs.open(table, key, stored)
        except lmdb.Error as error:
            raise _unreadable(table, error) from error


class LmdbStore:
    """`cluster.ports.Store`. Create it with `LmdbStore.open`."""

    def __init__(
        self,
        path: Path,
        env: lmdb.Environment,
        macs: Macs,
        dbs: dict[str, lmdb._Database],
        sums: dict[Table, TableSum],
        lock: int,
    ) -> None:
        self._path = path
        self._env = env
        self._macs = macs
        self._dbs = dbs
        self._sums = sums
        self._lock = lock
        with env.begin() as txn:
            self._level = check_format(macs, txn.get(FORMAT_KEY, db=dbs[STORE_TABLE]), str(path))
        self._reader_thread = threading.get_ident()
        self._closed = False
        self._failed = False
        self._commits = 0
        # `get` reuses one read transaction until the next commit.
        self._read_txn: lmdb.Transaction[bytes] | None = None
        self._view: _View | None = None
        self._view_commits = 0

    @classmethod
    def open(cls, path: Path, state_key: bytes, *, map_bytes: int = DEFAULT_MAP_BYTES) -> LmdbStore:
        """Open the store in directory `path`, or create an empty one there.

        An existing store is first checked completely (about 100,000 rows a second).

        Raises:
            StoreInUseError: another process has opened it.
            StoreForeignError: other data, or a newer format.
            StoreWrongKeyError: written with another state key.
            StoreDamagedError: bytes, rows or pages are not those that were written.
            StoreError: the directory cannot be used.

        """
        macs = Macs(state_key)
        if map_bytes < MIN_MAP_BYTES:
            raise StoreError(f"store {path}: map_bytes {map_bytes} is under {MIN_MAP_BYTES}")
        with contextlib.ExitStack() as undo:
            lock = _lock_directory(path)
            undo.callback(os.close, lock)
            if _is_absent(path):
                _create(path, macs, map_bytes)
            else:
                scan(path, state_key)
            env = _environment(path, map_bytes)
            undo.callback(env.close)
            try:
                dbs = {name: env.open_db(name.encode()) for name in (*TABLES, STORE_TABLE)}
                with env.begin() as txn:
                    check_txn(macs, txn.get(TXN_KEY, db=dbs[STORE_TABLE]), txn.id())
                    sums = read_sums(macs, lambda key: txn.get(key, db=dbs[STORE_TABLE]), str(path))
                store = cls(path, env, macs, dbs, sums, lock)
            except lmdb.Error as error:
                raise _unreadable("store", error) from error
            undo.pop_all()
        return store

    def get(self, table: Table, key: bytes) -> bytes | None:
        """Return the durable value under `key`, or None. Only for the thread that opened the store.

        Raises:
            StoreDamagedError: it is not the value that was written.

        """
        return self._latest_view().get(table, key)

    def items(self, table: Table, lo: bytes, hi: bytes) -> Iterator[tuple[bytes, bytes]]:
        """Yield (key, value) with lo ≤ key < hi, ascending, from one consistent state.

        Raises:
            StoreDamagedError: a value is not the one that was written.

        """
        with self.reading() as view:
            yield from view.items(table, lo, hi)

    @contextlib.contextmanager
    def reading(self) -> Iterator[_View]:
        """Read one consistent state, on any thread.

        LMDB cannot reuse freed pages meanwhile, so do not keep it open for minutes.
        """
        with self._env.begin() as txn:
            self._check_txn(txn)
            yield _View(txn, self._dbs, self._macs)

    def release(self) -> None:
        """End the read transaction of `get`, so that LMDB can reuse pages; call after a commit."""
        if self._read_txn is not None:
            self._read_txn.abort()
            self._read_txn = self._view = None

    def commit(self, batch: Batch) -> None:
        """Write the batch in one transaction; it is durable when this returns.

        Always call it on the same thread. After an error, every further commit fails.

        Raises:
            CommitFailedError: the batch may or may not be on disk; the process must end.

        """
        if self._failed:
            raise CommitFailedError(
                f"store {self._path}: an earlier batch failed: restart the node"
            )
        try:
            with self._env.begin(write=True) as txn:
                self._apply(txn, batch)
        except BaseException as error:
            self._failed = True
            if isinstance(error, lmdb.Error | OSError | StoreError):
                raise CommitFailedError(
                    f"store {self._path}: a batch of {len(batch)} writes failed "
                    f"({str(error)[:200]}): free space on the disk or check it, "
                    "then start the node again",
                ) from error
            raise
        self._commits += 1

    @property
    def level(self) -> int:
        """The level in the format row."""
        return self._level

    def space(self) -> Space:
        """Return the used and free space of the map and the disk."""
        try:
            return self._space()
        except (OSError, lmdb.Error) as error:
            raise StoreError(
                f"store: cannot read the free space ({error}): check the disk"
            ) from error

    def _space(self) -> Space:
        info, page = self._env.info(), self._env.stat()["psize"]
        pages = 0
        with self._env.begin() as txn:
            for db in self._dbs.values():
                stat = txn.stat(db)
                pages += stat["branch_pages"] + stat["leaf_pages"] + stat["overflow_pages"]
        disk = os.fstatvfs(self._lock)  # still the right disk if another one is mounted at the path
        return Space(
            map_used=pages * page,
            map_total=info["map_size"],
            disk_free=disk.f_bavail * disk.f_frsize,
            disk_total=disk.f_blocks * disk.f_frsize,
        )

    def close(self) -> None:
        """Close the environment and release the lock; does nothing the second time."""
        if not self._closed:
            self._closed = True
            self.release()
            self._env.close()
            fcntl.flock(self._lock, fcntl.LOCK_UN)  # a forked child may still share the descriptor
            os.close(self._lock)

    def _latest_view(self) -> _View:
        check(
            threading.get_ident() == self._reader_thread,
            "Store.get was called from another thread: use reading() there",
        )
        if self._view_commits != self._commits:
            self.release()
        if self._view is None:
            # Read the counter first: a commit that ends after it makes the next call start over.
            self._view_commits = self._commits
            self._read_txn = self._env.begin()
            self._check_txn(self._read_txn)
            self._view = _View(self._read_txn, self._dbs, self._macs)
        return self._view

    def _check_txn(self, txn: lmdb.Transaction[bytes]) -> None:
        try:
            stored = txn.get(TXN_KEY, db=self._dbs[STORE_TABLE])
        except lmdb.Error as error:
            raise _unreadable(STORE_TABLE, error) from error
        check_txn(self._macs, stored, txn.id())

    def _apply(self, txn: lmdb.Transaction[bytes], batch: Batch) -> None:
        dbs, sums, seal = self._dbs, self._sums, self._macs.seal
        touched: set[Table] = set()
        for kind, table, key, value in batch.ops:
            db, kept = dbs[table], sums[table]
            touched.add(table)
            if kind == "put":
                stored = seal(table, key, value)
                old = txn.replace(key, stored, db=db)
                kept.add(stored)
            elif kind == "delete":
                old = txn.pop(key, db=db)
            else:
                old = None
                _delete_range(txn, db, kept, key, value)
            if old is not None:
                kept.remove(old)
        for table in touched:
            key, value = sum_key(table), sums[table].encode()
            txn.put(key, seal(STORE_TABLE, key, value), db=dbs[STORE_TABLE])
        rises = batch.level > self._level
        if rises:
            row = seal(STORE_TABLE, FORMAT_KEY, format_row(batch.level))
            txn.put(FORMAT_KEY, row, db=dbs[STORE_TABLE])
            self._level = batch.level
        if touched or rises:
            row = seal(STORE_TABLE, TXN_KEY, txn_row(txn.id(), sums))
            txn.put(TXN_KEY, row, db=dbs[STORE_TABLE])


def _delete_range(
    txn: lmdb.Transaction[bytes],
    db: lmdb._Database,
    kept: TableSum,
    lo: bytes,
    hi: bytes,
) -> None:
    """Delete every key with lo ≤ key < hi."""
    with txn.cursor(db) as cursor:
        present = cursor.set_range(lo)
        while present and cursor.key() < hi:
            kept.remove(cursor.value())
            # A delete moves the cursor to the next key.
            cursor.delete()
            present = bool(cursor.key())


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


def _create(path: Path, macs: Macs, map_bytes: int) -> None:
    """Create the store in a subdirectory and move it, so that a partial one is never used."""
    making = path / "making"
    try:
        making.mkdir(mode=0o700, exist_ok=True)
        for left in making.iterdir():
            left.unlink()
        env = _environment(making, map_bytes)
        try:
            dbs = {name: env.open_db(name.encode()) for name in (*TABLES, STORE_TABLE)}
            with env.begin(write=True) as txn:
                sums = {table: TableSum() for table in TABLES}
                rows = {FORMAT_KEY: format_row(FIRST_LEVEL), TXN_KEY: txn_row(txn.id(), sums)}
                rows |= {sum_key(table): kept.encode() for table, kept in sums.items()}
                for key, value in rows.items():
                    txn.put(key, macs.seal(STORE_TABLE, key, value), db=dbs[STORE_TABLE])
        finally:
            env.close()
        (making / DATA_FILE).rename(path / DATA_FILE)
        for left in making.iterdir():
            left.unlink()
        making.rmdir()
        sync_directory(path)
        sync_directory(path.parent)
    except (OSError, lmdb.Error) as error:
        raise StoreError(
            f"store {path} cannot be created ({str(error)[:200]}): check space and permissions",
        ) from error


def _environment(path: Path, map_bytes: int) -> lmdb.Environment:
    try:
        return lmdb.open(
            str(path),
            map_size=map_bytes,
            mode=0o600,
            max_dbs=len(TABLES) + 1,
            max_spare_txns=MAX_SPARE_TRANSACTIONS,
        )
    except (lmdb.Error, OSError) as error:
        raise StoreError(
            f"store {path} cannot be opened ({str(error)[:200]}): check space and permissions",
        ) from error


def _unreadable(table: str, error: lmdb.Error) -> StoreDamagedError:
    return StoreDamagedError(
        f"table {table!r} cannot be read ({str(error)[:200]}): {REPLACE_NODE}",
    )
