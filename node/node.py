"""The parts of a node that exist only once, however many workers it has.

They run in worker 0: the admin and ops listeners, the audit trail and the deliveries. `Node` also
starts, watches, reloads and drains all workers. The client listener opens last. To stop, the node
refuses new requests, finishes those under way, and hands its leadership over.
"""

from __future__ import annotations

import asyncio
import threading
import time
from contextlib import suppress
from typing import TYPE_CHECKING, Final

from cluster.duties import Duty, until_next
from cluster.fatal import end_process
from cluster.host.host import Host
from cluster.host.runtime import Runtime
from cluster.membership.cluster_file import split_address
from cluster.transport.certificates import (
    files_in_memory,
    server_context,
    to_pem,
)
from cluster.vault_backup.document import Author
from node import systemd
from node.admin import Admin
from node.api.events import TenantEvents
from node.api.key_sets import KeySetCopies, KeySets
from node.audit.recorder import Recorder
from node.audit.trail import Trail, TrailError
from node.config.cluster_updates import RunningClusterFile
from node.config.node_toml import ConfigError
from node.console.state import ClusterSurvey
from node.console.stream import Streams
from node.delivery.service import Deliveries
from node.delivery.webhooks import Peers
from node.monitoring.client_checks import access
from node.monitoring.collectors import (
    agreement_metrics,
    certificate_metrics,
    tenant_metrics,
)
from node.monitoring.events import EventLog
from node.monitoring.transitions import Observation, transitions
from node.open_files import FILES_ARE_BACK, RestartRule
from node.operator_actions import OperatorActions
from node.ops import OpsListener
from node.reload import Reloader
from node.status.overview import Overview
from node.status.reporter import Reporter
from node.status.self_check import SelfCheck
from node.vault_backup.last_stored import LastStored
from node.vault_backup.routes import BackupRoutes
from node.vault_backup.source import BackupSource
from node.withdrawals import RunningWithdrawals
from node.worker import Worker
from node.workers.poll import WATCH_S
from quorumvault_engines._engines import __version__
from quorumvault_engines.running_time import waits
from quorumvault_engines.version import commit, describe

if TYPE_CHECKING:
    from collections.abc import Iterator
    from contextlib import AsyncExitStack

    import structlog

    from cluster.membership.cluster_file import ClusterFile
    from cluster.types import NodeId
    from node.config.reload_plan import ReloadPlan
    from node.startup.start import OpenedNode
    from node.worker import Siblings

HANDOVER_S: Final = 6.0
"""How long a drain waits for the handover of leadership. The host itself gives up after 5 s."""
STOP_S: Final = 10.0
"""How long closing may take after the drain before the process exits anyway."""
RENEWAL_S: Final = 2.0
"""How often a node looks for renewed TLS files."""


class Node:
    """A running node. It creates worker 0, whose resources are closed with `closing`."""

    def __init__(
        self,
        opened: OpenedNode,
        siblings: Siblings,
        log: structlog.typing.FilteringBoundLogger,
        closing: AsyncExitStack,
    ) -> None:
        if opened.trail is None:
            raise TypeError("only the first worker has the audit trail")
        self._opened = opened
        self._workers = workers = siblings.group
        self._leaders: dict[int, NodeId] = {}
        self._stop_requested = asyncio.Event()
        self._reload_requested = asyncio.Event()
        self._observed: Observation | None = None
        self._restart = RestartRule()
        self._draining = threading.Event()
        threading.Thread(target=self._limit_shutdown, name="shutdown", daemon=True).start()
        self._events = events = EventLog(log)
        self._streams = Streams(events)
        trail = Trail(opened.trail)
        self._deliveries = self._make_deliveries(trail)
        self._worker = worker = Worker(
            opened,
            siblings,
            log,
            closing,
            deliveries=self._deliveries,
            tenant_events=self._make_tenant_events(trail),
        )
        self._metrics = worker.parts.metrics
        self._key_sets = KeySets(
            opened.directory.path,
            opened.hsm.state_key,
            events,
            lambda url, fetched: workers.tell_all(KeySetCopies.update, url, fetched),
            worker.supervisor,
        )
        workers.provide(EventLog, events)
        workers.provide(KeySets, self._key_sets)
        self._reloader = Reloader(
            opened.path,
            opened.running,
            opened.cluster,
            opened.entry,
            self._apply,
            events,
            workers.settle,
        )
        self._cluster_file = RunningClusterFile(
            opened.cluster, opened.config.cluster_file, self._follow_cluster_file
        )
        self._self_check = SelfCheck(
            self._reloader, self._cluster_file, worker.links, self._key_sets.report
        )
        self._overview = Overview(workers, worker, self._self_check.checks)
        self._last_stored = LastStored(opened.directory.path, self._metrics, opened.cluster)
        self._withdrawn = RunningWithdrawals(opened.config.cluster_file.parent)
        self._reporter = Reporter(
            self._cluster_file,
            self._reloader,
            self._overview,
            events,
            self._key_sets.report,
            self._last_stored,
            self._withdrawn,
        )
        self._audit = Recorder(
            trail, workers, opened.cluster, lambda: self._reloader.running, events, self._metrics
        )
        self._add_metrics()

    def _make_deliveries(self, trail: Trail) -> Deliveries:
        opened, own_id = self._opened, self._opened.entry.id
        peers = Peers(
            opened.entry.seat,
            leads=lambda shard: self._leaders.get(shard) == own_id,
            ids=lambda: [each.id for each in self._cluster_file.current.nodes if each.id != own_id],
            send=self._send_to_peer,
        )
        deliveries = Deliveries(trail, opened.cluster, opened.directory.path, peers, self._events)
        deliveries.adopt(opened.config)
        return deliveries

    def _send_to_peer(self, peer: NodeId, frame: bytes) -> bool:
        return self._worker.runtime.send_service(peer, frame)

    def _make_tenant_events(self, trail: Trail) -> TenantEvents:
        events = TenantEvents(
            trail,
            self._opened.cluster,
            self._opened.hsm.record_key,
            is_current=lambda: any(self._leaders.values()) and not self._audit.failure,
        )
        events.adopt(self._opened.config.subscriptions)
        return events

    def _add_metrics(self) -> None:
        metrics = self._metrics
        self._deliveries.add_metrics(metrics)
        metrics.collect(
            lambda: certificate_metrics(self._reloader.running, self._last_stored.certificate_end)
        )
        metrics.collect(lambda: tenant_metrics(self._key_sets.report()))
        metrics.collect(
            lambda: agreement_metrics(self._cluster_file.current, self._reporter.shared_settings())
        )
        metrics.gauge(
            "configuration_refused",
            "1 when the last reload was refused and the earlier configuration is in use.",
        ).set_function(lambda: bool(self._reloader.failed))
        self._hangups = metrics.gauge(
            "sighup_timestamp_seconds",
            "Unix time at which the last reload by SIGHUP with this result began, or 0.",
            "result",
        )
        for result in ("accepted", "refused"):
            self._hangups.labels(result)
        metrics.gauge(
            "clock_offset_seconds",
            "How far the clock is ahead of the median of all nodes; negative if behind.",
        ).set_function(lambda: self._self_check.clock_offset_s)
        metrics.gauge("clock_seconds", "The node's clock, as Unix time.").set_function(time.time)

    def _follow_cluster_file(self, cluster: ClusterFile) -> None:
        text = f"this node follows revision {cluster.revision} of the cluster file"
        text += f", at level {cluster.level}"
        self._events.record("cluster-file", text, revision=cluster.revision)
        self._workers.tell_all(Worker.follow, cluster)
        self._reloader.adopt(cluster)

    def _apply(self, plan: ReloadPlan) -> None:
        """Apply a reload. The certificate comes first, because only that step can fail."""
        pair, config = plan.outcome.pair, plan.outcome.config
        # A new context, because an authority cannot be removed from one.
        with files_in_memory(to_pem(pair.authorities), pair.cert_pem, pair.key_pem) as files:
            admin_tls = server_context(files, require_client=True)
        self._workers.tell_all(Worker.reconfigure, plan.outcome)
        self._worker.listeners.set_context("admin", admin_tls)
        self._key_sets.adopt(config.tenants)
        self._deliveries.adopt(config)

    async def start(self, closing: AsyncExitStack) -> None:
        """Start the workers and open the listeners; `closing` undoes it."""
        opened, listeners = self._opened, self._worker.listeners
        supervisor = self._worker.supervisor
        await closing.enter_async_context(self._audit.running(supervisor))
        self._key_sets.adopt(opened.config.tenants)
        closing.callback(self._key_sets.close)
        await self._workers.each(Worker.start)
        closing.push_async_callback(self._audit.write_due)  # only the hosts know who asked
        await self._overview.start(closing)
        await listeners.listen(closing, "ops", self._ops_listener(closing).serve, None)
        # The hosts must run by now, because an operator may send a new cluster file at once.
        await listeners.listen(closing, "admin", self._admin().serve, opened.admin_tls)
        self._deliveries.start(supervisor)
        closing.push_async_callback(self._deliveries.stop)
        await self._workers.each(Worker.serve_clients)
        for duty in self._duties():
            closing.callback(supervisor.start(duty).cancel)
        self._events.record(
            "started",
            f"version {describe(__version__, commit())} in {opened.entry.dc}",
            seat=opened.entry.seat,
            dc=opened.entry.dc,
            client=opened.entry.client,
            version=__version__,
            commit=commit(),
        )
        wanted = opened.config.limits.client_connections
        limit = listeners.client_limit * self._workers.count
        if limit < wanted:
            text = (
                f"this node keeps at most {limit} client connections open, not {wanted}: "
                "the process may not open enough files (LimitNOFILE=)"
            )
            self._events.record("connections", text, level="warning")

    def _duties(self) -> Iterator[Duty]:
        overview, check = self._overview, self._self_check
        yield Duty("health", self._watch)
        yield Duty("listener-check", lambda: check.check_listener(lambda: overview.admission))
        yield Duty("clock-check", lambda: check.check_clock(overview.links))
        yield Duty("tenant-key-schedule", self._schedule_fetches)
        yield Duty("reload", self._reload, self._reload_requested.wait)
        yield Duty(
            "renewal", self._reloader.load_renewal, lambda: asyncio.sleep(until_next(RENEWAL_S))
        )
        if watchdog := systemd.watchdog():
            yield watchdog

    async def _schedule_fetches(self) -> float:
        self._key_sets.tick()
        return until_next(1.0)

    def _ops_listener(self, closing: AsyncExitStack) -> OpsListener:
        node_id = self._opened.entry.id
        survey = ClusterSurvey(self._cluster_file, node_id, self._reporter.view)
        closing.push_async_callback(survey.close)
        return OpsListener(
            self._overview.health,
            lambda labelled: self._overview.render_metrics(node_id if labelled else None),
            survey,
            self._reporter.view,
            self._streams,
            lambda: {
                split_address(each.ops)[0].lower() for each in self._cluster_file.current.nodes
            },
        )

    def _admin(self) -> Admin:
        actions = OperatorActions(
            self._workers, self._opened.cluster.shards, self._stop_requested.is_set, self._events
        )
        source = BackupSource(
            workers=self._workers,
            cluster_file=self._cluster_file,
            author=self._author,
            events=self._events,
        )
        backups = BackupRoutes(source, self._last_stored)
        return Admin(
            self._cluster_file,
            self._reporter,
            actions,
            self._reloader,
            self._events,
            backups,
            self._audit,
            self._withdrawn,
        )

    def _author(self) -> Author:
        pair = self._reloader.running.pair
        return Author(self._opened.hsm.backup_key, pair.cert_pem, pair.key_pem)

    async def _watch(self) -> float:
        """Check the node, and record what has changed."""
        await self._overview.watch()
        inputs, checks = self._overview.health.refresh()
        if inputs.status.halted:  # the next start needs the stores of all workers
            self._workers.tell_all(Host.halt)
        in_place = self._overview.is_current and not inputs.lost_files
        if self._restart.is_due(halted=inputs.status.halted, files_in_place=in_place):
            end_process(f"{FILES_ARE_BACK}: start the node again")
        failed = [check.name for check in checks if not check.ok]
        self._workers.tell_all(Host.set_access, access(failed, self._key_sets.report()))
        if (median_s := self._self_check.median_time_s()) is not None:
            self._workers.tell_all(Host.set_median_time, median_s)
        self._leaders = {group.shard: group.leader for group in inputs.status.groups}
        now = Observation(
            inputs.status,
            checks,
            self._overview.links,
            (*inputs.status.alarms, *self._reloader.alarms),
            self._overview.listeners,
        )
        for each in transitions(self._observed, now):
            self._events.record(
                each.kind, each.text, level=each.level, shard=each.shard, peer=each.peer
            )
        self._events.report_omitted()
        self._observed = now
        return until_next(WATCH_S)

    def request_stop(self) -> None:
        """Drain, then stop."""
        self._stop_requested.set()

    def request_reload(self) -> None:
        """Read the configuration again; requests that wait together cause one reload."""
        self._reload_requested.set()

    async def _reload(self) -> None:
        self._reload_requested.clear()
        began = time.time()
        try:
            async with self._audit.act("SIGHUP", "reload") as result:
                result["changed"] = ", ".join((await self._reloader.reload("SIGHUP")).changed)
        except (ConfigError, TrailError):  # both have been reported already
            self._hangups.labels("refused").set(began)
        else:
            self._hangups.labels("accepted").set(began)

    def _limit_shutdown(self) -> None:
        """Exit even if closing hangs: everything acknowledged is durable (I4)."""
        allowed_s = self._opened.config.drain_s + HANDOVER_S + STOP_S
        self._draining.wait()
        for wait_s in waits(time.monotonic, allowed_s):
            time.sleep(wait_s)
        end_process(f"the node did not stop within {allowed_s:.0f} s of draining")

    async def wait_for_stop(self) -> None:
        """Return when a stop is requested."""
        await self._stop_requested.wait()

    async def drain(self) -> None:
        """Refuse new requests, finish those under way, and hand leadership over."""
        self._draining.set()
        self._streams.close()
        requests = sum(await self._workers.each(Worker.refuse_requests))
        self._events.record("drain", f"stopping; {requests} requests under way", requests=requests)
        with suppress(TimeoutError):
            async with asyncio.timeout(self._opened.config.drain_s):
                await self._workers.each(Worker.finish_requests)
        with suppress(TimeoutError):
            async with asyncio.timeout(HANDOVER_S):
                await self._workers.each(Runtime.drain)
