"""Reads the shards of one worker for a backup; records leave the worker only encrypted (I11).

The store cannot reuse pages while a read transaction is open, and its file never shrinks. So a
thread seals a shard into a temporary file at full speed. Throttling and network waits happen
afterwards, while that file is sent.
"""

from __future__ import annotations

import asyncio
import tempfile
import time
from contextlib import ExitStack, closing, suppress
from dataclasses import dataclass
from functools import partial
from typing import IO, TYPE_CHECKING, Final, NamedTuple, TypeVar

from cluster.api import Applied
from cluster.duties import running_timeout
from cluster.limits import MIB
from cluster.snapshots.snapshot_file import group_row
from cluster.state_machine.commands import Barrier
from cluster.storage.disk_space import FULL_SHARE, Space, SpaceLevel, disk_level
from cluster.storage.format import StoreError
from cluster.threads import start_threads
from cluster.vault_backup.comparison import Relation, compare_shard
from cluster.vault_backup.document import BackupDamagedError
from cluster.vault_backup.shard_file import ShardFile, seal_shard
from node.refusals import BackupRefused

if TYPE_CHECKING:
    from collections.abc import Callable, Iterator, Sequence
    from pathlib import Path
    from uuid import UUID

    from cluster.host.host import Host
    from cluster.ports import Store
    from cluster.types import ShardId
    from node.api.replica import Replica
    from node.vault_backup.calls import Compare
    from node.vault_backup.ending_dates import EndingDates

T = TypeVar("T")

DURABLE_S: Final = 5.0
"""How long `durable` waits. Applied records reach the store within 400 ms on a healthy disk."""
POLL_S: Final = 0.02


class Endings(NamedTuple):
    """The locks and deletions of one shard, up to the index `through`."""

    entries: bytes
    through: int
    loaded_at: int


@dataclass(kw_only=True)
class ShardReader:
    """Seals and reads one shard at a time. The methods raise BackupRefused."""

    host: Host
    replica: Replica
    store: Store
    store_file: Path
    space: Callable[[], Space]
    scratch: Path
    dates: EndingDates
    key: Callable[[], bytes]
    fatal: Callable[[str], None]

    def __post_init__(self) -> None:
        self._thread = start_threads("backup")
        self._open = ExitStack()
        """The read transaction and the temporary file; only `_thread` uses them."""

    def close(self) -> None:
        """End the read transaction; call it before the store is closed."""
        self.discard()
        self._thread.shutdown()

    async def seal(self, backup_id: str, shard: ShardId) -> tuple[ShardFile, float]:
        """Seal a shard into a temporary file, and return its description and the CPU seconds used.

        Get the file with `read`. Always call `discard` afterwards, even if this method fails.
        """
        self.require_room()
        steps = seal_shard(self.store, self.key(), backup_id, shard)

        def begin() -> float:
            self._open.enter_context(closing(steps))
            self._spool = self._open.enter_context(tempfile.TemporaryFile(dir=self.scratch))  # noqa: SIM115
            return time.thread_time()

        began = await self._on_thread(begin)
        before = await self._on_thread(self.store_file.stat)
        while (file := await self._on_thread(partial(_write_segment, steps, self._spool))) is None:
            self.require_room()
            # `map_used` leaves out the pages that this read holds back, so only the file shows that
            # the node's writes are about to fill the map. That would end the node.
            size = (await self._on_thread(self.store_file.stat)).st_size
            if size > before.st_size and size > self.space().map_total * (1 - FULL_SHARE):
                raise BackupRefused(
                    503, "disk", "its store's map fills up during a backup; raise store.map_bytes"
                )
        return file, await self._on_thread(time.thread_time) - began

    async def read(self) -> bytes:
        """The next piece of the sealed shard; empty at its end."""
        if piece := await self._on_thread(partial(self._spool.read, MIB)):
            self.require_room()
        return piece

    def discard(self) -> None:
        """Delete the sealed shard."""
        with suppress(RuntimeError):  # the node is stopping
            self._thread.submit(self._open.close)

    async def compare(self, cluster_id: UUID, call: Compare) -> Relation:
        """Compare a shard with its file in a backup of this epoch."""
        compare = partial(compare_shard, key=self.key(), cluster_id=cluster_id, backup_id=call.id)
        return await self._on_thread(partial(compare, self.store, call.file, call.head))

    async def date_endings(self) -> None:
        """Synchronize each shard's journal of endings with its file in `EndingDates`.

        Call it before `endings`, which then repeats fewer of the endings that were already
        reported.
        """
        for shard, journal in self.host.endings().items():
            # The files must not take the last free space, which the store needs for its batches.
            if disk_level(SpaceLevel.FULL, self.space()) != SpaceLevel.FULL:
                await self.dates.update(shard, journal)

    def endings(self, since: Sequence[int], room: int) -> list[Endings]:
        """Return the endings of each shard after its index in `since`.

        Once the entries take `room` bytes, the remaining shards are returned without entries and
        with their index unchanged, so that the next list covers them.
        """
        found, journals = [], self.host.endings()
        for group in self.host.status().groups:
            journal, start = journals[group.shard], since[group.shard]
            entries, through = (journal.since(start), group.applied) if room > 0 else (b"", start)
            found.append(Endings(entries, through, journal.loaded_at))
            room -= len(entries)
        return found

    def require_room(self) -> None:
        """Refuse to go on well before the disk is short of space.

        This requires as much free space as a node needs to recover from SpaceLevel.SHORT, which is
        more than the amount at which it becomes SHORT. The margin keeps the backup's temporary file
        from making the node short of space.
        """
        if disk_level(SpaceLevel.SHORT, self.space()) != SpaceLevel.ENOUGH:
            raise BackupRefused(
                503, "disk", "it is short of disk space; free some, or ask another node"
            )

    async def barriers(self, timeout_s: float) -> bool:
        """Commit a barrier in every shard; True if this node applied them all in time (I7)."""
        shards = [group.shard for group in self.host.status().groups]
        try:
            async with asyncio.timeout(timeout_s):
                results = await asyncio.gather(
                    *(self.replica.propose(Barrier(), each) for each in shards)
                )
        except TimeoutError:
            return False
        return all(isinstance(each, Applied) for each in results)

    async def durable(self) -> bool:
        """Wait until all applied entries are in the store; False on timeout."""
        try:
            async with running_timeout(DURABLE_S):
                for group in self.host.status().groups:
                    while group_row(self.store, group.shard).applied < group.applied:  # noqa: ASYNC110 - the store has no event
                        await asyncio.sleep(POLL_S)
        except TimeoutError:
            return False
        return True

    async def _on_thread(self, work: Callable[[], T]) -> T:
        try:
            return await asyncio.wrap_future(self._thread.submit(work))
        except (StoreError, BackupDamagedError) as error:
            self.fatal(str(error))  # A node with a damaged store must stop (I9).
            raise
        except OSError as error:
            raise BackupRefused(
                503, "disk", f"its disk fails ({error.strerror}); ask another node"
            ) from error


def _write_segment(steps: Iterator[bytes | ShardFile], spool: IO[bytes]) -> ShardFile | None:
    piece = next(each for each in steps if each)
    if isinstance(piece, ShardFile):
        spool.seek(0)
        return piece
    spool.write(piece)
    return None
