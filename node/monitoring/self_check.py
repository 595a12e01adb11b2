"""A node connects to its own client listener, and compares its clock with those of its peers.

Both run in the background, so `/readyz` never waits for the network. The listener gets a TLS
handshake and no request: that proves address, certificate, name and key, and adds nothing to the
log or to the metrics of requests.
"""

from __future__ import annotations

import asyncio
import datetime as dt
import math
import ssl
import time
from typing import TYPE_CHECKING, Final

from cryptography import x509

from cluster.membership.cluster_file import split_address
from cluster.transport.abort import abort_transport
from cluster.transport.certificates import to_pem
from cluster.transport.http_get import failure_reason
from node.monitoring import client_checks
from node.monitoring.health import HealthCheck

if TYPE_CHECKING:
    from collections.abc import Callable, Sequence

    from cluster.transport.links import PeerLinks
    from cluster.types import NodeId
    from node.config.cluster_updates import RunningClusterFile
    from node.config.reload import Reloader
    from node.config.tls_files import TlsPair
    from node.monitoring.status_report import TenantLine

LISTENER_EVERY_S: Final = 5.0
HANDSHAKE_S: Final = 3.0
RETRY_S: Final = 1.0
CLOCKS_EVERY_S: Final = 30.0
"""For a drift. A step of this node's clock and a new link cause a measurement at once."""
CLOCK_STEP_S: Final = 2.0


async def listener_problem(address: str, name: str, pair: TlsPair) -> str:
    """Why a client that dials `address` and expects the host `name` does not reach this node."""
    context = ssl.create_default_context(cadata=to_pem(pair.authorities).decode("ascii"))
    host, port = split_address(address)
    try:
        async with asyncio.timeout(HANDSHAKE_S):
            transport, _ = await asyncio.get_running_loop().create_connection(
                asyncio.Protocol, host, port, ssl=context, server_hostname=name
            )
    except ssl.SSLCertVerificationError as error:
        return f"{address}: {failure_reason(error)}"
    except ValueError:
        return f"{address}: the host name is invalid; correct it"
    except OSError as error:
        reason = "no answer" if isinstance(error, TimeoutError) else failure_reason(error)
        return f"{address}: {reason}; check listen.client, or set self_check_address"
    tls = transport.get_extra_info("ssl_object")
    abort_transport(transport)
    shown = x509.load_der_x509_certificate(tls.getpeercert(binary_form=True))
    if shown.public_key() != pair.own.public_key():
        return f"{address}: another node answers; each node needs an address of its own"
    return ""


class SelfCheck:
    """The measurements of one node, and the client checks that follow from them."""

    def __init__(
        self,
        reloader: Reloader,
        cluster_file: RunningClusterFile,
        links: PeerLinks,
        tenants: Callable[[], Sequence[TenantLine]],
    ) -> None:
        self._reloader = reloader
        self._cluster_file = cluster_file
        self._links = links
        self._tenants = tenants
        self._listener = client_checks.NOT_CHECKED
        self._peer_clocks: dict[NodeId, tuple[float, float]] = {}
        """Bounds of each peer's clock minus the monotonic one. They outlast a failed measurement,
        because a clock that is far off makes the peers' certificates look invalid."""
        self.clock_offset_s = 0.0

    def certificate_problem(self) -> str:
        """Why peers and clients refuse this node's certificate now; empty if it is valid."""
        pair = self._reloader.running.pair
        return client_checks.certificate_problem(pair, dt.datetime.now(dt.UTC))

    def checks(self) -> tuple[HealthCheck, ...]:
        """The client checks now."""
        problems = {
            "certificate": self.certificate_problem(),
            "client-listener": self._listener,
            "clock": client_checks.clock_problem(self.clock_offset_s),
            "tenant-keys": client_checks.tenant_keys_problem(self._tenants()),
        }
        if (public := self._reloader.running.public) is not None:
            problems["public-certificate"] = client_checks.dates_problem(
                "clients.cert_file", public.chain[0], dt.datetime.now(dt.UTC)
            )
        return tuple(HealthCheck(name, not text, text or "ok") for name, text in problems.items())

    async def watch_listener(self) -> None:
        """Check the client listener until cancelled."""
        failed_before = True
        while True:
            running = self._reloader.running
            published = self._cluster_file.current.node(running.config.node_id).client
            address = running.config.self_check_address or published
            problem = await listener_problem(address, split_address(published)[0], running.pair)
            # A single failure may be a lost packet, or a reload during the handshake.
            self._listener = problem if failed_before else ""
            failed_before = bool(problem)
            await asyncio.sleep(RETRY_S if problem else LISTENER_EVERY_S)

    async def watch_clock(self) -> None:
        """Compare the clock with those of the connected peers until cancelled."""
        measured: list[NodeId] = []
        measured_at = wall_at = -math.inf
        while True:
            peers = [link.peer for link in self._links.report() if link.connected]
            elapsed_s = time.monotonic() - measured_at
            is_wrong = client_checks.clock_problem(self.clock_offset_s)
            if (
                elapsed_s >= (LISTENER_EVERY_S if is_wrong else CLOCKS_EVERY_S)
                or abs(time.time() - wall_at - elapsed_s) > CLOCK_STEP_S
                or peers != measured
            ):
                measured, measured_at, wall_at = peers, time.monotonic(), time.time()
                offsets = await asyncio.gather(*map(self._ahead_of, peers))
                self.clock_offset_s = client_checks.clock_offset_s(
                    offsets, len(self._cluster_file.current.nodes)
                )
            await asyncio.sleep(RETRY_S)

    async def _ahead_of(self, peer: NodeId) -> float:
        """How far this clock is ahead of the peer's at least; a slow answer adds nothing."""
        asked_at = time.monotonic()
        theirs = await self._links.read_clock(peer)
        if theirs is not None:
            self._peer_clocks[peer] = theirs - time.monotonic(), theirs + 1 - asked_at
        own = time.time() - time.monotonic()
        low, high = self._peer_clocks.get(peer, (own, own))
        return own - min(max(own, low), high)
