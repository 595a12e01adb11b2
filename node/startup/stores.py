"""Pairs the stores of a node's workers with their HSM stamps (I8, I9; workers.md, Layout).

A *stamp* is a value in the HSM by which a node detects an old copy of its disk. A node with one
worker has one stamp. With several workers, the node's stamp holds only their number, and each
worker has a stamp of its own.
"""

from __future__ import annotations

from typing import TYPE_CHECKING

from cluster.next_step import replace_node
from cluster.raft.boot import BootRefused, boot
from cluster.raft.hsm_stamp import stamped_workers
from cluster.schema import WHOLE_TABLE
from cluster.storage import layout
from cluster.storage.format import DATA_FILE
from cluster.storage.store import LmdbStore
from hsm import stamps
from hsm.errors import StampMissing

if TYPE_CHECKING:
    from collections.abc import Iterable
    from contextlib import ExitStack
    from pathlib import Path

    from cluster.membership.config import ClusterConfig
    from cluster.raft.boot import BootState
    from cluster.workers import WorkerSlot
    from hsm.token import OpenToken
    from node.config.node_toml import NodeConfig


def read_stamps(token: OpenToken) -> list[bytes]:
    """Read each worker's stamp from the HSM; raises BootRefused and HsmError.

    The node's own stamp says how many workers there are.
    """
    own = stamps.read(token)
    workers = stamped_workers(own)
    if workers == 1:
        return [own]
    try:
        return [stamps.read(token, stamps.label_of(index, workers)) for index in range(workers)]
    except StampMissing as error:
        raise BootRefused(
            f"token {token.label!r} has lost the stamp of one of {workers} workers: check that "
            f"this user may read all of the token; if so, {replace_node()}"
        ) from error


def check_layout(data_dir: Path, workers: int, shards: int) -> None:
    """Refuse a data directory whose stores do not fit the number of `workers` in the HSM's stamp.

    Raises:
        BootRefused, OSError.

    """
    if workers > shards:
        raise BootRefused(
            f"the HSM's stamp is for {workers} workers, cluster.json says {shards} shards: bring"
            " back the old cluster.json"
        )
    own = layout.folder(data_dir, workers).name
    found, move = layout.layouts(data_dir), layout.unfinished_move(data_dir) or ()
    others = [count for count in found if count != workers]
    put_back = f"put the right one back; if that is lost: {replace_node()}"
    if (others and workers not in found) or (move and workers not in move):
        raise BootRefused(
            f"the HSM's stamp is for workers = {workers} ({own}), but the data directory is for"
            f" workers = {[*others, *move][0]}; it is an old copy, or the token is another one:"
            f" {put_back}"
        )
    for index, path in enumerate(layout.store_paths(data_dir, workers)):
        if workers > 1 and path / DATA_FILE not in found.get(workers, ()):
            raise BootRefused(
                f"{own}/{index}, the store of worker {index}, is missing: mount its disk, or"
                f" {put_back}"
            )
    for count in others:
        if count not in move:
            raise BootRefused(
                f"{layout.folder(data_dir, count).name} is an old copy beside {own}, which the"
                " HSM's stamp names: remove the old copy"
            )


def check_shards(slot: WorkerSlot, group_keys: Iterable[bytes], name: Path) -> None:
    """Raise BootRefused if a store has the shards of another worker.

    Without this check, `boot` would report the store as damaged.
    """
    shards = tuple(int.from_bytes(key, "big") for key in group_keys)
    if slot.count > 1 and shards and shards != slot.shards:
        raise BootRefused(
            f"{name} has shards {shards[0]} to {shards[-1]}, but worker {slot.index} needs"
            f" {slot.shards[0]} to {slot.shards[-1]}: put each store back in its own folder"
        )


def open_store(
    undo: ExitStack,
    node: NodeConfig,
    config: ClusterConfig,
    state_key: bytes,
    stamp: bytes,
    incarnation: int,
    *,
    path: Path | None = None,
    kind: type[LmdbStore] = LmdbStore,
) -> tuple[LmdbStore, BootState]:
    """Open and check the store of `config.worker`, or a copy of that store at `path`.

    Raises BootRefused and StoreError.
    """
    slot = config.worker
    path = path or layout.store_paths(node.data_dir, slot.count)[slot.index]
    name = path.relative_to(node.data_dir)
    store = kind.open(path, state_key, map_bytes=node.store.map_bytes, workers=slot.count)
    undo.callback(store.close)
    check_shards(slot, (key for key, _ in store.items("group", *WHOLE_TABLE)), name)
    try:
        return store, boot(store, stamp, config, incarnation)
    except BootRefused as error:
        if slot.count == 1:
            raise
        raise BootRefused(f"{name}: {error}") from error
