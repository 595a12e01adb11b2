"""What an operator can request of a running node: a drain, a transfer of leadership, a report.

A drained node takes no client requests and avoids leadership, but it votes, replicates and gives
shares as before, so the vault tolerates as many failures. None of these actions changes a count or
a record (I6), and a restart ends them.
"""

from __future__ import annotations

from typing import TYPE_CHECKING, assert_never

from cluster.api import NotLeader, NotVoter, TargetNotReady, TimedOut, Transferred
from cluster.host.host import Host
from cluster.host.runtime import Runtime
from cluster.workers import worker_of
from node.admission.intake import Intake
from node.monitoring.guess_sources import BusiestSources, GuessSources, merged

if TYPE_CHECKING:
    from collections.abc import Callable

    from cluster.api import TransferResult
    from cluster.types import ShardId
    from node.monitoring.events import EventLog
    from node.workers.group import WorkerGroup


class Stopping(Exception):  # noqa: N818 - a state, not a fault
    """The node is stopping, and that cannot be undone."""


class OperatorActions:
    """Carries out an operator's requests, such as a drain, on all workers of one node.

    `is_stopping` returns whether the node has begun to stop.
    """

    def __init__(
        self, workers: WorkerGroup, shards: int, is_stopping: Callable[[], bool], events: EventLog
    ) -> None:
        self._workers = workers
        self._shards = shards
        self._is_stopping = is_stopping
        self._events = events
        self._drained = False

    async def guess_sources(self) -> BusiestSources:
        """Return the addresses with the most guesses and refusals at all workers together."""
        return merged(await self._workers.each(GuessSources.report))

    async def drain(self, operator: str) -> int:
        """Refuse client requests, hand leadership over; returns how many shards it still leads."""
        if not self._drained:
            self._events.record("drain", f"drained by operator {operator}")
        self._set_drained(drained=True)
        hosts = await self._workers.each(Host.status)
        return sum(group.role == "leader" for each in hosts for group in each.groups)

    async def undrain(self, operator: str) -> None:
        """Serve and lead again.

        Raises:
            Stopping: the node is stopping already.

        """
        if self._is_stopping():
            raise Stopping("this node is stopping; start it again afterwards")
        if self._drained:
            self._events.record("undrain", f"undrained by operator {operator}")
        self._set_drained(drained=False)
        await self._workers.settle()

    def _set_drained(self, *, drained: bool) -> None:
        self._drained = drained
        self._workers.tell_all(Intake.set_drained, drained=drained)
        self._workers.tell_all(Host.set_drained, drained=drained)

    async def transfer(self, operator: str, shard: int, to: int) -> TransferResult:
        """Have node `to` lead the shard; returns within 5 s."""
        # Any worker can say that a shard does not exist.
        owner = worker_of(min(shard, self._shards - 1), self._workers.count, self._shards)
        result = await self._workers.call(owner, Runtime.transfer, shard, to)
        is_expected = isinstance(result, Transferred | NotLeader)
        self._events.record(
            "transfer",
            f"operator {operator}: {describe(result, shard, to)}",
            level="info" if is_expected else "warning",
            shard=shard,
        )
        return result

    async def balance(self, operator: str) -> list[ShardId]:
        """Ask the preferred node of each shard led here to lead it; returns these shards."""
        asked = [shard for each in await self._workers.each(Host.balance) for shard in each]
        text = f"operator {operator}: the preferred nodes of {len(asked)} shards were asked to lead"
        self._events.record("transfer", text)
        return asked


def describe(result: TransferResult, shard: int, to: int) -> str:
    """The result of a transfer, with the next step if it failed."""
    match result:
        case Transferred():
            return f"node {to} leads shard {shard}"
        case NotLeader(leader):
            who = f"node {leader} does; ask that node" if leader else "no leader is known; wait"
            return f"this node does not lead shard {shard}: {who}"
        case NotVoter(reason):
            return reason
        case TargetNotReady(reason):
            return f"{reason}; name another node, or repair this one first"
        case TimedOut(leader):
            who = f"node {leader} leads it" if leader else "no leader is known"
            what = f"node {to} was asked to lead shard {shard} and does not"
            return f"{what}: {who}; check its links and its HSM"
        case _:
            assert_never(result)
