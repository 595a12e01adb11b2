"""A node connects to its own client listener, and compares its clock with those of its peers.

Both checks run in the background, so `/readyz` never waits for the network. The node only performs
a TLS handshake with the listener. This verifies the address, certificate, name and key, and adds
nothing to the request log or the request metrics.
"""

from __future__ import annotations

import asyncio
import datetime as dt
import math
import ssl
import time
from typing import TYPE_CHECKING, Final

from cryptography import x509

from cluster.duties import until_next
from cluster.membership.cluster_file import split_address
from cluster.transport import dial, names
from cluster.transport.certificates import to_pem
from node.admission.report import LATELY_S
from node.config.tls_files import certificate_problem, dates_problem
from node.monitoring import client_checks
from node.monitoring.health import HealthCheck
from quorumvault_engines.tls import trusting

if TYPE_CHECKING:
    from collections.abc import Callable, Sequence

    from cluster.transport.links import LinkReport, PeerLinks
    from cluster.types import NodeId
    from node.admission.report import AdmissionReport
    from node.config.cluster_updates import RunningClusterFile
    from node.config.running import RunningConfig
    from node.config.tls_files import TlsPair
    from node.monitoring.status_report import TenantLine
    from node.reload import Reloader

LOOK_S: Final = 1.0
"""How often the node looks whether a check is due."""
LISTENER_EVERY_S: Final = 15.0
"""The interval between two checks of the listener. After a failure, a reload or a new address,
it is due at once."""
HANDSHAKE_S: Final = 5.0
"""The limit for TCP and TLS at one address, without the name lookup."""
WRONG_CLOCK_EVERY_S: Final = 5.0
CLOCKS_EVERY_S: Final = 120.0
"""The interval between two comparisons of the clocks, which is enough to notice a drift. If this
node's clock jumps or a link comes up, they are compared at once."""
CLOCK_STEP_S: Final = 2.0
_TURNED_AWAY: Final = (TimeoutError, ConnectionResetError, ssl.SSLEOFError)
"""The errors that a client sees if an overloaded node does not begin its handshake
(`node.admission.handshakes`)."""


async def listener_problem(
    address: str, name: str, pair: TlsPair, is_crowded: Callable[[], bool] = bool
) -> str:
    """Connect to `address` as a client that expects the host `name`; return the problem or "".

    Being turned away is no problem if `is_crowded()`, because an overloaded node stays ready (I14).
    """
    context = trusting(to_pem(pair.authorities).decode("ascii"))
    host, port = split_address(address, keep_dot=True)

    def check_key(tls: ssl.SSLObject) -> None:
        shown = x509.load_der_x509_certificate(tls.getpeercert(binary_form=True) or b"")
        if shown.public_key() != pair.own.public_key():
            raise dial.WrongServerError(
                "another node answers; each node needs an address of its own"
            )

    try:
        stream = await dial.open_stream(
            host, port, context, limit_s=HANDSHAKE_S, server_name=name, check=check_key
        )
    except names.NameLookupError as error:
        return f"{address}: {error}"
    except ValueError:
        return f"{address}: the host name is invalid; correct it"
    except dial.DialError as error:
        if any(isinstance(each, _TURNED_AWAY) for each in error.errors.values()) and is_crowded():
            return ""
        if isinstance(error.cause, ssl.SSLCertVerificationError | dial.WrongServerError):
            return f"{address}: {error}"
        reason = error.describe(dial.short_reason)
        return f"{address}: {reason}; check listen.client, or set self_check_address"
    stream.abort()
    return ""


class SelfCheck:
    """Checks in the background for faults that would keep clients from using this node."""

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
        """For each peer, the lower and upper bound of its wall clock minus our monotonic clock.
        The bounds are kept when a measurement fails: if our wall clock is far off, the peers'
        certificates look invalid, and no new measurement can succeed."""
        self.clock_offset_s = 0.0
        self._median_clock_s: float | None = None
        """The median of the nodes' wall clocks, less this node's monotonic clock."""
        self._failed_before = True
        self._turned_away = 0
        self._crowded_at = -math.inf
        self._dialled: tuple[str, RunningConfig] | None = None
        self._dialled_at = self._measured_at = self._wall_at = -math.inf
        self._measured: list[NodeId] = []

    def checks(self) -> tuple[HealthCheck, ...]:
        """Return the current results of the checks for faults that would stop clients."""
        running, now = self._reloader.running, dt.datetime.now(dt.UTC)
        # A tenant that the start has kept without keys has its own alarm (`account_names`).
        served = {each.name for each in running.config.tenants if each.keys}
        tenants = [each for each in self._tenants() if each.name in served]
        problems = {
            "certificate": certificate_problem(running.pair, now),
            "client-listener": self._listener,
            "clock": client_checks.clock_problem(self.clock_offset_s),
            "tenant-keys": client_checks.tenant_keys_problem(tenants),
        }
        if (public := running.public) is not None:
            problems["public-certificate"] = dates_problem(
                "clients.cert_file", public.chain[0], now
            )
        return tuple(HealthCheck(name, not text, text or "ok") for name, text in problems.items())

    async def check_listener(self, admission: Callable[[], AdmissionReport]) -> float:
        """Connect to the listener if that is due, and return the pause before the next call."""
        self._note_crowding(admission())
        now, running = time.monotonic(), self._reloader.running
        published = self._cluster_file.current.node(running.config.node_id).client
        is_due = now - self._dialled_at >= LISTENER_EVERY_S or (published, running) != self._dialled
        if is_due or self._failed_before:
            self._dialled, self._dialled_at = (published, running), now
            address = running.config.self_check_address or published
            name = split_address(published)[0]
            problem = await listener_problem(
                address, name, running.pair, lambda: self._is_crowded(admission())
            )
            # A single failure may be a lost packet, or a reload during the handshake.
            self._listener = problem if self._failed_before else ""
            self._failed_before = bool(problem)
        return until_next(LOOK_S)

    def _note_crowding(self, admission: AdmissionReport) -> None:
        # A node may turn this check away before it has turned enough away to count as overloaded.
        if admission.short or admission.turned_away["cpu"] > self._turned_away:
            self._turned_away, self._crowded_at = admission.turned_away["cpu"], time.monotonic()

    def _is_crowded(self, admission: AdmissionReport) -> bool:
        self._note_crowding(admission)
        return time.monotonic() - self._crowded_at < LATELY_S

    def _is_clock_due(self, now: float) -> bool:
        elapsed_s = now - self._measured_at
        is_wrong = client_checks.clock_problem(self.clock_offset_s)
        return (
            elapsed_s >= (WRONG_CLOCK_EVERY_S if is_wrong else CLOCKS_EVERY_S)
            or abs(time.time() - self._wall_at - elapsed_s) > CLOCK_STEP_S
        )

    async def check_clock(self, links: Sequence[LinkReport]) -> float:
        """Compare the clocks if that is due, and return the pause before the next call."""
        now, peers = time.monotonic(), [link.peer for link in links if link.connected]
        if self._is_clock_due(now) or peers != self._measured:
            wall = time.time()
            offsets = await asyncio.gather(*map(self._ahead_of, peers))
            members = len(self._cluster_file.current.nodes)
            self.clock_offset_s = client_checks.clock_offset_s(offsets, members)
            self._measured, self._measured_at, self._wall_at = peers, now, wall
            self._find_median(peers, members)
        return until_next(LOOK_S)

    def _find_median(self, peers: Sequence[NodeId], members: int) -> None:
        own = time.time() - time.monotonic()
        read = [self._ahead(peer, own) for peer in peers if peer in self._peer_clocks]
        if (offset_s := client_checks.median_offset_s(read, members)) is not None:
            self._median_clock_s = own - offset_s

    def median_time_s(self) -> float | None:
        """The Unix time by the nodes' median clock, once it is known (deletion.md, The purge)."""
        return None if self._median_clock_s is None else self._median_clock_s + time.monotonic()

    async def _ahead_of(self, peer: NodeId) -> float:
        """Return how far this node's clock is ahead of the peer's, in seconds.

        The result is the smallest difference that fits the measurement, so a slow answer cannot
        make a correct clock look wrong.
        """
        asked_at = time.monotonic()
        theirs = await self._links.read_clock(peer)
        if theirs is not None:
            self._peer_clocks[peer] = theirs - time.monotonic(), theirs + 1 - asked_at
        return self._ahead(peer, time.time() - time.monotonic())

    def _ahead(self, peer: NodeId, own: float) -> float:
        low, high = self._peer_clocks.get(peer, (own, own))
        return own - min(max(own, low), high)
