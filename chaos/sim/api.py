"""The client API of every simulated node: the product's own request code over the simulated host.

Each process gets the parts that `node.assembly` creates, without HTTP, tokens and rate limits. A
request waits for its admission, and then calls `node.api`. Shares travel as frames of
`node.evaluation`. Every answer and every share is compared with the agreed log.
"""

from __future__ import annotations

import logging
from functools import partial
from typing import TYPE_CHECKING, Any, NoReturn, TypeVar

import msgspec
import structlog
from msgspec import Struct

from chaos.history import Reply
from chaos.sim.device import AKE, SimDevice
from chaos.sim.event_loop import SimLoop
from chaos.sim.units import CLUSTER, MS
from cluster.api import Applied, Give, NotAppended
from cluster.host.host import Host
from cluster.state_machine.commands import Barrier, encode_command
from cluster.types import AttemptId, Era, NodeId, RegistrationId
from node.admission.queue import REGISTRATION_PLACES, CallQueue
from node.api.context import CallContext
from node.api.fields import decode_body
from node.api.priority import continues_a_call
from node.api.replica import Replica
from node.api.tokens import Caller, Scope
from node.evaluation.combine import Hedge
from node.evaluation.exchange import Exchange
from node.evaluation.recent_shares import RecentShares
from node.evaluation.share_service import Scheme, ShareService
from node.evaluation.witness import WitnessFile
from node.monitoring.metrics import Metrics
from node.problems import Problem
from quorumvault_engines.api import RegistrationStartBody, encode
from quorumvault_engines.encoding import b64u_encode
from quorumvault_engines.identifiers import shard_of

B = TypeVar("B", bound=Struct)
MOST_REQUESTS = 1024

if TYPE_CHECKING:
    import asyncio
    from collections.abc import Callable, Coroutine, MutableMapping, Sequence

    from chaos.sim.invariants import Invariants
    from chaos.sim.node import SimNode
    from chaos.sim.reference import Reference
    from chaos.sim.shares import ShareLog
    from chaos.sim.worker import SimWorker
    from chaos.sim.world import World
    from cluster.api import ProposalResult, ShareVerdict
    from cluster.membership.config import ClusterConfig
    from cluster.ports import Ports
    from cluster.raft.boot import BootState
    from cluster.raft.proposals import Waiter
    from cluster.state_machine.commands import Command
    from cluster.types import RecordId, ShardId
    from node.evaluation.witness import Kind, Result

    Call = Callable[[CallContext], Coroutine[Any, Any, Struct]]
    """A function that handles one request of the client API at a node."""


def received(body: B) -> B:
    """A request's body as the node decodes it."""
    return decode_body(type(body), encode(body))


def caller_of(record_id: bytes) -> Caller:
    """Return the caller that a node would derive from a valid token for this account."""
    return Caller("simulated", record_id.hex(), frozenset(Scope), 0.0, record_id)


class CheckedHost(Host):
    """A node's host whose answers are compared with the agreed log."""

    def __init__(
        self,
        api: SimApi,
        worker: SimWorker,
        config: ClusterConfig,
        state: BootState,
        ports: Ports,
        *,
        nonce: bytes | None,
        on_doubt: Callable[[bool], None],
    ) -> None:
        self._api, self._worker = api, worker
        super().__init__(config, state, ports, nonce=nonce, on_doubt=on_doubt)

    def propose(
        self,
        command: Command,
        *,
        timeout_s: float,
        done: Callable[[ProposalResult], None],
        shard: ShardId | None = None,
    ) -> Waiter:
        """Propose a command, and compare its result with the agreed log."""
        worker, reference = self._worker, self._api.reference

        def checked(result: ProposalResult) -> None:
            if isinstance(command, Barrier):
                pass
            elif isinstance(result, Applied):
                self._api.invariants.check(worker)
                reference.check_answer(
                    worker.id, result.shard, result.index, encode_command(command), result.outcome
                )
            elif isinstance(result, NotAppended) and waiter.command.seq:
                incarnation = self._parts.durability.incarnation
                reference.check_not_appended(
                    (worker.id, incarnation, waiter.command.seq, waiter.command.shard)
                )
            done(result)

        waiter = super().propose(command, timeout_s=timeout_s, done=checked, shard=shard)
        return waiter

    def share_verdict(self, record_id: RecordId, era: Era, attempt_id: AttemptId) -> ShareVerdict:
        """Decide whether the node may give a share, and check the decision if it may."""
        verdict = super().share_verdict(record_id, era, attempt_id)
        if isinstance(verdict, Give):
            self._api.invariants.check(self._worker)
            self._api.shares.check(self._worker, record_id, attempt_id, verdict)
        return verdict


class SimWitnessFile(WitnessFile):
    """Replaces the file in which a node logs its shares and evaluations, and feeds the checks."""

    def __init__(self, shares: ShareLog, node: int, seat: int) -> None:
        super().__init__(None, node, seat)
        self._shares = shares

    def write(
        self,
        kind: Kind,
        result: Result,
        *,
        record_id: bytes,
        era: int,
        registration_id: bytes = b"",
        attempt_id: bytes = b"",
        reason: str = "",
        element: bytes = b"",
        seats: Sequence[int] = (),
    ) -> None:
        """Pass a share or an evaluation to the checks, instead of writing it to a file."""
        del record_id, reason, seats
        attempt = AttemptId(attempt_id)
        if kind == "attempt" and result == "given":
            verdict = Give(RegistrationId(registration_id), Era(era))
            self._shares.count(self._seat, attempt, verdict)
        elif kind == "evaluation" and attempt_id:
            self._shares.check_evaluation(registration_id, attempt, element)


class NodeApi:
    """The parts of one worker process that serve clients' requests and exchange shares."""

    def __init__(self, api: SimApi, worker: SimWorker) -> None:
        self._world, self._worker = api.world, worker
        node = api.world.machines[worker.id]
        config = api.world.config(node.id)
        seat, seats = int(config.seats[node.id]), len(config.seats)
        self.loop = SimLoop(node.soon, node.clock)  # type: ignore[abstract]
        host = worker.running
        witness = SimWitnessFile(api.shares, node.id, seat)
        device = SimDevice(worker, self.loop, seat, seats, config.threshold)
        scheme = Scheme(CLUSTER, seat, seats, config.threshold)
        self._queue = CallQueue(MOST_REQUESTS)
        self._recent = RecentShares(on_new=self._queue.reconsider)
        self.exchange = Exchange(
            node.id,
            ShareService(scheme, host, device, witness, api.metrics, recent=self._recent),
            self._send,
            api.metrics,
            self._route,
        )
        self.context = CallContext(
            cluster=api.cluster,
            node_id=node.id,
            seat=seat,
            replica=Replica(host, api.cluster, api.metrics.proposal, bytes(32), node.clock.unix_s),
            device=device,
            exchange=self.exchange,
            hedge=Hedge(),
            ake=AKE,
            signing_seed=device.signing_seed,
            witness=witness,
            metrics=api.metrics,
            log=api.log,
        )
        self.requests: dict[SimRequest, None] = {}

    async def admit_and_call(self, record_id: bytes, body: object, call: Call) -> Struct:
        """Let a request wait for its admission, as `node.api.server` does."""
        continues = partial(continues_a_call, self.context, record_id, body, self._recent)
        places = REGISTRATION_PLACES if isinstance(body, RegistrationStartBody) else 1
        async with self._queue.admitted(caller_of(record_id).tenant, record_id, continues, places):
            return await call(self.context)

    def _route(self, peer: NodeId, record_id: bytes) -> int | None:
        """See `PeerLinks.route`."""
        own, world = self._worker.slot, self._world
        shard = shard_of(record_id, world.shards)
        theirs = world.machines[peer].worker_of(shard).slot
        return max(own.shards[0], theirs.shards[0]) if own.has(shard) else None

    def _send(self, to: NodeId, payload: bytes, shard: int | None) -> bool:
        own, world = self._worker, self._world
        receiver = world.machines[to].worker_of(own.slot.shards[0] if shard is None else shard)
        return world.carry_service(own, receiver, payload)

    def on_frame(self, sender: NodeId, payload: bytes) -> None:
        """Handle one frame of the share protocol."""
        self.loop.call_soon(self.exchange.on_frame, sender, payload)

    def on_link_down(self, peer: NodeId) -> None:
        """Tell the share exchange that the link to `peer` is lost."""
        self.loop.call_soon(self.exchange.on_link_down, peer)

    def kill(self) -> None:
        """Drop the clients' connections and cancel all tasks, as the end of the process does."""
        for request in list(self.requests):
            request.lose()
        self.exchange.close()
        self.loop.close()


class SimRequest:
    """One request at one node, until it is answered, its node dies, or its client goes away."""

    def __init__(self, api: SimApi, at: NodeApi, done: Callable[[Reply], None]) -> None:
        self._api, self._at, self._done = api, at, done
        self._task: asyncio.Task[Struct] | None = None
        at.requests[self] = None

    def begin(self, record_id: bytes, body: object, call: Call) -> None:
        """Start to handle the request, which has now arrived at the node."""
        if self in self._at.requests:
            self._task = self._at.loop.create_task(self._at.admit_and_call(record_id, body, call))
            self._task.add_done_callback(self._on_finished)

    def abandon(self) -> bool:
        """Cancel the request because its client gives up. Return False if it had ended already."""
        was_open = self in self._at.requests
        self._at.requests.pop(self, None)
        if was_open and self._task is not None:
            self._task.cancel()
        return was_open

    def lose(self) -> None:
        """Tell the client that its connection is lost, because the node has died."""
        if self.abandon():
            self._answer(0, {})

    def _on_finished(self, task: asyncio.Task[Struct]) -> None:
        if task.cancelled():
            return
        try:
            status, body = 200, msgspec.json.decode(encode(task.result()))
        except Problem as problem:
            status, body = problem.status, msgspec.json.decode(problem.body())
        if self in self._at.requests:
            del self._at.requests[self]
            self._answer(status, body)

    def _answer(self, status: int, body: dict[str, Any]) -> None:
        reply = Reply(self._at.context.node_id, status, body, sent=True)
        self._api.world.at(self._api.latency_ns(), partial(self._done, reply))


class SimApi:
    """The APIs of all nodes of a world."""

    def __init__(
        self,
        world: World,
        invariants: Invariants,
        reference: Reference,
        shares: ShareLog,
        broken: Callable[[str], None],
    ) -> None:
        self.world = world
        self.invariants = invariants
        self.reference = reference
        self.shares = shares
        self._report_violation = broken
        self.metrics = Metrics(version="simulated", seats=())
        """The metrics of all nodes together; no check reads them."""
        self.log: structlog.typing.FilteringBoundLogger = structlog.wrap_logger(
            None,
            processors=[self._report_logged_error],
            wrapper_class=structlog.make_filtering_bound_logger(logging.ERROR),
        )
        self.cluster = msgspec.structs.replace(
            world.members.cluster_file(), opaque_public_key=b64u_encode(AKE.public)
        )
        self._workers: dict[SimWorker, NodeApi] = {}
        world.make_host = partial(CheckedHost, self)
        world.process_watchers.append(self._on_start_or_end)

    def _report_logged_error(
        self, _logger: object, _method: str, event: MutableMapping[str, Any]
    ) -> NoReturn:
        """Fail the run if a node logs an error, because no simulated fault should cause one."""
        self._report_violation(f"alarm: {event}")
        raise structlog.DropEvent

    def _on_start_or_end(self, node: SimNode, what: str) -> None:
        for worker in node.workers:
            if what == "started":
                worker.service = self._workers[worker] = NodeApi(self, worker)
            elif worker in self._workers:
                self._workers.pop(worker).kill()

    def close(self) -> None:
        """End the requests that are still open at the end of the run."""
        for api in self._workers.values():
            api.kill()

    def latency_ns(self) -> int:
        """The one-way delay between a client and a node."""
        return int((1 + 20 * self.world.random.random()) * MS)

    def ask(
        self,
        at: NodeId,
        record_id: bytes,
        body: object,
        call: Call,
        done: Callable[[Reply], None],
        held_ns: int = 0,
    ) -> SimRequest | None:
        """Send a client's request to the record's worker. Return None if the node is down.

        The network holds the request back for `held_ns`.
        """
        node = self._workers.get(self.world.machines[at].worker_for(record_id))
        if node is None:
            self.world.at(self.latency_ns(), lambda: done(Reply(at, 0, {}, sent=False)))
            return None
        request = SimRequest(self, node, done)
        begin = partial(request.begin, record_id, body, call)
        self.world.machines[at].soon(self.latency_ns() + held_ns, begin)
        return request

    def ask_for_share(
        self, node: SimNode, record_id: RecordId, era: Era, attempt: AttemptId
    ) -> None:
        """Ask a node for its share, as a malicious peer can do at any time."""
        verdict = node.worker_for(record_id).running.share_verdict(record_id, era, attempt)
        if isinstance(verdict, Give) and not node.hsm_unavailable:
            seat = int(self.world.config(node.id).seats[node.id])
            self.shares.count(seat, attempt, verdict)
