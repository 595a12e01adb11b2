"""Computes how large the stores of a restore become, and refuses one that cannot fit.

It needs only the sizes in the backups' manifests, so it runs before anything is written.
"""

from __future__ import annotations

import math
from typing import TYPE_CHECKING, Final

from cluster.state_machine.restore import filling_bytes
from cluster.storage.data_dir import DataDirError
from cluster.storage.disk_space import SHORT_SHARE
from cluster.workers import worker_of
from node.monitoring.capacity import WARNING_SHARE
from node.startup.move import lacking_space

if TYPE_CHECKING:
    from collections.abc import Iterable
    from pathlib import Path

    from cluster.vault_backup.shard_file import ShardFile
    from node.config.node_toml import NodeConfig
    from quorumvault_admin.restore.restore_set import RestoreSet

EMPTY_BYTES: Final = 44
"""The minimum size of a record in a backup."""
KEY_BYTES: Final = 400
"""The minimum number of bytes that a registration adds to a record in a backup."""
ROW_BYTES: Final = 42
"""How much larger a record is in a store than in a backup. The store adds the shard number, a MAC
and LMDB's header, and the era and the version are larger."""
LEDGER_BYTES: Final = 81
LEDGER_KEY_BYTES: Final = 114
"""The size of a ledger row in a store, and the bytes that a registration adds to that row. Neither
includes attempts."""
PAGE_BYTES: Final = 4096
MARGIN: Final = 1.1
"""The factor that allows for LMDB's branch pages and freed pages, and for records of unequal
size."""


def stored_bytes(file: ShardFile, limit: int) -> int:
    """Estimate the bytes that a restored shard takes in a store, erring on the high side."""
    key_bytes, filling = max(0, file.size - file.records * EMPTY_BYTES), filling_bytes(limit)
    keys = max(1, min(file.records, key_bytes // KEY_BYTES))
    pages = 0.0
    for empty, added in (
        (EMPTY_BYTES + ROW_BYTES, key_bytes // keys + filling),
        (LEDGER_BYTES, LEDGER_KEY_BYTES + filling),
    ):
        # A row is never split: a page holds a whole number of them, or a row takes whole pages.
        row = empty + added
        pages += keys * math.ceil(row / PAGE_BYTES) / max(1, PAGE_BYTES // row)
        pages += (file.records - keys) * empty / PAGE_BYTES
    return int(MARGIN * pages * PAGE_BYTES)


def check_room(node: NodeConfig, backups: RestoreSet, replaced: Iterable[Path] = ()) -> list[str]:
    """Refuse a restore that does not fit on the disk, or in LMDB's map (`store.map_bytes`).

    Return a warning if the restore fits, but leaves little room in the map.

    The space of the files in `replaced` counts as free.

    Raises:
        DataDirError, OSError.

    """
    cluster, parts = backups.cluster, [0] * node.workers
    for shard, source in enumerate(backups.sources):
        file = source.summary.shards[shard]
        parts[worker_of(shard, node.workers, cluster.shards)] += stored_bytes(file, cluster.limit)
    # With less free space in its map, a node would start but accept nothing from clients.
    map_bytes = math.ceil(max(parts) / (1 - SHORT_SHARE))
    about_map = (
        f"with workers = {node.workers}, a restore needs store.map_bytes of {map_bytes} or more,"
        f" and it is {node.store.map_bytes}: raise it, or add workers"
    )
    if map_bytes > node.store.map_bytes:
        raise DataDirError(about_map)
    if lack := lacking_space(node, parts, replaced):
        raise DataDirError(f"a restore {lack}: free space, or set data_dir to a larger disk")
    return [about_map] if map_bytes > WARNING_SHARE * node.store.map_bytes else []
