"""Writes a node's audit trail: acts before they take effect, account events, and checkpoints.

While the trail cannot be written, acts are refused and account events wait in the store. Clients
are served as usual.
"""

from __future__ import annotations

import asyncio
import time
from contextlib import asynccontextmanager, suppress
from typing import TYPE_CHECKING, Final

import msgspec

from cluster.duties import Duty, Supervisor, running_timeout, until_next
from cluster.host.host import Host
from cluster.transport.certificates import CertificateError
from cluster.types import HostStopped
from cluster.workers import WorkerSlot
from node.audit import checkpoints, summaries
from node.audit.acts import new_certificate
from node.audit.database import Database, TrailError
from node.audit.lines import MAX_TEXT, Line, lines_of
from node.logs import Throttle
from node.monitoring.untrusted import cut

if TYPE_CHECKING:
    from collections.abc import AsyncIterator, Callable

    from cluster.membership.cluster_file import ClusterFile
    from node.audit.lines import Details
    from node.audit.trail import Trail
    from node.config.running import RunningConfig
    from node.monitoring.events import EventLog
    from node.monitoring.metrics import Metrics
    from node.workers.group import WorkerGroup

FLUSH_S: Final = 0.25
IDLE_S: Final = 1.0
"""How long the recorder waits between writes, so that many events share one fsync. It waits only
FLUSH_S if an operator acts or events pile up."""
EVENTS_PER_FLUSH: Final = 4096
"""The most events that one flush takes from all shards together. The event loop reads them, so this
limits how long it is blocked."""
CHECKPOINT_S: Final = 60.0
"""The longest time for which a line stays unsigned."""
STRANGERS_PER_SECOND: Final = 2
WRITE_S: Final = 4.0
"""An act is refused if its line takes longer; the command line waits 10 s for an answer."""


class Recorder:
    """The only writer of lines to a node's trail."""

    def __init__(
        self,
        trail: Trail,
        workers: WorkerGroup,
        cluster: ClusterFile,
        running: Callable[[], RunningConfig],
        events: EventLog,
        metrics: Metrics,
    ) -> None:
        self.trail = trail
        self._workers = workers
        self._cluster = cluster
        self._running = running
        self._events = events
        self._queued: list[Line] = []
        self._busy = asyncio.Event()
        """The next flush must come soon."""
        self._strangers = Throttle(STRANGERS_PER_SECOND)
        self._through: list[int] = []
        self._confirmed_head = 0
        """The number of the trail's last line when the stores were last told about it."""
        self._signed: tuple[int, list[int]] = 0, []
        """The line number of the last checkpoint, and the log index that it covers in each
        shard."""
        self._sign_at = 0.0
        self._summarized = 0
        """The number of the trail's last line when its full blocks were last summarized.

        It is 0 while some of them still lack their summaries.
        """
        self.failure = ""
        """Why the trail cannot be written or signed; empty if it can."""
        metrics.gauge(
            "audit_failing", "1 while the audit trail cannot be written or signed."
        ).set_function(lambda: bool(self.failure))
        self._bytes = metrics.gauge("audit_bytes", "Size of the audit trail.")
        self._lost_at = metrics.gauge(
            "audit_loss_timestamp_seconds",
            "When lines of the audit trail were last lost, or removed before a sink had them.",
        )

    @asynccontextmanager
    async def running(self, supervisor: Supervisor) -> AsyncIterator[None]:
        """Record events until the node stops. Enter it before the host starts."""
        if self.trail.loss:
            self._report_loss(self.trail.loss)
        self._confirm_to_stores()
        self._certificate = self._running().pair.own
        duty = supervisor.start(Duty("audit-trail", self.write_due, self._until_due))
        try:
            yield
        finally:
            await duty.stop()
            with suppress(TrailError):
                await self._write(Line(kind="stopped"))
                await self._sign()
            self.trail.close()

    async def record(self, actor: str, details: Details) -> int:
        """Record a request durably and return its number. After TrailError, refuse the request."""
        line = Line(kind="request", actor=actor, details=details)
        self._busy.set()
        try:
            async with running_timeout(WRITE_S):
                return await self._write(line)
        except TimeoutError:
            error = TrailError(f"the audit trail took over {WRITE_S:g} s to write: check the disk")
        except TrailError as failed:
            error = failed
        self._set_failure(str(error))
        self.record_later(Line(kind="refused", actor=actor, details=details | {"status": 503}))
        raise error

    @asynccontextmanager
    async def act(self, actor: str, call: str) -> AsyncIterator[Details]:
        """Record an administrative action that is not an HTTP request, and afterwards its result.

        The caller adds the details of the result to the yielded dict.
        """
        result: Details = {"request": await self.record(actor, {"call": call})}
        try:
            yield result
        except Exception as error:
            result["error"] = cut(str(error), MAX_TEXT)
            raise
        finally:
            self.record_later(Line(kind="result", actor=actor, details=result))

    def record_later(self, line: Line) -> None:
        """Record a result or a refusal with the next write."""
        self._busy.set()
        if len(self._queued) < EVENTS_PER_FLUSH:
            self._queued.append(line)
        else:
            self._report_loss(
                "the audit trail cannot be written, and too many refusals are waiting"
            )

    def record_stranger(self, actor: str, details: Details) -> None:
        """Record a refused request of a caller who is not an operator.

        These lines are rate-limited, because such a caller may send a flood.
        """
        if self._strangers.admit():
            details |= {"status": 403, "omitted": self._strangers.take_omitted()}
            self.record_later(Line(kind="refused", actor=actor, details=details))

    def _report_loss(self, text: str) -> None:
        self._lost_at.set_to_current_time()
        self._events.record("audit", text, level="error")

    async def checkpoint(self) -> int:
        """Write the events that are due, and sign the trail if it has changed since the last time.

        Returns the line number of the latest checkpoint, which holds the signature. Raises
        TrailError.
        """
        await self.flush()
        if self._signed != (self.trail.head, self._through):
            await self._sign()
        return self._signed[0]

    async def flush(self) -> None:
        """Move the events that are due from the store to the trail. Raises TrailError."""
        limit = EVENTS_PER_FLUSH // self._cluster.shards
        found = await self._workers.each(Host.pending_events, self.trail.positions, limit)
        events, epoch = [event for each in found for event in each.events], self._cluster.epoch
        through = {shard: index for each in found for shard, index in each.through.items()}
        if events or self._queued:
            if len(events) >= limit:
                self._busy.set()
            await self._write(
                *(x for event, asker in events for x in lines_of(event, epoch, asker))
            )
        self._through = [through[shard] for shard in sorted(through)]
        self.trail.through = through
        if self._confirmed_head != self.trail.head:
            self._confirm_to_stores()
            await self._limit_size()

    async def _write(self, *lines: Line) -> int:
        def write(database: Database) -> int:
            # On the trail's thread, so that a cancelled caller neither loses nor repeats a line.
            queued = self._queued[:]
            seq = database.append([*queued, *lines])
            del self._queued[: len(queued)]
            return seq

        return await self.trail.run(write)

    def _confirm_to_stores(self) -> None:
        """Tell the stores which events are in the trail, so that they can delete their copies."""
        state = self.trail.state
        head, count = msgspec.json.encode(state), self._workers.count
        for index in range(count):
            slot = WorkerSlot(index, count, self._cluster.shards)
            own = {shard: at for shard, at in state.positions.items() if slot.has(shard)}
            self._workers.tell(index, Host.release_events, own, head)
        self._confirmed_head = state.seq

    async def _limit_size(self) -> None:
        size = await self.trail.run(Database.size)
        self._bytes.set(size)
        too_large = size > self._running().config.audit.max_mib << 20
        if too_large and (behind := await self.trail.run(Database.prune)):
            self._report_loss(
                f"audit.max_mib is reached: lines were removed before {', '.join(behind)} had them"
            )

    async def _sign(self) -> None:
        pair, through = self._running().pair, self._through
        details: Details = {"cluster_id": str(self._cluster.cluster_id), "through": through}
        try:
            seq = await self.trail.append(
                [Line(kind="checkpoint", details=details)],
                lambda line: checkpoints.sign(line, pair.cert_pem, pair.key_pem),
            )
        except CertificateError as error:
            raise TrailError(str(error)) from error
        self._signed = seq, through
        self._sign_at = time.monotonic() + CHECKPOINT_S

    async def _until_due(self) -> None:
        with suppress(TimeoutError):
            async with asyncio.timeout(until_next(IDLE_S)):
                await self._busy.wait()
            await asyncio.sleep(FLUSH_S)
        self._busy.clear()

    async def write_due(self) -> None:
        """Flush, sign and summarize as due. A failure of the trail is reported, not raised."""
        if self._certificate != (certificate := self._running().pair.own):
            self.record_later(new_certificate(certificate))
            self._certificate = certificate
        try:
            await self.flush()
            if self.trail.head > self._signed[0] and time.monotonic() >= self._sign_at:
                await self._sign()
            if self._summarized != (head := self.trail.head):
                self._summarized = head if await summaries.summarize(self.trail) else 0
        except HostStopped:
            pass  # the node is stopping
        except TrailError as error:
            self._set_failure(str(error))
        except Exception as error:
            self._set_failure(f"the audit trail failed ({type(error).__name__})")
            raise
        else:
            self._set_failure("")

    def _set_failure(self, text: str) -> None:
        if text and not self.failure:
            self._events.record("audit", text, level="error")
        elif self.failure and not text:
            self._events.record("audit", "the audit trail is written again")
        self.failure = text
