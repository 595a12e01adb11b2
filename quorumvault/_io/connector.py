"""Opens connections so that one bad address of a host name never hides a good one.

aiohttp takes the address that first accepts TCP, without waiting for TLS. An address that accepts
TCP and then stalls, or that belongs to another server, could be chosen every time. So the process
remembers where a handshake has failed, and tries the other addresses first
(docs/protocol/client.md, "Names and addresses").
"""

from __future__ import annotations

import asyncio
import contextlib
import math
import os
import re
import socket
import ssl
import struct
import time
from contextvars import ContextVar
from typing import TYPE_CHECKING, Any, Final

import aiohttp
from aiohttp.connector import TCPConnector

from quorumvault._io.resolver import Resolver

if TYPE_CHECKING:
    import weakref

    from aiohttp.abc import ResolveResult
    from aiohttp.connector import Connection

    from quorumvault._io.messages import Race

STALLED_S: Final = 1.0
"""After this time, a TLS handshake counts as failed until it succeeds. It is not aborted."""
HEAD_START_S: Final = 1.0
"""How long the other addresses get to accept TCP before one that failed earlier is tried too."""
MAX_FAILURES: Final = 1000
_RESET_ON_CLOSE: Final = struct.pack("HH" if os.name == "nt" else "ii", 1, 0)
"""The `struct linger` that makes closing a socket send a TCP reset.

If an unused connection ended normally, the server's kernel would wake the node for it.
"""

_failed_at: Final[dict[tuple[str, int, str], float]] = {}
"""The time of the last failed handshake, by name, port and address."""


class _OutrunError(ssl.SSLError):
    """Stops a request before its TLS handshake, because enough others have connected first."""


class Dial:
    """The state of one request's attempt to connect.

    Attributes:
        is_outrun: whether enough other requests of its `Race` have connected first.
        head_start: the timeout of the first try, which skips the addresses that failed earlier.
        has_left_out: whether that try has skipped an address, and has not begun a handshake yet.

    """

    def __init__(self, race: Race | None) -> None:
        self.is_outrun = self.has_left_out = False
        self.head_start: asyncio.Timeout | None = None
        self._race = race
        self._name: tuple[str, int] | None = None
        self._tried: list[tuple[str, socket.socket]] = []
        self._peer: str | None = None
        self._failed_peers: set[str] = set()
        self._stall: asyncio.TimerHandle | None = None

    def choose(self, host: str, port: int, found: list[ResolveResult]) -> list[ResolveResult]:
        """Return the addresses to try.

        The first try uses only those without a failure, or else the one whose failure is oldest.
        The second try uses all of them.
        """
        times = {x["host"]: _failed_at.get((host, port, x["host"]), -math.inf) for x in found}
        if self.head_start is None:
            return sorted(found, key=lambda each: times[each["host"]])
        self._name = host, port
        best = [each for each in found if times[each["host"]] == min(times.values())]
        self.has_left_out = len(best) < len(found)
        if self.has_left_out:
            self.head_start.reschedule(asyncio.get_running_loop().time() + HEAD_START_S)
        return best

    def open_socket(self, address: aiohttp.AddrInfoType) -> socket.socket:
        """Create the socket for the next address that aiohttp tries.

        If a handshake was in progress, record it as failed. After such a failure, aiohttp goes on
        with further addresses of the same family.
        """
        if self.is_outrun:
            raise _OutrunError
        if self._stall and self._peer:
            self._failed_peers.add(self._peer)
            self._tried = [each for each in self._tried if each[0] != self._peer]
        self.end_handshake(has_failed=True)
        self._peer = None
        made = socket.socket(*address[:3])
        self._tried.append((address[4][0], made))
        return made

    def begin_handshake(self) -> None:
        """Record that TCP has connected. Call this before the TLS handshake begins.

        It raises ssl.SSLError if enough other requests of the same `Race` have connected first.
        """
        if self.head_start is not None and not self.head_start.expired():
            self.head_start.reschedule(None)
            self.has_left_out = False
        race, self._race = self._race, None
        if race is not None and not race.take_place():
            self.is_outrun = True
            for _, each in self._tried:
                with contextlib.suppress(OSError):  # it is closed already
                    each.setsockopt(socket.SOL_SOCKET, socket.SO_LINGER, _RESET_ON_CLOSE)
            raise _OutrunError
        # aiohttp has closed the sockets of all other addresses.
        self._peer = next((address for address, each in self._tried if each.fileno() != -1), None)
        if self._name and self._peer:
            loop = asyncio.get_running_loop()
            self._stall = loop.call_later(STALLED_S, _note_failure, *self._name, self._peer)

    def end_handshake(self, *, has_failed: bool | None) -> None:
        """Remember the result of the handshake, if one is open. A cancelled one has no result."""
        if self._stall and self._name and self._peer:
            self._stall.cancel()
            self._stall = None
            if has_failed:
                _note_failure(*self._name, self._peer)
            elif has_failed is not None:
                _failed_at.pop((*self._name, self._peer), None)

    def explain(self, *causes: str) -> str:
        """Describe the last failures to connect, with the address of each where that helps."""
        addresses = [self._peer] if self._peer else [address for address, _ in self._tried]
        if self._name is None or len(addresses) < len(causes):
            return ", ".join(dict.fromkeys(causes))
        found = dict.fromkeys(sorted(self._failed_peers), "the handshake failed")
        if len(causes) == 1:
            addresses = [" and ".join(dict.fromkeys(addresses))]
        found.update(zip(addresses[-len(causes) :], causes, strict=True))
        return ", ".join(f"{address}: {cause}" for address, cause in found.items())

    def explain_timeout(self) -> str:
        """Describe the step at which connecting has timed out, for an error message."""
        if not self._tried:
            return "no address was tried yet"
        return self.explain("no TLS handshake" if self._peer else "no TCP connection")


current_dial: Final[ContextVar[Dial]] = ContextVar("dial")
"""The `Dial` of the request that is being sent.

It is a context variable because aiohttp has no hook between TCP and TLS, but asyncio begins the
handshake in the context of the request.
"""


def _note_failure(host: str, port: int, address: str) -> None:
    if len(_failed_at) >= MAX_FAILURES:
        _failed_at.clear()
    _failed_at[host, port, address] = time.monotonic()


class _ChoosingResolver(Resolver):
    async def resolve(
        self, host: str, port: int = 0, family: socket.AddressFamily = socket.AF_INET
    ) -> list[ResolveResult]:
        return current_dial.get().choose(host, port, await super().resolve(host, port, family))


class Connector(TCPConnector):
    """A pool of connections in which each request chooses the addresses to try.

    Before it connects, a request must put its `Dial` in the context variable `current_dial`.
    """

    def __init__(self, sockets: weakref.WeakSet[socket.socket], **options: Any) -> None:
        """Every new socket is added to `sockets`."""

        def open_socket(address: aiohttp.AddrInfoType) -> socket.socket:
            sockets.add(made := current_dial.get().open_socket(address))
            return made

        self._names = _ChoosingResolver()
        super().__init__(
            resolver=self._names, use_dns_cache=False, socket_factory=open_socket, **options
        )

    async def connect(self, req: aiohttp.ClientRequest, *args: Any, **kwargs: Any) -> Connection:
        """An idle connection or a new one. After a failure, the name is looked up again."""
        dial, began = current_dial.get(), time.monotonic()
        try:
            # A proxy chooses the node's address itself.
            preferred = None if req.proxy else await self._connect_preferred(req, *args, **kwargs)
            connection = preferred or await super().connect(req, *args, **kwargs)
        except BaseException as error:
            has_failed = isinstance(error, Exception) or time.monotonic() - began >= STALLED_S
            if has_failed and not dial.is_outrun:
                self._names.forget((req.proxy or req.url).raw_host or "")
            dial.end_handshake(has_failed=isinstance(error, Exception) or None)
            raise
        dial.end_handshake(has_failed=False)
        return connection

    async def _connect_preferred(self, *args: Any, **kwargs: Any) -> Connection | None:
        """Connect without using the addresses that failed earlier.

        Return None if that did not work in time, so that the skipped addresses should be tried.
        """
        dial = current_dial.get()
        try:
            async with asyncio.timeout(None) as dial.head_start:
                return await super().connect(*args, **kwargs)
        except (TimeoutError, aiohttp.ClientConnectorError):
            if not dial.has_left_out:
                raise
            return None
        finally:
            dial.head_start = None


def causes_of(error: aiohttp.ClientConnectorError) -> list[str]:
    """The system's error message for each address that was tried, without that address."""
    cause = error.os_error
    if isinstance(error, aiohttp.ClientConnectorDNSError):
        return [f"the name lookup failed: {cause.strerror or type(cause).__name__}"]
    # aiohttp keeps only the texts of several errors, and asyncio's text has only the error's code.
    several = str(cause).partition("Multiple exceptions: ")[2]
    if several or not isinstance(cause, ssl.SSLError):
        found = re.findall(r"\[(Errno|WinError) (\d+)] (.*?)(?=, \[|$)", several or str(cause))
        if found:
            return [os.strerror(int(n)) if kind == "Errno" else text for kind, n, text in found]
    return [cause.strerror or type(cause).__name__]
