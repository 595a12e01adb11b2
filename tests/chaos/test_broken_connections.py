"""The load and the drill never record that a request has failed if it may have taken effect."""

import pytest

from chaos.clients.client import Endpoints
from chaos.drill.vault import RunningVault
from quorumvault import connection as connection_file
from tests.support.breaking_node import (
    AFTERWARDS,
    METHODS,
    PATH,
    UNREACHABLE,
    BreakingNode,
    closing,
)

WRITES = {"POST": "attempt", "PUT": "register", "DELETE": "delete"}

each_connection = pytest.mark.parametrize("connection", ["new", "reused"])


async def load(served):
    return await Endpoints.connect(served.connection_file())


async def drill(served):
    return closing(RunningVault(connection_file.load(served.connection_file())))


each_client = pytest.mark.parametrize("connect", [load, drill])


async def send(client, method, path=PATH):
    return await client.request(1, "ann", method, path, {} if method in {"POST", "PUT"} else None)


async def send_and_break(served, connect, method, connection, afterwards):
    """Return the reply, and how many copies the node has read."""
    async with BreakingNode(served, afterwards).running() as node, await connect(served) as client:
        if connection == "reused":
            assert (await send(client, "GET", "/")).ok
        reply = await send(client, method)
        assert node.connections == node.copies
    return reply, node.copies


@each_client
@each_connection
@pytest.mark.parametrize("afterwards", AFTERWARDS)
@pytest.mark.parametrize("method", WRITES)
async def test_a_write_is_sent_once_and_its_outcome_is_unknown(
    served, connect, method, connection, afterwards
):
    reply, copies = await send_and_break(served, connect, method, connection, afterwards)
    assert (copies, reply.code, reply.charged) == (1, "lost", "unknown")
    assert reply.phase(WRITES[method]) == "info"


@each_client
@each_connection
@pytest.mark.parametrize("afterwards", UNREACHABLE)
async def test_a_read_that_a_node_has_got_counts_as_sent(served, connect, connection, afterwards):
    reply, _ = await send_and_break(served, connect, "GET", connection, afterwards)
    assert reply.code == "lost"


@each_client
async def test_a_read_gets_past_a_dead_idle_connection(served, connect):
    reply, _ = await send_and_break(served, connect, "GET", "reused", "accepts")
    assert reply.ok


@each_client
@pytest.mark.parametrize("method", METHODS)
async def test_a_redirected_request_counts_as_sent(served, connect, method):
    reply, copies = await send_and_break(served, connect, method, "new", "redirects")
    assert (copies, reply.sent) == (1, True)


@each_client
@pytest.mark.parametrize("method", METHODS)
async def test_a_refused_connection_counts_as_not_sent(served, connect, method):
    async with BreakingNode(served, "accepts").running() as node, await connect(served) as client:
        node.stop_listening()
        reply = await send(client, method)
    assert (reply.code, reply.charged) == ("unreachable", "no")
