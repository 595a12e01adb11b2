"""Builds the stores of a restored node from a backup's records (docs/spec/restore.md, Loading).

The founders of a restored vault are the nodes that were members when the restore was prepared. Each
worker's store is built in a temporary directory and gets the same checks as at a start. Then all
are renamed into place, so a failure leaves no partial store (I9). The result depends only on the
backup and the cluster file, so founders that are restored days apart have the same state (I8).
"""

from __future__ import annotations

import shutil
from collections import Counter
from contextlib import closing
from functools import partial
from typing import TYPE_CHECKING, Final

from msgspec.structs import replace

from cluster import schema, state_hash
from cluster.next_step import replace_node
from cluster.ports import Batch
from cluster.raft.boot import BootRefused, boot, own_stamp
from cluster.raft.hsm_stamp import enrolment
from cluster.storage.format import DATA_FILE, CommitFailedError, StoreError
from cluster.storage.store import DEFAULT_MAP_BYTES, LmdbStore
from cluster.workers import WorkerSlot
from quorumvault_admin.restore.parallel import NewStore, write_stores
from quorumvault_admin.restore.records import restored_pieces
from quorumvault_engines.durable_file import sync_directory

if TYPE_CHECKING:
    from collections.abc import Callable, Iterator, Sequence
    from pathlib import Path

    from cluster.membership.config import ClusterConfig
    from quorumvault_admin.restore.records import RestoreSource
    from quorumvault_engines.api import RecordState

ASIDE: Final = "restoring"
"""The subdirectory of the store's directory in which the new store is built."""


def load_stores(
    paths: Sequence[Path],
    state_key: bytes,
    config: ClusterConfig,
    source: RestoreSource,
    map_bytes: int = DEFAULT_MAP_BYTES,
    before_renaming: Callable[[], None] = lambda: None,
    *,
    at_once: int = 1,
) -> Counter[RecordState]:
    """Create each worker's store in its directory; returns the number of records in each state.

    The caller must have locked the data directory and called `check_may_load`, because stores that
    exist there are replaced. Up to `at_once` stores are written at the same time.

    Raises:
        SnapshotDamagedError: the backup has an invalid record.
        StoreError, OSError: a store cannot be written.

    """
    states: Counter[RecordState] = Counter()
    workers = [WorkerSlot(index, len(paths), config.shards) for index in range(len(paths))]
    configs = [config.for_worker(worker) for worker in workers]
    openers = [
        partial(LmdbStore.open, path / ASIDE, state_key, map_bytes=map_bytes) for path in paths
    ]
    try:
        for path in paths:
            for folder in (path.parent, path):
                folder.mkdir(mode=0o700, exist_ok=True)
                sync_directory(folder.parent)
        write_stores(
            map(NewStore, openers, (restored_batches(own, source) for own in configs)), at_once
        )
        # The check of one store uses all cores, so the stores are checked one after the other.
        for open_store, own in zip(openers, configs, strict=True):
            with closing(open_store()) as store:
                for group in boot(store, enrolment(config.life_id, config.node_id), own).groups:
                    states.update(group.states)
        before_renaming()
        for path in paths:
            (path / ASIDE / DATA_FILE).replace(path / DATA_FILE)
            sync_directory(path)
    except CommitFailedError as error:
        raise StoreError(
            f"a store cannot be loaded ({error.__cause__}): check the disk's free space and"
            " store.map_bytes, then run the command again"
        ) from error
    finally:
        for path in paths:
            shutil.rmtree(path / ASIDE, ignore_errors=True)
    return states


def check_may_load(stamped: Sequence[bytes], config: ClusterConfig) -> None:
    """Raise BootRefused unless this node may load a backup.

    The node must be a founder of the restored vault, and the HSM stamps of all its workers must
    show that it has not run since the restore.
    """
    if any(own_stamp(each, config).incarnation for each in stamped):
        raise BootRefused(
            f"node {config.node_id} has run since the restore, and a second load would give guesses"
            f" back: start it, or if its disk is lost, {replace_node(config.node_id)}"
        )
    if config.node_id not in config.founders:
        raise BootRefused(
            f"node {config.node_id} joined after the restore and gets its records from the others:"
            " start it with an empty data directory"
        )


def restored_batches(config: ClusterConfig, source: RestoreSource) -> Iterator[Batch]:
    """Yield the writes that fill the empty store of one worker of a restored node."""
    first = schema.founding_group(
        config.founders, index=config.rules.first_era + schema.FIRST_INDEX
    )
    last, rows, rows_hash = Batch(), 0, state_hash.EMPTY_HASH
    last.put("meta", schema.META_SHARDED_LEDGER, b"")
    for shard in config.worker.shards:
        count, state, prefix = 0, state_hash.EMPTY_HASH, schema.record_prefix(shard, first.slot)
        for records, ledger_rows in restored_pieces(config, source, shard):
            state = state_hash.combine(state, state_hash.decode_hash(records.hash()))
            rows_hash = state_hash.combine(rows_hash, state_hash.decode_hash(ledger_rows.hash()))
            count, rows = count + len(records), rows + len(ledger_rows)
            # Packed rows in ascending order are appended, which fills the pages of the store.
            batch = Batch()
            batch.put_packed("records", prefix, records.packed())
            batch.put_packed("ledger", prefix, ledger_rows.packed())
            yield batch
        group = replace(
            first,
            records=count,
            hash=state_hash.encode_hash(state),
            revision=config.founding_revision,
        )
        last.put("group", schema.group_key(shard), schema.encode_row(group))
    totals = schema.LedgerTotals(rows, state_hash.encode_hash(rows_hash))
    identity = schema.StoreIdentity(
        config.life_id.bytes, config.node_id, config.shards, config.limit, incarnation=0
    )
    last.put("meta", schema.META_LEDGER, schema.encode_row(totals))
    last.put("meta", schema.META_IDENTITY, schema.encode_row(identity))
    last.level = config.level
    yield last
