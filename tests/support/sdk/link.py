"""A phone's link to the five nodes in virtual time, on which each layer can fail or hang."""

from __future__ import annotations

import asyncio
import math
import re
from collections import Counter
from dataclasses import dataclass
from typing import Literal

from chaos.conformance.vault import SEATS
from chaos.conformance.wire import Reply, problem
from tests.support.virtual_time import now, pass_time

HELLO_BYTES, CERTIFICATE_BYTES, HEADER_BYTES = 600, 1400, 500
SEAT_DISTANCE_S = 0.02
COMMIT_S = 0.1

FAULTS = {
    "lookup": ("not-connected", "hang"),
    "tcp": ("not-connected", "hang"),
    "proxy": ("proxy", "hang"),
    "tls": ("not-connected", "certificate", "certificate-dates", "hang"),
    "request": ("lost", "no-quorum", "hang"),
    "answer": ("lost", "delay", "hang"),
}
"""The faults that each layer can have.

A hang never ends, and a delay ends with the outage. `no-quorum` is a node's refusal, and the others
are the causes that a host reports.
"""


@dataclass(frozen=True)
class Quality:
    """The speed and reliability of a link.

    If nodes are dead, the nearest of them drops all packets, and the second refuses connections.
    """

    round_trip_s: float
    kbit_per_s: float
    dead_nodes: int


@dataclass(frozen=True)
class Outage:
    """An outage that begins with the first request of a step.

    If it hits only one node, that is the node to which this request goes.
    """

    step: str
    layer: str
    fault: str
    hits: Literal["one", "the others", "all"]
    lasts_s: float


class _NoAnswerError(Exception):
    pass


class Link:
    """The network during one call.

    Attributes:
        steps: the kinds of request that the call has made, in their order.
        answered: the step and the node of each response that has reached the phone.
        hit: the nodes of the outage, once it has begun.

    """

    def __init__(self, quality: Quality, outage: Outage | None = None) -> None:
        self.quality, self.outage = quality, outage
        self.dead = SEATS[: quality.dead_nodes]
        self.steps: list[str] = []
        self.answered: list[tuple[str, int]] = []
        self.has_connected_ahead = False
        self.hit: tuple[int, ...] = ()
        self._outage_ends = math.inf
        self._idle = Counter()
        self._busy_until = Counter()

    async def send(self, vault, node, request, *, limit_s, race, connect_only) -> Reply | str:
        """Send a request of (method, path, body). Return the reply, or why there is none."""
        step = "connect" if connect_only else _step_of(*request)
        self._begin(step, node)
        if limit_s <= 0:
            return "connect-timeout"
        when_late = "connect-timeout"
        try:
            async with asyncio.timeout(limit_s):
                await self._take_connection(node, race)
                reply = "connected"
                self.has_connected_ahead |= bool(connect_only)
                if not connect_only:
                    when_late = "timeout"
                    reply = await self._exchange(vault, node, request)
                    self.answered.append((step, node))
        except TimeoutError:
            return when_late
        except _NoAnswerError as failure:
            return str(failure)
        self._idle[node] += 1
        return reply

    def _begin(self, step: str, node: int) -> None:
        if step not in self.steps:
            self.steps.append(step)
        outage = self.outage
        if outage and outage.step == step and not self.hit and node not in self.dead:
            others = tuple(each for each in SEATS if each != node)
            self.hit = {"one": (node,), "the others": others, "all": SEATS}[outage.hits]
            self._outage_ends = now() + outage.lasts_s

    def _is_hit(self, node: int) -> bool:
        return node in self.hit and now() < self._outage_ends

    async def _take_connection(self, node: int, race) -> None:
        if self._is_hit(node) and self.outage.layer not in {"request", "answer"}:
            self._idle[node] = 0  # the idle connections are lost, as after a change of network
        is_new = not self._idle[node]
        if is_new:
            await self._pass("lookup", node)
            await pass_time(2 * self._one_way_s(node))
            if node in self.dead:
                await self._suffer("hang" if node == self.dead[0] else "not-connected")
            await self._pass("tcp", node)
            await self._pass("proxy", node)
        if race and not race.take_place():
            raise _NoAnswerError("outrun")
        if not is_new:
            self._idle[node] -= 1
            return
        await self._carry("up", node, HELLO_BYTES)
        await self._carry("down", node, CERTIFICATE_BYTES)
        await self._pass("tls", node)

    async def _exchange(self, vault, node: int, request) -> Reply:
        async def deliver() -> Reply | str:
            await self._carry("up", node, HEADER_BYTES + len(request[2] or b""))
            fault = self._fault("request", node)
            if fault == "no-quorum":
                return problem(503, fault)
            return fault or vault.serve(node, *request)

        reply = await asyncio.shield(deliver())  # bytes that have left cannot be called back
        if isinstance(reply, str):
            await self._suffer(reply)
        await pass_time(COMMIT_S)
        await self._carry("down", node, HEADER_BYTES + len(reply.body))
        await self._pass("answer", node)
        return reply

    def _one_way_s(self, node: int) -> float:
        return (self.quality.round_trip_s + (node - 1) * SEAT_DISTANCE_S) / 2

    async def _carry(self, direction: str, node: int, size: int) -> None:
        """Wait until the link has carried the bytes. All connections share its bandwidth."""
        sent = max(now(), self._busy_until[direction]) + size * 8 / 1000 / self.quality.kbit_per_s
        self._busy_until[direction] = sent
        await pass_time(sent - now() + self._one_way_s(node))

    def _fault(self, layer: str, node: int) -> str | None:
        return self.outage.fault if self._is_hit(node) and self.outage.layer == layer else None

    async def _pass(self, layer: str, node: int) -> None:
        if fault := self._fault(layer, node):
            await self._suffer(fault)

    async def _suffer(self, fault: str) -> None:
        if fault not in {"hang", "delay"}:
            raise _NoAnswerError(fault)
        await pass_time(math.inf if fault == "hang" else self._outage_ends - now())


def _step_of(method: str, path: str, body: bytes | None) -> str:
    verify = " with verify" if b'"verify":true' in (body or b"") else ""
    return f"{method} {re.sub(r'[^/]{43}', 'ID', path.partition('?')[0])}{verify}"
