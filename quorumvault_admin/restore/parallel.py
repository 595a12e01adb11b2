"""Writes the stores of several workers at the same time, as far as cores and memory allow.

Each store has two threads. One computes the next batch, while the other commits the last one.
Only the first reads the backups' storage, and only the second touches the store. So a restore that
fails or is interrupted can close all stores at once, even if the storage does not answer.
"""

from __future__ import annotations

import resource
from concurrent.futures import FIRST_COMPLETED, Future, InvalidStateError, wait
from contextlib import closing, suppress
from queue import Empty, SimpleQueue
from typing import TYPE_CHECKING, Final, NamedTuple

from cluster.limits import MIB, STAGE_RECORDS_PER_BATCH
from cluster.state_machine.restore import filling_bytes
from quorumvault.storage.executor import SIGNAL_CHECK_S, ThreadExecutor

if TYPE_CHECKING:
    from collections.abc import Callable, Iterable, Iterator, Sequence

    from cluster.ports import Batch
    from cluster.storage.store import LmdbStore
    from cluster.vault_backup.ended_list import EndedList
    from quorumvault_admin.restore.restore_set import RestoreSet

PROGRAM_BYTES: Final = 128 * MIB
"""The memory that the command needs apart from the stores that it writes."""
BUFFER_BYTES: Final = 32 * MIB
"""The memory for one store's batches, and for the buffers of its download."""
RESERVED_BYTES: Final = 1024 * MIB
"""The address space that each store needs besides its memory map, for libraries and for the stacks
and heaps of threads."""
FILLING_COPIES: Final = 14
"""How many copies of one batch's filler attempts are in memory at once. A restore adds these
made-up attempts to lower the remaining guesses, and they take much room if the guess limit is
high."""
ENDING_BYTES: Final = 700
"""The memory for one entry of a list of endings, while the lists of the seats are compared."""


class NewStore(NamedTuple):
    """How to open an empty store, and what to write to it."""

    open: Callable[[], LmdbStore]
    batches: Iterator[Batch]


def memory_for_one_store(backups: RestoreSet, lists: Sequence[EndedList]) -> int:
    """Estimate the memory that writing one store takes, erring on the high side.

    The estimate includes one shard from each of the two backups that are compared, that shard's
    endings, and the batches that wait to be written.
    """
    largest = max(file.size for each in backups.backups for file in each.summary.shards)
    endings = sum(each.summary.entries for each in lists) // backups.cluster.shards
    filling = STAGE_RECORDS_PER_BATCH * filling_bytes(backups.cluster.limit)
    return 2 * largest + endings * ENDING_BYTES + filling * FILLING_COPIES + BUFFER_BYTES


def stores_at_once(cores: int, available_bytes: int, bytes_per_store: int, map_bytes: int) -> int:
    """Return how many stores to write at a time. Half of the memory stays free for their cache."""
    limits = [cores, (available_bytes - PROGRAM_BYTES) // 2 // bytes_per_store]
    address_space, _ = resource.getrlimit(resource.RLIMIT_AS)
    if address_space != resource.RLIM_INFINITY:
        limits.append(address_space // (map_bytes + bytes_per_store + RESERVED_BYTES))
    return max(1, min(limits))


def write_stores(stores: Iterable[NewStore], at_once: int) -> None:
    """Write and close all stores. The first error stops the others, and is raised.

    After an error or Ctrl-C, it waits only for the commits that are under way.
    """
    stop: Future[Batch | None] = Future()  # not an Event, so that `wait` takes it beside a batch
    # `as_completed` locks futures by hand. Ctrl-C could leave one locked, and block its writer.
    outcomes: SimpleQueue[BaseException | None] = SimpleQueue()

    def stop_all() -> None:
        with suppress(InvalidStateError):
            stop.set_result(None)

    def write(store: NewStore) -> None:
        try:
            if not stop.done():
                _write(store, stop)
        except BaseException as error:  # noqa: BLE001 - it is raised in the caller's thread
            outcomes.put(error)
            stop_all()
        else:
            outcomes.put(None)

    with ThreadExecutor(at_once, "restore-write") as writers:
        try:
            remaining = len([writers.submit(write, store) for store in stores])
            while remaining:
                with suppress(Empty):
                    if error := outcomes.get(timeout=SIGNAL_CHECK_S):
                        raise error
                    remaining -= 1
        finally:
            stop_all()


def _write(new: NewStore, stop: Future[Batch | None]) -> None:
    def next_batch() -> Batch | None:
        return next(new.batches, None)

    reader = ThreadExecutor(1, "restore-read")
    try:
        with closing(new.open()) as store:
            coming = reader.submit(next_batch)
            while True:
                wait([coming, stop], return_when=FIRST_COMPLETED)
                if stop.done() or (batch := coming.result()) is None:
                    return
                coming = reader.submit(next_batch)
                store.commit(batch)
    finally:
        # The reader may wait for the storage for minutes. It writes nothing, so it is left behind.
        reader.shutdown(wait=False)
