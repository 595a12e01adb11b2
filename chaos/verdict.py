"""The checks of a run against real nodes; each violation is a sentence that names the rule."""

from __future__ import annotations

import asyncio
import time
from typing import TYPE_CHECKING, Final

from chaos.checkers import FinalState, NodeState, budget, judge
from chaos.clients.expectation import verdict as contradictions
from node.monitoring.verdict import Silent
from quorumvault_admin.client import AdminClient

if TYPE_CHECKING:
    from collections.abc import Collection, Iterable, Mapping, Sequence
    from pathlib import Path

    from chaos.clients.expectation import Expectation
    from chaos.driver import Death, Driver
    from chaos.history import Event
    from chaos.witness import Testimony

AGREE_S: Final = 60.0
"""How long to wait until all nodes report a state hash for the same log index.

The nodes exchange hashes every 10 s.
"""
POLL_S: Final = 0.5
SIGNS: Final = ("Traceback (most recent call last)", "was never retrieved", "InvariantError")
"""Text that must not be in the log of a node."""


async def states_after(driver: Driver, beyond: Mapping[int, int]) -> tuple[list[NodeState], str]:
    """Wait until all nodes report a state hash for the same index of each shard.

    Return the hashes, and a description of what is still missing, which is empty on success.

    Args:
        driver: a healed vault without load.
        beyond: shard → an acknowledged index, which the hashes must include.
    """
    deadline = time.monotonic() + AGREE_S
    seen: dict[tuple[int, int, int], NodeState] = {}
    while True:
        client = AdminClient.from_connection(driver.connection_file)
        answers = await asyncio.to_thread(client.statuses)
        now: dict[int, set[int]] = {}
        complete, doubts = True, []
        for node, status in answers.items():
            if isinstance(status, Silent):
                complete = False
                doubts.append(f"node {node}: {status.reason}")
                continue
            if status.hash_agreement != "agrees":
                doubts.append(f"node {node} reports different hashes")
            for group in status.groups:
                shard, index = group.shard, group.hash_index
                now.setdefault(shard, set()).add(index)
                state = NodeState(node, shard, index, group.hash)
                seen[node, shard, index] = state
        lagging = [
            s for s, points in now.items() if len(points) > 1 or min(points) < beyond.get(s, 0)
        ]
        if complete and not lagging and not doubts:
            return list(seen.values()), ""
        if time.monotonic() > deadline:
            if lagging:
                doubts.append(
                    f"shards {sorted(lagging)} are behind: the nodes hashed the indexes {now},"
                    f" and all must have hashed the same one, at least {beyond}"
                )
            return list(seen.values()), "; ".join(doubts)
        await asyncio.sleep(POLL_S)


def violations(
    history: Sequence[Event],
    testimony: Testimony,
    final_state: FinalState,
    expectations: Sequence[Expectation],
    limit: int,
    unrecorded: Collection[str] = (),
) -> list[str]:
    """Violations in the clients' history and the shares.

    The history lacks the `unrecorded` registrations, so their shares are only counted (I1).
    """
    found = judge(history, testimony.without(unrecorded), final_state, limit)
    found += [each for each in budget.ledgers(testimony, limit) if each not in found]
    return [*map(str, found), *contradictions(expectations, testimony, limit)]


def of_nodes(deaths: Iterable[Death], logs: Mapping[int, Path]) -> list[str]:
    """Violations shown by the exits and logs of the nodes."""
    found = [
        f"I9: node {death.node} exited by itself with code {death.exit_code}: {death.line}"
        for death in deaths
        if not death.expected_after
    ]
    for node, path in sorted(logs.items()):
        text = path.read_text("utf-8", "replace")
        for sign in SIGNS:
            if sign in text:
                at = text.index(sign)
                around = " ⏎ ".join(text[at : at + 1500].splitlines()[-3:])
                found.append(
                    f"the log of node {node} contains {sign!r} {text.count(sign)} times: {around}"
                )
    return found


def internal_errors(history: Iterable[Event]) -> list[str]:
    """Return a violation for each answer in which a node reported an internal error."""
    return [
        f"node {event.node} answered `internal` to {event.op} of {event.account}"
        for event in history
        if event.code == "internal"
    ]
