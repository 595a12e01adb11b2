"""Reads the stores of levels 1 to 4, so that a start can convert them (workers.md, Conversion).

Such a store keys its ledger rows by record id alone. No other module knows that layout: this one
shows the store as if it were converted, and `node.startup.move` replaces it by a copy of that view.
"""

from __future__ import annotations

from typing import TYPE_CHECKING

from cluster.schema import META_IDENTITY, META_SHARDED_LEDGER, decode_identity
from cluster.storage.format import DATA_FILE
from cluster.storage.store import LmdbStore
from quorumvault_engines._engines import StoreDamage, StoreFile

if TYPE_CHECKING:
    from collections.abc import Iterator
    from pathlib import Path

    from cluster.ports import Table
    from quorumvault_engines._engines import Tally


def needs_conversion(path: Path) -> bool:
    """Whether a store has the old layout. This reads two rows and verifies nothing.

    The result is False for a store that is new, absent or cannot be read.
    """
    try:
        file = StoreFile(path / DATA_FILE)
        in_use = file.look_up("meta", META_IDENTITY) is not None
        return in_use and file.look_up("meta", META_SHARDED_LEDGER) is None
    except (StoreDamage, OSError):
        return False


class UnconvertedStore(LmdbStore):
    """A store that needs conversion, as `boot` and `regroup` read it. Never run a node on it."""

    def get(self, table: Table, key: bytes) -> bytes | None:
        """Return a value, and pretend that the row exists which marks a store as converted."""
        return b"" if (table, key) == ("meta", META_SHARDED_LEDGER) else super().get(table, key)

    def take_tally(self, table: Table, prefix: bytes) -> Tally | None:
        """Return the precomputed totals of a table's rows, or None for the ledger.

        The old layout has no totals of the ledger for each shard, so `boot` must count its rows.
        """
        return None if table == "ledger" else super().take_tally(table, prefix)

    def packed(
        self, table: Table, prefix: bytes, shard: int = 0, shards: int = 1
    ) -> Iterator[bytes]:
        """Pick the ledger rows of the shard that `prefix` names out of the whole ledger."""
        if table == "ledger":
            shards = decode_identity(self.get("meta", META_IDENTITY) or b"").shards
            prefix, shard = b"", int.from_bytes(prefix[:2], "big")
        return super().packed(table, prefix, shard, shards)
