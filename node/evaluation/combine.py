"""Collects the shares of several nodes, and combines them into the evaluation of a password.

No node has the key of a registration. Each seat can compute a *share* of the evaluation, and any
three shares give the whole. This file limits nothing: each peer decides by itself whether it gives
a share (`cluster.raft.share_servers`), so a dishonest node gains no guess by skipping this code.

What can go wrong here hurts the owner instead. Any three group elements combine to some result, and
to the client a wrong result looks exactly like a wrong password. So:

- A share counts only if it is for the registration and era of this node's own outcome. The peers
  are asked while the charge is still being committed, to save a round trip, and another device may
  change the record in that time. Shares of two registrations would combine to nonsense.
- Each seat counts once, because a node and its replacement have the same share.
- With `thorough`, all nodes are asked. A fourth share shows whether one is wrong, and a fifth
  shows which. A client asks for that before it tells the user that the password is wrong.

Ordinarily only two peers are asked, the shard's leader and the nearest, and this node once it
has applied the charge. Two more are asked after a short delay, or one at once when a peer declines.

`ShareCollection` gathers the shares, and the pure functions at the end combine them.
"""

from __future__ import annotations

import asyncio
from dataclasses import dataclass
from typing import TYPE_CHECKING, Final

from node.evaluation.messages import Answer, Ask, Declined, Share
from node.problems import Charged, Code, Problem
from node.refusals import Reason
from quorumvault_engines._engines import (
    element_is_valid,
    threshold_combine,
    threshold_consistent,
    threshold_liars,
)

if TYPE_CHECKING:
    from collections.abc import Callable, Mapping, Sequence

    from cluster.api import ShareServer
    from cluster.types import NodeId
    from node.evaluation.exchange import Exchange
    from node.monitoring.metrics import Metrics

COLLECT_S: Final = 8.0
"""How long shares may take once the charge is applied here; a peer waits as long for the charge."""
MIN_HEDGE_S: Final = 0.05
MAX_HEDGE_S: Final = COLLECT_S / 2
HEDGE_FACTOR: Final = 3.0
"""Ask further peers after three times the usual duration: rarely under steady load, but soon when
a peer hangs."""
SMOOTHING: Final = 0.1
PATIENCE_S: Final = 1.0
"""How long a thorough collection waits for a fourth and fifth share once it has enough. It waits
longer if peers usually take longer."""


class Hedge:
    """Measures how long peers usually take, so that load alone does not cause more requests."""

    def __init__(self) -> None:
        self._usual_s = MIN_HEDGE_S / HEDGE_FACTOR

    @property
    def after_s(self) -> float:
        """After how many seconds to ask further peers."""
        return min(MAX_HEDGE_S, max(MIN_HEDGE_S, HEDGE_FACTOR * self._usual_s))

    def learn(self, took_s: float) -> None:
        """Record the time from when a peer could give a share to its arrival."""
        self._usual_s += SMOOTHING * (max(0.0, took_s) - self._usual_s)


class SupersededError(Exception):
    """A peer has the record in a later era than this node's outcome."""


class TooFewError(Exception):
    """Fewer shares than the threshold; `ledger_full`: a full ledger was one of the reasons."""

    def __init__(self, *, ledger_full: bool) -> None:
        super().__init__("too few shares")
        self.ledger_full = ledger_full


class ShareCollection:
    """Collects the shares for one request from as many nodes as needed.

    Args:
        exchange: sends the requests.
        servers: share servers in the order of asking, one for each seat; may include this node.
        own: id of this node; `expect` asks it for its share.
        make: builds the request with the given number.
        threshold: shares needed.
        thorough: ask all nodes, and wait a little for a fourth and fifth share.
        hedge: when to ask further peers.
        metrics: counts hedges.
        on_ask: is told each peer that is asked.
        on_answer: is shown every answer.

    Call `begin`; then `expect`, once it is known which shares count; then await `shares`. Always
    call `close` at the end.

    """

    def __init__(
        self,
        exchange: Exchange,
        servers: Sequence[ShareServer],
        own: NodeId,
        make: Callable[[int], Ask],
        *,
        threshold: int,
        thorough: bool,
        hedge: Hedge,
        metrics: Metrics,
        on_ask: Callable[[NodeId], None] = lambda _peer: None,
        on_answer: Callable[[NodeId, Answer], None] = lambda _node, _answer: None,
    ) -> None:
        self._exchange = exchange
        self._own = own
        self._make = make
        self._threshold = threshold
        self._thorough = thorough
        self._hedge = hedge
        self._metrics = metrics
        self._on_ask = on_ask
        self._on_answer = on_answer
        self._loop = asyncio.get_running_loop()
        self._seat_of = {server.node_id: int(server.seat) for server in servers}
        self._peers = [server.node_id for server in servers if server.node_id != own]
        self._open: dict[NodeId, tuple[int, float]] = {}
        self._answers: list[tuple[NodeId, Answer]] = []
        self._counts: Callable[[int, Share], bool] | None = None
        self._era: int | None = None
        self._expected_at = 0.0
        self._taken: dict[int, Share] = {}
        self._ledger_full = False
        self._timers: list[asyncio.TimerHandle] = []
        self._result: asyncio.Future[dict[int, Share]] = self._loop.create_future()
        self._closed = False

    def begin(self) -> None:
        """Ask the first peers; they wait until they have applied the charge."""
        others = self._threshold - (self._own in self._seat_of)
        self._ask_further(len(self._peers) if self._thorough else others)

    def expect(self, era: int | None, counts: Callable[[int, Share], bool]) -> None:
        """Ask this node too, and use the shares for which `counts(seat, share)` is true.

        `era` is that of an attempt's outcome; an answer from a later era ends the collection. It is
        None for a registration's start, which honest peers evaluate in whatever era they are.
        """
        self._counts = counts
        self._era = era
        self._expected_at = self._loop.time()
        if self._own in self._seat_of:
            self._ask(self._own)
        earlier, self._answers = self._answers, []
        for node, answer in earlier:
            self._take(node, answer)
        if not self._result.done():
            self._timers.append(self._loop.call_later(self._hedge.after_s, self._hedged))
            self._timers.append(self._loop.call_later(COLLECT_S, self._too_late))
            self._judge()

    async def shares(self) -> dict[int, Share]:
        """At least the threshold of shares by seat.

        Raises:
            SupersededError: a peer is in a later era than the outcome.
            TooFewError: there is no other peer to ask, or the time is over.

        """
        return await self._result

    def close(self) -> None:
        """Cancel open requests."""
        self._closed = True
        for timer in self._timers:
            timer.cancel()
        for number, _ in self._open.values():
            self._exchange.cancel(number)
        self._open.clear()
        if not self._result.done():
            self._result.cancel()
        elif not self._result.cancelled():
            self._result.exception()  # marks it as retrieved, even if it was never awaited

    def _ask(self, node: NodeId) -> None:
        number = self._exchange.ask(node, self._make, self._answered)
        self._open[node] = (number, self._loop.time())

    def _ask_further(self, count: int) -> int:
        asked, self._peers = self._peers[:count], self._peers[count:]
        for node in asked:
            self._ask(node)
            self._on_ask(node)
        return len(asked)

    def _answered(self, node: NodeId, answer: Answer) -> None:
        if self._closed:
            return
        _, asked_at = self._open.pop(node)
        self._on_answer(node, answer)
        if self._counts is None:
            self._answers.append((node, answer))
            if isinstance(answer, Declined) and answer.reason is not Reason.LATER_ERA:
                self._ask_further(1)
            return
        if not isinstance(answer, Declined) and node != self._own:
            self._hedge.learn(self._loop.time() - max(asked_at, self._expected_at))
        self._take(node, answer)
        self._judge()

    def _take(self, node: NodeId, answer: Answer) -> None:
        """Use an answer, or ask the next peer."""
        if self._result.done() or self._counts is None:
            return
        if isinstance(answer, Declined):
            is_later = self._era is not None and answer.era > self._era
            if answer.reason is Reason.LATER_ERA and is_later:
                self._result.set_exception(SupersededError())
                return
            self._ledger_full |= answer.reason is Reason.LEDGER_FULL
        else:
            seat = self._seat_of[node]
            if element_is_valid(answer.element) and self._counts(seat, answer):
                self._taken[seat] = answer
                return
        self._ask_further(1)

    def _judge(self) -> None:
        """Finish when there are enough shares, or no more can come."""
        if self._result.done():
            return
        enough = len(self._taken) >= self._threshold
        if not self._open:
            if not enough and self._ask_further(self._threshold - len(self._taken)):
                return
            self._finish()
        elif enough and not self._thorough:
            self._finish()
        elif enough and not (self._era is None and self._own in self._open):
            # A start cannot be answered without this node's own share, however slow that is.
            patience_s = max(PATIENCE_S, self._hedge.after_s)
            self._timers.append(self._loop.call_later(patience_s, self._finish))

    def _finish(self) -> None:
        if self._result.done():
            return
        if len(self._taken) >= self._threshold:
            self._result.set_result(self._taken)
        else:
            self._result.set_exception(TooFewError(ledger_full=self._ledger_full))

    def _hedged(self) -> None:
        if not self._result.done() and self._ask_further(2):
            self._metrics.hedges.inc()

    def _too_late(self) -> None:
        self._finish()


@dataclass(frozen=True, slots=True)
class Settled:
    """The result of combining shares."""

    evaluation: bytes
    verified: bool
    """Four or more distinct seats agree."""
    seats: tuple[int, ...]
    """The seats whose shares were combined."""
    wrong_seats: tuple[int, ...]
    """Seats whose share does not fit the others."""


def settle(threshold: int, shares: Mapping[int, bytes], *, thorough: bool) -> Settled | None:
    """Combine shares by seat; None when they disagree and the wrong one cannot be identified.

    Any `threshold` points fit one polynomial, so a wrong share shows only among more of them, and
    four of five must agree to identify the fifth.
    """
    points = sorted(shares.items())
    first = points[:threshold]
    try:
        if not thorough or len(points) == threshold:
            return Settled(threshold_combine(first), False, tuple(seat for seat, _ in first), ())
        if threshold_consistent(threshold, points):
            return Settled(threshold_combine(first), True, tuple(seat for seat, _ in points), ())
        evaluation, wrong = threshold_liars(threshold, points)
    except ValueError:  # they combine to the identity, so at least one is wrong
        return None
    if evaluation is None:
        return None
    correct = tuple(seat for seat, _ in points if seat not in wrong)
    return Settled(evaluation, True, correct, tuple(wrong))


def too_few(
    error: TooFewError, *, charged: Charged, guesses_remaining: int | None = None
) -> Problem:
    """The problem (status 503) for a collection that found too few shares."""
    code = Code.LEDGER_FULL if error.ledger_full else Code.HSM_UNAVAILABLE
    return Problem(
        code,
        "too few seats gave their share in time; send the request again, the same attempt is not "
        "counted twice",
        charged=charged,
        guesses_remaining=guesses_remaining,
    )
