"""Sends one request to as few nodes as possible, and to further ones when a node is silent.

A flow says which nodes would do, and how many answers it needs. A round asks that many, the
nearest first, and asks each node at most once. When a node fails, the next one takes its place.

**A silent node.** A node may need 8 s for an answer, so a request cannot simply be given up early.
But a node that has stopped would then cost the user the whole timeout. So after a shorter time, the
session's *patience*, the round sends the same bytes to one more node and keeps the first request
open. The first answers count. Every request of the protocol may be repeated at any node, and the
vault counts an attempt once however many copies of it arrive (I5).

An overloaded vault looks like a silent node, and further copies would make it slower still. So the
patience doubles with each extra copy, for the rest of the call, and it is never less than twice the
time of the slowest answer. Even if no node ever answers in time, a call sends three extra copies at
most: after that, the patience is as long as the timeout.

**The nearest nodes.** A new device does not know which nodes are near. Asking all five would cost
the vault five TLS handshakes, which is most of what a call costs. So the requests *race*: all of
them open a TCP connection, and only the first ones to connect go on. The others send nothing, and
the order in which they connected tells the session whom to ask next.
"""

from __future__ import annotations

from typing import TYPE_CHECKING, Self

from quorumvault._protocol.effect import (
    Answer,
    Flow,
    NoAnswer,
    Race,
    Reply,
    Request,
    Send,
    Sending,
    Wait,
)
from quorumvault._protocol.session import Standing
from quorumvault.errors import combined

if TYPE_CHECKING:
    from collections.abc import Sequence

    from quorumvault._protocol.session import Session
    from quorumvault_engines.api import Receipt


class Round:
    """One request on its way to several nodes. Leaving its `with` block cancels what is open.

    In all methods, `candidates` are the endpoints whose answer the caller would use, the best
    first, and `wanted` is the number of answers that it still needs.

    Attributes:
        receipts: for each endpoint that was asked, the newest receipt when its request left.

    """

    def __init__(self, session: Session, request: Request) -> None:
        self._session, self._request = session, request
        self.receipts: dict[int, Receipt | None] = {}
        self._open: dict[int, Sending] = {}
        self._overdue: set[int] = set()
        """The endpoints that have used up the patience."""
        self._extra = 0
        """The number of requests that may be open beside the wanted ones."""
        self._losers = 0
        """The number of open requests that are expected to lose a race, and to send nothing."""
        self._held: list[Reply] = []

    def __enter__(self) -> Self:
        return self

    def __exit__(self, *_: object) -> None:
        session = self._session
        for endpoint, sending in self._open.items():
            sending.cancel()
            if self._request.charges:  # the node may count it whatever the others have said (I12)
                session.charged = combined(session.charged, "unknown")
            if endpoint in self._overdue:
                session.ask_last(endpoint)
        self._open.clear()

    def send(self, candidates: Sequence[int], wanted: int) -> Flow[None]:
        """Send the request until enough copies are open, and do not wait for a reply."""
        session = self._session
        while fresh := [each for each in candidates if each not in self.receipts]:
            open_count = sum(each in self._open for each in candidates)
            missing = wanted + self._extra - max(0, open_count - self._losers)
            standing = session.endpoints[fresh[0]].standing
            # The losers of a race will be free soon, and are better than a node that has failed.
            can_wait = standing is Standing.FAILED and self._losers and open_count
            if missing <= 0 or (can_wait and not self._extra):
                return
            chosen, race = fresh[:1], None
            if self._request.races and standing >= Standing.UNTRIED:
                chosen = [each for each in fresh if session.endpoints[each].standing is standing]
                if session.pinned and len(chosen) > missing:
                    race = Race(missing)
                    self._losers += len(chosen) - missing
            for endpoint in chosen:
                self.receipts[endpoint] = session.state.receipt
                self._open[endpoint] = yield Send(self._request, endpoint, race)

    def next(self, candidates: Sequence[int], wanted: int = 1) -> Flow[Reply | None]:
        """The next reply, which the caller must record; None when all candidates have replied."""
        if self._held:
            return self._held.pop(0)
        return (yield from self._receive(candidates, wanted))

    def first_to_answer(self, candidates: Sequence[int], wanted: int) -> Flow[int | None]:
        """Wait for a response, and return its endpoint. `next` still returns all replies."""
        while reply := (yield from self._receive(candidates, wanted)):
            self._held.append(reply)
            if isinstance(reply, Answer):
                return reply.endpoint
        return None

    def _receive(self, candidates: Sequence[int], wanted: int) -> Flow[Reply | None]:
        session = self._session
        while True:
            yield from self.send(candidates, wanted)
            awaited = {each: self._open[each] for each in candidates if each in self._open}
            if not awaited:
                return None
            until = None
            if any(each not in self.receipts for each in candidates):
                until = max(each.began for each in awaited.values()) + session.patience_s
            reply: Reply | None = yield Wait(tuple(awaited.values()), until)
            if reply is None:
                self._overdue = set(self._open)
                self._extra += 1
                session.patience_s *= 2
            elif self._take(reply):
                return reply

    def _take(self, reply: Reply) -> bool:
        """Learn from the end of a request; false if it has only lost a race."""
        session, endpoint = self._session, reply.endpoint
        began, standing = self._open.pop(endpoint).began, session.endpoints[endpoint].standing
        if isinstance(reply, Answer):
            session.patience_s = max(session.patience_s, 2 * (reply.now - began))
            if reply.status == 200 and standing is not Standing.FAILED:
                session.place(endpoint, Standing.ANSWERED)
            return True
        if not reply.sent:
            self._losers = max(0, self._losers - 1)
        if reply.timeout:
            self._extra = max(0, self._extra - 1)
        if reply.outrun:
            del self.receipts[endpoint]
            if standing is Standing.UNTRIED:
                session.place(endpoint, Standing.CONNECTED)
        return not reply.outrun


def ask_all(session: Session, request: Request, endpoints: Sequence[int]) -> Flow[list[Reply]]:
    """Ask these endpoints at once; returns their replies up to the first one with status 200."""
    replies: list[Reply] = []
    with Round(session, request) as requests:
        while reply := (yield from requests.next(endpoints, len(endpoints))):
            replies.append(reply)
            if not isinstance(reply, NoAnswer) and reply.status == 200:
                break
    return replies
