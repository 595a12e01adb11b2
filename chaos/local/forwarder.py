"""Lets a browser reach a node of the demo vault, whose certificate authority it does not know.

A forwarder takes plain connections on loopback and passes their bytes on over TLS. The node still
checks each token, and allows only its configured origins. In production, nodes have public
certificates (docs/operate/certificates.md) and browsers call them directly.
"""

from __future__ import annotations

import asyncio
import contextlib
from typing import TYPE_CHECKING, Final

from cluster.membership.cluster_file import split_address

if TYPE_CHECKING:
    import ssl
    from collections.abc import AsyncIterator

CHUNK_BYTES: Final = 65_536


@contextlib.asynccontextmanager
async def forward(address: str, tls: ssl.SSLContext) -> AsyncIterator[str]:
    """Forward a free port to the node at `host:port`; yields the URL for the browser."""
    connections: set[asyncio.Task[None]] = set()

    def accept(reader: asyncio.StreamReader, writer: asyncio.StreamWriter) -> None:
        connection = asyncio.create_task(_relay(reader, writer, address, tls))
        connections.add(connection)
        connection.add_done_callback(connections.discard)

    async with await asyncio.start_server(accept, "127.0.0.1", 0) as server:
        try:
            yield f"http://localhost:{server.sockets[0].getsockname()[1]}"
        finally:
            for connection in connections:
                connection.cancel()
            await asyncio.gather(*connections, return_exceptions=True)


async def _relay(
    from_browser: asyncio.StreamReader,
    to_browser: asyncio.StreamWriter,
    address: str,
    tls: ssl.SSLContext,
) -> None:
    """Copy bytes in both directions between a browser and a node.

    If the node is stopped, the browser sees a closed connection.
    """
    with contextlib.closing(to_browser), contextlib.suppress(OSError):
        from_node, to_node = await asyncio.open_connection(*split_address(address), ssl=tls)
        await asyncio.gather(copy_stream(from_browser, to_node), copy_stream(from_node, to_browser))


async def copy_stream(reader: asyncio.StreamReader, writer: asyncio.StreamWriter) -> None:
    """Pass bytes on until either side ends or fails, and then close the writer."""
    with contextlib.closing(writer), contextlib.suppress(OSError):
        while chunk := await reader.read(CHUNK_BYTES):
            writer.write(chunk)
            await writer.drain()
