"""Users who register their first key in the middle of a run, and so during its faults.

While an account is in its first era, a node starts a registration without a Barrier, that is,
without first catching up with the log. A node that lags might therefore report the first era when
it is over (I7). The run's other accounts cannot show this, because they leave that era before the
first fault.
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
"""The first of a job's eight extra client numbers that a newcomer may use.

The lower ones send copies of the job's own requests.
"""


def maybe_arrive(clients: Clients, job: Job) -> None:
    """Add a new user, who registers a key, alongside one job in every `JOBS_PER_NEWCOMER`.

    A newcomer uses the client numbers that are reserved for the job's parallel requests. So jobs
    that send such requests themselves (`enrol` and `everywhere`) get no newcomer.
    """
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
