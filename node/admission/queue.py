"""Begins only as many calls as the vault answers in time. The others wait, uncharged (I14).

A request either *begins* a call, like a new attempt, or *continues* one, like its proof. Each kind
has its own limit, so new calls never keep the vault from finishing what it has charged for.

Among new calls the newest goes first. Under a lasting overload, the oldest would always have waited
until its client was about to leave, and the vault would charge guesses for answers that nobody
reads. A request that cannot be admitted is refused only after WAIT_S, because a quick refusal would
send its client to the other nodes, which share the same HSMs and disks.

An overloaded worker also refuses a new call that could no longer finish before its caller's
deadline. That is all that a deadline does, so a caller gains nothing by naming a false one.

A request that is refused here was not proposed, so its problem has `charged: no` (I12).
"""

from __future__ import annotations

import asyncio
import math
from contextlib import asynccontextmanager, contextmanager
from contextvars import ContextVar
from dataclasses import dataclass, field
from typing import TYPE_CHECKING, Final

from node.admission.call_time import CallTime
from node.admission.limit import CallLimit
from node.admission.lines import Arrivals, Lines
from node.admission.report import AdmissionReport, Refusals
from node.problems import Code, Problem

if TYPE_CHECKING:
    from collections.abc import AsyncIterator, Callable, Iterator

WAIT_S: Final = 10
"""The longest time that a request waits to be admitted.

Waiting this long lets calls survive a burst or a failover. An earlier refusal would shorten the
waits under overload, but the vault would complete fewer calls."""
RETRY_AFTER_S: Final = 20
"""The Retry-After for a new call that was not admitted. Together with WAIT_S, it equals the default
time limit of a call. A client that came back sooner would be admitted first, as the newest,
although it has too little time left to finish."""
CONTINUING_FACTOR: Final = 3
"""The limit for requests that continue a call is multiplied by this factor, because they finish
soonest if many share one commit. The factor is not used while the HSMs are the bottleneck, because
an HSM serves one request at a time."""
REGISTRATION_PLACES: Final = 5
"""The first request of a registration counts as this many calls against the limit. A registration
has five times as many requests as a recovery, and all of them must end within the client's time
limit."""


@dataclass(slots=True, eq=False)
class _Request:
    tenant: str
    account: bytes
    continues: Callable[[], bool]
    places: int
    deadline: float
    decided: asyncio.Future[None]
    has_priority: bool = False
    is_waiting: bool = False
    is_running: bool = False
    misses_deadline: bool = False
    log_s: float = 0.0


@dataclass(slots=True)
class _Kind:
    """The limit and the queue for one kind of request: those that begin or continue a call."""

    batch_factor: int = 1
    limit: CallLimit = field(default_factory=CallLimit)
    waiting: Lines[_Request] = field(default_factory=Lines)
    taken: int = 0

    @property
    def has_a_place(self) -> bool:
        factor = 1 if self.limit.short == "hsm" else self.batch_factor
        return self.taken < round(factor * self.limit.calls)


_current: Final[ContextVar[_Request | None]] = ContextVar("admitted request", default=None)


def waited_for_log(seconds: float) -> None:
    """Record that the request of the current task has waited this long for a commit."""
    if (request := _current.get()) is not None:
        request.log_s += seconds


class CallQueue:
    """The client requests of one worker; used on the event loop.

    Attributes:
        most: how many requests may run and wait together (`limits.concurrent_requests`).
        waiting: the number of requests that wait to be admitted.
        on_finished: is called after each request that has run, with whether it began a call.

    """

    def __init__(self, most: int) -> None:
        self.most = most
        self.refusals = Refusals()
        self.on_finished: Callable[[bool], None] = lambda _began_a_call: None
        self.running = self.waiting = 0
        self._new = _Kind(limit=CallLimit(for_new_calls=True))
        self._continuing = _Kind(CONTINUING_FACTOR)
        self._arrivals = Arrivals()
        self._call_time = CallTime()
        self._forwarded = 0
        self._with_priority: set[bytes] = set()
        """The accounts that have a running or waiting request with priority. An account has at most
        one such request."""
        self._idle = asyncio.Event()
        self._idle.set()

    def tick(self, late_s: float) -> None:
        """Record by how much the event loop has delayed a tick."""
        self._new.limit.tick(late_s)
        self._continuing.limit.tick(late_s)

    def report(self) -> AdmissionReport:
        """The present state."""
        refusals = self.refusals
        return AdmissionReport(refusals.short(), self.running, self.waiting, dict(refusals.counts))

    async def until_idle(self) -> None:
        """Wait until no request runs or waits."""
        await self._idle.wait()

    @asynccontextmanager
    async def admitted(
        self,
        tenant: str,
        account: bytes,
        continues: Callable[[], bool],
        places: int = 1,
        left_s: float = math.inf,
    ) -> AsyncIterator[None]:
        """Wait until a request is admitted, and count it as running inside the `with` block.

        `continues` returns whether the request belongs to a call that has already begun. If not,
        the request counts as `places` calls, and is admitted as soon as there is room for one. Its
        caller will give up after `left_s`.

        Raises:
            Problem: 429, the request was not admitted.

        """
        loop = asyncio.get_running_loop()
        came = loop.time()
        request = _Request(tenant, account, continues, places, came + left_s, loop.create_future())
        priority = self._deserves_priority(request)
        self._make_room(tenant, account, priority=priority)
        self._enter(request, priority=priority)
        try:
            self._admit()
            await self._wait(request)
            kind = self._kind_of(request)
            began, taken_before = loop.time(), kind.taken
            _current.set(request)
            try:
                yield
            finally:
                _current.set(None)
                running, now = (taken_before + kind.taken) / 2, loop.time()
                kind.limit.learn(running, now - began, request.log_s, request.places)
                is_new = not request.has_priority
                self._call_time.learn(now, now - (began if is_new else came), began_a_call=is_new)
                self.on_finished(is_new)
        finally:
            self._leave(request)

    @contextmanager
    def at_once(self, tenant: str, account: bytes) -> Iterator[None]:
        """Run a request that needs neither the log nor an HSM; raises Problem (429)."""
        self._make_room(tenant, account, priority=True)
        self.running += 1
        self._idle.clear()
        try:
            yield
        finally:
            self.running -= 1
            self._update_idle()

    @contextmanager
    def forwarded(self) -> Iterator[None]:
        """Count a request that was forwarded to another worker, so that a drain waits for it."""
        self._forwarded += 1
        self._idle.clear()
        try:
            yield
        finally:
            self._forwarded -= 1
            self._update_idle()

    def reconsider(self, account: bytes) -> None:
        """Give priority to the account's waiting request, if it now continues a call."""
        request = self._new.waiting.first_of(account) if self.waiting else None
        if request is not None and self._deserves_priority(request):
            self._stop_waiting(request)
            self._enter(request, priority=True)
            self._admit()

    def _deserves_priority(self, request: _Request) -> bool:
        return request.account not in self._with_priority and request.continues()

    def _make_room(self, tenant: str, account: bytes, *, priority: bool) -> None:
        """If the queue is full, refuse either this request or a waiting one.

        A new call is refused at once if its account already has a new call waiting. Otherwise the
        request displaces the last new call of the tenant with the most new calls waiting. If no new
        call waits, it displaces another request only if its own tenant has none waiting.
        """
        if self.running + self.waiting < self.most:
            return
        last = self._new.waiting.last()
        if last is None and tenant not in self._continuing.waiting:
            last = self._continuing.waiting.last()
        if last is None or (not priority and self._new.waiting.first_of(account) is not None):
            self.refusals.count(account, self._new.limit.short)
            raise Problem(
                Code.BUSY,
                f"this node serves {self.most} requests at once and all are taken; "
                "ask again or ask another node",
            )
        self._decide(last, admitted=False)

    def _kind_of(self, request: _Request) -> _Kind:
        return self._continuing if request.has_priority else self._new

    def _enter(self, request: _Request, *, priority: bool) -> None:
        request.has_priority = priority
        if priority:
            request.places = 1
            self._with_priority.add(request.account)
        now = asyncio.get_running_loop().time()
        first = not priority and self._arrivals.is_newcomer(request.account, now)
        self._idle.clear()
        kind = self._kind_of(request)
        if kind.has_a_place and not self.waiting:
            self._decide(request, admitted=True)
        else:
            request.is_waiting = True
            self.waiting += 1
            kind.waiting.add(request.tenant, request.account, request, first=first)

    def _stop_waiting(self, request: _Request) -> None:
        if request.is_waiting:
            request.is_waiting = False
            self.waiting -= 1
            self._kind_of(request).waiting.remove(request.tenant, request.account, request)

    def _admit(self) -> None:
        """Admit waiting requests while the limits allow it.

        A tenant begins no new call while one of its requests waits to continue a call.
        """
        if not self.waiting:
            return
        for kind, skipped in ((self._continuing, ()), (self._new, self._continuing.waiting)):
            while kind.has_a_place and (request := kind.waiting.take_next(skipped)):
                self._decide(request, admitted=True)

    def _decide(self, request: _Request, *, admitted: bool) -> None:
        self._stop_waiting(request)
        if request.decided.done():  # it has its decision, or its client has just left
            return
        request.decided.set_result(None)
        request.misses_deadline = admitted and self._would_miss_deadline(request)
        if admitted and not request.misses_deadline:
            request.is_running = True
            self._count_running(request, 1)

    def _would_miss_deadline(self, request: _Request) -> bool:
        """Whether the worker is overloaded and this new call cannot finish before its deadline.

        It is always False for a request that continues a call, even if another request of the
        account has the priority.
        """
        now = asyncio.get_running_loop().time()
        return (
            request.deadline - now < self._call_time.needed_s(now)
            and self.refusals.short() is not None
            and not (request.has_priority or request.continues())
        )

    async def _wait(self, request: _Request) -> None:
        if not request.decided.done():
            loop = asyncio.get_running_loop()
            timer = loop.call_later(WAIT_S, lambda: self._decide(request, admitted=False))
            try:
                await request.decided
            finally:
                timer.cancel()
        if not request.is_running:
            # Otherwise callers that name a short time could keep the worker overloaded for ever.
            caller = None if request.misses_deadline else request.account
            self.refusals.count(caller, self._kind_of(request).limit.short)
            raise Problem(
                Code.BUSY,
                "the vault is overloaded and has not begun this request; nothing was charged, "
                "try again later",
                retry_after_s=0 if request.has_priority else RETRY_AFTER_S,
                overloaded=True,
            )

    def _leave(self, request: _Request) -> None:
        self._stop_waiting(request)
        if request.is_running:
            self._count_running(request, -1)
        if request.has_priority:
            self._with_priority.remove(request.account)
        self.reconsider(request.account)
        self._admit()
        self._update_idle()

    def _count_running(self, request: _Request, change: int) -> None:
        self.running += change
        self._kind_of(request).taken += change * request.places

    def _update_idle(self) -> None:
        if self.running == self.waiting == self._forwarded == 0:
            self._idle.set()
