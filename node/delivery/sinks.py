"""Sends every line of this node's trail, unchanged, to a file, to syslog or to an HTTP endpoint."""

from __future__ import annotations

import asyncio
import errno
import fcntl
import os
import re
import socket
import ssl
import stat
import termios
import time
from contextlib import aclosing, suppress
from functools import partial
from http import HTTPStatus
from typing import TYPE_CHECKING, Final

import msgspec

from cluster.duties import running_timeout
from cluster.threads import start_threads
from cluster.transport import dial, names
from node.audit.lines import Line, decode_line
from node.config.delivery import Http, LogFile, Syslog
from node.config.trust import tls_context
from node.delivery.http import SEND_S, HttpClient
from node.delivery.loop import BusyError, DeliveryError, ReceiverStatus, TooLargeError, delivery
from quorumvault_engines.durable_file import sync_directory
from quorumvault_engines.inputs.values import join_address

if TYPE_CHECKING:
    from collections.abc import Sequence
    from concurrent.futures import Future
    from pathlib import Path

    from node.audit.trail import Trail
    from node.config.delivery import Sink, Tls
    from node.monitoring.events import EventLog

BATCH_LINES: Final = 120
"""A line has at most 8 KiB, so a batch stays below 1 MB, a common limit of proxies."""
SOCKET_S: Final = 5.0
"""Time limit for each operation on a syslog socket."""
MAX_ANSWER_BYTES: Final = 1 << 16
"""The most bytes that are read from a syslog server at once. It sends only messages of TLS
itself."""
PRIORITY: Final = 13 * 8 + 5
"""Facility "log audit", severity "notice" (RFC 5424, 6.2.1)."""


def _parsed(line: bytes) -> Line:
    """Parse a line of the trail, or return a placeholder if it is damaged.

    A damaged line is still delivered, so that `audit verify` finds it in the copy.
    """
    try:
        return decode_line(line)
    except (ValueError, msgspec.DecodeError):
        return Line(kind="-", time="-")


def _check_file(path: Path) -> None:
    """Raise OSError unless a sink could append to this file.

    The file is not created, because root may be validating the configuration of another user.
    """
    try:
        if not stat.S_ISREG(path.stat().st_mode):
            raise OSError(errno.EINVAL, "Not a regular file")
    except FileNotFoundError:
        path = path.parent
        path.stat()
    if not os.access(path, os.R_OK | os.W_OK):
        raise OSError(errno.EACCES, os.strerror(errno.EACCES))


def _append(path: Path, lines: Sequence[bytes]) -> None:
    """Append the lines to a sink's file durably.

    The file is opened again for each batch, so that a log rotation needs no signal.
    """
    _check_file(path)
    if not lines:
        return
    with open(path, "a+b", opener=partial(os.open, mode=0o640)) as file:
        size = file.tell()
        if size and os.pread(file.fileno(), 1, size - 1) != b"\n":
            file.write(b"\n")  # after a crash or a full disk
        file.write(b"\n".join(lines) + b"\n")
        file.flush()
        os.fsync(file.fileno())
    if not size:
        sync_directory(path.parent)


def _syslog_messages(lines: Sequence[bytes]) -> list[bytes]:
    host = re.sub(r"[^!-~]", "", socket.gethostname()) or "-"
    return [
        f"<{PRIORITY}>1 {line.time} {host} quorumvault - {line.kind[:32]} - ".encode() + text
        for text, line in zip(lines, map(_parsed, lines), strict=True)
    ]


def _send_local(path: str, lines: Sequence[bytes]) -> None:
    with socket.socket(socket.AF_UNIX, socket.SOCK_DGRAM) as channel:
        channel.settimeout(SOCKET_S)
        channel.connect(path)
        for message in _syslog_messages(lines):
            channel.send(message)


class _SyslogConnection:
    """A connection that sends one batch of audit lines to a syslog server.

    Each message is preceded by its length (octet counting; RFC 5425, RFC 6587). Syslog has no
    acknowledgement. But a server that closes after us, without a reset, has read everything.
    SSLSocket is not used, because its `unwrap` takes a fatal alert for a clean close.
    """

    def __init__(self, destination: dial.Destination, channel: socket.socket) -> None:
        self.destination = destination
        self._channel = channel
        self._incoming, self._outgoing = ssl.MemoryBIO(), ssl.MemoryBIO()
        self._tls: ssl.SSLObject | None = None

    async def start_tls(self, context: ssl.SSLContext) -> None:
        loop, name = asyncio.get_running_loop(), self.destination.host.removesuffix(".")
        self._tls = context.wrap_bio(self._incoming, self._outgoing, server_hostname=name)
        while True:
            with suppress(ssl.SSLWantReadError):
                return self._tls.do_handshake()
            await loop.sock_sendall(self._channel, self._outgoing.read())
            if not self._incoming.write(await loop.sock_recv(self._channel, MAX_ANSWER_BYTES)):
                self._incoming.write_eof()

    def send(self, lines: Sequence[bytes]) -> None:
        """Block until the server has read the lines and closed its end."""
        data = b"".join(b"%d %b" % (len(each), each) for each in _syslog_messages(lines))
        self._channel.settimeout(SOCKET_S)
        if self._tls is None:
            if _send_and_close(self._channel, data):
                raise OSError(errno.EPROTO, "Not a plain syslog server")
            return
        self._tls.write(data)
        with suppress(ssl.SSLWantReadError):
            self._tls.unwrap()
        self._incoming.write(_send_and_close(self._channel, self._outgoing.read()))
        with suppress(ssl.SSLWantReadError, ssl.SSLZeroReturnError):
            if self._tls.read(1):  # raises at an alert, for example about the client certificate
                raise OSError(errno.EPROTO, "Not a syslog server")

    def abort(self) -> None:
        self._channel.close()


async def _connect_to_syslog(host: str, port: int, tls: Tls | None) -> _SyslogConnection:
    context = await asyncio.to_thread(tls_context, tls) if tls else None

    async def handshake(destination: dial.Destination, channel: socket.socket) -> _SyslogConnection:
        connection = _SyslogConnection(destination, channel)
        try:
            if context is not None:
                await connection.start_tls(context)
        except BaseException:
            connection.abort()
            raise
        return connection

    # Without TLS, nothing would show that an old address now belongs to another server.
    found = await names.look_up(host, fresh=tls is None)
    limit_s = 2 * SOCKET_S if tls else SOCKET_S
    return await dial.connect(host, port, handshake, limit_s=limit_s, addresses=found)


def _send_and_close(channel: socket.socket, data: bytes) -> bytes:
    """Return what the server sends before it closes too."""
    channel.sendall(data)
    channel.shutdown(socket.SHUT_WR)
    with channel.makefile("rb") as reader:
        answer = reader.read(MAX_ANSWER_BYTES)
    _wait_for_tcp_acknowledgement(channel)
    return answer


def _wait_for_tcp_acknowledgement(channel: socket.socket) -> None:
    """Wait until the server has acknowledged all sent bytes; raises OSError if it does not.

    This detects a server that had closed before the data arrived, such as a proxy without a
    backend.
    """
    deadline = time.monotonic() + SOCKET_S
    while any(fcntl.ioctl(channel, termios.TIOCOUTQ, bytes(4))):
        if error := channel.getsockopt(socket.SOL_SOCKET, socket.SO_ERROR):
            raise OSError(error, os.strerror(error))
        if time.monotonic() > deadline:
            raise TimeoutError
        time.sleep(0.01)


async def _wait_for(writing: Future[None]) -> None:
    async with running_timeout(SEND_S):
        await asyncio.wrap_future(writing)


class _ThreadWriter:
    """Writes in a thread of its own, so that a sink that hangs delays nothing else."""

    def __init__(self, target: LogFile | Syslog) -> None:
        self._target = target
        address = target.address
        self._address = join_address(*address) if isinstance(address, tuple) else str(address)
        self._thread = start_threads("sink")

    async def write(self, lines: Sequence[bytes]) -> None:
        target = self._target
        try:
            if isinstance(target, LogFile):
                await _wait_for(self._thread.submit(_append, target.address, lines))
            elif isinstance(target.address, str):
                await _wait_for(self._thread.submit(_send_local, target.address, lines))
            else:
                await self._send_remote(
                    await _connect_to_syslog(*target.address, target.tls), lines
                )
        except dial.DialError as error:
            raise DeliveryError(f"{self._address}: {error.describe(dial.short_reason)}") from None
        except TimeoutError:
            raise DeliveryError(f"{self._address} does not answer in time") from None
        except OSError as error:
            raise DeliveryError(f"{self._address}: {error.strerror or error}") from None

    async def _send_remote(self, connection: _SyslogConnection, lines: Sequence[bytes]) -> None:
        sending = self._thread.submit(connection.send, lines)
        sending.add_done_callback(lambda _: connection.abort())  # also if it never runs
        try:
            await _wait_for(sending)
        except OSError:
            connection.destination.mark_failed()
            raise

    async def aclose(self) -> None:
        self._thread.shutdown(wait=False, cancel_futures=True)


class _HttpWriter(HttpClient):
    async def write(self, lines: Sequence[bytes]) -> None:
        await self.post(
            b"".join(line + b"\n" for line in lines),
            {"Content-Type": "application/x-ndjson"},
            accept=() if lines else (HTTPStatus.BAD_REQUEST,),  # it may refuse an empty batch
        )


def _writer(target: LogFile | Syslog | Http) -> _ThreadWriter | _HttpWriter:
    return _HttpWriter(target) if isinstance(target, Http) else _ThreadWriter(target)


async def probe_sink(sink: Sink) -> None:
    """Send an empty batch; raises DeliveryError."""
    async with aclosing(_writer(sink.target)) as writer:
        await writer.write([])


class SinkStream:
    """Delivers to one sink the lines of the audit trail that it has not acknowledged yet."""

    def __init__(self, sink: Sink, trail: Trail, events: EventLog) -> None:
        self._name = sink.name
        self._trail = trail
        self._batch_lines = BATCH_LINES
        self.status = ReceiverStatus(f"sink {sink.name}", events)
        self._writer = _writer(sink.target)
        self.duty = delivery("sinks", sink.name, self, self.status)

    async def stop(self) -> None:
        """Stop delivering, and close the connections."""
        await self.duty.stop()
        await self._writer.aclose()

    async def wait(self) -> None:
        """Wait for a new line."""
        await self._trail.wait(self._trail.consumers[self._name])

    async def send_next(self) -> bool:
        """Send one batch, then save the position.

        A failure may be due to the batch's size. So it halves the next batch, and each success
        adds one line again. A busy sink is an exception, because it needs fewer requests.
        """
        batch = await self._trail.read(self._trail.consumers[self._name], self._batch_lines)
        lines = [line for _, line in batch]
        self.status.waiting(self, _parsed(lines[0]).time)
        try:
            await self._writer.write(lines)
        except BusyError:
            raise
        except DeliveryError as error:
            self._batch_lines = max(1, len(lines) // 2)
            if isinstance(error, TooLargeError) and len(lines) > 1:
                return False  # The sink works, so the smaller batch follows at once.
            raise
        self._batch_lines = min(self._batch_lines + 1, BATCH_LINES)
        await self._trail.acknowledge(self._name, batch[-1][0])
        return True
