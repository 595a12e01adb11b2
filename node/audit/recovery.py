"""Opens a node's trail at the start, also if its file is missing, damaged or an old copy.

The store has a copy of the trail's head, and the HSM protects the store against rollback. The chain
continues from that head, so that lost lines show as missing instead of being numbered again.
"""

from __future__ import annotations

import time
from typing import TYPE_CHECKING

import msgspec

from cluster.state_machine.outbox import Gap
from node.audit.database import DIRECTORY_NAME, Database, State, TrailDamagedError
from node.audit.lines import Line, lines_of

if TYPE_CHECKING:
    from pathlib import Path

    from cluster.membership.config import ClusterConfig


def open_database(
    data_dir: Path, stored_head: bytes | None, config: ClusterConfig, key: bytes
) -> Database:
    """Open or create the trail, and record any loss. Raises TrailError."""
    directory = data_dir / DIRECTORY_NAME
    life, node = str(config.life_id), config.node_id
    head = msgspec.json.decode(stored_head, type=State) if stored_head else State()
    try:
        database = Database(directory, life, node, key)
        if database.state.seq >= head.seq:
            return database
        reason = "the file was an old copy" if database.state.seq else "the file was missing"
    except TrailDamagedError:
        kept = directory.rename(data_dir / f"{DIRECTORY_NAME}.damaged-{time.time_ns()}")
        database = Database(directory, life, node, key)
        reason = f"the file was damaged and is kept in {kept.name}"
    found = database.state
    lines = [Line(kind="trail-lost", details={"after": found.seq, "reason": reason})]
    for shard, (index, position) in head.positions.items():
        last_index, _ = found.positions.get(shard, (1, 0))
        lines += lines_of(Gap(shard, index, position, last_index - 1), config.epoch)
    database.resume_after(head, lines)
    database.loss = f"the audit trail lacks lines {found.seq + 1} to {head.seq}: {reason}"
    return database
