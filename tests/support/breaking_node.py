"""A node that reads a request and then breaks the connection, so that aiohttp may repeat it."""

from __future__ import annotations

import asyncio
import re
from contextlib import asynccontextmanager, suppress

from cluster.transport.certificates import create_authority

METHODS = ("GET", "POST", "PUT", "DELETE")
PATH = "/breaks"
"""Requests for any other path are answered with 200, and their connection stays open."""
UNREACHABLE = ("stops listening", "changes its certificate")
STATUSES = {"refuses": 409, "accepts": 200}
AFTERWARDS = (*UNREACHABLE, "breaks again", *STATUSES)
"""What the node does after it has broken the connection. One that "redirects" breaks none."""


class BreakingNode:
    """Takes the place of node 1 of a `Served`, and counts the `copies` of requests for `PATH`."""

    def __init__(self, served, afterwards: str) -> None:
        self._served, self._afterwards = served, afterwards
        self._serving: dict[asyncio.Task, asyncio.StreamWriter] = {}
        self.copies = 0

    @property
    def connections(self) -> int:
        return len(self._serving)

    @asynccontextmanager
    async def running(self):
        context = self._served._contexts[1]
        self._server = await asyncio.start_server(self._serve, "127.0.0.1", 0, ssl=context)
        self._served.urls[1] = f"https://127.0.0.1:{self._server.sockets[0].getsockname()[1]}"
        try:
            yield self
        finally:
            self.stop_listening()
            for writer in self._serving.values():
                writer.transport.abort()
            await asyncio.gather(*self._serving)

    def stop_listening(self) -> None:
        self._server.close()

    async def _serve(self, reader, writer) -> None:
        self._serving[asyncio.current_task()] = writer
        with suppress(OSError, EOFError):
            while answer := self._answer(*await _read_request(reader)):
                writer.write(answer)
        writer.transport.abort()

    def _answer(self, path: str, echo: str) -> bytes | None:
        if path != PATH:
            return _response(200, echo)
        self.copies += 1
        if self._afterwards == "redirects":
            self.stop_listening()
            return _response(307, f"{echo}Location: {PATH}\r\nConnection: close\r\n")
        if self._afterwards == "stops listening":
            self.stop_listening()
        elif self._afterwards == "changes its certificate":
            self._served.certify(1, authority=create_authority("other"))
        elif self.copies > 1 and self._afterwards in STATUSES:
            return _response(STATUSES[self._afterwards], echo)
        return None


async def _read_request(reader) -> tuple[str, str]:
    """Read a whole request. Return its path and the line with its id, which a node echoes."""
    head = (await reader.readuntil(b"\r\n\r\n")).decode()
    if length := re.search(r"(?i)\r\ncontent-length: (\d+)", head):
        await reader.readexactly(int(length[1]))
    return head.split()[1], "".join(re.findall(r"X-Request-Id: .*\n", head))


def _response(status: int, headers: str) -> bytes:
    body = "{}" if status == 200 else '{"code": "stale", "charged": "no"}'
    return f"HTTP/1.1 {status} -\r\n{headers}Content-Length: {len(body)}\r\n\r\n{body}".encode()


@asynccontextmanager
async def closing(client):
    try:
        yield client
    finally:
        await client.close()
