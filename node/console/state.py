"""The state of the whole cluster for the console: this node asks every other one and judges.

It asks the ops addresses in its cluster file and nothing else: it follows no redirect, uses no
proxy and resolves no name that a client sent. Answers are untrusted (`node.monitoring.untrusted`):
a bad one becomes the reason why that node counts as silent, never an exception.
"""

from __future__ import annotations

import asyncio
import time
from dataclasses import dataclass
from typing import TYPE_CHECKING, Final

import aiohttp
from msgspec import Struct

from cluster.transport import http_client, names
from cluster.transport.dial import Destination, DialError, failure_reason
from cluster.types import check
from node.monitoring.judge import judge
from node.monitoring.status_report import NodeView
from node.monitoring.untrusted import Unintelligible, cut, decode
from node.monitoring.verdict import (
    Alarm,
    BackupLine,
    Capacity,
    NodeLine,
    NodeLocation,
    ShardLine,
    Silent,
    Verdict,
)
from quorumvault_engines.text import timestamp

if TYPE_CHECKING:
    from collections.abc import Awaitable, Callable

    from cluster.membership.cluster_file import ClusterFile, NodeEntry
    from node.config.cluster_updates import RunningClusterFile

LOOKUP_S: Final = 1.0
"""A page cannot wait for a slow name server. A later survey gets the result of the lookup."""
ASK_S: Final = 2.5
"""Time limit for one node's whole answer. Two round trips of the longest links take 0.8 s, and an
overloaded node needs time too."""
FRESH_S: Final = 0.5
"""How long the result of a survey is reused. Each open console page asks every two seconds, and
there may be many pages."""
MAX_ANSWER_BYTES: Final = 1 << 20
"""The answer of 256 shards has some 200 KiB."""
OK: Final = 200
VIEW_PATH: Final = "/console/node.json"

check(FRESH_S < ASK_S, "console: an answer must not be reused for longer than asking takes")


@dataclass(frozen=True)
class ConsoleNode(NodeLine):
    """One node as the console shows it: its judged state, and its own report if it answered."""

    reason: str
    """Why it does not answer; empty when it does."""
    view: NodeView | None


@dataclass(frozen=True)
class ConsoleShard(ShardLine):
    """The verdict on one shard."""

    agree: str
    """Whether the replicas' state hashes agree. It has the same value as `state_hash`."""


class ClusterState(Struct, frozen=True):
    """GET /console/state.json."""

    name: str
    cluster_id: str
    asked_by: int
    """The node that asked the others."""
    t: str
    verdict: Verdict
    why: list[str]
    failures_tolerated: int
    threshold: int
    nodes: list[ConsoleNode]
    shards: list[ConsoleShard]
    alarms: list[Alarm]
    backup: BackupLine
    keys: int | None
    capacity: Capacity | None


class ClusterSurvey:
    """Asks all nodes for their state, for the console pages; used on the event loop."""

    def __init__(
        self,
        cluster_file: RunningClusterFile,
        node_id: int,
        own_view: Callable[[], Awaitable[NodeView]],
        *,
        clock: Callable[[], float] = time.monotonic,
    ) -> None:
        self._cluster_file = cluster_file
        self._node_id = node_id
        self._own_view = own_view
        self._clock = clock
        self._session: aiohttp.ClientSession | None = None
        self._round: asyncio.Task[ClusterState] | None = None
        self._finished_at = float("-inf")

    async def state(self) -> ClusterState:
        """The state, at most FRESH_S old; all requests during one survey share its result."""
        task = self._round
        if task is None or (task.done() and self._clock() - self._finished_at >= FRESH_S):
            task = self._round = asyncio.create_task(self._survey(), name="console survey")
        return await asyncio.shield(task)  # a client that hangs up must not cancel it for others

    async def close(self) -> None:
        """Cancel the running survey and close all connections."""
        if self._round is not None:
            self._round.cancel()
            await asyncio.wait((self._round,))
        if self._session is not None:
            await self._session.close()

    async def _survey(self) -> ClusterState:
        try:
            cluster = self._cluster_file.current
            answers = await asyncio.gather(*(self._ask(cluster, each) for each in cluster.nodes))
            return cluster_state(cluster, self._node_id, answers)
        finally:
            self._finished_at = self._clock()

    async def _ask(self, cluster: ClusterFile, entry: NodeEntry) -> NodeView | Silent:
        if entry.id == self._node_id:
            return await self._own_view()
        try:
            body, destination = await self._fetch(f"http://{entry.ops}{VIEW_PATH}")
        except Unintelligible as error:
            return Silent(str(error))
        except TimeoutError:
            return Silent(f"no answer from {entry.ops} within {ASK_S:g} s")
        except (DialError, names.NameLookupError) as error:
            return Silent(f"{entry.ops}: {cut(failure_reason(error))}")
        except (aiohttp.ClientError, OSError, ValueError) as error:
            return Silent(f"{entry.ops} does not answer as a node does ({type(error).__name__})")
        view = _read_view(body, cluster, entry)
        if isinstance(view, Silent):
            destination.mark_failed()
        return view

    async def _fetch(self, url: str) -> tuple[bytes, Destination]:
        if self._session is None:
            self._session = http_client.new_session()
        await names.look_up(names.host_of(url), LOOKUP_S)
        async with (
            asyncio.timeout(ASK_S),
            self._session.get(url, allow_redirects=False) as answer,
        ):
            if answer.status != OK:
                raise Unintelligible(f"it answers with HTTP status {answer.status}")
            body = bytearray()
            async for chunk in answer.content.iter_any():
                body += chunk
                if len(body) > MAX_ANSWER_BYTES:
                    raise Unintelligible(f"malformed answer: over {MAX_ANSWER_BYTES} bytes")
        return bytes(body), http_client.stream_of(answer).destination


def _read_view(body: bytes, cluster: ClusterFile, entry: NodeEntry) -> NodeView | Silent:
    try:
        view = decode(body, NodeView)
    except Unintelligible as error:
        return Silent(str(error))
    if view.status.cluster_id != str(cluster.cluster_id):
        return Silent(f"a node of another vault answers at {entry.ops}")
    if view.status.node != entry.id:
        return Silent(f"node {view.status.node} answers at {entry.ops}")
    return view


def cluster_state(
    cluster: ClusterFile, node_id: int, answers: list[NodeView | Silent]
) -> ClusterState:
    """The answer of state.json; `answers` are in the order of the cluster's nodes."""
    by_node = {int(entry.id): each for entry, each in zip(cluster.nodes, answers, strict=True)}
    found = judge(
        [NodeLocation(entry.id, entry.seat, entry.dc) for entry in cluster.nodes],
        {node: each if isinstance(each, Silent) else each.status for node, each in by_node.items()},
    )
    nodes = []
    for line in found.nodes:
        answer = by_node[line.node]
        view = None if isinstance(answer, Silent) else answer
        reason = answer.reason if isinstance(answer, Silent) else ""
        nodes.append(ConsoleNode(**vars(line), reason=reason, view=view))
    return ClusterState(
        name=cluster.name,
        cluster_id=str(cluster.cluster_id),
        asked_by=node_id,
        t=timestamp(time.time()),
        verdict=found.verdict,
        why=found.why,
        failures_tolerated=found.failures_tolerated,
        threshold=cluster.threshold,
        nodes=nodes,
        shards=[ConsoleShard(**vars(line), agree=line.state_hash) for line in found.shards],
        alarms=found.alarms,
        backup=found.backup,
        keys=found.keys,
        capacity=found.capacity,
    )
