"""Hands out the node's records and its lists of ended registrations, sealed (I11)."""

from __future__ import annotations

import asyncio
import time
from dataclasses import dataclass, field
from typing import TYPE_CHECKING, Final

from cluster.host.host import Host
from cluster.limits import MIB
from cluster.state_machine.endings import count_entries
from cluster.types import ShardId
from cluster.vault_backup.comparison import Relation
from cluster.vault_backup.document import node_of
from cluster.vault_backup.ended_list import EndedSummary
from cluster.vault_backup.manifest import reaches, write_manifest
from cluster.workers import worker_of
from node.api.replica import PROPOSE_S
from node.refusals import BackupRefused
from node.vault_backup.calls import Begun, Compared
from node.vault_backup.reader import Endings, ShardReader
from node.workers.merge import host_status

if TYPE_CHECKING:
    from collections.abc import Awaitable, Callable

    from cluster.host.status import HostStatus
    from cluster.vault_backup.document import Author
    from cluster.vault_backup.shard_file import ShardFile
    from node.config.cluster_updates import RunningClusterFile
    from node.monitoring.events import EventLog
    from node.vault_backup.calls import Begin, Compare, FetchEnded, FetchShard, Finish
    from node.workers.group import WorkerGroup


CPU_SHARE: Final = 0.015
"""The average fraction of one core that reading and sealing a backup may use. Together with the
cost of TLS, a backup may then slow the node's clients by 5 %."""
LIST_BARRIER_S: Final = 3.0
"""How long the node waits for a quorum to confirm that a list of endings is complete. This is
longer than an election takes. After this time, the list is returned without a new confirmation."""
LIST_BYTES: Final = 8 * MIB
"""Once a list is this long, the remaining shards are left to the next one."""


@dataclass(slots=True)
class _Run:
    id: str
    time: int
    barrier: bool
    files: dict[int, ShardFile] = field(default_factory=dict)


@dataclass(kw_only=True)
class BackupSource:
    """Serves one backup at a time. The methods raise BackupRefused and CertificateError."""

    workers: WorkerGroup
    cluster_file: RunningClusterFile
    author: Callable[[], Author]
    events: EventLog

    def __post_init__(self) -> None:
        self._run: _Run | None = None
        self._sending = False
        self._confirmed_at = 0

    async def begin(self, call: Begin, operator: str) -> Begun:
        """Start a backup, and wait until every change that it must contain is in the store."""
        began, status = int(time.time()), await self._status_for(call.id)
        await self.workers.each(ShardReader.require_room)
        self._require_idle()
        if any(status.node_id not in group.voters for group in status.groups):
            raise BackupRefused(503, "busy", "it is still joining the vault; ask another node")
        if call.barrier and not all(await self.workers.each(ShardReader.barriers, PROPOSE_S)):
            raise BackupRefused(503, "no-quorum", "no quorum confirms that its state is current")
        if not all(await self.workers.each(ShardReader.durable)) and call.barrier:
            raise BackupRefused(503, "disk", "its disk is too slow; ask another node")
        self._run = _Run(call.id, began, call.barrier)
        how = "" if call.barrier else ", without asking a quorum"
        self.events.record("backup", f"operator {operator} begins backup {call.id}{how}")
        return Begun(len(status.groups), takes_pause=True)

    async def send_shard(self, call: FetchShard, write: Callable[[bytes], Awaitable[None]]) -> None:
        """Pass the shard's sealed file to `write`, piece by piece."""
        run, status = self._running(call.id), await self._status_for(call.id)
        if call.shard >= len(status.groups):
            raise BackupRefused(400, "malformed", f"the vault has {len(status.groups)} shards")
        self._require_idle()
        workers, shard = self.workers, ShardId(call.shard)
        owner = worker_of(shard, workers.count, len(status.groups))
        self._sending = True
        try:
            file, cpu_s = await workers.call(owner, ShardReader.seal, run.id, shard)
            # If no shard has a leader, the vault serves no clients, so throttling is pointless.
            serving = any(group.leader for group in status.groups)
            pause_s = min(cpu_s / CPU_SHARE, call.pause_s) if serving else 0.0
            while piece := await workers.call(owner, ShardReader.read):
                await asyncio.sleep(pause_s * len(piece) / file.size)
                await write(piece)
            run.files[call.shard] = file
        finally:
            self._sending = False
            workers.tell(owner, ShardReader.discard)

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
        if all(await self.workers.each(ShardReader.barriers, LIST_BARRIER_S)):
            self._confirmed_at = now
        await self.workers.each(ShardReader.date_endings)
        status = await self._status_for(call.id)
        applied = tuple(group.applied for group in status.groups)
        since = call.since if reaches(applied, call.since) else (0,) * len(applied)
        shards: list[Endings] = []
        for index in range(self.workers.count):
            room = LIST_BYTES - sum(len(each.entries) for each in shards)
            shards += await self.workers.call(index, ShardReader.endings, since, room)
        entries = b"".join(each.entries for each in shards)
        through = tuple(each.through for each in shards)
        cluster, cut = self.cluster_file.current, not reaches(through, applied)
        summary = EndedSummary(
            id=call.id,
            cluster_id=cluster.cluster_id,
            epoch=cluster.epoch,
            node=status.node_id,
            time=now,
            since=since,
            through=through,
            entries=await asyncio.to_thread(count_entries, entries),
            partial=cut,
            complete_at=0 if cut else self._confirmed_at,
            journal=f"{status.incarnation}-{sum(each.loaded_at for each in shards)}",
        )
        return await asyncio.to_thread(self.author().write, summary, entries)

    async def compare(self, call: Compare) -> Compared:
        """Say whether this node's state continues a stored backup."""
        cluster = self.cluster_file.current
        if call.epoch != cluster.epoch:  # A restore replaces all earlier states on purpose.
            return Compared(Relation.CONTINUES if call.epoch < cluster.epoch else Relation.BEHIND)
        if call.file.shard >= cluster.shards:
            return Compared(Relation.CONTRADICTS)
        owner = worker_of(ShardId(call.file.shard), self.workers.count, cluster.shards)
        return Compared(
            await self.workers.call(owner, ShardReader.compare, cluster.cluster_id, call)
        )

    async def _status_for(self, document_id: str) -> HostStatus:
        status = host_status(await self.workers.each(Host.status))
        if node_of(document_id) != status.node_id:
            raise BackupRefused(400, "malformed", f"the id must end in -n{status.node_id}")
        return status

    def _running(self, backup_id: str) -> _Run:
        if self._run is None or self._run.id != backup_id:
            raise BackupRefused(
                409, "conflict", "it has restarted or begun another backup; begin again"
            )
        return self._run

    def _require_idle(self) -> None:
        if self._sending:
            raise BackupRefused(503, "busy", "it is sending another backup; ask again later")
