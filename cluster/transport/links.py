"""All connections of one node with its peers, over mutual TLS 1.3.

This worker has an outgoing and an incoming link with each worker of a peer that shares a shard with
it. Snapshot files use separate connections. Callers see only one link for each peer. All methods
must be called on the event loop's thread. `send` never waits: it queues a frame or drops it.
"""

from __future__ import annotations

import asyncio
import logging
from functools import partial
from typing import TYPE_CHECKING, Protocol

from msgspec import Struct

from cluster.limits import SECOND
from cluster.membership.cluster_file import extends
from cluster.raft.worker_frames import FrameJoiner
from cluster.transport.authorizer import PeerAuthorizer
from cluster.transport.bundle import LinkBundle
from cluster.transport.certificates import client_context, server_context
from cluster.transport.framing import HOST_CHANNEL
from cluster.transport.incoming import IncomingLinks
from cluster.transport.outgoing import OutgoingLink
from cluster.transport.snapshot_stream import SnapshotFetcher, SnapshotServer
from cluster.types import NodeId, ShardId, check
from cluster.workers import WorkerSlot
from quorumvault_engines.identifiers import shard_of

if TYPE_CHECKING:
    import ssl
    from collections.abc import Callable, Mapping

    from aiohttp import web

    from cluster.duties import Supervisor
    from cluster.membership.cluster_file import ClusterFile, NodeEntry
    from cluster.storage.snapshot_dir import SnapshotDirectory
    from cluster.transport.certificates import TlsFiles

_log = logging.getLogger("quorumvault.links")


class LinkEvents(Protocol):
    """Receives frames and changes of links, on the loop thread. Its methods must not raise."""

    def on_link_frame(self, peer: NodeId, channel: int, payload: bytes) -> None:
        """Handle one whole frame from an authenticated peer."""
        ...

    def on_link_up(self, peer: NodeId) -> None:
        """Frames to `peer` can be sent."""
        ...

    def on_link_down(self, peer: NodeId) -> None:
        """Frames to `peer` can no longer be sent; queued ones are dropped."""
        ...

    def on_replaced(self, why: str) -> None:
        """Stop this node, because it was replaced.

        Either `threshold` peers have reported that, or a peer's certificate shows a later restore.
        """
        ...


class LinkReport(Struct, frozen=True):
    """The state and traffic counters of the links to one peer, for metrics."""

    peer: NodeId
    connected: bool
    backlog_bytes: int
    connects: int
    drops: int
    frames: int
    bytes: int
    failures: int
    received_bytes: int
    last_error: str
    """Why the outgoing link is down. The text is empty while the link is up."""


class PeerLinks:
    """All links of one node."""

    def __init__(
        self,
        cluster: ClusterFile,
        node_id: NodeId,
        tls: TlsFiles,
        snapshots: SnapshotDirectory,
        supervisor: Supervisor,
        *,
        addresses: Mapping[NodeId, str] | None = None,
        revoked: frozenset[str] = frozenset(),
        worker: WorkerSlot | None = None,
        certificate_problem: Callable[[], str] = str,
    ) -> None:
        """Prepare the links; `start` opens them.

        Args:
            cluster: the present cluster file.
            node_id: the id of this node.
            tls: the TLS files of this node.
            snapshots: the files that peers may fetch, and where fetched ones are stored.
            supervisor: runs the outgoing links.
            addresses: the peers' addresses that override those in the cluster file. An override
                also applies to a peer's replacement, unless the replacement has its own override.
            revoked: SHA-256 fingerprints of certificates, in hex.
            worker: this worker, if the node has several workers.
            certificate_problem: returns why this node's certificate is invalid, or an empty string.

        Raises:
            CertificateError: a TLS file is missing or wrong.

        """
        self._cluster = cluster
        self._node_id = node_id
        self._supervisor = supervisor
        self._worker = worker or WorkerSlot(0, 1, cluster.shards)
        self._overrides = dict(addresses or {})
        self._events: LinkEvents | None = None
        self._addresses = {entry.id: self._address_of(entry) for entry in cluster.peers_of(node_id)}
        self._authorizer = PeerAuthorizer(cluster, node_id, self._worker, revoked, self._end_node)
        self._client_context = client_context(tls.ca, tls.cert, tls.key, check_hostname=False)
        self.server_context: ssl.SSLContext = server_context(tls, require_client=True)
        """The TLS context of the peer listener, which serves `routes()`."""
        self.contexts: tuple[ssl.SSLContext, ...] = (self._client_context, self.server_context)
        """All TLS contexts with this node's certificate, for `certificates.replace_certificate`."""
        self._incoming = IncomingLinks(self._authorizer)
        self._snapshot_server = SnapshotServer(self._authorizer, snapshots)
        self._fetcher = SnapshotFetcher(self._authorizer, self._client_context, snapshots)
        self._outgoing: dict[NodeId, LinkBundle] = {}
        self._joiners: dict[NodeId, FrameJoiner] = {}
        self._fetches: set[asyncio.Task[None]] = set()
        self._closing: set[asyncio.Task[None]] = set()
        self._peers_reporting_replacement: set[NodeId] = set()
        """Peers that refuse this node because it was replaced."""
        self._certificate_problem = certificate_problem

    @property
    def node_id(self) -> NodeId:
        """The id of this node."""
        return self._node_id

    def _address_of(self, entry: NodeEntry) -> str:
        """Return a node's address. An override for its seat wins over the cluster file."""
        overridden = [
            each
            for each in self._cluster.all_nodes()
            if each.seat == entry.seat and each.id in self._overrides
        ]
        if not overridden:
            return entry.peer
        return self._overrides[max(overridden, key=lambda each: each.joined).id]

    def use_tls(self, tls: TlsFiles) -> None:
        """Use new contexts for new connections; the peer listener must take `server_context`.

        Raises:
            CertificateError: a TLS file is missing or wrong; nothing was changed.

        """
        client = client_context(tls.ca, tls.cert, tls.key, check_hostname=False)
        self.server_context = server_context(tls, require_client=True)
        self.contexts = (client, self.server_context)
        self._client_context = self._fetcher.context = client
        for link in self._all_outgoing():
            link.context = client

    def reconnect(self, reason: str) -> None:
        """Open all outgoing links again, so that each peer shows its present certificate."""
        for link in self._all_outgoing():
            link.reconnect(reason)

    def _all_outgoing(self) -> list[OutgoingLink]:
        return [link for bundle in self._outgoing.values() for link in bundle.links.values()]

    def routes(self) -> list[web.RouteDef]:
        """Return the routes for the peer listener."""
        return [*self._incoming.routes(), *self._snapshot_server.routes()]

    def start(self, events: LinkEvents) -> None:
        """Accept links and connect to all peers."""
        self._events = events
        self._incoming.start(partial(self._on_frame, events))
        for peer in self._addresses:
            self._add_peer(peer, events)

    def _on_frame(
        self, events: LinkEvents, peer: NodeId, sender: WorkerSlot, channel: int, payload: bytes
    ) -> None:
        if channel == HOST_CHANNEL:
            payload = self._joiners[peer].join(sender, payload)
        events.on_link_frame(peer, channel, payload)

    def _add_peer(self, peer: NodeId, events: LinkEvents) -> None:
        self._joiners[peer] = FrameJoiner(self._worker)
        self._outgoing[peer] = LinkBundle(
            self._worker,
            partial(self._start_link, peer),
            on_up=partial(self._on_peer_up, peer),
            on_down=partial(events.on_link_down, peer),
        )

    def _start_link(self, peer: NodeId, bundle: LinkBundle, shard: ShardId) -> OutgoingLink:
        link = OutgoingLink(
            peer=peer,
            shard=shard,
            address=self._addresses[peer],
            context=self._client_context,
            authorizer=self._authorizer,
            on_worker=bundle.accept_worker,
            on_change=bundle.update_state,
            logged_reasons=bundle.logged_reasons,
            on_replaced=self._on_replaced,
            certificate_problem=self._certificate_problem,
        )
        self._supervisor.start(link.duty)
        return link

    def _on_peer_up(self, peer: NodeId) -> None:
        self._peers_reporting_replacement.discard(peer)
        if self._events is not None:
            self._events.on_link_up(peer)

    def _on_replaced(self, peer: NodeId, reason: str) -> None:
        """Stop this node once `threshold` peers report its replacement. Fewer peers could lie."""
        self._peers_reporting_replacement.add(peer)
        if len(self._peers_reporting_replacement) >= self._cluster.threshold:
            self._end_node(reason)

    def _end_node(self, reason: str) -> None:
        if self._events is not None:
            self._events.on_replaced(reason)

    def adopt(self, cluster: ClusterFile) -> None:
        """Use a newer cluster file, which must have this node as a member.

        Links with replaced nodes end at once, and `on_link_down` is called before this returns.
        """
        check(
            extends(cluster, self._cluster) and cluster.retirement(self._node_id) is None,
            "links: the new cluster file does not continue the present one",
        )
        self._cluster = cluster
        self._authorizer.adopt(cluster)
        addresses = {entry.id: self._address_of(entry) for entry in cluster.peers_of(self._node_id)}
        removed = self._addresses.keys() - addresses.keys()
        added = addresses.keys() - self._addresses.keys()
        self._addresses = addresses
        for peer in sorted(removed):
            _log.warning("links: %s", cluster.retirement(peer))
            self._peers_reporting_replacement.discard(peer)
            self._incoming.cut(peer)
            self._snapshot_server.cut(peer)
            self._joiners.pop(peer, None)
            bundle = self._outgoing.pop(peer, None)
            if bundle is not None:
                bundle.retire()
                task = asyncio.create_task(bundle.stop(), name=f"close the links to {peer}")
                self._closing.add(task)
                task.add_done_callback(self._closing.discard)
        for peer, kept in self._outgoing.items():
            for link in kept.links.values():
                link.redirect(addresses[peer])
        for peer in sorted(added):
            if self._events is not None:
                self._add_peer(peer, self._events)

    async def stop(self) -> None:
        """Close all links and end all transfers."""
        for task in self._fetches:
            task.cancel()
        if self._fetches:
            await asyncio.wait(self._fetches)
        await asyncio.gather(*(each.stop() for each in self._outgoing.values()), *self._closing)
        await self._incoming.stop()

    def send(self, to: NodeId, channel: int, payload: bytes, shard: int | None = None) -> bool:
        """Queue one frame. Drop it and return False if a link is down or its buffer is full.

        A frame of the Raft host is split among the peer's workers. Any other frame goes to the
        worker that has `shard`. The default is this worker's first shard, so worker 0 reaches the
        peer's worker 0.
        """
        bundle = self._outgoing.get(to)
        return bundle is not None and bundle.send(channel, payload, shard)

    def answered(self, peer: NodeId, round_trip_s: float) -> None:
        """Postpone the next ping to the peer, because it has answered a heartbeat."""
        if peer in self._outgoing:
            self._outgoing[peer].record_heartbeat_answer(round_trip_s)

    def route(self, peer: NodeId, record_id: bytes) -> int | None:
        """Return the `shard` to pass to `send` for a record.

        The result is None if another worker has the record. All records that use the same link get
        the same result.
        """
        shard = shard_of(record_id, self._worker.total_shards)
        if not self._worker.has(shard):
            return None
        bundle = self._outgoing.get(peer)
        return shard if bundle is None else bundle.link_for(shard).shard

    def connected(self, peer: NodeId) -> bool:
        """Whether frames to `peer` can be sent."""
        bundle = self._outgoing.get(peer)
        return bundle is not None and bundle.connected

    def workers_of(self, peer: NodeId) -> int:
        """Return the peer's number of workers, or 1 if no link has reached the peer yet."""
        bundle = self._outgoing.get(peer)
        return 1 if bundle is None else bundle.workers

    async def read_clock(self, peer: NodeId) -> float | None:
        """Ask the peer for its Unix time in whole seconds; return None without a valid answer."""
        bundle = self._outgoing.get(peer)
        return None if bundle is None else await bundle.first.read_clock()

    def cut(self, peer: NodeId, reason: str) -> None:
        """Close all links with a peer that broke the protocol; it may connect again."""
        _log.warning("links with node %d cut: %s", peer, reason)
        self._incoming.cut(peer)
        if peer in self._outgoing:
            for link in self._outgoing[peer].links.values():
                link.cut(reason)

    def fetch_snapshot(
        self,
        from_node: NodeId,
        name: str,
        into: str,
        *,
        shard: int = 0,
        size: int,
        done: Callable[[bool], None],
    ) -> None:
        """Copy the peer's file `name` to the local file `into`; tell `done` whether that worked."""
        address = self._addresses.get(from_node)
        if address is None:  # The peer was replaced after the caller chose it.
            asyncio.get_running_loop().call_soon(done, False)
            return

        if self.connected(from_node):  # Use the server name that has worked for the link.
            shard = self._outgoing[from_node].link_for(shard).shard

        async def fetch() -> None:
            complete = False
            try:
                complete = await self._fetcher.fetch(
                    from_node, address, name, into, size, shard=shard
                )
            except Exception:  # noqa: BLE001 - the caller must be called back after any error
                _log.exception("snapshot %s from node %d", name, from_node)
            done(complete)

        task = asyncio.create_task(fetch(), name=f"snapshot {name} from {from_node}")
        self._fetches.add(task)
        task.add_done_callback(self._fetches.discard)

    def report(self) -> tuple[LinkReport, ...]:
        """Return the metrics of every peer."""
        return tuple(self._report(peer, bundle) for peer, bundle in self._outgoing.items())

    def _report(self, peer: NodeId, bundle: LinkBundle) -> LinkReport:
        links = bundle.links.values()
        return LinkReport(
            peer=peer,
            connected=bundle.connected,
            backlog_bytes=sum(link.backlog for link in links),
            connects=sum(link.connects for link in links),
            drops=sum(link.drops for link in links),
            frames=sum(link.frames for link in links),
            bytes=sum(link.bytes for link in links),
            failures=sum(link.failures for link in links),
            received_bytes=self._incoming.bytes.get(peer, 0),
            last_error=next((link.last_reason for link in links if link.last_reason), ""),
        )


class HostNetwork:
    """Implements `cluster.ports.Network`, through which the Raft host uses the links."""

    def __init__(
        self, links: PeerLinks, run_callback: Callable[[Callable[[], None]], None]
    ) -> None:
        self._links = links
        self._run_callback = run_callback

    def send(self, to: NodeId, frame: bytes) -> bool:
        """Queue a frame of the Raft host; return False if it was dropped."""
        return self._links.send(to, HOST_CHANNEL, frame)

    def answered(self, peer: NodeId, rtt_ns: int) -> None:
        """Record that the peer has answered a status heartbeat, and so receives our frames."""
        self._links.answered(peer, rtt_ns / SECOND)

    def cut(self, peer: NodeId, reason: str) -> None:
        """Close the links with a peer that broke the protocol; it may connect again."""
        self._links.cut(peer, reason)

    def workers_of(self, peer: NodeId) -> int:
        """Return the number of workers that the peer last stated."""
        return self._links.workers_of(peer)

    def fetch_snapshot(
        self,
        from_node: NodeId,
        name: str,
        into: str,
        *,
        shard: int,
        size: int,
        done: Callable[[bool], None],
    ) -> None:
        """Copy the peer's file `name` to the local file `into`; tell `done` whether that worked."""

        def finished(complete: bool) -> None:  # noqa: FBT001 - as `Network` defines `done`
            self._run_callback(lambda: done(complete))

        self._links.fetch_snapshot(from_node, name, into, shard=shard, size=size, done=finished)
