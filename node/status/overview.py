"""One view of all workers of a node, for its status, readiness, metrics and events."""

from __future__ import annotations

import asyncio
import time
from dataclasses import replace
from typing import TYPE_CHECKING, Final

from prometheus_client import generate_latest

from cluster.fatal import end_process
from node.monitoring import collectors, removals
from node.monitoring.health import Health, HealthCheck
from node.monitoring.history import History
from node.monitoring.verdict import ranges
from node.monitoring.worker_report import Activity
from node.worker import Worker
from node.workers import merge
from node.workers.poll import SILENT_S, Poll

if TYPE_CHECKING:
    from collections.abc import Callable, Iterator, Sequence
    from contextlib import AsyncExitStack

    from prometheus_client.core import Metric

    from cluster.transport.links import LinkReport
    from node.admission.report import AdmissionReport
    from node.monitoring.health import HealthInputs
    from node.monitoring.status_report import Counts
    from node.monitoring.worker_report import ListenerReport, WorkerState
    from node.workers.group import WorkerGroup

HUNG_S: Final = 30.0
"""The node exits when a worker has not answered for this long."""


class Overview:
    """Combines worker 0's current report with the last reports fetched from the other workers."""

    def __init__(
        self, group: WorkerGroup, own: Worker, client_checks: Callable[[], tuple[HealthCheck, ...]]
    ) -> None:
        self._workers = group.count
        self._client_checks = client_checks
        self._states = Poll(group, Worker.check, own)
        self._activity = Poll(group, Worker.activity, own)
        self._metrics = Poll(group, Worker.metrics, own)
        self.health = Health(self._read, observe=self._remember)
        self.history = History()
        self.links: tuple[LinkReport, ...] = ()
        """The state of the links to the peers. `start` sets this attribute and the next four, and
        the health checks update them."""
        self.listeners: tuple[ListenerReport, ...] = ()
        self.admission: AdmissionReport
        self.counts: Counts
        self.failing_duties: dict[str, str] = {}

    async def start(self, closing: AsyncExitStack) -> None:
        """Get the first reports."""
        for poll in (self._states, self._activity, self._metrics):
            closing.callback(poll.close)
            await poll.start()
        self._merge(self._states.latest())

    async def watch(self) -> None:
        """Refresh the inputs of `health`, and exit if a worker hangs. Call this every WATCH_S."""
        await self._states.refresh()
        for index in self._states.overdue(HUNG_S):
            end_process(f"worker {index} has not answered for {HUNG_S:g} s; start the node again")

    @property
    def is_current(self) -> bool:
        """Whether every worker has answered the last request for the inputs of `health`."""
        return not self._states.overdue(0)

    async def refresh(self) -> None:
        """Refresh the inputs of `health` and `activity`."""
        if self._workers > 1:
            await asyncio.gather(self._states.refresh(), self._activity.refresh())

    def activity(self) -> Activity:
        """Return the timings of the slowest worker, and the counts of all."""
        parts = self._activity.latest()
        return Activity(
            merge.longest(each.fsync_p99_ms for each in parts),
            max(each.loop_lag_ms for each in parts),
            max(each.cpu_wait for each in parts),
            removals.merged(each.removals for each in parts),
        )

    async def render_metrics(self, node_id: int | None = None) -> bytes:
        """Return the current metrics in Prometheus' text format; `node_id` becomes a label."""
        await asyncio.gather(self.refresh(), self._metrics.refresh())
        found = self._collect()
        if node_id is not None:
            found = (collectors.with_label(each, "node", str(node_id)) for each in found)
        return generate_latest(collectors.ScrapeCollector(lambda: found))

    def _collect(self) -> Iterator[Metric]:
        inputs, checks = self.health.refresh()
        yield from merge.metrics(self._metrics.latest())
        yield from collectors.health_metrics(inputs, checks)
        yield from collectors.host_metrics(inputs.status)
        yield from collectors.loop_metrics(self.activity())
        yield from collectors.link_metrics(self.links)
        yield from collectors.listener_metrics(self.listeners)
        yield from collectors.admission_metrics(self.admission)

    def _merge(self, states: Sequence[WorkerState]) -> None:
        self.links = merge.links([each.links for each in states])
        self.listeners = merge.listeners([each.listeners for each in states])
        self.admission = merge.admission([each.admission for each in states])
        self.counts = merge.summed([each.counts for each in states])
        self.failing_duties = dict(duty for each in states for duty in each.failing_duties)

    def _remember(self, checks: Sequence[HealthCheck]) -> None:
        self.history.add(time.time(), self.counts, is_ready=all(check.ok for check in checks))

    def _read(self) -> HealthInputs:
        states = self._states.latest()
        self._merge(states)
        checks = self._client_checks()
        if self._workers > 1:
            silent = self._states.overdue(SILENT_S)
            detail = f"no answer from worker {ranges(silent)}" if silent else "ok"
            checks += (HealthCheck("workers", not silent, detail),)
        return replace(merge.health_inputs([each.health for each in states]), client_checks=checks)
