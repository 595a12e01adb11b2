"""The event stream of the console (text/event-stream), which a browser resumes by event number.

The number of streams and their buffers are limited, and none of them delays the stop of the node.
"""

from __future__ import annotations

import asyncio
from contextlib import suppress
from typing import TYPE_CHECKING, Final

import msgspec
from aiohttp import web

from cluster.transport.abort import abort_transport
from node.console.files import HEADERS
from node.monitoring.events import BadQuery, Query, parse_query

if TYPE_CHECKING:
    from node.monitoring.events import EventLog

MAX_STREAMS: Final = 32
"""Open console pages; each costs a socket."""
PING_S: Final = 15.0
"""How often a comment line is sent on a quiet stream, because proxies close idle connections after
half a minute."""
RETRY_MS: Final = 2_000
"""How long a browser waits before it reconnects."""
SEND_TIMEOUT_S: Final = 5.0
"""Limit for a client that leaves 64 KiB (asyncio's buffer limit) unread."""
BATCH: Final = 100
"""Events in one write: some 20 KiB."""


class Streams:
    """All streams of one node."""

    def __init__(self, events: EventLog) -> None:
        self._events = events
        self.count = 0
        """Open streams."""
        self._closing = asyncio.Event()

    def close(self) -> None:
        """End all streams and refuse new ones."""
        self._closing.set()

    async def serve(self, request: web.BaseRequest) -> web.StreamResponse:
        """Stream events until the client disconnects or the node stops."""
        try:
            after = _after(request)
        except BadQuery as bad:
            return web.Response(status=400, text=f"{bad}\n", headers=HEADERS)
        if self._closing.is_set():
            return web.Response(status=503, text="this node is stopping\n", headers=HEADERS)
        if self.count >= MAX_STREAMS:
            text = f"{MAX_STREAMS} streams are open already; close one\n"
            return web.Response(status=503, text=text, headers=HEADERS)
        self.count += 1
        try:
            return await self._stream(request, after)
        finally:
            self.count -= 1

    async def _stream(self, request: web.BaseRequest, after: int) -> web.StreamResponse:
        response = web.StreamResponse(
            headers=HEADERS | {"Content-Type": "text/event-stream; charset=utf-8"}
        )
        response.force_close()  # the connection is not used again
        with suppress(ConnectionError):
            await response.prepare(request)
            await self._write(request, response, b"retry: %d\n\n" % RETRY_MS)
            if after > self._events.newest:
                after = 0  # the number is from before a restart of this node
            while not self._closing.is_set():
                found = self._events.page(Query(after, BATCH)).events
                if found:
                    after = found[-1].seq
                    data = b"".join(
                        b"id: %d\nevent: %s\ndata: %s\n\n"
                        % (event.seq, event.kind.encode(), msgspec.json.encode(event))
                        for event in found
                    )
                else:
                    data = b"" if await self._wait() else b": ping\n\n"
                if data:
                    await self._write(request, response, data)
        return response

    async def _write(
        self, request: web.BaseRequest, response: web.StreamResponse, data: bytes
    ) -> None:
        """Send data to the client; raises ConnectionError if it is gone or does not read."""
        try:
            async with asyncio.timeout(SEND_TIMEOUT_S):
                await response.write(data)
        except TimeoutError:
            abort_transport(request.transport)
            raise ConnectionError("the client does not read") from None

    async def _wait(self) -> bool:
        """Wait for a new event or for the streams to close; return False if PING_S passes first."""
        waits = {
            asyncio.ensure_future(self._events.changed()),
            asyncio.ensure_future(self._closing.wait()),
        }
        try:
            done, _ = await asyncio.wait(waits, timeout=PING_S, return_when=asyncio.FIRST_COMPLETED)
        finally:
            for each in waits:
                each.cancel()
        return bool(done)


def _after(request: web.BaseRequest) -> int:
    """Return the number of the event after which the stream should continue.

    The `Last-Event-ID` header of a reconnecting browser has priority over the query.
    """
    resumed = request.headers.get("Last-Event-ID")
    pairs = list(request.query.items()) if resumed is None else [("after", resumed.strip())]
    return parse_query(pairs).after
