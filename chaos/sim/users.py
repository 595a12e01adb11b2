"""The users of a simulated run, whose calls the progress check judges (I14).

Their requests are those of the other simulated clients, but they wait as a real client does: they
ask a further node when one fails or is silent, until the time limit of the call. A user who is
turned away by an overloaded node sends no further copy of a new attempt.
"""

from __future__ import annotations

import asyncio
from collections import deque
from itertools import count
from typing import TYPE_CHECKING, Final

from msgspec.structs import replace

from chaos.checkers.progress import Call
from chaos.sim.clients import LOST, SimClient
from chaos.sim.units import MS

if TYPE_CHECKING:
    from chaos.history import Reply
    from chaos.sim.clients import Ask, Clients
    from chaos.sim.plan import Job
    from cluster.types import NodeId

FIRST_NUMBER: Final = 500_000
PATIENCE_S: Final = 1.5
"""After this time a further node is asked. It doubles each time, for the rest of the call."""
RETRY_S: Final = 0.2


class Users:
    """All users of a run."""

    def __init__(self, clients: Clients) -> None:
        self.clients = clients
        self.calls: list[Call] = []
        self.numbers = count(FIRST_NUMBER)
        """Each request has a client number of its own, because several are open at once."""

    def begin(self, job: Job) -> None:
        """Start a registration or a login, whose time limit is the job's patience."""
        number = next(self.numbers)
        user = self.clients.by_number[number] = _User(self, number, job)
        user.add(job, lambda _, job: user.call(job))

    def count_guesses(self) -> None:
        """Find out from the final reads which calls have cost a guess."""
        whole = (None, self.clients.world.limit)
        used = {
            each.account for each in self.clients.reads() if each.guesses_remaining not in whole
        }
        self.calls = [replace(each, cost_guess=each.account in used) for each in self.calls]


class _User(SimClient):
    """A device that makes one call."""

    def __init__(self, users: Users, number: int, job: Job) -> None:
        super().__init__(users.clients, number)
        self._users = users
        self._seats = deque(job.nodes)
        """The seats to which the user has no open request, in the order in which they will be
        asked."""
        self._patience_s = PATIENCE_S
        self._error = ""
        self._temporary = True

    async def call(self, job: Job) -> None:
        """Make the call, and record how it ended."""
        began = self._clients.world.now
        try:
            async with asyncio.timeout(job.patience_ms / 1000):
                await (self.enrol(job) if job.work == "enrol" else self.login(job))
        except TimeoutError:
            self._error = f"out of time in {self._error}"
        ended_ms = job.at_ms + (self._clients.world.now - began) // MS
        call = Call(self._account(job).name, job.at_ms, ended_ms, self._error, self._temporary)
        self._users.calls.append(call)

    async def _until_answered(self, job: Job, ask: Ask) -> Reply:
        asked: dict[asyncio.Task[Reply], NodeId] = {}
        self._error = f"{ask.op} ({LOST.code})"
        reply, turned_away, charged = LOST, False, False
        try:
            while asked or not turned_away:
                if self._seats and not turned_away:
                    seat = self._seats.popleft()
                    sender = SimClient(self._clients, next(self._users.numbers))
                    asked[self._clients.loop.create_task(sender.request(job, ask, seat))] = seat
                await asyncio.wait(
                    asked, timeout=self._patience_s, return_when=asyncio.FIRST_COMPLETED
                )
                ended = next((each for each in asked if each.done()), None)
                if ended is None:
                    self._patience_s *= 2
                    continue
                reply, seat = ended.result(), asked.pop(ended)
                if reply.sent:
                    self._error = "" if reply.ok else f"{ask.op} ({reply.code})"
                if not reply.retryable:
                    self._seats.appendleft(seat)
                    self._temporary = reply.ok
                    break
                charged |= reply.charged != "no"
                turned_away |= ask.op == "attempt" and "overloaded" in reply.body
                turned_away &= not charged
                self._seats.append(seat)
                await asyncio.sleep(RETRY_S)
        finally:
            for task, seat in asked.items():
                task.cancel()
                self._seats.append(seat)
        return reply
