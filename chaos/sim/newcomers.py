"""Users who register their first key in the middle of a run, and so during its faults.

A start needs no Barrier while an account is in its first era. The run's other accounts leave that
era before the first fault, so they cannot show whether a node that is behind still names it (I7).
"""

from __future__ import annotations

from functools import partial
from typing import TYPE_CHECKING, Final

from chaos.sim.account import start_body
from chaos.sim.clients import PARALLEL_CLIENTS, Ask, SimClient
from chaos.sim.plan import NODES
from cluster.types import NodeId
from node.api import registrations

if TYPE_CHECKING:
    from chaos.sim.clients import ClientAccount, Clients
    from chaos.sim.plan import Job

JOBS_PER_NEWCOMER: Final = 32
FIRST_PLACE: Final = 3
"""A job has eight numbers for parallel clients. The lower ones carry copies of its requests."""


def maybe_arrive(clients: Clients, job: Job) -> None:
    """Let a newcomer arrive with some of the jobs, if they leave enough client numbers free."""
    if job.number % JOBS_PER_NEWCOMER == 0 and job.work not in {"enrol", "everywhere"}:
        account = clients.new_account(len(clients.accounts) + job.number)
        clients.newcomers.append(account)
        _Newcomer(clients, account, job, 0).add(job, lambda client, _: client.enrol(job))


class _Newcomer(SimClient):
    """A device of a new user."""

    def __init__(self, clients: Clients, account: ClientAccount, job: Job, place: int) -> None:
        number = PARALLEL_CLIENTS + job.number * 8 + FIRST_PLACE + place
        super().__init__(clients, number)
        clients.by_number[number] = self
        self._own = account

    def _account(self, job: Job) -> ClientAccount:  # noqa: ARG002 - the job is another user's
        return self._own

    async def enrol(self, job: Job) -> None:
        """Register a key, and start another registration at all nodes as soon as that has ended."""
        await super().enrol(job)
        ask = Ask("register", self._own, registrations.start, (start_body(self._own.name),))
        for place in range(1, NODES):
            device, seat = _Newcomer(self._clients, self._own, job, place), NodeId(1 + place)
            device.add(job, partial(SimClient.request, ask=ask, seat=seat))
        await self.request(job, ask, NodeId(1))
