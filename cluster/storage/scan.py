"""Checks a whole store in a child process before the node opens it (I9).

A damaged page header or a truncated file can kill the reader with SIGBUS or SIGSEGV. The child
checks every page in use (`cluster.storage.pages`), every row, and all sums. It reads the state key
from stdin and writes one line to stdout: `ok <level>`, or the kind of the error and its message.

Run as `python -m cluster.storage.scan PATH`.
"""

from __future__ import annotations

import resource
import signal
import subprocess
import sys
from pathlib import Path
from typing import Final

import lmdb

from cluster.ports import TABLES
from cluster.storage.format import (
    DATA_FILE,
    FORMAT_KEY,
    REPLACE_NODE,
    STATE_KEY_BYTES,
    STORE_TABLE,
    TXN_KEY,
    Macs,
    StoreDamagedError,
    StoreError,
    StoreForeignError,
    StoreWrongKeyError,
    TableSum,
    check_format,
    check_txn,
    read_sums,
)
from cluster.storage.pages import CheckedFile, check_pages, look_up

SCAN_TIMEOUT_S: Final = 1800
"""Enough for 100 GB on a slow disk; damage must not make a node hang."""

_KINDS: Final = {
    "damaged": StoreDamagedError,
    "foreign": StoreForeignError,
    "wrong-key": StoreWrongKeyError,
}


def scan(path: Path, state_key: bytes) -> int:
    """Check the store at `path` in a child process; return its level.

    Raises:
        StoreError: of the kind that the child found, or StoreDamagedError if it was killed.

    """
    command = [sys.executable, "-m", "cluster.storage.scan", str(path.resolve())]
    try:
        child = subprocess.run(
            command,
            input=state_key,
            capture_output=True,
            cwd=Path(__file__).resolve().parents[2],
            timeout=SCAN_TIMEOUT_S,
            check=False,
        )
    except subprocess.TimeoutExpired as error:
        raise StoreDamagedError(
            f"store {path}: reading all of it took over {SCAN_TIMEOUT_S} s: {REPLACE_NODE}",
        ) from error
    if child.returncode < 0:
        name = signal.Signals(-child.returncode).name
        raise StoreDamagedError(
            f"store {path}: reading it ends in {name}, its pages are damaged or the file is "
            f"truncated: {REPLACE_NODE}",
        )
    word, _, rest = child.stdout.decode(errors="replace").strip().partition(" ")
    if child.returncode == 0 and word == "ok":
        return int(rest)
    if word in _KINDS:
        raise _KINDS[word](rest)
    last = child.stderr.decode(errors="replace").strip().rpartition("\n")[2]
    raise StoreError(f"store {path} could not be scanned ({last[:200]}): check the installation")


def read_everything(path: Path, state_key: bytes) -> int:
    """Check every page in use, then every row of every table; return the level.

    Raises:
        StoreError: the first error found.

    """
    macs = Macs(state_key)
    try:
        checked = check_pages(path / DATA_FILE)
        # The caller has locked the store, so LMDB needs no lock file of its own.
        with lmdb.open(
            str(path), readonly=True, lock=False, create=False, max_dbs=len(TABLES) + 1
        ) as env:
            level = _read_tables(env, macs, path)
        _check_metas(path / DATA_FILE, checked, macs)
    except (lmdb.Error, OSError) as error:
        raise StoreDamagedError(
            f"store {path} cannot be read ({str(error)[:200]}): {REPLACE_NODE}",
        ) from error
    return level


def _check_metas(file: Path, checked: CheckedFile, macs: Macs) -> None:
    """Check that each meta page leads to the tree of its own transaction.

    LMDB uses the meta page with the higher number. A flipped bit in that number could bring back
    the previous batch.
    """
    store = STORE_TABLE.encode()
    check_txn(macs, look_up(file, checked.newest, store, TXN_KEY), checked.newest.txn)
    older = look_up(file, checked.older, store, TXN_KEY)
    if older is not None or look_up(file, checked.older, store, FORMAT_KEY) is not None:
        check_txn(macs, older, checked.older.txn)


def _read_tables(env: lmdb.Environment, macs: Macs, path: Path) -> int:
    own = _open_table(env, STORE_TABLE)
    tables = {table: _open_table(env, table) for table in TABLES}
    with env.begin() as txn:
        sums = read_sums(macs, lambda key: None if own is None else txn.get(key, db=own), str(path))
        for table, db in tables.items():
            if db is None:
                raise StoreDamagedError(f"store {path}: table {table!r} is missing: {REPLACE_NODE}")
            found, wanted = TableSum(), sums[table]
            with txn.cursor(db) as cursor:
                for key, value in cursor.iternext(keys=True, values=True):
                    macs.open(table, key, value)
                    found.add(value)
            if found != wanted:
                raise StoreDamagedError(
                    f"store {path}: table {table!r} has {found.rows} rows where {wanted.rows} were "
                    f"written, or other ones: {REPLACE_NODE}",
                )
        return check_format(macs, txn.get(FORMAT_KEY, db=own), str(path))


def _open_table(env: lmdb.Environment, table: str) -> lmdb._Database | None:
    try:
        return env.open_db(table.encode(), create=False)
    except (lmdb.NotFoundError, lmdb.ReadonlyError):
        return None


def main() -> int:
    """Run the child process."""
    resource.setrlimit(resource.RLIMIT_CORE, (0, 0))  # the state key is in this memory (I11)
    state_key = sys.stdin.buffer.read(STATE_KEY_BYTES)
    try:
        level = read_everything(Path(sys.argv[1]), state_key)
    except StoreError as error:
        kinds = [word for word, kind in _KINDS.items() if isinstance(error, kind)]
        sys.stdout.write(f"{kinds[0] if kinds else 'error'} {error}\n")
        return 1
    sys.stdout.write(f"ok {level}\n")
    return 0


if __name__ == "__main__":
    sys.exit(main())
