"""A simulated WAN: one TCP proxy for each ordered pair of nodes, with delays, cuts and resets.

The link from node A to node B goes through proxy (A, B), which delays bytes by half the round-trip
time in each direction and keeps their order. A cut holds bytes instead of dropping them, as packet
loss under TCP does: after healing they still arrive, unless a node gave up. A one-way cut holds the
bytes from A to B on *both* proxies of the pair.

The proxies use loopback addresses, except in a container (`chaos.wan_service`).
"""

from __future__ import annotations

import asyncio
import contextlib
import ipaddress
import math
from collections import deque
from dataclasses import dataclass, field
from itertools import permutations
from typing import TYPE_CHECKING, Final

if TYPE_CHECKING:
    from collections.abc import Iterable, Mapping

MAX_HELD_BYTES: Final = 8 * 1024 * 1024
"""Limit for one direction of a connection; above it the proxy stops reading (TCP back-pressure)."""

DATA_CENTERS: Final = {
    "lan": ("rack-a", "rack-b", "rack-c", "rack-d", "rack-e"),
    "europe": ("frankfurt", "amsterdam", "paris", "dublin", "stockholm"),
    "world": ("virginia", "oregon", "frankfurt", "singapore", "sydney"),
}

# Round-trip times in milliseconds between data centers 1…5 of each profile, from public
# cloud latency tables, rounded; docs/reference/commands.md has the range of each.
_RTT_MS: Final[dict[str, tuple[tuple[float, ...], ...]]] = {
    "lan": ((0, 1, 1, 1, 1), (1, 0, 1, 1, 1), (1, 1, 0, 1, 1), (1, 1, 1, 0, 1), (1, 1, 1, 1, 0)),
    "europe": (
        (0, 10, 12, 26, 24),
        (10, 0, 11, 18, 25),
        (12, 11, 0, 20, 32),
        (26, 18, 20, 0, 40),
        (24, 25, 32, 40, 0),
    ),
    "world": (
        (0, 100, 100, 220, 200),
        (100, 0, 140, 170, 140),
        (100, 140, 0, 160, 300),
        (220, 170, 160, 0, 100),
        (200, 140, 300, 100, 0),
    ),
}
PROFILES: Final = ("lan", "europe", "world", "none")


def round_trip_ms(profile: str, seat: int, other: int) -> float:
    """Round-trip time between two seats (1…5) in a profile, in milliseconds."""
    return _RTT_MS[profile][seat - 1][other - 1]


@dataclass(eq=False)
class _Flow(asyncio.Protocol):
    """One direction of a connection."""

    proxy: Proxy
    sender: int
    receiver: int
    twin: _Flow | None = None
    transport: asyncio.Transport | None = None
    held: deque[tuple[float, bytes]] = field(default_factory=deque)
    """The bytes that wait to be forwarded, with the times at which they arrived.

    So a change of the link's delay also applies to bytes that already wait.
    """
    held_bytes: int = 0
    timer: asyncio.TimerHandle | None = None
    ended: bool = False
    accepted_at: float = -math.inf
    """When the proxy accepted the connection.

    It forwards nothing until one round trip later, which imitates the TCP handshake. Pausing the
    socket is not enough, because Python 3.11.2 ignores a pause in `connection_made` (gh-103607).
    """

    def connection_made(self, transport: asyncio.BaseTransport) -> None:
        if not isinstance(transport, asyncio.Transport):
            raise TypeError("a TCP transport was expected")
        self.transport = transport
        self.proxy.flows.add(self)
        if self.twin is None:  # The accepted side: read only when the other side is connected.
            transport.pause_reading()
            self.accepted_at = self.proxy.loop.time()
            self.proxy.dial(self)
        else:
            self.twin.forward_due()

    def data_received(self, data: bytes) -> None:
        self.held.append((self.proxy.loop.time(), data))
        self.held_bytes += len(data)
        if self.held_bytes > MAX_HELD_BYTES and self.transport is not None:
            self.transport.pause_reading()
        self.forward_due()

    def eof_received(self) -> bool:
        return False

    def connection_lost(self, exc: Exception | None) -> None:  # noqa: ARG002 - asyncio's signature
        self.ended = True
        self.proxy.flows.discard(self)
        if self.timer is not None and not self.held:
            self.timer.cancel()
        self.forward_due()

    def forward_due(self) -> None:
        """Forward the waiting bytes whose delay has passed, unless this direction is cut."""
        if self.timer is not None:
            self.timer.cancel()
            self.timer = None
        target = self.twin.transport if self.twin is not None else None
        if target is None or self.proxy.wan.is_cut(self.sender, self.receiver):
            return
        now = self.proxy.loop.time()
        while self.held and self._next_due() <= now:
            _, data = self.held.popleft()
            self.held_bytes -= len(data)
            if not target.is_closing():
                target.write(data)
        if self.held:
            self.timer = self.proxy.loop.call_at(self._next_due(), self.forward_due)
        elif self.ended:
            target.close()
        if (
            not self.ended
            and self.transport is not None
            and not self.transport.is_closing()
            and self.held_bytes <= MAX_HELD_BYTES // 2
        ):
            self.transport.resume_reading()

    def _next_due(self) -> float:
        delay_s = self.proxy.delay_s
        return max(self.held[0][0], self.accepted_at + 2 * delay_s) + delay_s

    def reset(self) -> None:
        """Reset the connection."""
        self.held.clear()
        if self.timer is not None:
            self.timer.cancel()
        if self.transport is not None:
            self.transport.abort()


@dataclass(eq=False)
class Proxy:
    """A proxy from one node to another's peer port."""

    wan: Wan
    source: int
    target: int
    target_host: str
    target_port: int
    delay_s: float
    loop: asyncio.AbstractEventLoop
    flows: set[_Flow] = field(default_factory=set)
    server: asyncio.Server | None = None
    port: int = 0
    usual_s: float = field(init=False)
    _dials: set[asyncio.Task[None]] = field(default_factory=set)

    def __post_init__(self) -> None:
        self.usual_s = self.delay_s

    async def listen(self, host: str = "127.0.0.1", port: int = 0) -> None:
        """Listen on a loopback port; 0 chooses a free one, which `port` then has."""
        self.server = await self.loop.create_server(
            lambda: _Flow(self, self.source, self.target), host, port
        )
        self.port = self.server.sockets[0].getsockname()[1]

    def dial(self, accepted: _Flow) -> None:
        """Connect an accepted connection to the target."""
        task = self.loop.create_task(self._dial(accepted))
        self._dials.add(task)
        task.add_done_callback(self._dials.discard)

    async def _dial(self, accepted: _Flow) -> None:
        # The TCP handshake takes a round trip too, and waits while the link is cut.
        while (left_s := accepted.accepted_at + 2 * self.delay_s - self.loop.time()) > 0:
            with contextlib.suppress(TimeoutError):
                async with asyncio.timeout(left_s):
                    await self.wan.until_changed()
        await self.wan.until_open(self.source, self.target)
        onward = _Flow(self, self.target, self.source, twin=accepted)
        accepted.twin = onward
        try:
            await self.loop.create_connection(lambda: onward, self.target_host, self.target_port)
        except OSError:
            accepted.reset()
            return
        if accepted.transport is not None and not accepted.transport.is_closing():
            accepted.transport.resume_reading()

    def reset(self) -> None:
        """Reset every connection."""
        for flow in list(self.flows):
            flow.reset()

    async def close(self) -> None:
        """Stop listening and end every connection."""
        for task in list(self._dials):
            task.cancel()
        self.reset()
        if self.server is not None:
            self.server.close()


class Wan:
    """All proxies of a cluster, and their faults."""

    def __init__(self, profile: str) -> None:
        """`profile` is one of lan, europe, world."""
        if profile not in _RTT_MS:
            raise ValueError(f"unknown WAN profile {profile!r}: use one of {', '.join(_RTT_MS)}")
        self.profile = profile
        self.host = "127.0.0.1"
        """The address or name under which nodes reach the proxies."""
        self.proxies: dict[tuple[int, int], Proxy] = {}
        self._cuts: set[tuple[int, int]] = set()
        self._changed = asyncio.Event()

    async def start(self, peers: Mapping[int, tuple[int, str, int]]) -> None:
        """Open a proxy for each ordered pair; `peers` maps a node to (seat, host, peer port)."""
        loop = asyncio.get_running_loop()
        for source, target in permutations(peers, 2):
            seat, host, port = peers[target]
            if not ipaddress.ip_address(host).is_loopback:
                raise ValueError(f"node {target} at {host}: the simulated WAN stays on loopback")
            delay_s = round_trip_ms(self.profile, peers[source][0], seat) / 2000
            proxy = Proxy(self, source, target, host, port, delay_s, loop)
            await proxy.listen()
            self.proxies[source, target] = proxy

    def address(self, source: int, target: int) -> str:
        """The address at which `source` reaches `target`, as host:port."""
        return f"{self.host}:{self.proxies[source, target].port}"

    def succeed(self, old: int, new: int) -> None:
        """Hand the proxies of node `old` to its replacement `new`, and end the cuts of `old`."""
        for pair, proxy in list(self.proxies.items()):
            if old in pair:
                del self.proxies[pair]
                proxy.source, proxy.target = (new if each == old else each for each in pair)
                self.proxies[proxy.source, proxy.target] = proxy
        self.set_cuts(pair for pair in self._cuts if old not in pair)

    def is_cut(self, sender: int, receiver: int) -> bool:
        """Whether bytes from `sender` to `receiver` are held."""
        return (sender, receiver) in self._cuts

    async def until_open(self, source: int, target: int) -> None:
        """Wait until both directions of a pair are open."""
        while self.is_cut(source, target) or self.is_cut(target, source):
            await self.until_changed()

    async def until_changed(self) -> None:
        """Wait until the cuts or the delays are set again."""
        await self._changed.wait()

    def cut(self, sender: int, receiver: int) -> None:
        """Hold all bytes from `sender` to `receiver`."""
        self._cuts.add((sender, receiver))

    def isolate(self, node: int) -> None:
        """Cut a node from all others, in both directions."""
        for source, target in self.proxies:
            if node in (source, target):
                self._cuts.add((source, target))

    def set_delays(
        self, bounds_ms: tuple[float, float] | None, least_ms: Mapping[int, float]
    ) -> None:
        """Set the one-way delays of all links.

        Args:
            bounds_ms: the delays are spread evenly between these; None gives those of the profile.
            least_ms: for some nodes, the least delay of each of their links.

        """
        last = max(len(self.proxies) - 1, 1)
        for number, (pair, proxy) in enumerate(self.proxies.items()):
            delay_s = proxy.usual_s
            if bounds_ms is not None:
                low_ms, high_ms = bounds_ms
                delay_s = (low_ms + (high_ms - low_ms) * (number * 7 % (last + 1)) / last) / 1000
            proxy.delay_s = max(delay_s, *(least_ms.get(each, 0) / 1000 for each in pair))
        self._forward_all_due()

    def heal(self) -> None:
        """End every cut; held bytes continue."""
        self.set_cuts(())

    def set_cuts(self, cuts: Iterable[tuple[int, int]]) -> None:
        """Hold the bytes of exactly these directions; those of the others continue."""
        self._cuts = set(cuts)
        self._forward_all_due()

    def _forward_all_due(self) -> None:
        changed, self._changed = self._changed, asyncio.Event()
        changed.set()
        for proxy in self.proxies.values():
            for flow in list(proxy.flows):
                flow.forward_due()

    def reset(self, node: int) -> int:
        """Reset every connection of a node; returns their number."""
        ways = [proxy for pair, proxy in self.proxies.items() if node in pair]
        # Each connection has two directions.
        count = sum(len(proxy.flows) for proxy in ways) // 2
        for proxy in ways:
            proxy.reset()
        return count

    async def close(self) -> None:
        """Stop all proxies."""
        for proxy in self.proxies.values():
            await proxy.close()
