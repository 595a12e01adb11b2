"""A link leaves nothing open, at whichever step of the event loop it is interrupted."""

import asyncio
import itertools
from collections import deque

import pytest
from aiohttp.connector import Connection

from cluster.transport.outgoing import LinkLostError, OutgoingLink
from tests.support.waiting import until

pytestmark = pytest.mark.slow


@pytest.fixture
def connections(monkeypatch):
    """Every connection that aiohttp makes. One that still has its protocol warns when collected."""
    made, initialize = [], Connection.__init__

    def record(connection, *arguments):
        initialize(connection, *arguments)
        made.append(connection)

    monkeypatch.setattr(Connection, "__init__", record)
    return made


@pytest.mark.parametrize("repeatedly", [False, True], ids=["once", "at every later step"])
@pytest.mark.parametrize("ending", ["wrong worker", "cut", "closed by peer", "refused by peer"])
async def test_a_link_that_is_cancelled_at_any_step_closes_its_connection(
    mesh, connections, ending, repeatedly, monkeypatch
):
    one, two = mesh.node(1).links, mesh.node(2)
    await two.listen()
    two.links._incoming.start(print)
    if ending == "refused by peer":
        monkeypatch.setattr("cluster.transport.incoming.LINK_VERSIONS", ("another",))

    def end(link, _worker):
        if ending == "wrong worker":
            raise LinkLostError(ending)
        call = (link.cut, ending) if ending == "cut" else (two.links._incoming.cut, 1)
        asyncio.get_running_loop().call_soon(*call)

    for steps in itertools.count():
        link = OutgoingLink(
            peer=2,
            shard=0,
            address=mesh.cluster.node(2).peer,
            context=one.contexts[0],
            authorizer=one._authorizer,
            on_worker=end,
            on_change=bool,
            on_replaced=print,
            logged_reasons=deque(),
        )
        turn = link.duty.task = asyncio.create_task(link.duty.turn())
        for _ in range(steps):
            await asyncio.sleep(0)
        had_ended = turn.done()
        while repeatedly and not turn.done():
            link.retire()
            await asyncio.sleep(0)
        await link.stop()
        assert not [each for each in connections if each.protocol], f"cancelled at step {steps}"
        await until(lambda: not two._runner.server.connections, 10)
        if had_ended:
            break
    assert connections
