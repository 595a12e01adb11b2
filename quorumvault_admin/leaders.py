"""Moves the leadership of shards to one node, or to their preferred nodes."""

from __future__ import annotations

import json
import time
from dataclasses import dataclass
from typing import TYPE_CHECKING, Final

from quorumvault_admin.answers import Balanced, NewLeader
from quorumvault_admin.client import AdminClient, NotLeaderError
from quorumvault_admin.errors import AdminError, NoQuorumError, NotFoundError, UnreachableError

if TYPE_CHECKING:
    from node.monitoring.verdict import ShardLine

MAX_LEADERS: Final = 3
"""The most nodes that are asked to transfer one shard, whose leader may change meanwhile."""
RETRY_AFTER_S: Final = 1.0


@dataclass(frozen=True)
class ShardTransfer:
    """The result of moving the leadership of one shard to another node."""

    shard: int
    before: int | None
    """The leader before the transfer, or None if the shard had none."""
    leader: int | None
    """The leader after the transfer, or None if the transfer failed."""
    problem: str = ""


def balance(client: AdminClient) -> tuple[dict[int, list[int]], dict[int, AdminError]]:
    """Ask every node to hand its shards over to their preferred leaders.

    Return the shards that each node hands over, and the error of each node that failed.
    """
    handed_over: dict[int, list[int]] = {}
    failed: dict[int, AdminError] = {}
    for node in client.nodes:
        try:
            handed_over[node] = client.ask(node, "POST", "/v1/leader/balance", Balanced).asked
        except AdminError as error:
            failed[node] = error
    return handed_over, failed


def transfer(client: AdminClient, shard: int, to: int) -> ShardTransfer:
    """Make node `to` the leader of one shard."""
    shards = _shards(client)
    for line in shards:
        if line.shard == shard:
            return _transfer(client, line, to)
    raise NotFoundError(
        f"there is no shard {shard}: the shards are numbered from 0 to {shards[-1].shard}"
    )


def transfer_all(client: AdminClient, to: int) -> list[ShardTransfer]:
    """Make node `to` the leader of every shard, one after the other.

    A failed transfer is tried once more after a pause, because a leader that was just elected
    refuses until it knows the progress of its followers.
    """
    shards = _shards(client)
    done: dict[int, ShardTransfer] = {}
    for attempt in range(2):
        failed = [line for line in shards if line.shard not in done or not done[line.shard].leader]
        if attempt and failed:
            time.sleep(RETRY_AFTER_S)
        for line in failed:
            try:
                done[line.shard] = _transfer(client, line, to)
            except AdminError as error:
                done[line.shard] = ShardTransfer(line.shard, line.leader, None, str(error))
    return list(done.values())


def _transfer(client: AdminClient, line: ShardLine, to: int) -> ShardTransfer:
    """Ask the shard's leader, following redirects to a newer one."""
    leader = line.leader
    body = json.dumps({"shard": line.shard, "to": to}).encode()
    for attempt in range(MAX_LEADERS):
        if leader == to:
            return ShardTransfer(line.shard, line.leader, to)
        if leader is None or leader not in client.nodes:
            break
        try:
            answer = client.ask(leader, "POST", "/v1/leader/transfer", NewLeader, body)
        except NotLeaderError as error:
            if attempt == MAX_LEADERS - 1:
                raise
            leader = error.leader
        else:
            return ShardTransfer(line.shard, line.leader, answer.leader)
    raise NoQuorumError(
        f"shard {line.shard} has no leader that answers, so it cannot be transferred now; "
        "'quorumvault cluster status' shows why"
    )


def _shards(client: AdminClient) -> list[ShardLine]:
    """Return all shards with their current leaders."""
    shards = client.overview()[0].shards
    if not shards:
        raise UnreachableError("no node answers at its admin address")
    return shards
