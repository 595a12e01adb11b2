"""All connections of one node with its peers, over mutual TLS 1.3.

With each peer there is an outgoing link, an incoming one, and transfers of snapshot files. All
methods belong to the loop thread. `send` never waits: it queues a frame or drops it.
"""

from __future__ import annotations

import asyncio
import logging
from typing import TYPE_CHECKING, Protocol

from msgspec import Struct

from cluster.membership.cluster_file import extends
from cluster.transport.authorizer import PeerAuthorizer
from cluster.transport.certificates import client_context, server_context
from cluster.transport.framing import HOST_CHANNEL
from cluster.transport.incoming import IncomingLinks
from cluster.transport.outgoing import OutgoingLink
from cluster.transport.snapshot_stream import SnapshotFetcher, SnapshotServer
from cluster.types import NodeId, check

if TYPE_CHECKING:
    import ssl
    from collections.abc import Callable, Mapping

    from aiohttp import web

    from cluster.membership.cluster_file import ClusterFile, NodeEntry
    from cluster.storage.snapshot_dir import SnapshotDirectory
    from cluster.transport.certificates import TlsFiles

_log = logging.getLogger("quorumvault.links")


class LinkEvents(Protocol):
    """Receives frames and changes of links, on the loop thread. Its methods must not raise."""

    def on_link_frame(self, peer: NodeId, channel: int, payload: bytes) -> None:
        """One whole frame from the authenticated peer."""
        ...

    def on_link_up(self, peer: NodeId) -> None:
        """Frames to `peer` can be sent."""
        ...

    def on_link_down(self, peer: NodeId) -> None:
        """Frames to `peer` can no longer be sent; queued ones are dropped."""
        ...

    def on_replaced(self, why: str) -> None:
        """This node must end: `threshold` peers say so, or a certificate shows a later restore."""
        ...


class LinkReport(Struct, frozen=True):
    """Metrics of one peer."""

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
    """Why the outgoing link is down; empty while it is up."""


class PeerLinks:
    """All links of one node."""

    def __init__(
        self,
        cluster: ClusterFile,
        node_id: NodeId,
        tls: TlsFiles,
        snapshots: SnapshotDirectory,
        *,
        addresses: Mapping[NodeId, str] | None = None,
        revoked: frozenset[str] = frozenset(),
    ) -> None:
        """Prepare the links; `start` opens them.

        Args:
            cluster: the present cluster file.
            node_id: of this node.
            tls: the files of this node.
            snapshots: the files that peers may fetch, and where fetched ones are stored.
            addresses: override those of the cluster file. An override also applies to the node's
                replacement, unless that has its own.
            revoked: SHA-256 fingerprints of certificates, in hex.

        Raises:
            CertificateError: a TLS file is missing or wrong.

        """
        self._cluster = cluster
        self._node_id = node_id
        self._overrides = dict(addresses or {})
        self._events: LinkEvents | None = None
        self._addresses = {entry.id: self._address(entry) for entry in cluster.peers_of(node_id)}
        self._authorizer = PeerAuthorizer(cluster, node_id, revoked, self._end_node)
        self._client = client_context(tls.ca, tls.cert, tls.key, check_hostname=False)
        self.server_context: ssl.SSLContext = server_context(tls, require_client=True)
        """For the peer listener, which serves `routes()`."""
        self.contexts: tuple[ssl.SSLContext, ...] = (self._client, self.server_context)
        """All TLS contexts with this node's certificate, for `certificates.replace_certificate`."""
        self._incoming = IncomingLinks(self._authorizer)
        self._snapshot_server = SnapshotServer(self._authorizer, snapshots)
        self._fetcher = SnapshotFetcher(self._authorizer, self._client, snapshots)
        self._outgoing: dict[NodeId, OutgoingLink] = {}
        self._fetches: set[asyncio.Task[None]] = set()
        self._closing: set[asyncio.Task[None]] = set()
        self._say_replaced: set[NodeId] = set()
        """Peers that refuse this node because it was replaced."""
        self.certificate_problem: Callable[[], str] = str
        """Returns why this node's certificate is invalid, or nothing; set it before `start`."""

    @property
    def node_id(self) -> NodeId:
        """The id of this node."""
        return self._node_id

    def _address(self, entry: NodeEntry) -> str:
        """Return the latest override for a node of this seat, or the address in the file."""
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
        self._client = self._fetcher.context = client
        for link in self._outgoing.values():
            link.context = client

    def reconnect(self, reason: str) -> None:
        """Open all outgoing links again, so that each peer shows its present certificate."""
        for link in self._outgoing.values():
            link.reconnect(reason)

    def routes(self) -> list[web.RouteDef]:
        """Return the routes for the peer listener."""
        return [*self._incoming.routes(), *self._snapshot_server.routes()]

    def start(self, events: LinkEvents) -> None:
        """Accept links and connect to all peers."""
        self._events = events
        self._incoming.start(events.on_link_frame)
        for peer in self._addresses:
            self._dial(peer, events)

    def _dial(self, peer: NodeId, events: LinkEvents) -> None:
        link = OutgoingLink(
            peer=peer,
            address=self._addresses[peer],
            context=self._client,
            authorizer=self._authorizer,
            on_up=self._came_up,
            on_down=events.on_link_down,
            on_replaced=self._on_replaced,
            certificate_problem=self.certificate_problem,
        )
        self._outgoing[peer] = link
        link.start()

    def _came_up(self, peer: NodeId) -> None:
        self._say_replaced.discard(peer)
        if self._events is not None:
            self._events.on_link_up(peer)

    def _on_replaced(self, peer: NodeId, why: str) -> None:
        """Up to `threshold` - 1 peers may be dishonest and must not be able to stop this node."""
        self._say_replaced.add(peer)
        if len(self._say_replaced) >= self._cluster.threshold:
            self._end_node(why)

    def _end_node(self, why: str) -> None:
        if self._events is not None:
            self._events.on_replaced(why)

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
        now = {entry.id: self._address(entry) for entry in cluster.peers_of(self._node_id)}
        removed = self._addresses.keys() - now.keys()
        added = now.keys() - self._addresses.keys()
        self._addresses = now
        for peer in sorted(removed):
            _log.warning("links: %s", cluster.retirement(peer))
            self._say_replaced.discard(peer)
            self._incoming.cut(peer)
            self._snapshot_server.cut(peer)
            link = self._outgoing.pop(peer, None)
            if link is not None:
                link.retire()
                task = asyncio.create_task(link.stop(), name=f"close the link to {peer}")
                self._closing.add(task)
                task.add_done_callback(self._closing.discard)
        for peer, kept in self._outgoing.items():
            kept.redirect(now[peer])
        for peer in sorted(added):
            if self._events is not None:
                self._dial(peer, self._events)

    async def stop(self) -> None:
        """Close all links and end all transfers."""
        for task in self._fetches:
            task.cancel()
        if self._fetches:
            await asyncio.wait(self._fetches)
        await asyncio.gather(*(link.stop() for link in self._outgoing.values()), *self._closing)
        await self._incoming.stop()

    def send(self, to: NodeId, channel: int, payload: bytes) -> bool:
        """Queue one frame; return False if there is no link or its buffer is full."""
        link = self._outgoing.get(to)
        return link is not None and link.send(channel, payload)

    def connected(self, peer: NodeId) -> bool:
        """Whether frames to `peer` can be sent."""
        link = self._outgoing.get(peer)
        return link is not None and link.connected

    async def read_clock(self, peer: NodeId) -> float | None:
        """See `OutgoingLink.read_clock`."""
        link = self._outgoing.get(peer)
        return None if link is None else await link.read_clock()

    def cut(self, peer: NodeId, reason: str) -> None:
        """Close both links with a peer that broke the protocol; it may connect again."""
        _log.warning("links with node %d cut: %s", peer, reason)
        self._incoming.cut(peer)
        if peer in self._outgoing:
            self._outgoing[peer].cut(reason)

    def fetch_snapshot(
        self,
        from_node: NodeId,
        name: str,
        into: str,
        *,
        size: int,
        done: Callable[[bool], None],
    ) -> None:
        """See `cluster.ports.Network`."""
        address = self._addresses.get(from_node)
        if address is None:  # replaced since the caller chose it
            asyncio.get_running_loop().call_soon(done, False)
            return

        async def fetch() -> None:
            complete = False
            try:
                complete = await self._fetcher.fetch(from_node, address, name, into, size)
            except Exception:  # noqa: BLE001 - the caller must be called back after any error
                _log.exception("snapshot %s from node %d", name, from_node)
            done(complete)

        task = asyncio.create_task(fetch(), name=f"snapshot {name} from {from_node}")
        self._fetches.add(task)
        task.add_done_callback(self._fetches.discard)

    def report(self) -> tuple[LinkReport, ...]:
        """Return the metrics of every peer."""
        return tuple(
            LinkReport(
                peer=peer,
                connected=link.connected,
                backlog_bytes=link.backlog,
                connects=link.connects,
                drops=link.drops,
                frames=link.frames,
                bytes=link.bytes,
                failures=link.failures,
                received_bytes=self._incoming.bytes.get(peer, 0),
                last_error=link.last_reason,
            )
            for peer, link in self._outgoing.items()
        )


class HostNetwork:
    """`cluster.ports.Network`: the links as the Raft host uses them."""

    def __init__(
        self, links: PeerLinks, run_callback: Callable[[Callable[[], None]], None]
    ) -> None:
        self._links = links
        self._run_callback = run_callback

    def send(self, to: NodeId, frame: bytes) -> bool:
        """See `Network`."""
        return self._links.send(to, HOST_CHANNEL, frame)

    def cut(self, peer: NodeId, reason: str) -> None:
        """See `Network`."""
        self._links.cut(peer, reason)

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
        """See `Network`."""

        def finished(complete: bool) -> None:  # noqa: FBT001 - as `Network` defines `done`
            self._run_callback(lambda: done(complete))

        self._links.fetch_snapshot(from_node, name, into, size=size, done=finished)
