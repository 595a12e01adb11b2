"""Opens every outgoing TCP connection of a node, and those of the operator's commands.

A host name may have several addresses, and any of them may be dead, stall after TCP has connected,
or belong to another server. So an address counts as working only after the caller's handshake.

1. Addresses that have not failed come first, alternating between IPv6 and IPv4
   (RFC 8305, section 4). The address that has failed most recently comes last.
2. The next address is tried as soon as the previous one fails or is slow. A slow attempt continues,
   because its address may be the only one that works.
3. The first attempt that completes its handshake wins, and the other attempts are closed.

A healthy server therefore gets one connection. Every socket uses small segments (`tcp.py`), and
every connection looks its name up again (`names.py`). The callers choose their own time limits.
"""

from __future__ import annotations

import asyncio
import errno
import itertools
import os
import socket
import ssl
from contextlib import suppress
from dataclasses import dataclass
from typing import TYPE_CHECKING, Final, Generic, NamedTuple, Protocol, TypeVar

import aiohttp

from cluster.transport import names
from cluster.transport.abort import abort_transport
from cluster.transport.tcp import NO_TLS, limit_segments
from quorumvault_engines.inputs.values import join_address

if TYPE_CHECKING:
    from collections.abc import Awaitable, Callable, Mapping, Sequence

    ServerCheck = Callable[[ssl.SSLObject], None]
    """Raises WrongServerError if the certificate is not that of the wanted server."""

TCP_PATIENCE_S: Final = 0.25
"""The next address is tried if TCP has not connected after this time (RFC 8305, section 5)."""
HANDSHAKE_PATIENCE_S: Final = 1.0
"""Once TCP has connected, the handshake gets this much time before the next address is tried."""
_NO_ROUTE: Final = (errno.EAFNOSUPPORT, errno.EADDRNOTAVAIL, errno.ENETUNREACH)
"""The errors for an address of a family that this machine lacks."""

_failures: dict[tuple[str, int], dict[str, int]] = {}
"""For each host and port, the addresses that have failed. A later failure has a higher number."""
_failure_numbers = itertools.count(1)


class WrongServerError(OSError):
    """The certificate is valid, but it is not that of the server that the caller wants."""


class HandshakeTimeoutError(TimeoutError):
    """The server has accepted the connection, but TLS did not finish in time."""


def failure_reason(error: BaseException) -> str:
    """Return why a request failed, if possible as the system's own text ("Connection refused").

    Otherwise the reason is the text of the library, which may contain what the server sent.
    """
    if isinstance(error, ssl.SSLCertVerificationError):
        return f"certificate verify failed: {getattr(error, 'verify_message', error)}"
    if isinstance(error, ssl.SSLEOFError) or (
        isinstance(error, ConnectionResetError) and not error.args
    ):
        return "the connection was closed during the TLS handshake"
    has_own_numbers = isinstance(error, ssl.SSLError | aiohttp.ClientError)
    number = 0 if has_own_numbers else getattr(error, "errno", None) or 0
    return os.strerror(number) if number > 0 else str(error) or type(error).__name__


def short_reason(error: BaseException) -> str:
    """Return `failure_reason`, but for a timeout omit the advice about paths between nodes."""
    return "no answer" if isinstance(error, TimeoutError) else failure_reason(error)


class DialError(aiohttp.ClientConnectionError, OSError):
    """Every address of a host has failed.

    This is a subclass of aiohttp's error, so that aiohttp does not wrap it in another one.
    """

    def __init__(self, host: str, port: int, errors: Mapping[str, Exception]) -> None:
        self._host, self._port = host, port
        self.errors = dict(sorted(errors.items(), key=lambda each: (_rank(each[1]), each[0])))
        """The error of each address. The order is stable, so that a log can omit repetitions."""
        self.cause = next(iter(self.errors.values()))
        """The error that says most about the server."""
        super().__init__(self.describe(failure_reason))

    def describe(self, reason_of: Callable[[Exception], str]) -> str:
        """List each reason with the addresses at which it occurred, unless the host is an IP."""
        if names.is_address(self._host):
            return reason_of(self.cause)
        places: dict[str, list[str]] = {}
        for address, error in self.errors.items():
            places.setdefault(reason_of(error), []).append(join_address(address, self._port))
        return "; ".join(f"{reason} (at {', '.join(each)})" for reason, each in places.items())


def _rank(error: Exception) -> int:
    """Return an error's sort key. TLS errors come first, because they show that a server runs."""
    if getattr(error, "errno", None) in _NO_ROUTE:
        return 3
    if isinstance(error, ssl.SSLError):
        return 0
    was_reached = isinstance(error, WrongServerError | ConnectionResetError | HandshakeTimeoutError)
    return 1 if was_reached else 2


class Destination(NamedTuple):
    """One address of a host."""

    host: str
    port: int
    address: str

    def mark_failed(self) -> None:
        """Make the next connection to this host and port begin with another address."""
        _failures.setdefault((self.host, self.port), {})[self.address] = next(_failure_numbers)

    def mark_working(self) -> None:
        """Forget that this address has failed."""
        _failures.get((self.host, self.port), {}).pop(self.address, None)


def _in_order(host: str, port: int, addresses: Sequence[str]) -> list[Destination]:
    known = _failures.get((host, port), {})
    failed = _failures[host, port] = {each: known.get(each, 0) for each in addresses}
    by_family: dict[bool, list[str]] = {}
    for each in dict.fromkeys(addresses):
        by_family.setdefault(":" in each, []).append(each)
    ordered = [each for pair in itertools.zip_longest(*by_family.values()) for each in pair if each]
    ordered.sort(key=lambda each: failed.get(each, 0))
    return [Destination(host, port, each) for each in ordered]


class _Abortable(Protocol):
    def abort(self) -> None: ...


T = TypeVar("T", bound=_Abortable)


async def connect(
    host: str,
    port: int,
    handshake: Callable[[Destination, socket.socket], Awaitable[T]],
    *,
    limit_s: float | None,
    addresses: Sequence[str] = (),
) -> T:
    """Return the result of the first handshake that succeeds at an address of `host`.

    `handshake` gets a connected, non-blocking socket, and must close it if it fails or is
    cancelled. `limit_s` applies to TCP and the handshake at each address. If `addresses` are
    given, the host is not looked up.

    Raises:
        DialError: every address has failed.
        NameLookupError, ValueError: see `names.look_up`.

    """
    race = _Race(handshake, limit_s)
    try:
        await race.run(_in_order(host, port, addresses or await names.look_up(host)))
    except BaseException:
        if race.winner is not None:
            race.winner.abort()
        raise
    if race.winner is None:
        raise DialError(host, port, race.errors)
    return race.winner


class _Race(Generic[T]):
    """The attempts of one call of `connect`."""

    def __init__(
        self, handshake: Callable[[Destination, socket.socket], Awaitable[T]], limit_s: float | None
    ) -> None:
        self._handshake = handshake
        self._limit_s = limit_s
        self._attempts: dict[Destination, asyncio.Task[None]] = {}
        self._connected: set[Destination] = set()
        self.errors: dict[str, Exception] = {}
        self.winner: T | None = None

    async def run(self, destinations: Sequence[Destination]) -> None:
        async with asyncio.TaskGroup() as group:
            for each in destinations:
                attempt = self._attempts[each] = group.create_task(self._attempt(each))
                await asyncio.wait([attempt], timeout=TCP_PATIENCE_S)
                if each in self._connected and not attempt.done():
                    await asyncio.wait([attempt], timeout=HANDSHAKE_PATIENCE_S)
                if self.winner is not None:
                    return
                each.mark_failed()

    async def _attempt(self, destination: Destination) -> None:
        limit = asyncio.timeout(self._limit_s)
        try:
            async with limit:
                connected = await _connect_tcp(destination)
                self._connected.add(destination)
                self.winner = await self._handshake(destination, connected)
        except (OSError, ValueError) as error:
            self.errors[destination.address] = (
                self._timeout_error(destination) if limit.expired() else error
            )
            return
        destination.mark_working()
        # The other attempts are cancelled before they run again, so there is only one winner.
        for other, attempt in self._attempts.items():
            if other != destination:
                attempt.cancel()

    def _timeout_error(self, destination: Destination) -> TimeoutError:
        reason = f"no answer within {self._limit_s:g} s"
        if destination in self._connected:
            return HandshakeTimeoutError(f"{reason}: {NO_TLS}")
        return TimeoutError(reason)


async def _connect_tcp(destination: Destination) -> socket.socket:
    made = socket.socket(
        socket.AF_INET6 if ":" in destination.address else socket.AF_INET,
        socket.SOCK_STREAM,
        socket.IPPROTO_TCP,  # asyncio sets TCP_NODELAY only if the socket names its protocol.
    )
    try:
        made.settimeout(0)
        limit_segments(made)
        await asyncio.get_running_loop().sock_connect(made, (destination.address, destination.port))
    except BaseException:
        made.close()
        raise
    return made


@dataclass(eq=False)
class Stream:
    """A connection that asyncio drives, with or without TLS."""

    destination: Destination
    socket: socket.socket
    protocol: asyncio.Protocol
    transport: asyncio.Transport | None = None
    certificate: bytes | None = None
    """The server's certificate (DER), or None without TLS."""

    def abort(self) -> None:
        """End the connection in any state, even if a TLS shutdown is waiting for the server."""
        with suppress(OSError):
            self.socket.shutdown(socket.SHUT_RDWR)
        if self.socket.fileno() >= 0:
            abort_transport(self.transport)


async def open_stream(
    host: str,
    port: int,
    context: ssl.SSLContext | None,
    *,
    limit_s: float | None,
    server_name: str | None = None,
    check: ServerCheck | None = None,
    addresses: Sequence[str] = (),
    new_protocol: Callable[[], asyncio.Protocol] = asyncio.Protocol,
) -> Stream:
    """Call `connect` with TLS and `check` as the handshake. Without `context`, use plain TCP."""
    name = (server_name or host).rstrip(".") if context else None

    async def handshake(destination: Destination, connected: socket.socket) -> Stream:
        stream = Stream(destination, connected, new_protocol())
        try:
            stream.transport, _ = await asyncio.get_running_loop().create_connection(
                lambda: stream.protocol, sock=connected, ssl=context, server_hostname=name
            )
            if context is not None:
                tls = stream.transport.get_extra_info("ssl_object")
                stream.certificate = tls.getpeercert(binary_form=True)
                if check is not None:
                    check(tls)
        except UnicodeError:  # TLS cannot encode the name, so asyncio has not taken the socket.
            connected.close()
            raise
        except BaseException:
            stream.abort()
            raise
        return stream

    return await connect(host, port, handshake, limit_s=limit_s, addresses=addresses)
