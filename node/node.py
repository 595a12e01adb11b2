"""A running node: starts its parts, watches them, reloads its configuration, and drains.

`node.start` has bound the ports. The Raft host starts after all other parts, and the client
listener opens last. To stop, the node refuses new requests, finishes those under way, and hands its
leadership over.
"""

from __future__ import annotations

import asyncio
import threading
import time
from contextlib import suppress
from typing import TYPE_CHECKING, Any, Final

from cluster.backup.document import Author
from cluster.fatal import end_process
from cluster.host import Host
from cluster.membership.cluster_file import split_address
from cluster.next_step import for_node
from cluster.runtime import Runtime
from cluster.storage.snapshot_dir import SnapshotDirectory
from cluster.transport.certificates import (
    files_in_memory,
    replace_certificate,
    server_context,
    to_pem,
)
from cluster.transport.links import PeerLinks
from cluster.types import NodeId
from hsm.errors import HsmAway, HsmBusy
from node import logs
from node.admin import Admin
from node.api.events import TenantEvents
from node.api.key_sets import KeySets
from node.assembly import assemble
from node.audit.recorder import Recorder
from node.audit.trail import TrailError
from node.backup.last_stored import LastStored
from node.backup.routes import BackupRoutes
from node.backup.source import BackupSource
from node.config import public_certificate
from node.config.cluster_updates import RunningClusterFile
from node.config.node_toml import ConfigError
from node.config.reload import Reloader
from node.console.state import ClusterSurvey, NodeView, counts
from node.console.stream import Streams
from node.delivery.service import Deliveries
from node.delivery.webhooks import Peers
from node.listeners import Listeners
from node.monitoring.collectors import (
    certificate_metrics,
    hsm_metrics,
    link_metrics,
    listener_metrics,
    tenant_metrics,
)
from node.monitoring.events import EventLog
from node.monitoring.reporter import Reporter, Timings
from node.monitoring.self_check import SelfCheck
from node.monitoring.transitions import Observation, transitions
from node.operator_actions import OperatorActions
from node.ops import OpsListener
from quorumvault_engines._engines import __version__
from quorumvault_engines.version import commit, describe

if TYPE_CHECKING:
    from contextlib import AsyncExitStack

    import structlog

    from cluster.membership.cluster_file import ClusterFile
    from node.config.reload_plan import ReloadPlan
    from node.config.tls_files import TlsPair
    from node.start import OpenedNode

HANDOVER_S: Final = 6.0
"""The host stops handing leadership over after 5 s."""
STOP_S: Final = 10.0
"""How long closing may take after the drain before the process exits anyway."""
LOOP_ERRORS: Final = 4
"""Log lines a second: without file descriptors the event loop reports hundreds of tracebacks."""
WATCH_S: Final = 1.0
"""Interval of the health checks that keep the request gate up to date and record events."""


class Node:
    """A running node."""

    def __init__(self, opened: OpenedNode, log: structlog.typing.FilteringBoundLogger) -> None:
        config, pair = opened.config, opened.running.pair
        self._opened = opened
        self._log = log
        self._stop_requested = asyncio.Event()
        self._reload_requested = asyncio.Event()
        self._loop = asyncio.get_running_loop()
        self._hsm_healthy: bool | None = None
        self._loop_errors = logs.Throttle(LOOP_ERRORS)
        self._timings = Timings()
        self._events = EventLog(log)
        self._streams = Streams(self._events)
        self._key_sets = KeySets(opened.directory.path, opened.hsm.state_key, self._events)
        self._listeners = Listeners(opened.sockets, config.limits.client_connections)
        files = SnapshotDirectory(opened.directory.snapshots)
        self._links = PeerLinks(
            opened.cluster,
            opened.entry.id,
            opened.tls,
            files,
            addresses={NodeId(node): address for node, address in config.peer_addresses.items()},
        )
        replace_certificate(self._links.contexts, pair.cert_pem, pair.key_pem)
        self._runtime = Runtime(
            wall_clock=time.time,
            make_host=lambda ports: Host(opened.cluster_config, opened.state, ports),
            store=opened.store,
            links=self._links,
            files=files,
            write_stamp=opened.hsm.write_stamp,
            stamp_away=(HsmAway, HsmBusy),
            on_service=self._on_service,
            on_peer_down=self._on_peer_down,
            on_fatal=self._exit,
            on_commit=self._on_commit,
            on_tick_late=self._on_tick_late,
        )
        self._parts = assemble(
            config,
            opened.cluster,
            self._runtime.host,
            opened.hsm,
            send=self._runtime.send_service,
            route=self._links.route,
            space=opened.store.space,
            log=log,
            fatal=self._exit,
            key_sets=self._key_sets.by_url,
            client_checks=lambda: self._self_check.checks(),  # noqa: PLW0108 - created below
        )
        self._reloader = Reloader(
            opened.path, opened.running, opened.cluster, opened.entry, self._apply, self._events
        )
        self._cluster_file = RunningClusterFile(
            opened.cluster, config.cluster_file, self._follow_cluster_file
        )
        self._self_check: SelfCheck = SelfCheck(
            self._reloader, self._cluster_file, self._links, self._key_sets.report
        )
        self._links.certificate_problem = self._self_check.certificate_problem
        self._reporter = Reporter(
            self._cluster_file,
            self._reloader,
            self._parts.health,
            self._timings,
            self._links.report,
            self._events,
            self._key_sets.report,
        )
        self._last_stored = LastStored(opened.directory.path, self._parts.metrics)
        self._audit = Recorder(
            opened.trail,
            self._runtime.host,
            opened.cluster,
            lambda: self._reloader.running,
            self._events,
            self._parts.metrics,
        )
        self._add_deliveries()
        self._add_metrics()

    def _add_deliveries(self) -> None:
        opened, trail, own_id = self._opened, self._audit.trail, self._opened.entry.id
        self._leaders: dict[int, NodeId] = {}
        peers = Peers(
            opened.entry.seat,
            leads=lambda shard: self._leaders.get(shard) == own_id,
            ids=lambda: [each.id for each in self._cluster_file.current.nodes if each.id != own_id],
            send=self._runtime.send_service,
        )
        folder = opened.directory.path
        self._deliveries = Deliveries(trail, opened.cluster, folder, peers, self._events)
        self._deliveries.add_metrics(self._parts.metrics)
        self._deliveries.adopt(opened.config)
        self._parts.api.events = TenantEvents(
            trail,
            opened.cluster,
            opened.hsm.record_key,
            is_current=lambda: any(self._leaders.values()) and not self._audit.failure,
        )
        self._parts.api.events.adopt(opened.config.subscriptions)

    def _add_metrics(self) -> None:
        metrics = self._parts.metrics
        metrics.collect(lambda: hsm_metrics(self._opened.hsm.stats))
        metrics.collect(lambda: link_metrics(self._links.report()))
        metrics.collect(lambda: listener_metrics(self._listeners.report()))
        metrics.collect(lambda: certificate_metrics(self._reloader.running))
        metrics.collect(lambda: tenant_metrics(self._key_sets.report()))
        metrics.gauge(
            "configuration_refused",
            "1 when the last reload was refused and the earlier configuration is in use.",
        ).set_function(lambda: bool(self._reloader.failed))
        metrics.gauge(
            "clock_offset_seconds",
            "How far the clock is ahead of the median of all nodes; negative if behind.",
        ).set_function(lambda: self._self_check.clock_offset_s)

    def _exit(self, line: str) -> None:
        end_process(for_node(line, self._opened.entry.id))

    def _follow_cluster_file(self, cluster: ClusterFile) -> None:
        text = f"this node follows revision {cluster.revision} of the cluster file"
        text += f", at level {cluster.level}"
        self._events.record("cluster-file", text, revision=cluster.revision)
        self._runtime.adopt(cluster)
        self._parts.api.adopt(cluster)
        self._reloader.adopt(cluster)

    def _apply(self, plan: ReloadPlan) -> None:
        """Apply a reload: the certificate first, because only that can fail."""
        pair, config = plan.outcome.pair, plan.outcome.config
        opened = self._opened
        if pair.authorities != self._reloader.running.pair.authorities:
            self._change_authorities(pair)
        replace_certificate([*self._links.contexts, opened.admin_tls], pair.cert_pem, pair.key_pem)
        replace_certificate([opened.client_tls], pair.client_cert_pem(opened.entry), pair.key_pem)
        public_certificate.serve(opened.client_tls, plan.outcome.public, pair.own)
        logs.threshold.set(config.log_level)
        self._key_sets.adopt(config.tenants)
        self._parts.api.retune(config)
        self._deliveries.adopt(config)
        self._listeners.set_client_limit(config.limits.client_connections)

    def _change_authorities(self, pair: TlsPair) -> None:
        """Use new TLS contexts, because an authority cannot be removed from a context."""
        with files_in_memory(to_pem(pair.authorities), pair.cert_pem, pair.key_pem) as files:
            admin_tls = server_context(files, require_client=True)
            self._links.use_tls(files)
        self._opened.admin_tls = admin_tls
        self._listeners.set_context("admin", admin_tls)
        self._listeners.set_context("peer", self._links.server_context)
        if set(self._reloader.running.pair.authorities) - set(pair.authorities):
            self._listeners.close_untrusted(pair.trusts)
            self._links.reconnect("an authority was removed from tls.ca_file")

    def _on_service(self, peer: NodeId, payload: bytes) -> None:
        if not self._deliveries.on_frame(peer, payload):
            self._parts.exchange.on_frame(peer, payload)

    def _on_peer_down(self, peer: NodeId) -> None:
        self._parts.exchange.on_link_down(peer)

    def _on_commit(self, seconds: float, writes: int) -> None:
        self._parts.metrics.commit(seconds, writes)
        self._timings.batch(seconds)

    def _on_tick_late(self, seconds: float) -> None:
        self._parts.metrics.late(seconds)
        self._timings.tick_late(seconds)

    async def start(self, closing: AsyncExitStack) -> None:
        """Open the listeners and start the host; `closing` undoes it."""
        opened, parts, listeners = self._opened, self._parts, self._listeners
        await closing.enter_async_context(self._audit.running())
        closing.callback(parts.witness.close)
        self._key_sets.adopt(opened.config.tenants)
        closing.callback(self._key_sets.close)
        await listeners.listen(closing, "ops", self._ops_listener(closing).serve, None)
        await listeners.listen_to_peers(closing, self._links.routes(), self._links.server_context)
        self._runtime.start()
        closing.push_async_callback(self._runtime.stop)
        # The host must run by now, because an operator may send a new cluster file at once.
        await listeners.listen(closing, "admin", self._admin(closing).serve, opened.admin_tls)
        closing.callback(parts.exchange.close)
        self._deliveries.start()
        closing.push_async_callback(self._deliveries.stop)
        opened.hsm.on_health(self._on_hsm_thread)
        self._update_hsm()
        await listeners.listen(closing, "client", parts.api.serve, opened.client_tls)
        self_checks = self._self_check.watch_listener(), self._self_check.watch_clock()
        for task in (
            *self_checks,
            self._watch(),
            self._reload_on_request(),
            self._reloader.watch(),
        ):
            closing.callback(self._loop.create_task(task).cancel)
        self._events.record(
            "started",
            f"version {describe(__version__, commit())} in {opened.entry.dc}",
            seat=opened.entry.seat,
            dc=opened.entry.dc,
            client=opened.entry.client,
            version=__version__,
            commit=commit(),
        )
        wanted, limit = opened.config.limits.client_connections, listeners.client_limit
        if limit < wanted:
            text = (
                f"this node keeps at most {limit} client connections open, not {wanted}: "
                "the process may not open enough files (LimitNOFILE=)"
            )
            self._events.record("connections", text, level="warning")

    def _ops_listener(self, closing: AsyncExitStack) -> OpsListener:
        survey = ClusterSurvey(self._cluster_file, self._opened.entry.id, self._view)
        closing.push_async_callback(survey.close)
        return OpsListener(
            self._parts.health,
            self._parts.metrics,
            survey,
            self._view,
            self._streams,
            lambda: {
                split_address(each.ops)[0].lower() for each in self._cluster_file.current.nodes
            },
        )

    def _admin(self, closing: AsyncExitStack) -> Admin:
        actions = OperatorActions(
            self._runtime.host,
            self._parts.gate,
            self._runtime.transfer,
            self._stop_requested.is_set,
            self._events,
        )
        source = BackupSource(
            host=self._runtime.host,
            replica=self._parts.context.replica,
            store=self._opened.store,
            space=self._opened.store.space,
            scratch=self._opened.directory.snapshots,
            cluster_file=self._cluster_file,
            author=self._author,
            events=self._events,
            fatal=self._exit,
        )
        closing.callback(source.close)
        backups = BackupRoutes(source, self._last_stored)
        return Admin(
            self._cluster_file,
            self._reporter,
            actions,
            self._reloader,
            self._events,
            backups,
            self._audit,
        )

    def _author(self) -> Author:
        pair = self._reloader.running.pair
        return Author(self._opened.hsm.backup_key, pair.cert_pem, pair.key_pem)

    def _view(self) -> NodeView:
        return NodeView(
            self._reporter.report(),
            counts(self._parts.metrics, self._runtime.host.status()),
            self._opened.cluster.name,
        )

    def _on_hsm_thread(self, _healthy: bool) -> None:  # noqa: FBT001 - the HSM's callback
        with suppress(RuntimeError):  # the loop is closed already
            self._loop.call_soon_threadsafe(self._update_hsm)

    def _update_hsm(self) -> None:
        """Tell the host when the HSM has become available or unavailable."""
        healthy = self._opened.hsm.healthy
        if healthy is self._hsm_healthy:
            return
        if not healthy:
            self._events.record("hsm-away", f"HSM away: {self._opened.hsm.reason}", level="warning")
        elif self._hsm_healthy is not None:
            self._events.record("hsm-back", "the HSM works again")
        self._hsm_healthy = healthy
        self._runtime.host.set_hsm(working=healthy)
        self._runtime.wake()

    async def _watch(self) -> None:
        """Check the node every second and record what has changed."""
        before: Observation | None = None
        while True:
            self._update_hsm()  # an HSM that hangs makes no callback
            self._key_sets.tick()
            self._runtime.host.set_certificate(valid=not self._self_check.certificate_problem())
            inputs, checks = self._parts.health.current()
            self._leaders = {group.shard: group.leader for group in inputs.status.groups}
            now = Observation(
                inputs.status,
                checks,
                self._links.report(),
                (*inputs.status.alarms, *self._reloader.alarms),
                self._listeners.report(),
            )
            for each in transitions(before, now):
                self._events.record(
                    each.kind, each.text, level=each.level, shard=each.shard, peer=each.peer
                )
            self._events.report_omitted()
            before = now
            await asyncio.sleep(WATCH_S)

    def on_loop_exception(self, _loop: asyncio.AbstractEventLoop, context: dict[str, Any]) -> None:
        """Log an exception that no task awaited; its message and class, no values."""
        if not self._loop_errors.admit():
            return
        error = context.get("exception")
        self._log.error(
            "loop", text=context.get("message"), error=type(error).__name__ if error else None,
            exc_info=error, left_out=self._loop_errors.take_omitted(),
        )  # fmt: skip

    def request_stop(self) -> None:
        """Drain, then stop."""
        self._stop_requested.set()

    def request_reload(self) -> None:
        """Read the configuration again; several requests before it is done are one."""
        self._reload_requested.set()

    async def _reload_on_request(self) -> None:
        while True:
            await self._reload_requested.wait()
            self._reload_requested.clear()
            with suppress(ConfigError, TrailError):  # both have been reported already
                async with self._audit.act("SIGHUP", "reload") as result:
                    result["changed"] = ", ".join((await self._reloader.reload("SIGHUP")).changed)

    def _limit_shutdown(self) -> None:
        """Exit even if closing hangs: everything acknowledged is durable (I4)."""
        allowed_s = self._opened.config.drain_s + HANDOVER_S + STOP_S
        timer = threading.Timer(
            allowed_s, end_process, [f"the node did not stop within {allowed_s:.0f} s of draining"]
        )
        timer.daemon = True
        timer.start()

    async def wait_for_stop(self) -> None:
        """Return when a stop is requested."""
        await self._stop_requested.wait()

    async def drain(self) -> None:
        """Refuse new requests, finish those under way, and hand leadership over."""
        parts = self._parts
        parts.gate.draining = True
        self._limit_shutdown()
        self._streams.close()
        text = f"stopping; {parts.slots.taken} requests under way"
        self._events.record("drain", text, requests=parts.slots.taken)
        with suppress(TimeoutError):
            async with asyncio.timeout(self._opened.config.drain_s):
                await parts.slots.until_idle()
        with suppress(TimeoutError):
            async with asyncio.timeout(HANDOVER_S):
                await self._runtime.drain()
