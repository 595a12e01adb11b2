"""Checks a whole store before LMDB opens it (I9): every page in use, every MAC, and all sums.

The crate does it in one pass (`quorumvault_engines/src/store/scan.rs`). The same pass counts the
records and ledger rows, so that `cluster.raft.boot` need not read them again.
"""

from __future__ import annotations

from typing import TYPE_CHECKING, NamedTuple

import msgspec

from cluster.schema import META_IDENTITY, decode_identity
from cluster.storage.format import (
    DATA_FILE,
    FORMAT_KEY,
    STORE_TABLE,
    Macs,
    StoreError,
    check_format,
    damaged,
)
from quorumvault_engines._engines import StoreDamage, StoreFile

if TYPE_CHECKING:
    from pathlib import Path

    from quorumvault_engines._engines import Tally


class Scanned(NamedTuple):
    """The result of a scan: the store's format level, and the counts for `Store.take_tally`."""

    level: int
    tallies: dict[tuple[str, bytes], Tally | None]


def scan(path: Path, state_key: bytes, workers: int = 1) -> Scanned:
    """Check the store in directory `path`, which no process may write to.

    The `workers` of a node scan at the same time, and share its cores and its limit on threads.

    Raises:
        StoreForeignError, StoreWrongKeyError: see `check_format`.
        StoreDamagedError: bytes, rows or pages are not those that were written.
        StoreError: the system refused to read the file, which may be intact.

    """
    macs = Macs(state_key)
    try:
        file = StoreFile(path / DATA_FILE)
        stored = file.look_up(STORE_TABLE, FORMAT_KEY)
        if stored is None:
            file.check_branches()  # if damage hides the row, do not call the store foreign
        level = check_format(macs, stored, str(path))
        return Scanned(level, file.check(state_key, _shards_and_limit(file, macs), workers))
    except StoreDamage as error:
        raise damaged(path, error) from error
    except OSError as error:
        raise StoreError(
            f"store {path} cannot be read ({error}): check its permissions, the process's limits "
            "on memory and open files, and the kernel's log for disk errors"
        ) from error


def _shards_and_limit(file: StoreFile, macs: Macs) -> tuple[int, int] | None:
    """Return the number of shards and the guess limit from the store's identity row, or None.

    None is safe, because `boot` refuses a store that has records but no valid identity.
    """
    stored = file.look_up("meta", META_IDENTITY)
    if stored is None:
        return None
    try:
        identity = decode_identity(macs.open("meta", META_IDENTITY, stored))
    except msgspec.DecodeError:
        return None
    rules = identity.shards, identity.limit
    return rules if min(rules) > 0 else None
