"""What every process of a node runs: a Raft host for its shards, its links, and the client API.

`node.node` directs the workers: it calls the public methods here through the `WorkerGroup`.
"""

from __future__ import annotations

import asyncio
import datetime as dt
import math
import time
from contextlib import suppress
from dataclasses import replace
from typing import TYPE_CHECKING, NamedTuple

import msgspec

from cluster.duties import Supervisor
from cluster.fatal import end_process
from cluster.host.host import Host
from cluster.host.runtime import Runtime
from cluster.next_step import for_node
from cluster.storage.snapshot_dir import SnapshotDirectory
from cluster.transport.certificates import files_in_memory, replace_certificate, to_pem
from cluster.transport.links import PeerLinks
from cluster.types import NodeId
from hsm.errors import HsmBusy, HsmUnavailable
from node import logs
from node.admission.handshakes import HandshakePacer
from node.admission.intake import Intake
from node.api.key_sets import KeySetCopies, KeySets
from node.assembly import assemble
from node.config import public_certificate
from node.config.tls_files import certificate_problem
from node.listeners import Listeners
from node.log_writer import dropped_lines
from node.monitoring.collectors import duty_metrics, hsm_metrics, log_metrics
from node.monitoring.events import EventLog
from node.monitoring.guess_sources import GuessSources
from node.monitoring.metrics import counts
from node.monitoring.timings import Timings
from node.monitoring.worker_report import Activity, WorkerState
from node.open_files import OpenFiles
from node.vault_backup.ending_dates import EndingDates
from node.vault_backup.reader import ShardReader
from node.workers.doubt import SharedDoubt
from node.workers.group import MANAGER

if TYPE_CHECKING:
    from contextlib import AsyncExitStack

    import structlog
    from prometheus_client.core import Metric

    from cluster.membership.cluster_file import ClusterFile
    from node.api.events import TenantEvents
    from node.config.node_toml import NodeConfig
    from node.config.running import RunningConfig
    from node.config.tls_files import TlsPair
    from node.delivery.service import Deliveries
    from node.startup.start import OpenedNode
    from node.workers.group import WorkerGroup
    from node.workers.mesh import MeshEnds


class Siblings(NamedTuple):
    """The connections from one worker to the other workers of its node."""

    group: WorkerGroup
    mesh: MeshEnds | None
    nonce: bytes
    """A random value for this start of the node. Peers must see the same one from all workers."""


class Worker:
    """One worker process of a node. Closing `closing` stops everything that it has started.

    Only worker 0 has the audit trail, so only it gets `deliveries` and `tenant_events`.
    """

    def __init__(
        self,
        opened: OpenedNode,
        siblings: Siblings,
        log: structlog.typing.FilteringBoundLogger,
        closing: AsyncExitStack,
        *,
        deliveries: Deliveries | None = None,
        tenant_events: TenantEvents | None = None,
    ) -> None:
        config = _own_share(opened.config)
        self._opened = opened
        self._closing = closing
        self._mesh = siblings.mesh
        self._group = group = siblings.group
        self._pair = opened.running.pair
        self._loop = asyncio.get_running_loop()
        self._hsm_healthy: bool | None = None
        self._timings = Timings()
        self.supervisor = Supervisor(self._report_duty)
        self._key_sets = KeySetCopies(lambda url: group.tell(MANAGER, KeySets.refresh, url))
        self._key_sets.adopt(config.tenants)
        self._deliveries = deliveries
        self.listeners = Listeners(
            opened.sockets, config.limits.client_connections, self._mesh, opened.cluster.shards
        )
        files = SnapshotDirectory(opened.snapshots)
        self.links = PeerLinks(
            opened.cluster,
            opened.entry.id,
            opened.tls,
            files,
            self.supervisor,
            addresses={NodeId(node): address for node, address in config.peer_addresses.items()},
            worker=opened.cluster_config.worker,
            certificate_problem=self._certificate_problem,
        )
        replace_certificate(self.links.contexts, self._pair.cert_pem, self._pair.key_pem)
        self.runtime = self._make_runtime(files, siblings.nonce)
        self.parts = assemble(
            config,
            opened.cluster,
            self.runtime.host,
            opened.hsm,
            send=self.runtime.send_service,
            route=self.links.route,
            space=opened.store.space,
            log=log,
            fatal=self._exit,
            key_sets=self._key_sets.by_url,
            tenant_events=tenant_events,
        )
        closing.callback(self.parts.witness.close)
        self._pacer = HandshakePacer(self.parts.queue.refusals)
        self.parts.queue.on_finished = self._pacer.finished
        self.runtime.host.report_key_changes(self.parts.metrics.key_change)
        self.parts.metrics.collect(lambda: hsm_metrics(opened.hsm.stats))
        self.parts.metrics.collect(lambda: log_metrics(dropped_lines()))
        self.parts.metrics.collect(lambda: duty_metrics(self.supervisor))
        self._files = OpenFiles(opened)
        self._reader = self._make_reader()
        group.provide(ShardReader, self._reader)
        group.provide(Worker, self)
        group.provide(Runtime, self.runtime)
        group.provide(Host, self.runtime.host)
        group.provide(Intake, self.parts.intake)
        group.provide(GuessSources, self.parts.api.guess_sources)
        group.provide(KeySetCopies, self._key_sets)

    def _make_runtime(self, files: SnapshotDirectory, nonce: bytes) -> Runtime:
        opened, doubt = self._opened, SharedDoubt(self._group)
        return Runtime(
            wall_clock=time.time,
            make_host=lambda ports: Host(
                opened.cluster_config, opened.state, ports, nonce=nonce, on_doubt=doubt.report
            ),
            store=opened.store,
            links=self.links,
            supervisor=self.supervisor,
            files=files,
            write_stamp=opened.hsm.write_stamp,
            stamp_errors=(HsmUnavailable, HsmBusy),
            on_service=self._on_service,
            on_peer_down=self._on_peer_down,
            on_fatal=self._exit,
            on_commit=self._on_commit,
            on_tick_late=self._on_tick_delay,
        )

    def _make_reader(self) -> ShardReader:
        opened = self._opened
        return ShardReader(
            host=self.runtime.host,
            replica=self.parts.context.replica,
            store=opened.store,
            store_file=opened.store.file.path,
            space=opened.store.space,
            scratch=opened.snapshots,
            dates=EndingDates(
                opened.directory.path / "endings", opened.hsm.backup_key, opened.cluster.life_id
            ),
            key=lambda: opened.hsm.backup_key,
            fatal=self._exit,
        )

    async def start(self) -> None:
        """Listen to peers, and start the host."""
        opened, closing, links = self._opened, self._closing, self.links
        await self.listeners.listen_to_peers(closing, links.routes(), links.server_context)
        self.runtime.start()
        closing.push_async_callback(self.runtime.stop)
        closing.callback(self.parts.exchange.close)
        closing.callback(self._reader.close)
        opened.hsm.on_health(self._on_hsm_thread)
        self._update_hsm()
        if self._mesh is not None:
            await self.parts.api.join(closing, self._mesh)

    async def serve_clients(self) -> None:
        """Open the client listener."""
        tls = self._opened.client_tls
        await self.listeners.listen(self._closing, "client", self.parts.api.serve, tls, self._pacer)

    def refuse_requests(self) -> int:
        """Refuse new requests from now on, and return the number of those under way."""
        self.parts.intake.stopping = True
        return self.parts.queue.running + self.parts.queue.waiting

    async def finish_requests(self) -> None:
        """Return when no request is under way."""
        await self.parts.queue.until_idle()

    def follow(self, cluster: ClusterFile) -> None:
        """Follow a newer cluster file."""
        self.runtime.adopt(cluster)
        self.parts.api.adopt(cluster)

    def reconfigure(self, running: RunningConfig) -> None:
        """Apply a reload. The certificate comes first, because only that step can fail."""
        opened, pair, config = self._opened, running.pair, _own_share(running.config)
        if pair.authorities != self._pair.authorities:
            self._change_authorities(pair)
        replace_certificate([*self.links.contexts, opened.client_tls], pair.cert_pem, pair.key_pem)
        public_certificate.serve(opened.client_tls, running.public, pair.own)
        self._pair = pair
        logs.threshold.set(config.log.level)
        self._key_sets.adopt(config.tenants)
        self.parts.api.retune(config)
        self.listeners.set_client_limit(config.limits.client_connections)

    def _change_authorities(self, pair: TlsPair) -> None:
        """Use new TLS contexts, because an authority cannot be removed from a context."""
        with files_in_memory(to_pem(pair.authorities), pair.cert_pem, pair.key_pem) as files:
            self.links.use_tls(files)
        self.listeners.set_context("peer", self.links.server_context)
        if set(self._pair.authorities) - set(pair.authorities):
            self.listeners.close_untrusted(pair.trusts)
            self.links.reconnect("an authority was removed from tls.ca_file")

    def check(self) -> WorkerState:
        """Check the HSM, the certificate, the disk and the load, and return this worker's state.

        It also passes the results to the Raft host and to the part that refuses new requests.
        """
        self._update_hsm()  # a hanging HSM cannot report that it is unhealthy
        self.runtime.host.set_certificate(valid=not self._certificate_problem())
        self.runtime.set_overloaded(overloaded=self.parts.queue.refusals.short() is not None)
        health = self.parts.check()
        alarms = (
            *health.status.alarms,
            *self._files.alarms(),
            *logs.file_alarms(self._opened.config.log.file),
        )
        status = msgspec.structs.replace(health.status, alarms=alarms)
        health = replace(health, status=status, lost_files=self._files.lost())
        return WorkerState(
            health,
            self.links.report(),
            self.listeners.report(),
            self.parts.queue.report(),
            counts(self.parts.metrics, status),
            tuple(self.supervisor.problems().items()),
        )

    def activity(self) -> Activity:
        """Return the current timings and the recent counts of this worker."""
        timings, removals = self._timings, self.parts.metrics.removals.report()
        return Activity(timings.fsync_p99_ms(), timings.loop_lag_ms(), timings.cpu_wait(), removals)

    def metrics(self) -> list[Metric]:
        """Return the metrics of this process."""
        return list(self.parts.metrics.registry.collect())

    def _certificate_problem(self) -> str:
        return certificate_problem(self._pair, dt.datetime.now(dt.UTC))

    def _report_duty(self, text: str, is_problem: bool) -> None:  # noqa: FBT001 - a callback
        if is_problem:
            self._group.tell(MANAGER, EventLog.record, "alarm", text, level="error")
        else:
            self._group.tell(MANAGER, EventLog.record, "alarm-cleared", text)

    def _exit(self, line: str) -> None:
        end_process(for_node(line, self._opened.entry.id))

    def _on_service(self, peer: NodeId, payload: bytes) -> None:
        if self._deliveries is None or not self._deliveries.on_frame(peer, payload):
            self.parts.exchange.on_frame(peer, payload)

    def _on_peer_down(self, peer: NodeId) -> None:
        self.parts.exchange.on_link_down(peer)

    def _on_commit(self, seconds: float, writes: int) -> None:
        self.parts.metrics.commit(seconds, writes)
        self._timings.batch(seconds)

    def _on_tick_delay(self, seconds: float) -> None:
        self.parts.metrics.late(seconds)
        self._timings.tick_late(seconds)
        self.parts.queue.tick(seconds)
        self._pacer.tick(seconds)

    def _on_hsm_thread(self, _healthy: bool) -> None:  # noqa: FBT001 - the HSM's callback
        with suppress(RuntimeError):  # the loop is closed already
            self._loop.call_soon_threadsafe(self._update_hsm)

    def _update_hsm(self) -> None:
        """Tell the host when the HSM has become available or unavailable."""
        hsm, group = self._opened.hsm, self._group
        for text in hsm.take_repairs():
            group.tell(MANAGER, EventLog.record, "hsm-back", text, level="warning")
        healthy = hsm.healthy
        if healthy is self._hsm_healthy:
            return
        where = f" for worker {group.index}" if group.count > 1 else ""
        if not healthy:
            text = f"HSM away{where}: {hsm.reason}"
            group.tell(MANAGER, EventLog.record, "hsm-away", text, level="warning")
        elif self._hsm_healthy is not None:
            group.tell(MANAGER, EventLog.record, "hsm-back", f"the HSM works again{where}")
        self._hsm_healthy = healthy
        self.runtime.host.set_hsm(working=healthy)
        self.runtime.wake()


def _own_share(config: NodeConfig) -> NodeConfig:
    """Return the configuration with this worker's part of the request and connection limits."""
    limits = msgspec.structs.replace(
        config.limits,
        concurrent_requests=math.ceil(config.limits.concurrent_requests / config.workers),
        client_connections=math.ceil(config.limits.client_connections / config.workers),
    )
    return msgspec.structs.replace(config, limits=limits)
