"""Compare-and-set over etcd's native gRPC API, at a small CPU cost.

etcd's JSON gateway would add to its work, and a Python gRPC library would take its cores. So this
writes the few HTTP/2 frames (RFC 9113) and protobuf fields (etcd's rpc.proto) of one call itself.
Like etcd's own client, it sends all calls to a member over one connection.
"""

from __future__ import annotations

import asyncio
import itertools
from typing import Final, cast

from chaos.plain_session import CALL_TIMEOUT_S, RequestFailedError

MAX_CLIENTS: Final = 250
"""So few small calls stay within the server's limits on streams and unread bytes."""
DATA, HEADERS, RST_STREAM, SETTINGS, PING, WINDOW_UPDATE = 0, 1, 3, 4, 6, 8
END_STREAM, ACK, END_HEADERS = 1, 1, 4
FRAME_HEAD_BYTES: Final = 9
GRPC_HEAD_BYTES: Final = 5
FIELDS: Final = (
    (b":method", b"POST"),
    (b":scheme", b"https"),
    (b":path", b"/etcdserverpb.KV/Txn"),
    (b":authority", b"127.0.0.1"),
    (b"content-type", b"application/grpc"),
    (b"te", b"trailers"),
)
# RFC 7541: the first call adds the fields to the server's table, and later calls give their index.
FIRST_HEADERS: Final = b"".join(b"\x40%c%b%c%b" % (len(k), k, len(v), v) for k, v in FIELDS)
LATER_HEADERS: Final = bytes(0x80 | 62 + age for age in reversed(range(len(FIELDS))))


def _frame(kind: int, flags: int, stream: int, payload: bytes = b"") -> bytes:
    return len(payload).to_bytes(3) + bytes((kind, flags)) + stream.to_bytes(4) + payload


def _varint(number: int) -> bytes:
    return (
        b"%c" % number if number < 0x80 else b"%c" % (number & 0x7F | 0x80) + _varint(number >> 7)
    )


def _field(number: int, value: bytes | int) -> bytes:
    if isinstance(value, int):
        return _varint(number << 3) + _varint(value)
    return _varint(number << 3 | 2) + _varint(len(value)) + value


class EtcdConnection(asyncio.Protocol):
    """The connection to one member."""

    def __init__(self) -> None:
        self._streams = itertools.count(1, 2)
        self._calls: dict[int, tuple[bytearray, asyncio.Event]] = {}
        self._received = bytearray()
        self._unsent: list[bytes] = []

    async def compare_and_set(self, key: bytes, version: int, value: bytes) -> None:
        """Write the key if it has this version (0: absent); raises RequestFailedError if not."""
        if self._transport.is_closing():
            await asyncio.sleep(0)  # let the other clients run
            raise RequestFailedError("a lost connection")
        compare, put = _field(3, key) + _field(4, version), _field(1, key) + _field(2, value)
        request = _field(1, compare) + _field(2, _field(2, put))
        stream = next(self._streams)
        answer, ended = self._calls[stream] = bytearray(), asyncio.Event()
        self._send(HEADERS, END_HEADERS, stream, FIRST_HEADERS if stream == 1 else LATER_HEADERS)
        self._send(DATA, END_STREAM, stream, len(request).to_bytes(GRPC_HEAD_BYTES) + request)
        try:
            async with asyncio.timeout(CALL_TIMEOUT_S):
                await ended.wait()
        except TimeoutError as error:
            raise RequestFailedError("a timeout") from error
        response = answer[GRPC_HEAD_BYTES:]
        if not response:
            raise RequestFailedError("an error of etcd")
        # `succeeded` follows the header, whose length takes one byte.
        if not response.startswith(_field(2, 1), 2 + response[1]):
            raise RequestFailedError("another version")

    def connection_made(self, transport: asyncio.BaseTransport) -> None:
        """Greet, and allow more bytes of answers than a run needs."""
        self._transport = cast("asyncio.Transport", transport)
        self._transport.write(b"PRI * HTTP/2.0\r\n\r\nSM\r\n\r\n")
        self._send(SETTINGS, 0, 0)
        self._send(WINDOW_UPDATE, 0, 0, (1 << 30).to_bytes(4))

    def data_received(self, data: bytes) -> None:
        """Handle each complete frame."""
        received = self._received
        received += data
        while len(received) >= (end := FRAME_HEAD_BYTES + int.from_bytes(received[:3])):
            kind, flags, stream = received[3], received[4], int.from_bytes(received[5:9])
            payload = bytes(received[FRAME_HEAD_BYTES:end])
            del received[:end]
            if kind in (SETTINGS, PING) and not flags & ACK:
                self._send(kind, ACK, 0, payload if kind == PING else b"")
            elif stream in self._calls:
                if kind == DATA:
                    self._calls[stream][0].extend(payload)
                if kind == RST_STREAM or flags & END_STREAM:
                    self._calls.pop(stream)[1].set()

    def _send(self, kind: int, flags: int, stream: int, payload: bytes = b"") -> None:
        if not self._unsent:
            asyncio.get_running_loop().call_soon(self._flush)
        self._unsent.append(_frame(kind, flags, stream, payload))

    def _flush(self) -> None:
        self._transport.write(b"".join(self._unsent))
        self._unsent.clear()
