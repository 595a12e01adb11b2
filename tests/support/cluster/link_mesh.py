"""Real links on loopback for tests: one authority, one peer listener per node, free ports."""

from __future__ import annotations

import asyncio
import atexit
import contextlib
import functools
import itertools
import os
import socket
from dataclasses import dataclass, field
from typing import TYPE_CHECKING
from uuid import UUID

from aiohttp import web

from cluster.duties import Supervisor
from cluster.membership.cluster_file import ClusterFile, NodeEntry
from cluster.storage.snapshot_dir import SnapshotDirectory
from cluster.transport.certificates import Authority, TlsFiles, create_authority, issue, node_uri
from cluster.transport.links import PeerLinks
from tests.support.machine import claim
from tests.support.waiting import until

if TYPE_CHECKING:
    from collections.abc import Callable, Mapping
    from pathlib import Path

CLUSTER_ID = UUID("00112233-4455-6677-8899-aabbccddeeff")
HOSTS = ["127.0.0.1", "::1", "localhost"]


PORTS_PER_WORKER = 1_000
PORT_BASES = [*range(2_000, 10_000, PORTS_PER_WORKER), *range(16_000, 19_000, PORTS_PER_WORKER)]
"""Ranges that `table_cluster`, real vaults and outgoing connections do not use."""
_draws = itertools.count(os.getpid() * 61)


@functools.cache
def _own_base() -> int:
    held = contextlib.ExitStack()
    atexit.register(held.close)
    return PORT_BASES[held.enter_context(claim("range of ports", len(PORT_BASES)))]


def free_ports(count: int) -> list[int]:
    """Free ports that no other test process on this machine will use."""
    found: list[int] = []
    for draw in itertools.islice(_draws, PORTS_PER_WORKER):
        port = _own_base() + draw % PORTS_PER_WORKER
        with socket.socket() as probe, contextlib.suppress(OSError):
            probe.bind(("127.0.0.1", port))
            found.append(port)
        if len(found) == count:
            return found
    raise OSError(f"fewer than {count} free ports among {PORTS_PER_WORKER}")


def cluster_file(nodes: int = 3, *, shards: int = 1) -> ClusterFile:
    ports = iter(free_ports(4 * nodes))
    return ClusterFile(
        version=1,
        cluster_id=CLUSTER_ID,
        name="demo",
        shards=shards,
        limit=10,
        stated_grace_s=120,
        threshold=2 if nodes == 3 else 3,
        nodes=tuple(
            NodeEntry(
                node,
                node,
                f"dc{node}",
                *(f"127.0.0.1:{next(ports)}" for _ in range(4)),
            )
            for node in range(1, nodes + 1)
        ),
        check_values={"identity": "00" * 8},
        opaque_public_key="A" * 43,
    )


def write_tls(
    directory: Path, authority: Authority, uri: str, *, server: bool = True, restore_epoch: int = 0
) -> TlsFiles:
    directory.mkdir(parents=True, exist_ok=True)
    issued = issue(
        authority,
        uri=uri,
        hosts=HOSTS if server else [],
        days=1,
        server=server,
        client=True,
        restore_epoch=restore_epoch,
    )
    files = TlsFiles(directory / "ca.pem", directory / "cert.pem", directory / "key.pem")
    files.ca.write_bytes(authority.cert_pem)
    files.cert.write_bytes(issued.cert_pem)
    files.key.write_bytes(issued.key_pem)
    return files


@dataclass
class Heard:
    """Records the reports of a node's links, and can wait for them."""

    frames: list[tuple[int, int, bytes]] = field(default_factory=list)
    up: list[int] = field(default_factory=list)
    down: list[int] = field(default_factory=list)
    replaced: list[str] = field(default_factory=list)
    changed: asyncio.Event = field(default_factory=asyncio.Event)

    def on_link_frame(self, peer: int, channel: int, payload: bytes) -> None:
        self.frames.append((peer, channel, payload))
        self.changed.set()

    def on_link_up(self, peer: int) -> None:
        self.up.append(peer)
        self.changed.set()

    def on_link_down(self, peer: int) -> None:
        self.down.append(peer)
        self.changed.set()

    def on_replaced(self, why: str) -> None:
        self.replaced.append(why)
        self.changed.set()

    async def wait_for(self, condition: Callable[[], bool], timeout: float = 10.0) -> None:
        """Check the condition after each report, because polling could miss a brief state."""
        async with asyncio.timeout(timeout):
            while not condition():
                self.changed.clear()
                await self.changed.wait()


class LinkNode:
    """One node's links behind a real peer listener."""

    def __init__(
        self,
        cluster: ClusterFile,
        node_id: int,
        tls: TlsFiles,
        directory: Path,
        *,
        addresses: Mapping[int, str] | None = None,
        revoked: frozenset[str] = frozenset(),
    ) -> None:
        directory.mkdir(parents=True, exist_ok=True)
        self.cluster = cluster
        self.node_id = node_id
        self.tls = tls
        self.directory = directory
        self.heard = Heard()
        self.links = PeerLinks(
            cluster,
            node_id,
            tls,
            SnapshotDirectory(directory),
            Supervisor(),
            addresses=addresses,
            revoked=revoked,
        )
        self._runner: web.AppRunner | None = None

    async def listen(self) -> None:
        application = web.Application()
        application.add_routes(self.links.routes())
        self._runner = web.AppRunner(application, access_log=None)
        await self._runner.setup()
        host, _, port = self.cluster.node(self.node_id).peer.rpartition(":")
        site = web.TCPSite(
            self._runner, host, int(port), ssl_context=self.links.server_context, reuse_address=True
        )
        await site.start()

    async def start(self) -> None:
        await self.listen()
        self.links.start(self.heard)

    async def stop(self) -> None:
        await self.links.stop()
        if self._runner is not None:
            await self._runner.cleanup()


class Mesh:
    """Some nodes of one cluster in this process."""

    def __init__(self, root: Path, nodes: int = 3, *, shards: int = 1) -> None:
        self.root = root
        self.authority = create_authority("demo")
        self.cluster = cluster_file(nodes, shards=shards)
        self.nodes: dict[int, LinkNode] = {}

    def tls(self, node_id: int) -> TlsFiles:
        directory = self.root / f"tls{node_id}"
        if (directory / "ca.pem").exists():
            return TlsFiles(directory / "ca.pem", directory / "cert.pem", directory / "key.pem")
        return write_tls(directory, self.authority, node_uri(CLUSTER_ID, node_id))

    def node(
        self,
        node_id: int,
        *,
        tls: TlsFiles | None = None,
        addresses: Mapping[int, str] | None = None,
        revoked: frozenset[str] = frozenset(),
    ) -> LinkNode:
        node = LinkNode(
            self.cluster,
            node_id,
            tls or self.tls(node_id),
            self.root / f"snapshots{node_id}",
            addresses=addresses,
            revoked=revoked,
        )
        self.nodes[node_id] = node
        return node

    async def stop(self) -> None:
        await asyncio.gather(*(node.stop() for node in self.nodes.values()))


async def until_refused(node: LinkNode, words: str) -> None:
    """Wait until the last error of one of the node's links contains these words."""
    await until(lambda: any(words in link.last_error for link in node.links.report()), 10)
