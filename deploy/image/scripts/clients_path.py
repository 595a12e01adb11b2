"""Run a command that reaches the nodes as the clients of the Compose stack do.

Docker forwards the host's loopback ports to each node's address in its data center's network. The
nodes' certificates name loopback, but not those addresses. So this script forwards loopback ports
in the same way within the probe's container.

Usage: clients_path.py PROJECT COMMAND…
"""
# ruff: noqa: INP001 - a script of the image, in no package

from __future__ import annotations

import asyncio
import json
import os
import signal
import sys
from contextlib import closing, suppress
from functools import partial
from pathlib import Path
from urllib.parse import urlsplit

CONNECTION = Path("/var/lib/quorumvault-probe/published.json")
DEMO_SIGN_IN = "demo=python3 /usr/local/lib/quorumvault/demo_token.py"
TOKEN_COMMANDS = Path("/run/probe/token-commands")
CLIENT_PORT = 8443
CONNECT_S = 5


async def copy(reader: asyncio.StreamReader, writer: asyncio.StreamWriter) -> None:
    """Copy one direction of a connection until it ends."""
    with closing(writer), suppress(OSError):
        while data := await reader.read(65536):
            writer.write(data)
            await writer.drain()


async def forward(host: str, reader: asyncio.StreamReader, writer: asyncio.StreamWriter) -> None:
    """Connect a client to a node, or close its connection if the node does not answer."""
    with closing(writer), suppress(OSError):
        async with asyncio.timeout(CONNECT_S):
            node_reader, node_writer = await asyncio.open_connection(host, CLIENT_PORT)
        await asyncio.gather(copy(reader, node_writer), copy(node_reader, writer))


def token_commands() -> list[str]:
    """Each line of the file is TENANT=COMMAND, and its command runs in the file's folder."""
    if not TOKEN_COMMANDS.exists():
        return []
    try:
        lines = map(str.strip, TOKEN_COMMANDS.read_text("utf-8-sig").splitlines())
    except (OSError, UnicodeError):
        sys.exit("probe/token-commands cannot be read: it must be a text file with mode 0444")
    os.chdir(TOKEN_COMMANDS.parent)
    return [each for each in lines if each and not each.startswith("#")]


async def main(endpoints: list[dict[str, str]], project: str, *command: str) -> int:
    """Forward the ports while the command runs, and return its exit code."""
    for each in endpoints:
        host = f"{project}-node-{each['seat']}.{project}_{each['dc']}"
        await asyncio.start_server(partial(forward, host), "127.0.0.1", urlsplit(each["url"]).port)
    # The Compose file cannot have this option, because the image of 0.10.0 adds it too.
    if any(each.startswith("--listen") for each in command):
        command += tuple(f"--token-command={each}" for each in (DEMO_SIGN_IN, *token_commands()))
    process = await asyncio.create_subprocess_exec(*command, f"--connection={CONNECTION}")
    asyncio.get_running_loop().add_signal_handler(signal.SIGTERM, process.terminate)
    return await process.wait()


sys.exit(asyncio.run(main(json.loads(CONNECTION.read_text())["endpoints"], *sys.argv[1:])))
