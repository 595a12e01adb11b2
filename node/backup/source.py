"""Hands out the node's records and its lists of ended registrations, sealed (I11).

The store cannot reuse pages while a read transaction is open, and its file never shrinks. So a
thread seals a shard into a temporary file at full speed. Throttling and network waits happen
afterwards, while that file is sent.
"""

from __future__ import annotations

import asyncio
import tempfile
import time
from concurrent.futures import ThreadPoolExecutor
from contextlib import suppress
from dataclasses import dataclass, field
from functools import partial
from typing import IO, TYPE_CHECKING, Final, TypeVar

from cluster.api import Applied
from cluster.backup.document import BackupDamagedError, node_of
from cluster.backup.ended_list import EndedSummary
from cluster.backup.endings import ENTRY
from cluster.backup.manifest import reaches, write_manifest
from cluster.backup.shard_file import ShardFile, seal_shard
from cluster.limits import MIB
from cluster.snapshots.snapshot_file import group_row
from cluster.state_machine.commands import Barrier
from cluster.storage.disk_space import Space, SpaceLevel, space_level
from cluster.storage.format import StoreError
from cluster.types import ShardId
from node.api.replica import PROPOSE_S
from node.backup.calls import SHARD_S, BackupRefused, Begun

if TYPE_CHECKING:
    from collections.abc import Awaitable, Callable, Generator, Iterator
    from pathlib import Path

    from cluster.api import HostStatus
    from cluster.backup.document import Author
    from cluster.host import Host
    from cluster.ports import Store
    from node.api.replica import Replica
    from node.backup.calls import Begin, FetchEnded, FetchShard, Finish
    from node.config.cluster_updates import RunningClusterFile
    from node.monitoring.events import EventLog

T = TypeVar("T")

CPU_SHARE: Final = 0.015
"""The average share of one core for reading and sealing. With TLS, clients may slow by 5 %."""
PACED_S: Final = SHARD_S / 2
"""The limit on the total throttling delay for one shard."""
LIST_BARRIER_S: Final = 3.0
"""Longer than an election. After this timeout the list is returned without a new confirmation."""
LIST_BYTES: Final = 8 * MIB
"""Once a list is this long, the remaining shards are left to the next one."""
DURABLE_S: Final = 5.0
"""Applied records reach the store within 100 ms, unless the disk is slow."""
POLL_S: Final = 0.02


@dataclass(slots=True)
class _Run:
    id: str
    time: int
    barrier: bool
    files: dict[int, ShardFile] = field(default_factory=dict)


@dataclass(kw_only=True)
class BackupSource:
    """Serves one backup at a time. The methods raise BackupRefused and CertificateError."""

    host: Host
    replica: Replica
    store: Store
    space: Callable[[], Space]
    scratch: Path
    cluster_file: RunningClusterFile
    author: Callable[[], Author]
    events: EventLog
    fatal: Callable[[str], None]

    def __post_init__(self) -> None:
        self._thread = ThreadPoolExecutor(1, "backup")
        self._run: _Run | None = None
        self._steps: Generator[bytes | ShardFile, None, None] | None = None
        """The `seal_shard` generator of the shard that is being sent."""
        self._confirmed_at = 0

    def close(self) -> None:
        """End the read transaction; call it before the store is closed."""
        self._stop_reading()
        self._thread.shutdown()

    async def begin(self, call: Begin, operator: str) -> Begun:
        """Start a backup, and wait until every change that it must contain is in the store."""
        began, status = int(time.time()), self._status_for(call.id)
        self._require_capacity()
        if any(status.node_id not in group.voters for group in status.groups):
            raise BackupRefused(503, "busy", "it is still joining the vault; ask another node")
        if call.barrier and not await self._barriers(PROPOSE_S):
            raise BackupRefused(503, "no-quorum", "no quorum confirms that its state is current")
        if not await self._durable() and call.barrier:
            raise BackupRefused(503, "disk", "its disk is too slow; ask another node")
        self._run = _Run(call.id, began, call.barrier)
        how = "" if call.barrier else ", without asking a quorum"
        self.events.record("backup", f"operator {operator} begins backup {call.id}{how}")
        return Begun(len(status.groups))

    async def send_shard(self, call: FetchShard, write: Callable[[bytes], Awaitable[None]]) -> None:
        """Pass the shard's sealed file to `write`, piece by piece."""
        run, status = self._running(call.id), self.host.status()
        if call.shard >= len(status.groups):
            raise BackupRefused(400, "malformed", f"the vault has {len(status.groups)} shards")
        self._require_capacity()
        steps = self._steps = seal_shard(self.store, self.author().key, run.id, ShardId(call.shard))
        spool = None
        try:
            spool = await self._on_thread(lambda: tempfile.TemporaryFile(dir=self.scratch))  # noqa: SIM115 - closed on that thread
            file, cpu_s = await self._seal(steps, spool)
            # Without a leader there are no clients to slow down, so do not throttle.
            serving = any(group.leader for group in status.groups)
            pause_s = min(cpu_s / CPU_SHARE, PACED_S) if serving else 0.0
            while piece := await self._on_thread(partial(spool.read, MIB)):
                await asyncio.sleep(pause_s * len(piece) / file.size)
                self._require_room()
                await write(piece)
            run.files[call.shard] = file
        finally:
            if spool is not None:
                with suppress(RuntimeError):  # the node is stopping
                    self._thread.submit(spool.close)
            self._stop_reading()

    async def _seal(
        self, steps: Iterator[bytes | ShardFile], spool: IO[bytes]
    ) -> tuple[ShardFile, float]:
        """Fill the file, a segment at a time; also returns the CPU seconds."""
        began = await self._on_thread(time.thread_time)
        while (file := await self._on_thread(partial(_write_segment, steps, spool))) is None:
            self._require_room()
        return file, await self._on_thread(time.thread_time) - began

    async def _on_thread(self, work: Callable[[], T]) -> T:
        try:
            return await asyncio.wrap_future(self._thread.submit(work))
        except (StoreError, BackupDamagedError) as error:
            self.fatal(str(error))  # I9
            raise
        except OSError as error:
            raise BackupRefused(
                503, "disk", f"its disk fails ({error.strerror}); ask another node"
            ) from error

    async def finish(self, call: Finish, operator: str) -> bytes:
        """Return `backup.json`."""
        run, cluster = self._running(call.id), self.cluster_file.current
        if len(run.files) != cluster.shards:
            raise BackupRefused(409, "conflict", "fetch every shard first")
        self._run = None
        files = [run.files[shard] for shard in cluster.shard_ids()]
        records = sum(file.records for file in files)
        text = f"operator {operator} has fetched backup {run.id}: {records} records"
        self.events.record("backup", text)
        return await asyncio.to_thread(
            write_manifest,
            self.author(),
            cluster,
            run.id,
            files,
            time=run.time,
            barrier=run.barrier,
        )

    async def ended(self, call: FetchEnded) -> bytes:
        """Return a list of ended registrations."""
        now = int(time.time())
        if await self._barriers(LIST_BARRIER_S):
            self._confirmed_at = now
        status, journals = self._status_for(call.id), self.host.endings()
        applied = tuple(group.applied for group in status.groups)
        since = call.since if reaches(applied, call.since) else (0,) * len(applied)
        entries, through = bytearray(), list(since)
        for shard, journal in journals.items():
            if len(entries) < LIST_BYTES:
                entries += journal.since(since[shard])
                through[shard] = applied[shard]
        cluster, cut = self.cluster_file.current, not reaches(through, applied)
        summary = EndedSummary(
            id=call.id,
            cluster_id=cluster.cluster_id,
            epoch=cluster.epoch,
            node=status.node_id,
            time=now,
            since=since,
            through=tuple(through),
            entries=len(entries) // ENTRY.size,
            partial=cut,
            complete_at=0 if cut else self._confirmed_at,
            journal=f"{status.incarnation}-{sum(each.loaded_at for each in journals.values())}",
        )
        return await asyncio.to_thread(self.author().write, summary, bytes(entries))

    def _status_for(self, document_id: str) -> HostStatus:
        status = self.host.status()
        if node_of(document_id) != status.node_id:
            raise BackupRefused(400, "malformed", f"the id must end in -n{status.node_id}")
        return status

    def _running(self, backup_id: str) -> _Run:
        if self._run is None or self._run.id != backup_id:
            raise BackupRefused(
                409, "conflict", "it has restarted or begun another backup; begin again"
            )
        return self._run

    def _require_room(self) -> None:
        """Require enough free space to leave level SHORT, so that a backup never causes it."""
        if space_level(SpaceLevel.SHORT, self.space()) is not SpaceLevel.ENOUGH:
            raise BackupRefused(
                503, "disk", "it is short of disk space; free some, or ask another node"
            )

    def _require_capacity(self) -> None:
        self._require_room()
        if self._steps is not None:
            raise BackupRefused(503, "busy", "it is sending another backup; ask again later")

    def _stop_reading(self) -> None:
        if self._steps is not None:
            self._thread.submit(self._steps.close)
            self._steps = None

    async def _barriers(self, timeout_s: float) -> bool:
        """Commit a barrier in every shard; True if this node applied them all in time (I7)."""
        shards = self.cluster_file.current.shard_ids()
        try:
            async with asyncio.timeout(timeout_s):
                results = await asyncio.gather(
                    *(self.replica.propose(Barrier(), each) for each in shards)
                )
        except TimeoutError:
            return False
        return all(isinstance(each, Applied) for each in results)

    async def _durable(self) -> bool:
        """Wait until all applied entries are in the store; False on timeout."""
        deadline = time.monotonic() + DURABLE_S
        for group in self.host.status().groups:
            while group_row(self.store, group.shard).applied < group.applied:
                if time.monotonic() > deadline:
                    return False
                await asyncio.sleep(POLL_S)
        return True


def _write_segment(steps: Iterator[bytes | ShardFile], spool: IO[bytes]) -> ShardFile | None:
    piece = next(each for each in steps if each)
    if isinstance(piece, ShardFile):
        spool.seek(0)
        return piece
    spool.write(piece)
    return None
