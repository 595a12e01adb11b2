"""What the transport reports if a connection breaks after the node has read the request (I12)."""

import pytest

from quorumvault._io.messages import Answer, NoAnswer, Request
from quorumvault._io.transport import Transport
from quorumvault._values.nodes import Endpoint
from tests.support.breaking_node import (
    AFTERWARDS,
    METHODS,
    PATH,
    UNREACHABLE,
    BreakingNode,
    closing,
)

each_connection = pytest.mark.parametrize("connection", ["new", "reused"])


def transport_to(served):
    return closing(Transport([Endpoint(served.urls[1])], served.ca, None))


async def send(transport, method, path=PATH):
    request = Request(method, path, b"{}" if method in {"POST", "PUT"} else None)
    return await transport.send(0, request, 60, {"X-Request-Id": "1"})


async def send_and_break(served, method, connection, afterwards):
    """Return the reply, and how many copies the node has read."""
    async with BreakingNode(served, afterwards).running() as node, transport_to(served) as client:
        if connection == "reused":
            assert (await send(client, "GET", "/")).status == 200
        reply = await send(client, method)
        assert node.connections == node.copies
    return reply, node.copies


@each_connection
@pytest.mark.parametrize("afterwards", [*UNREACHABLE, "breaks again"])
@pytest.mark.parametrize("method", METHODS)
async def test_a_request_that_a_node_has_read_counts_as_sent(
    served, method, connection, afterwards
):
    reply, _ = await send_and_break(served, method, connection, afterwards)
    assert isinstance(reply, NoAnswer)
    assert reply.sent


@each_connection
@pytest.mark.parametrize("afterwards", AFTERWARDS)
async def test_no_refusal_can_hide_an_earlier_copy_of_an_attempt(served, connection, afterwards):
    reply, copies = await send_and_break(served, "POST", connection, afterwards)
    assert (type(reply), copies) == (NoAnswer, 1)


@pytest.mark.parametrize("method", ["GET", "PUT", "DELETE"])
async def test_other_requests_get_past_a_dead_idle_connection_at_once(served, method):
    reply, _ = await send_and_break(served, method, "reused", "accepts")
    assert isinstance(reply, Answer)
    assert reply.status == 200


@pytest.mark.parametrize("method", METHODS)
async def test_a_refused_connection_counts_as_not_sent_even_after_a_broken_one(served, method):
    async with BreakingNode(served, "stops listening").running(), transport_to(served) as client:
        await send(client, method)
        assert not (await send(client, method)).sent


@pytest.mark.parametrize("afterwards", UNREACHABLE)
async def test_a_dead_idle_connection_does_not_delay_giving_up(served, afterwards):
    reply, _ = await send_and_break(served, "GET", "reused", afterwards)
    assert reply.cause == "network"  # the core counts that as a failed connection
