"""A minimal HTTPS client, for load generators that run on the same machine as the nodes.

A general client would take CPU time from the nodes. This one understands only what nodes send,
which is HTTP/1.1 with a Content-Length.
"""

from __future__ import annotations

import asyncio
import re
from collections import defaultdict
from typing import TYPE_CHECKING, Final, Self
from urllib.parse import urlsplit

from quorumvault._internal import decode_problem

if TYPE_CHECKING:
    import ssl

CALL_TIMEOUT_S: Final = 30.0
_HEAD: Final = re.compile(rb"http/1\.1 (\d{3}).*?\r\ncontent-length: *(\d{1,6})\r", re.DOTALL)

_Stream = tuple[asyncio.StreamReader, asyncio.StreamWriter]


class RequestFailedError(Exception):
    """A node refused or did not answer, or its answer is wrong; the message is the reason."""


class PlainSession:
    """A pool of open connections for each node."""

    def __init__(self, context: ssl.SSLContext) -> None:
        self._context = context
        self._idle: defaultdict[str, list[_Stream]] = defaultdict(list)

    async def __aenter__(self) -> Self:
        return self

    async def __aexit__(self, *_: object) -> None:
        for streams in self._idle.values():
            for _reader, writer in streams:
                writer.transport.abort()
        await asyncio.sleep(0)  # the loop closes the sockets in its next round

    async def request(self, method: str, url: str, path: str, token: str, body: bytes) -> bytes:
        """Send JSON and return the body of a successful answer; raises RequestFailedError."""
        node = urlsplit(url)
        head = (
            f"{method} {node.path}{path} HTTP/1.1\r\nHost: {node.netloc}\r\n"
            f"Authorization: Bearer {token}\r\nContent-Type: application/json\r\n"
            f"Content-Length: {len(body)}\r\n\r\n"
        )
        try:
            async with asyncio.timeout(CALL_TIMEOUT_S):
                status, answer = await self._exchange(url, head.encode() + body)
        except (OSError, EOFError, asyncio.LimitOverrunError) as error:
            raise RequestFailedError(type(error).__name__) from error
        if status // 100 != 2:
            raise RequestFailedError(decode_problem(answer).code or f"HTTP {status}")
        return answer

    async def _exchange(self, url: str, request: bytes) -> tuple[int, bytes]:
        reader, writer = stream = await self._take(url)
        reusable = False
        try:
            writer.write(request)
            head = (await reader.readuntil(b"\r\n\r\n")).lower()
            found = _HEAD.match(head)
            if found is None:
                raise RequestFailedError("an answer without Content-Length")
            answer = await reader.readexactly(int(found[2]))
            reusable = b"\r\nconnection: close" not in head
            return int(found[1]), answer
        finally:
            if reusable:
                self._idle[url].append(stream)
            else:
                writer.transport.abort()

    async def _take(self, url: str) -> _Stream:
        idle = self._idle[url]
        while idle:
            reader, writer = idle.pop()
            if not (reader.at_eof() or writer.is_closing()):
                return reader, writer
        node = urlsplit(url)
        return await asyncio.open_connection(node.hostname, node.port or 443, ssl=self._context)
