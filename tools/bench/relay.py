"""Counts the connections of clients in front of the nodes, whose metrics have no such count."""

from __future__ import annotations

import asyncio
import contextlib
import json
from dataclasses import dataclass
from functools import partial
from typing import TYPE_CHECKING
from urllib.parse import urlsplit

from chaos.local.forwarder import CHUNK_BYTES, copy_stream

if TYPE_CHECKING:
    from collections.abc import AsyncIterator
    from pathlib import Path


@dataclass
class Counts:
    """What has reached all nodes together."""

    connections: int = 0
    handshakes: int = 0
    """Connections on which the client sent something, and so began TLS."""


@contextlib.asynccontextmanager
async def counting_relays(file: Path) -> AsyncIterator[tuple[Path, Counts]]:
    """Yield a connection file that leads through a relay to each node, and the growing counts."""
    content, counts = json.loads(await asyncio.to_thread(file.read_bytes)), Counts()
    async with contextlib.AsyncExitStack() as closing:
        for endpoint in content["endpoints"]:
            relay = partial(_relay, urlsplit(endpoint["url"]).port or 0, counts)
            server = await asyncio.start_server(relay, "127.0.0.1")
            closing.callback(server.close)
            endpoint["url"] = f"https://127.0.0.1:{server.sockets[0].getsockname()[1]}"
        relayed = file.with_name("relayed.json")
        relayed.write_text(json.dumps(content))
        yield relayed, counts


async def _relay(
    port: int, counts: Counts, reader: asyncio.StreamReader, writer: asyncio.StreamWriter
) -> None:
    counts.connections += 1
    # Python 3.11 prints a traceback for a handler that ends cancelled.
    with contextlib.suppress(OSError, asyncio.CancelledError), contextlib.closing(writer):
        if hello := await reader.read(CHUNK_BYTES):
            counts.handshakes += 1
            from_node, to_node = await asyncio.open_connection("127.0.0.1", port)
            to_node.write(hello)
            await asyncio.gather(copy_stream(reader, to_node), copy_stream(from_node, writer))
