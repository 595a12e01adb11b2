"""Whichever layer of a node refuses a large request, the SDK's error names the limit."""

from __future__ import annotations

import asyncio
import socket
from contextlib import AsyncExitStack

import aiohttp
import pytest
from aiohttp import web

from node.listeners import Listeners
from quorumvault import Denied
from quorumvault._io.token import get_token
from tests.support.sdk.recoveries import error_for


@pytest.mark.parametrize(
    ("listener", "token_bytes", "body_bytes", "said"),
    [
        ("client", 4097, 0, "over 4096 bytes; the operator must raise max_token_bytes"),
        ("client", 16_384, 0, "over 4096 bytes; the operator must raise max_token_bytes"),
        ("client", 17_000, 0, "too long for a line of HTTP"),
        (
            "ops",
            9000,
            0,
            "too long for a line of HTTP",
        ),  # like the client listener of release 0.2.0
        ("client", 100, 9000, "at most 8192 bytes"),
    ],
)
async def test_the_error_names_the_limit_and_not_the_token(
    vault, listener, token_bytes, body_bytes, said
):
    bound = socket.create_server(("127.0.0.1", 0))
    url = f"http://127.0.0.1:{bound.getsockname()[1]}/v1/attempts"
    headers = {"Authorization": f"Bearer {'T' * token_bytes}"}
    async with AsyncExitStack() as closing, aiohttp.ClientSession() as http:
        await Listeners({listener: bound}, 8).listen(
            closing, listener, vault.nodes[1].api.serve, None
        )
        async with http.post(url, headers=headers, data=bytes(body_bytes)) as got:
            error = error_for(got.status, await got.read(), "attempt")
    assert said in str(error)
    assert ("TTT" in str(error), error.charged) == (False, "no")


async def test_a_token_that_no_vault_takes_is_not_sent():
    assert len(await get_token("T" * 16_384)) == 16_384
    with pytest.raises(Denied, match="16385 bytes, and no vault takes over 16384"):
        await get_token("T" * 16_385)


@pytest.mark.parametrize(("headers", "status"), [(128, 204), (129, 400)])
async def test_the_client_listener_takes_as_many_headers_as_release_0_2_0(headers, status):
    async def accept(_):
        return web.Response(status=204)

    bound = socket.create_server(("127.0.0.1", 0))
    lines = ["GET / HTTP/1.1", "Host: node", *(f"X-{n}: y" for n in range(headers - 1)), "", ""]
    async with AsyncExitStack() as closing:
        await Listeners({"client": bound}, 8).listen(closing, "client", accept, None)
        reader, writer = await asyncio.open_connection(*bound.getsockname())
        writer.write("\r\n".join(lines).encode())
        answer = await reader.readline()
        writer.close()
        await writer.wait_closed()
    assert int(answer.split()[1]) == status
