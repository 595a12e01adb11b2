"""The format of a node's store, and the checks that detect damage (I9, I11).

LMDB detects neither a flipped bit nor a lost key. So every value is stored as `mac[16] ‖ value`,
with a MAC over table, key and value (crypto.md, Identifiers and blobs). Each table also has a
sum: the number of its rows, and the sum mod 2^128 of their MACs, written in the same transaction as
the rows. A changed, moved, lost or restored row breaks its MAC or the sum. A node checks both for
the whole store before it starts.

Every LMDB transaction also writes its number, and SHA-256 over the sums of all tables. This detects
a meta page that leads to the tree of another transaction, for example an older one, and a single
table that was restored together with its sum. `quorumvault_engines/src/store/format.rs` computes
all of these.
"""

from __future__ import annotations

import hmac
from typing import TYPE_CHECKING, Final

from cluster.levels import FIRST_LEVEL, HIGHEST_LEVEL, unknown_level
from cluster.next_step import replace_node
from cluster.ports import TABLES
from quorumvault_engines._engines import store_mac
from quorumvault_engines.encoding import u16

if TYPE_CHECKING:
    from pathlib import Path

FORMAT_OFFSET: Final = 2
"""The format of a store is its level plus this; formats 1 and 2 were never released."""
MAGIC: Final = b"quorumvault-store"
DATA_FILE: Final = "data.mdb"
LOCK_FILE: Final = "lock.mdb"
LOCK_BYTES: Final = 8192
"""LMDB defines these names, and this size of its lock file."""
MAC_BYTES: Final = 16
STATE_KEY_BYTES: Final = 32

STORE_TABLE: Final = "store"
"""The table with the format of the store and the sums of all tables."""
FORMAT_KEY: Final = b"format"
ALL_TABLES: Final = (*TABLES, STORE_TABLE)

REPLACE_NODE: Final = (
    "this node must not use it any more: check the disk, keep the directory for inspection, and "
    + replace_node()
)


class StoreError(Exception):
    """The store cannot be used; the message names the next step."""


class StoreInUseError(StoreError):
    """Another process has opened the store."""


class StoreForeignError(StoreError):
    """The directory holds no Quorumvault store, or one in a newer format."""


class StoreWrongKeyError(StoreError):
    """The store's MACs were made with the key of another node."""


class StoreDamagedError(StoreError):
    """Stored bytes are not those that were written."""


class CommitFailedError(StoreError):
    """A batch is not durable; the process must end."""


def damaged(path: Path, error: Exception | str) -> StoreDamagedError:
    """Return the error for damage that the Rust crate found, with the store's path and advice."""
    return StoreDamagedError(f"store {path}: {error}: {REPLACE_NODE}")


def check_state_key(state_key: bytes) -> None:
    """Raise StoreError for a key of the wrong length."""
    if len(state_key) != STATE_KEY_BYTES:
        raise StoreError(f"the state key has {len(state_key)} bytes, not {STATE_KEY_BYTES}")


class Macs:
    """Computes and checks the MACs of single values without an open store. It hides its key."""

    __slots__ = ("_state_key",)

    def __init__(self, state_key: bytes) -> None:
        check_state_key(state_key)
        self._state_key = state_key

    def mac(self, table: str, key: bytes, value: bytes) -> bytes:
        """Return a row's MAC: HMAC-SHA-256(K_state, enc("state", table, key, value))[:16]."""
        return store_mac(self._state_key, table, key, value)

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


def format_row(level: int) -> bytes:
    """Return the value that is stored under FORMAT_KEY: the magic bytes and the format version."""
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
            f"{place} is not a Quorumvault store: give the node its own data directory",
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
