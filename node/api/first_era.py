"""Finds a record's current era when a registration starts, if possible without a log entry (I7).

An era is a period of a record's life; an accepted proof, for example, begins the next one. Three
voters store an entry before it is committed. So if four nodes vouch that they know of no end of the
account's first era, that era had not ended when the request began, even if one of them lies. They
must all name the voters that this node knows, because replaced nodes hear of no later entry. In any
other case the node commits a Barrier, a command that changes nothing, and then reads the era. The
argument is in state-machine.md, A start without a Barrier.
"""

from __future__ import annotations

import asyncio
from asyncio import FIRST_COMPLETED
from functools import partial
from typing import TYPE_CHECKING, Any, Final

from node.evaluation.combine import PATIENCE_S
from node.evaluation.messages import VouchedShare

if TYPE_CHECKING:
    from collections.abc import Callable, Sequence

    from cluster.api import ShareServer
    from cluster.types import NodeId
    from node.api.context import CallContext
    from node.evaluation.messages import Answer

MAX_BARRIER_DELAY_S: Final = PATIENCE_S / 2
"""A start waits PATIENCE_S for the share of a silent node anyway. A Barrier that is proposed after
half of that time is usually applied before the end."""


class EraCheck:
    """Finds the record's current era for one request that starts a registration.

    Create it before asking for the shares, and pass every answer to `take`.

    Attributes:
        applied: the era in this node's own copy, which may be behind.

    """

    def __init__(
        self, context: CallContext, record_id: bytes, servers: Sequence[ShareServer]
    ) -> None:
        self._replica, self._record_id = context.replica, record_id
        self.applied = context.replica.view(record_id)[0].era
        self._voters = context.replica.vouch(record_id)
        self._needed = context.cluster.threshold + 1
        self._hoped_for = {each.node_id for each in servers if self._voters is not None}
        """The nodes that have confirmed the record's first era, or that may still do so."""
        self._vouchers: set[NodeId] = set()
        loop = asyncio.get_running_loop()
        self._vouched: asyncio.Future[None] = loop.create_future()
        self._hopeless: asyncio.Future[None] = loop.create_future()
        self._delay_s = 0.0
        """How long to wait for the nodes' confirmations before proposing a Barrier. This is longer
        than they usually take."""
        if len(self._hoped_for) >= self._needed:
            round_trip_s = sorted(each.rtt_ms for each in servers)[self._needed - 1] / 1000
            self._delay_s = min(MAX_BARRIER_DELAY_S, round_trip_s + context.hedge.after_s)

    def take(self, node: NodeId, answer: Answer) -> None:
        """Count a node's answer to the request for its share."""
        if isinstance(answer, VouchedShare) and answer.voters == self._voters:
            self._vouchers.add(node)
        else:
            self._hoped_for.discard(node)
        # A second request for shares may reach a node that was no voter at first.
        if len(self._vouchers & self._hoped_for) >= self._needed:
            _resolve(self._vouched)
        if len(self._hoped_for) < self._needed:
            _resolve(self._hopeless)

    async def current(self, on_change: Callable[[int], None]) -> int:
        """An era that the record had at some moment since this object was made.

        A lagging follower gets its missing entries long before the Barrier is committed. So when
        the record first changes during the wait, `on_change` is called with the era that this node
        has applied.

        Raises:
            Problem: as `Replica.applied`.

        """
        if self._delay_s:
            ends = self._vouched, self._hopeless
            await asyncio.wait(ends, timeout=self._delay_s, return_when=FIRST_COMPLETED)
        if self._vouched.done():
            return self.applied
        barrier = asyncio.create_task(self._replica.linearizable(self._record_id))
        changed: asyncio.Future[None] = asyncio.get_running_loop().create_future()
        unwatch = self._replica.watch(self._record_id, partial(_resolve, changed))
        answers: list[asyncio.Future[Any]] = [self._vouched, barrier]
        try:
            await asyncio.wait([*answers, changed], return_when=FIRST_COMPLETED)
            if not (self._vouched.done() or barrier.done()):
                on_change(self._replica.view(self._record_id)[0].era)
                await asyncio.wait(answers, return_when=FIRST_COMPLETED)
            return self.applied if self._vouched.done() else barrier.result()[0].era
        finally:
            unwatch()
            barrier.cancel()


def _resolve(future: asyncio.Future[None]) -> None:
    if not future.done():
        future.set_result(None)
