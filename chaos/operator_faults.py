"""Operator actions as faults: drain, undrain and leadership transfer, through the admin listener.

A refusal or a missing answer raises NotDoneError. A chaos run reports it as the result.
"""

from __future__ import annotations

import asyncio
import contextlib
import json
from collections import defaultdict
from typing import TYPE_CHECKING, Final, assert_never

from chaos import faults as f
from chaos.driver import NotDoneError
from cluster.types import NodeId
from node.monitoring.verdict import LEADER, Silent
from quorumvault_admin.client import AdminClient, CallRefused

if TYPE_CHECKING:
    from collections.abc import Callable
    from pathlib import Path

    from chaos.active_faults import ActiveFaults

OperatorFault = f.Drain | f.Undrain | f.Transfer

CALL_S: Final = 10.0
"""A transfer is answered within 5 s."""


class Operator:
    """An operator of one vault, who remembers the drained nodes.

    Args:
        connection_file: returns the path of the connection file.
        faults: each action that a node has obeyed is recorded there as a fault.
    """

    def __init__(self, connection_file: Callable[[], Path], faults: ActiveFaults) -> None:
        self._connection_file = connection_file
        self._faults = faults
        self._locks: dict[int, asyncio.Lock] = defaultdict(asyncio.Lock)
        self.drained: set[int] = set()
        """The nodes that were asked to drain.

        They include those that did not answer, because such a node may still obey later.
        """

    async def do(self, fault: OperatorFault) -> str:
        """Do the action of this fault; returns a short description of the answer."""
        if isinstance(fault, f.Drain):
            self.drained.add(fault.node)
        async with self._locks[fault.node]:
            seen = await asyncio.to_thread(_operate, self._connection_file(), fault)
        added = self._faults.add(fault)
        if isinstance(fault, f.Transfer):
            added.end()
        return seen

    async def undrain(self, node: int) -> None:
        """Put a drained node back into service; does nothing for others."""
        if node in self.drained:
            self.drained.discard(node)
            with contextlib.suppress(NotDoneError):
                await self.do(f.Undrain(NodeId(node)))


def _operate(connection_file: Path, fault: OperatorFault) -> str:
    """Call the admin listener with the operator's certificate. Blocks."""
    client = AdminClient.from_connection(connection_file)
    node = int(fault.node)
    match fault:
        case f.Drain():
            return _told(client.call(node, "POST", "/v1/drain", None, CALL_S))
        case f.Undrain():
            return _told(client.call(node, "POST", "/v1/undrain", None, CALL_S))
        case f.Transfer(heir, shard):
            return _transfer(client, int(heir), shard)
        case _:
            assert_never(fault)


def _transfer(client: AdminClient, heir: int, shard: int) -> str:
    reports = [each for each in client.statuses().values() if not isinstance(each, Silent)]
    if not reports:
        raise NotDoneError("no node answers")
    shard %= len(reports[0].groups)
    for report in reports:
        if report.groups[shard].role == LEADER:
            request = json.dumps({"shard": shard, "to": heir}).encode()
            leader = report.node
            answer = client.call(leader, "POST", "/v1/leader/transfer", request, CALL_S)
            return _told(answer, f"node {leader} led shard {shard}; its answer: ")
    raise NotDoneError(f"shard {shard} has no leader")


def _told(answer: bytes | CallRefused | Silent, before: str = "") -> str:
    match answer:
        case CallRefused():
            raise NotDoneError(f"{before}refused: {answer.reason}")
        case Silent():
            raise NotDoneError(f"{before}no answer: {answer.reason}")
        case _:
            return before + ", ".join(f"{key} {value}" for key, value in json.loads(answer).items())
