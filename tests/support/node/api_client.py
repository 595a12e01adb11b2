"""Clients of the listeners of a node that runs in the process of the test."""

from __future__ import annotations

import asyncio
import json
import socket
import time
from contextlib import AsyncExitStack, asynccontextmanager

import aiohttp

from node.listeners import Listeners
from tests.support.node.memory_vault import MemoryVault


@asynccontextmanager
async def listening(vault: MemoryVault, node: int = 1):
    bound = socket.create_server(("127.0.0.1", 0))
    url = f"http://127.0.0.1:{bound.getsockname()[1]}"
    async with AsyncExitStack() as closing:
        serve = vault.nodes[node].api.serve
        await Listeners({"client": bound}, 128).listen(closing, "client", serve, None)
        async with aiohttp.ClientSession(url) as session:
            yield session


class ApiClient:
    """A client of one node; by default with a valid token."""

    def __init__(self, vault: MemoryVault, session: aiohttp.ClientSession) -> None:
        self.vault = vault
        self.session = session
        self.token = vault.token(time.time())

    async def ask(self, method, path, body=None, *, raw=None, token=..., headers=None):
        sent = dict(headers or {})
        token = self.token if token is ... else token
        if token is not None:
            sent["Authorization"] = f"Bearer {token}"
        data = raw if raw is not None else None if body is None else json.dumps(body).encode()
        from yarl import URL

        url = URL(path, encoded=True)
        async with self.session.request(method, url, data=data, headers=sent) as answer:
            return answer.status, await answer.json(content_type=None), answer.headers

    async def problem(self, *args, **kwargs):
        status, body, headers = await self.ask(*args, **kwargs)
        assert headers["Content-Type"] == "application/problem+json", body
        assert body["status"] == status
        assert body["type"] == f"urn:quorumvault:problem:{body['code']}"
        assert headers["X-Vault-Node"] == "1"
        assert "Traceback" not in json.dumps(body)
        return body


async def until_closed(reader: asyncio.StreamReader) -> bool:
    """Wait until the connection is closed, with or without an error."""
    try:
        while await reader.read(1 << 16):
            pass
    except OSError:
        pass
    return True
