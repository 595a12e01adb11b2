"""Runs one task for each configured sink and webhook, and follows reloads."""

from __future__ import annotations

import asyncio
import time
from typing import TYPE_CHECKING, Final

from node.audit.trail import TrailError
from node.config.delivery import Subscription
from node.delivery.feed import Feed
from node.delivery.loop import ReceiverStatus
from node.delivery.progress import ProgressFiles, decode_report
from node.delivery.sinks import SinkStream
from node.delivery.waker import wake_streams
from node.delivery.webhooks import Webhook, WebhookClient

if TYPE_CHECKING:
    from collections.abc import Collection
    from pathlib import Path

    from cluster.membership.cluster_file import ClusterFile
    from cluster.types import NodeId
    from node.audit.trail import Trail
    from node.config.delivery import Sink
    from node.config.node_toml import NodeConfig
    from node.delivery.webhooks import Peers
    from node.monitoring.events import EventLog
    from node.monitoring.metrics import Metrics

RETRY_S: Final = 10.0


class Deliveries:
    """The sinks and webhooks of one node; `folder` is its data directory."""

    def __init__(
        self, trail: Trail, cluster: ClusterFile, folder: Path, peers: Peers, events: EventLog
    ) -> None:
        self._trail = trail
        self._cluster = cluster
        self._files = ProgressFiles(folder)
        self._peers = peers
        self._events = events
        self._configs: asyncio.Queue[NodeConfig] = asyncio.Queue()
        self._tasks: dict[Sink | Subscription, asyncio.Task[None]] = {}
        self._sinks: dict[Sink, ReceiverStatus] = {}
        self._webhooks: dict[str, Webhook] = {}
        """By tenant."""

    def add_metrics(self, metrics: Metrics) -> None:
        """Report the backlog at each scrape."""
        age = metrics.gauge(
            "delivery_backlog_seconds",
            "Age of the oldest line or event that a sink or webhook has not accepted, or 0.",
            "kind",
        )
        age.labels("sink").set_function(lambda: _backlog_s(self._sinks.values()))
        age.labels("webhook").set_function(
            lambda: _backlog_s([each.status for each in self._webhooks.values()])
        )
        trail = self._trail
        metrics.gauge(
            "delivery_backlog_lines", "Lines of the audit trail that the slowest sink lacks."
        ).set_function(lambda: trail.head - min([trail.head, *trail.consumers.values()]))

    def adopt(self, config: NodeConfig) -> None:
        """Follow this configuration; unchanged receivers are not interrupted."""
        self._configs.put_nowait(config)

    def on_frame(self, peer: NodeId, frame: bytes) -> bool:
        """Handle a service frame; False if it is not about webhooks."""
        report = decode_report(frame)
        if report is None:
            return False
        webhook = self._webhooks.get(report.tenant)
        if webhook is not None and report.shard in webhook.streams:
            webhook.streams[report.shard].on_report(peer, report)
        return True

    def start(self) -> None:
        """Deliver in the background."""
        self._waker = asyncio.create_task(wake_streams(self._trail, self._webhooks))
        self._runner = asyncio.create_task(self._run())

    async def stop(self) -> None:
        """Stop at once; the next start repeats a batch that was under way."""
        self._waker.cancel()
        self._runner.cancel()
        await asyncio.wait([self._waker, self._runner])

    async def _run(self) -> None:
        try:
            while True:
                config = await self._configs.get()
                try:
                    await self._apply(config)
                except (TrailError, OSError) as error:
                    self._events.record("delivery", f"cannot start: {error}", level="error")
                    if self._configs.empty():
                        self.adopt(config)
                    await asyncio.sleep(RETRY_S)
        finally:
            await self._stop_except(())

    async def _apply(self, config: NodeConfig) -> None:
        await self._stop_except({*config.sinks, *config.subscriptions})
        for each in config.subscriptions:
            if each.webhook and each not in self._tasks:
                feed = Feed(self._trail, self._cluster, each.tenant)
                client = WebhookClient(each.webhook, each.secrets)
                hook = Webhook(feed, client, self._peers, self._events)
                self._webhooks[each.tenant] = hook
                self._tasks[each] = asyncio.create_task(hook.run(self._files))
        if config.sinks or self._trail.consumers:
            await self._trail.set_consumers([sink.name for sink in config.sinks])
        for sink in config.sinks:
            if sink not in self._tasks:
                self._sinks[sink] = status = ReceiverStatus(f"sink {sink.name}", self._events)
                self._tasks[sink] = asyncio.create_task(SinkStream(sink, self._trail, status).run())
        await self._files.keep_only(list(self._webhooks))

    async def _stop_except(self, kept: Collection[Sink | Subscription]) -> None:
        self._sinks = {key: each for key, each in self._sinks.items() if key in kept}
        for key in self._tasks:
            if isinstance(key, Subscription) and key not in kept:
                del self._webhooks[key.tenant]
        stopped = [self._tasks.pop(key) for key in list(self._tasks) if key not in kept]
        for task in stopped:
            task.cancel()
        if stopped:
            await asyncio.wait(stopped)


def _backlog_s(receivers: Collection[ReceiverStatus]) -> float:
    return max((each.backlog_s(time.time()) for each in receivers), default=0.0)
