"""The format of a node's store, and the checks that detect damage (I9, I11).

LMDB detects neither a flipped bit nor a lost key. So every value is stored as `mac[16] ‖ value`,
with a MAC over table, key and value (crypto.md, Identifiers and blobs). Each table also has a
sum: the number of its rows, and the sum mod 2^128 of their MACs, written in the same transaction as
the rows. A changed, moved, lost or restored row breaks its MAC or the sum. A node checks both for
the whole store before it starts.
"""

from __future__ import annotations

import hashlib
import hmac
from dataclasses import dataclass
from typing import TYPE_CHECKING, Final

from cluster.levels import FIRST_LEVEL, HIGHEST_LEVEL, unknown_level
from cluster.next_step import replace_node
from cluster.ports import TABLES, Table
from quorumvault_engines.encoding import enc, u16, u32, u64

if TYPE_CHECKING:
    from collections.abc import Callable, Mapping
    from pathlib import Path

FORMAT_OFFSET: Final = 2
"""The format of a store is its level plus this; formats 1 and 2 were never released."""
MAGIC: Final = b"quorumvault-store"
DATA_FILE: Final = "data.mdb"
"""LMDB defines this name."""
MAC_BYTES: Final = 16
SUM_MODULUS: Final = 1 << (8 * MAC_BYTES)
STATE_KEY_BYTES: Final = 32

STORE_TABLE: Final = "store"
"""The table with the format of the store and the sums of all tables."""
FORMAT_KEY: Final = b"format"
TXN_KEY: Final = b"txn"
"""Every LMDB transaction writes its number here (u64), and SHA-256 over the sums of all tables.
This detects a meta page that leads to the tree of another transaction, for example an older one,
and a single table that was restored together with its sum."""
TXN_NUMBER_BYTES: Final = 8
ALL_TABLES: Final = (*TABLES, STORE_TABLE)

REPLACE_NODE: Final = (
    "this node must not use it any more: check the disk, keep the directory for inspection, and "
    + replace_node()
)


class StoreError(Exception):
    """The store cannot be used; the message names the next step."""


class StoreInUseError(StoreError):
    """Another process has opened it."""


class StoreForeignError(StoreError):
    """No Quorumvault store, or one of a newer version."""


class StoreWrongKeyError(StoreError):
    """Its MACs were made with the key of another node."""


class StoreDamagedError(StoreError):
    """Stored bytes are not those that were written."""


class CommitFailedError(StoreError):
    """A batch is not durable; the process must end."""


def damaged(path: Path, error: Exception) -> StoreDamagedError:
    """Add place and next step to what the crate found."""
    return StoreDamagedError(f"store {path}: {error}: {REPLACE_NODE}")


def check_state_key(state_key: bytes) -> None:
    """Raise StoreError for a key of the wrong length."""
    if len(state_key) != STATE_KEY_BYTES:
        raise StoreError(f"the state key has {len(state_key)} bytes, not {STATE_KEY_BYTES}")


class Macs:
    """Adds and checks the MACs of stored values; never reveals K_state."""

    __slots__ = ("_keyed",)

    def __init__(self, state_key: bytes) -> None:
        check_state_key(state_key)
        self._keyed = {table: hmac.new(state_key, _prefix(table), "sha256") for table in ALL_TABLES}

    def mac(self, table: str, key: bytes, value: bytes) -> bytes:
        """HMAC-SHA-256(K_state, enc("state", table, key, value))[:16]."""
        # `hmac.digest` would set up the key again for every row.
        keyed = self._keyed[table].copy()
        keyed.update(b"".join((u32(len(key)), key, u32(len(value)), value)))
        return keyed.digest()[:MAC_BYTES]

    def seal(self, table: str, key: bytes, value: bytes) -> bytes:
        """Return the bytes to store for `value`."""
        return self.mac(table, key, value) + value

    def open(self, table: str, key: bytes, stored: bytes) -> bytes:
        """Return the value of stored bytes.

        Raises:
            StoreDamagedError: the MAC is not that of this table, key and value.

        """
        value = stored[MAC_BYTES:]
        if not hmac.compare_digest(self.mac(table, key, value), stored[:MAC_BYTES]):
            raise StoreDamagedError(
                f"the stored value of table {table!r}, key {key.hex()} is damaged "
                f"(its MAC is wrong): {REPLACE_NODE}",
            )
        return value


@dataclass(slots=True)
class TableSum:
    """The number of rows of a table, and the sum of their MACs."""

    rows: int = 0
    total: int = 0

    def add(self, stored: bytes) -> None:
        """Add a stored value."""
        self.rows += 1
        self.total = (self.total + int.from_bytes(stored[:MAC_BYTES], "big")) % SUM_MODULUS

    def remove(self, stored: bytes) -> None:
        """Subtract a stored value."""
        self.rows -= 1
        self.total = (self.total - int.from_bytes(stored[:MAC_BYTES], "big")) % SUM_MODULUS

    def encode(self) -> bytes:
        """24 bytes: u64 rows ‖ u128 total."""
        return u64(self.rows) + self.total.to_bytes(MAC_BYTES, "big")

    @classmethod
    def decode(cls, data: bytes) -> TableSum:
        """Undo `encode`; the caller has checked the MAC of `data`."""
        return cls(int.from_bytes(data[:8], "big"), int.from_bytes(data[8:], "big"))


def sum_key(table: Table) -> bytes:
    """The key of a table's sum in STORE_TABLE."""
    return b"sum/" + table.encode()


def format_row(level: int) -> bytes:
    """The value under FORMAT_KEY: magic and version."""
    return MAGIC + u16(level + FORMAT_OFFSET)


def check_format(macs: Macs, stored: bytes | None, place: str) -> int:
    """Check the row under FORMAT_KEY; return the level of the store.

    Raises:
        StoreForeignError: another magic, or a version that this program does not read.
        StoreWrongKeyError: its MAC was made with another key.

    """
    row = (stored or b"")[MAC_BYTES:]
    if stored is None or not row.startswith(MAGIC) or len(row) != len(format_row(FIRST_LEVEL)):
        raise StoreForeignError(
            f"{place} is no Quorumvault store: give the node its own data directory",
        )
    version = int.from_bytes(row[len(MAGIC) :], "big")
    level = version - FORMAT_OFFSET
    if level > HIGHEST_LEVEL:
        raise StoreForeignError(f"store {place} has format {version}: {unknown_level(level)}")
    if level < FIRST_LEVEL:
        raise StoreForeignError(
            f"store {place} has format {version}, which this program does not read: "
            "run the version that wrote it",
        )
    try:
        macs.open(STORE_TABLE, FORMAT_KEY, stored)
    except StoreDamagedError as error:
        raise StoreWrongKeyError(
            f"store {place} was written with another node's state key: "
            "use the directory and the HSM token of the same node",
        ) from error
    return level


def txn_row(txn: int, sums: Mapping[Table, TableSum]) -> bytes:
    """The value under TXN_KEY."""
    return u64(txn) + hashlib.sha256(b"".join(sums[t].encode() for t in TABLES)).digest()


def read_sums(
    macs: Macs, get: Callable[[bytes], bytes | None], place: str
) -> dict[Table, TableSum]:
    """Check format and sums in STORE_TABLE, which `get` reads; return the sums.

    Raises:
        StoreForeignError, StoreWrongKeyError: see `check_format`.
        StoreDamagedError: a sum is missing, damaged or of another transaction than the others.

    """
    check_format(macs, get(FORMAT_KEY), place)
    sums: dict[Table, TableSum] = {}
    for table in TABLES:
        stored = get(sum_key(table))
        if stored is None:
            raise StoreDamagedError(f"store {place}: table {table!r} has no sum: {REPLACE_NODE}")
        sums[table] = TableSum.decode(macs.open(STORE_TABLE, sum_key(table), stored))
    written = macs.open(STORE_TABLE, TXN_KEY, get(TXN_KEY) or b"")
    if written != txn_row(int.from_bytes(written[:TXN_NUMBER_BYTES], "big"), sums):
        raise StoreDamagedError(
            f"store {place}: the sums of its tables are not of one transaction: {REPLACE_NODE}"
        )
    return sums


def check_txn(macs: Macs, stored: bytes | None, txn: int) -> None:
    """Check that transaction `txn` wrote the tree to which its meta page points.

    Raises:
        StoreDamagedError: another transaction wrote it.

    """
    if stored is None:
        raise StoreDamagedError(f"transaction {txn} did not store its number: {REPLACE_NODE}")
    writer = int.from_bytes(macs.open(STORE_TABLE, TXN_KEY, stored)[:TXN_NUMBER_BYTES], "big")
    if writer != txn:
        raise StoreDamagedError(
            f"the store of transaction {txn} was written by transaction {writer}: {REPLACE_NODE}"
        )


def _prefix(table: str) -> bytes:
    """enc("state", table, key, value) up to the key: it is the same for all keys of a table."""
    empty = enc("state", table.encode(), b"", b"")
    return empty[: -2 * len(u32(0))]
