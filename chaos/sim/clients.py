"""The clients of a simulated run, which send requests to random nodes and record a history.

As in the SDK, a retry sends the same attempt, registration or signature to another node. Without an
answer in time, the outcome is unknown. Some attempts also go to a second node while the first is
still open, and the network may hold that copy back until its era is over.
"""

from __future__ import annotations

import asyncio
from collections import deque
from collections.abc import Callable, Coroutine
from dataclasses import dataclass, field, replace
from functools import partial
from typing import TYPE_CHECKING, Any, Final

import msgspec
from msgspec import Struct

from chaos.history import Event, Op, OperationHistory, Phase, Reply, wrapped_name
from chaos.sim.account import contents, digest, ke1, start_body
from chaos.sim.api import caller_of, received
from chaos.sim.clock import SimClock
from chaos.sim.event_loop import SimLoop
from chaos.sim.plan import NODES, Job, Work
from chaos.sim.units import CLUSTER, MS
from cluster.state_machine.commands import Prove
from cluster.types import EPOCH_SPAN, AttemptId, Era, NodeId, RecordId, RegistrationId
from node.api import proofs, records, registrations
from node.api.attempts import Attempt
from node.config.tenants import SignInLimits
from quorumvault_engines import api as messages
from quorumvault_engines._engines import ed25519_sign
from quorumvault_engines.encoding import b64u_decode, b64u_encode
from quorumvault_engines.identifiers import (
    activation_message,
    attempt_id,
    prove_message,
    registration_id,
)

if TYPE_CHECKING:
    from chaos.sim.api import SimApi
    from chaos.sim.inject import Injector
    from chaos.sim.plan import Plan
    from chaos.sim.shares import ShareLog
    from chaos.sim.trace import Trace
    from chaos.sim.world import World
    from node.api.context import CallContext
    from node.api.tokens import Caller

PARALLEL_CLIENTS: Final = 1_000
"""Clients with this number or a higher one send parallel copies of a request."""
FINAL_CLIENTS: Final = 1_000_000
"""Clients with this number or a higher one read the records at the end of the run."""
FINAL_PATIENCE_MS: Final = 20_000
PAUSE_S: Final = 0.02
LATEST_CHANGES: Final = 16
"""A client that repeats a change chooses among this many of the account's newest changes."""
MAX_PROOF_LATENESS: Final = 0.2
"""The longest time by which a proof misses the end of the grace period, as a fraction of that
period. A proof that misses it only slightly races with the lock."""
SIGN_IN_LIMITS: Final = SignInLimits(max_auth_age_s=15, guesses_per_sign_in=2)
SIGN_IN_AGES_S: Final = (0, 0, 0, 1, 3, 6, 20)
COPY_DELAYS_MS: Final = (None, None, None, None, 0, 30, 300, 3_000)
"""How long the network delays the copy of an attempt. None means that no copy is sent."""
COPY_PATIENCE_MS: Final = 20_000
"""How long a client waits for the answer to the copy of a request.

The time is long because a real node may not notice for a while that its client has disconnected.
"""
LOST: Final = Reply(0, 0, {}, sent=True)
"""The reply if no answer came in time."""


@dataclass(frozen=True, slots=True)
class Ask:
    """One request of the client API."""

    op: Op
    account: ClientAccount
    handler: Callable[..., Coroutine[Any, Any, Struct]]
    """The handler is called with the node's context, the caller and the arguments."""
    arguments: tuple[Struct | bytes | int, ...] = ()
    facts: dict[str, Any] = field(default_factory=dict)
    """The fields of the request's `invoke` event in the history."""

    def call(self, sent_ns: int, node: CallContext) -> Coroutine[Any, Any, Struct]:
        """Handle the request at a node. `sent_ns` is the time of sending, by that node's clock."""
        decoded = [received(a) if isinstance(a, Struct) else a for a in self.arguments]
        if self.op == "attempt":
            decoded.append(sent_ns)
        return self.handler(node, caller_of(self.account.record_id), *decoded)


@dataclass(frozen=True, slots=True)
class SimGuess:
    """One attempt."""

    id: AttemptId
    ke1: messages.Ke1


@dataclass(slots=True)
class ClientAccount:
    """One account, and the requests that its owner's devices have made."""

    name: str
    record_id: RecordId
    attempts: list[SimGuess] = field(default_factory=list)
    """All attempts, newest last."""
    changes: list[Ask] = field(default_factory=list)
    """All registrations, activations, proofs, deletions and undos, newest last."""

    def guess(self, first_message: messages.Ke1) -> SimGuess:
        """The attempt with this KE1."""
        return SimGuess(AttemptId(attempt_id(self.record_id, first_message)), first_message)

    def change(self, op: Op, handler: Any, *arguments: Any, **facts: Any) -> Ask:
        """Build a request that changes the record, and remember it so that it can be repeated."""
        ask = Ask(op, self, handler, arguments, facts)
        self.changes.append(ask)
        return ask


class Clients:
    """All clients of a run."""

    def __init__(
        self,
        world: World,
        plan: Plan,
        api: SimApi,
        shares: ShareLog,
        injector: Injector,
        trace: Trace,
    ) -> None:
        self.world, self.plan, self.api, self.shares = world, plan, api, shares
        self.injector, self.trace = injector, trace
        self.loop = SimLoop(world.at, SimClock(world))  # type: ignore[abstract]
        self.history = OperationHistory()
        self.accounts = [self.new_account(number) for number in range(plan.settings.accounts)]
        self.newcomers: list[ClientAccount] = []
        """The accounts of `chaos.sim.newcomers`."""
        self.proof_seeds: dict[RegistrationId, bytes] = {}
        self.outcomes: dict[str, int] = {}
        """The number of answers for each operation, phase and code."""
        self.running = 0
        """The number of jobs that are queued or running."""
        self.by_number: dict[int, SimClient] = {}

    def new_account(self, number: int) -> ClientAccount:
        """The account with this number, before its first request."""
        base, shards = digest("account", self.plan.seed, number), self.world.shards
        head = int.from_bytes(base[:8], "big") // shards * shards + number % shards
        return ClientAccount(
            f"user {number}", RecordId((head % 2**64).to_bytes(8, "big") + base[8:])
        )

    def begin(self, job: Job) -> None:
        """Start a job, or queue it if its client is busy."""
        if job.work != "everywhere":
            self._client(job.client).add(job, _WORKS[job.work])
            return
        guess = self.new_attempt(job)
        for place, seat in enumerate(job.nodes):
            client = self._client(PARALLEL_CLIENTS + job.number * 8 + place)
            client.add(job, partial(SimClient.send, guess=guess, seat=seat))

    def maybe_copy(self, job: Job, guess: SimGuess) -> None:
        """Perhaps send the attempt to a second node too."""
        delay, other = digest("copy", job.number, guess.id)[:2]
        held_ms = COPY_DELAYS_MS[delay % len(COPY_DELAYS_MS)]
        if self.plan.copies and held_ms is not None:
            seat = NodeId(1 + (job.nodes[0] + other % (NODES - 1)) % NODES)
            self._client(PARALLEL_CLIENTS + job.number * 8).add(
                msgspec.structs.replace(job, patience_ms=COPY_PATIENCE_MS),
                partial(SimClient.send, guess=guess, seat=seat, held_ms=held_ms),
            )

    def ask_confirmers(self, job: Job, ask: Ask) -> None:
        """Ask two other nodes to confirm a registration. The network may delay these requests."""
        for place in (1, 2):
            seat = NodeId(1 + (job.nodes[0] + place - 1) % NODES)
            delay = digest("confirm", job.number, place)[0] % len(COPY_DELAYS_MS)
            self._client(PARALLEL_CLIENTS + job.number * 8 + place).add(
                msgspec.structs.replace(job, patience_ms=COPY_PATIENCE_MS),
                partial(SimClient.request, ask=ask, seat=seat, held_ms=COPY_DELAYS_MS[delay] or 0),
            )

    def _client(self, number: int) -> SimClient:
        return self.by_number.setdefault(number, SimClient(self, number))

    def read(self, seat: NodeId, account: int, number: int) -> None:
        """Read an account at one node, at the end of the run."""
        client = FINAL_CLIENTS + number
        self.begin(Job(0, client, account, "observe", number, (seat,), FINAL_PATIENCE_MS))

    def reads(self) -> tuple[Event, ...]:
        """The answers to the final reads."""
        events = self.history.events
        return tuple(e for e in events if e.client >= FINAL_CLIENTS and e.phase != "invoke")

    def stop(self) -> None:
        """Stop all clients from starting further jobs."""
        for client in self.by_number.values():
            client.stop()

    def close(self) -> None:
        """Cancel the running jobs."""
        for client in self.by_number.values():
            if client.task is not None:
                client.task.cancel()
        self.loop.close()

    def new_attempt(self, job: Job, *more: int) -> SimGuess:
        """Make a new attempt. If a job makes several attempts, `more` tells them apart."""
        account = self.accounts[job.account]
        guess = account.guess(ke1(self.plan.seed, job.number, *more))
        account.attempts.append(guess)
        return guess


class SimClient:
    """One client; it has one operation open at a time."""

    def __init__(self, clients: Clients, number: int) -> None:
        self._clients = clients
        self._number = number
        self._queue: deque[tuple[Job, _Do]] = deque()
        self._stopped = False
        self.task: asyncio.Task[None] | None = None

    def add(self, job: Job, do: _Do) -> None:
        """Queue a job."""
        self._queue.append((job, do))
        self._clients.running += 1
        if self.task is None:
            self.task = self._clients.loop.create_task(self._work())

    def stop(self) -> None:
        """Drop the queued jobs, and start no further ones."""
        self._clients.running -= len(self._queue)
        self._queue.clear()
        self._stopped = True

    async def _work(self) -> None:
        while self._queue:
            job, do = self._queue.popleft()
            await do(self, job)
            self._clients.running -= 1
            await asyncio.sleep(PAUSE_S)
        self.task = None

    # ---- requests

    async def _until_answered(self, job: Job, ask: Ask) -> Reply:
        """Send a request to one node after the other until one gives a final answer."""
        reply = LOST
        for seat in job.nodes:
            reply = await self.request(job, ask, seat)
            if reply.ok or not reply.retryable:
                break
        return reply

    async def request(self, job: Job, ask: Ask, seat: NodeId, held_ms: int = 0) -> Reply:
        """Send one request to one node, and record it in the history."""
        clients = self._clients
        node = clients.injector.member(seat).id
        self._record(ask, node, "invoke", {})
        answered: asyncio.Future[Reply] = clients.loop.create_future()

        def answer(reply: Reply) -> None:
            if not answered.done():
                answered.set_result(reply)

        if ask.op == "attempt":
            clients.api.reference.record_sent(b64u_decode(ask.facts["attempt_id"]))
        call = partial(ask.call, clients.world.machines[node].clock.monotonic_ns())
        body = next((each for each in ask.arguments if isinstance(each, Struct)), None)
        request = clients.api.ask(node, ask.account.record_id, body, call, answer, held_ms * MS)
        try:
            async with asyncio.timeout(job.patience_ms / 1000):
                reply = await answered
        except TimeoutError:
            reply = LOST
        finally:
            if request is not None:
                request.abandon()
        phase = reply.phase(ask.op)
        self._record(ask, node, phase, reply.facts(ask.op))
        outcome = f"{ask.op} {phase} {reply.code}".rstrip()
        clients.outcomes[outcome] = clients.outcomes.get(outcome, 0) + 1
        return reply

    def _record(self, ask: Ask, node: NodeId, phase: Phase, answer: dict[str, Any]) -> None:
        clients, name = self._clients, ask.account.name
        facts = ask.facts | answer
        clients.history.add(
            Event(clients.world.now, self._number, node, ask.op, phase, name, **facts)
        )
        said = f"{phase} {answer.get('code', '')} {answer.get('charged', '')}".rstrip()
        clients.trace.say(0, f"client {self._number}, {ask.op} {name} at {node}: {said}")

    # ---- jobs, as described at `chaos.sim.plan.Work`

    def _account(self, job: Job) -> ClientAccount:
        return self._clients.accounts[job.account]

    def _has_sign_in_limits(self, job: Job) -> bool:
        return job.account % 4 == 1 and job not in self._clients.plan.calls

    def _ask_attempt(self, job: Job, guess: SimGuess) -> Ask:
        """Build an attempt's request."""
        age_s = SIGN_IN_AGES_S[digest("sign-in", job.number)[0] % len(SIGN_IN_AGES_S)]
        auth_time = max(1, job.at_ms // 1000 - age_s)

        async def attempt(
            node: CallContext, caller: Caller, body: messages.AttemptBody, sent_ns: int
        ) -> Struct:
            if self._has_sign_in_limits(job):
                caller = replace(caller, limits=SIGN_IN_LIMITS, auth_time=auth_time)
            return await Attempt(node, caller, body, sent_ns).answer()

        facts = {"attempt_id": b64u_encode(guess.id)}
        return Ask(
            "attempt", self._account(job), attempt, (messages.AttemptBody(guess.ke1),), facts
        )

    async def _guess(self, job: Job, guess: SimGuess) -> Reply:
        self._clients.maybe_copy(job, guess)
        return await self._until_answered(job, self._ask_attempt(job, guess))

    async def send(self, job: Job, guess: SimGuess, seat: NodeId, held_ms: int = 0) -> None:
        """Send an attempt to one node, once."""
        await self.request(job, self._ask_attempt(job, guess), seat, held_ms)

    async def enrol(self, job: Job) -> None:
        """Register a new key for the account, and activate it."""
        account, name = self._account(job), (self._clients.plan.seed, job.account, job.number)
        proof_seed, start = digest("proof", *name), start_body(*name)
        ask = Ask("register", account, registrations.start, (start,))
        reply = await self._until_answered(job, ask)
        if not reply.ok:
            return
        era = reply.body["era"]
        registration = RegistrationId(
            registration_id(account.record_id, era, start.request, start.proof_key)
        )
        self._clients.proof_seeds[registration] = proof_seed
        made = contents(*name)
        upload = messages.RegistrationBody(
            start.request,
            start.proof_key,
            era,
            messages.Record(made.record),
            messages.ProofBox(made.proof_box),
            messages.WrappedKey(made.wrapped_key),
        )
        facts = {"registration_id": b64u_encode(registration), "era": era}
        wrapped = wrapped_name(made.wrapped_key)
        put = account.change(
            "register", registrations.put, registration, upload, **facts, wrapped=wrapped
        )
        message = activation_message(CLUSTER, registration)
        signature = messages.Signature(ed25519_sign(proof_seed, message))
        if self._clients.plan.copies and era % EPOCH_SPAN == 0:
            signed = msgspec.structs.replace(upload, signature=signature)
            if await self._activate_at_once(job, put, signed):
                return
        if (await self._until_answered(job, put)).ok:
            body = messages.ActivationBody(signature)
            activate = account.change(
                "activate", registrations.activate, registration, body, **facts
            )
            await self._until_answered(job, activate)

    async def _activate_at_once(self, job: Job, put: Ask, body: messages.RegistrationBody) -> bool:
        """Send a registration together with its activation to three nodes.

        Return whether the first node answers that the registration is active.
        """
        registration, confirm = put.arguments[0], msgspec.structs.replace(body, confirm=True)
        ask = put.account.change(
            put.op, put.handler, registration, body, **put.facts, activates=True
        )
        self._clients.ask_confirmers(job, replace(ask, arguments=(registration, confirm)))
        return (await self.request(job, ask, job.nodes[0])).body.get("state") == "active"

    async def guess(self, job: Job) -> None:
        """Send one attempt."""
        await self._guess(job, self._clients.new_attempt(job))

    async def login(self, job: Job, *, forged: bool = False) -> None:
        """Send an attempt and its proof. Another client may end the era between the two."""
        guess = self._clients.new_attempt(job)
        reply = await self._guess(job, guess)
        if reply.ok:
            await self._until_answered(job, self._make_proof(job, guess, reply, forged=forged))

    async def forge(self, job: Job) -> None:
        """Send an attempt, and a proof with a wrong signature."""
        await self.login(job, forged=True)

    def _make_proof(self, job: Job, guess: SimGuess, reply: Reply, *, forged: bool) -> Ask:
        """The proof of an answered attempt."""
        account = self._account(job)
        registration = RegistrationId(b64u_decode(reply.body["registration_id"]))
        era = Era(reply.body["era"])
        message = prove_message(CLUSTER, registration, era + 1 if forged else era, guess.id)
        signature = ed25519_sign(self._clients.proof_seeds[registration], message)
        facts: dict[str, Any] = {
            "registration_id": b64u_encode(registration),
            "era": era,
            "attempt_id": b64u_encode(guess.id),
        }
        command = Prove(account.record_id, registration, era, guess.id, signature)
        # This request bypasses the node's own checks, as a malicious node or a delayed copy could.
        # Only the state machine then judges the proof.
        unchecked = Ask("prove", account, partial(proofs.release, command=command), (), facts)
        if forged:
            facts["forged"] = True
            if guess.id[0] % 2:
                return unchecked
        else:
            self._clients.shares.record_proof(registration, era)
            account.changes.append(unchecked)
        body = messages.ProofBody(guess.ke1, era, messages.Signature(signature))
        return Ask("prove", account, proofs.prove, (guess.id, body), facts)

    async def resend_attempt(self, job: Job) -> None:
        """Send an old attempt again."""
        attempts = self._account(job).attempts
        if attempts:
            await self._guess(job, attempts[digest("late", job.number)[0] % len(attempts)])

    async def borrow_attempt(self, job: Job) -> None:
        """Send the KE1 of another account's attempt. This account counts it as a new guess."""
        account, accounts = self._account(job), self._clients.accounts
        other = accounts[(job.account + 1) % len(accounts)]
        if other.attempts:
            guess = account.guess(other.attempts[-1].ke1)
            if guess not in account.attempts:
                account.attempts.append(guess)
            await self._guess(job, guess)

    async def observe(self, job: Job) -> Reply:
        """Read the record."""
        return await self._until_answered(job, Ask("observe", self._account(job), records.read))

    async def delete(self, job: Job) -> None:
        """Read the record, and then delete it. A job of the kind `erase` makes that final."""
        reply = await self.observe(job)
        if reply.ok:
            era, final = reply.body["era"], job.work == "erase"
            handler = partial(records.delete, final="true") if final else records.delete
            ask = self._account(job).change("delete", handler, era, era=era, final=final)
            await self._until_answered(job, ask)

    async def undo(self, job: Job) -> None:
        """Read the record, and then ask the vault to undo its deletion.

        If the record has no deleted key to bring back, the request names one of the account's
        recent registrations instead.
        """
        reply, account = await self.observe(job), self._account(job)
        names = [each.facts["registration_id"] for each in account.changes if each.op == "register"]
        if reply.ok and names:
            earlier = names[-1 - digest("undo", job.number)[0] % min(3, len(names))]
            era, name = reply.body["era"], reply.facts("observe")["hidden"] or earlier
            body = messages.UndoBody(era, messages.Bytes32(b64u_decode(name)))
            ask = account.change("undo", records.undo, body, era=era, registration_id=name)
            await self._until_answered(job, ask)

    async def resend_change(self, job: Job) -> None:
        """Send one of the earlier changes again."""
        changes = self._account(job).changes[-LATEST_CHANGES:]
        if changes:
            change = changes[digest("again", job.number)[0] % len(changes)]
            await self._until_answered(job, change)

    async def prove_late(self, job: Job) -> None:
        """Use all guesses, and prove the last one too late.

        The proof is sent just after the grace period has ended, so that it races with the lock.
        """
        world = self._clients.world
        for place in range(world.limit):
            guess = self._clients.new_attempt(job, place)
            reply = await self._guess(job, guess)
            if reply.ok and reply.body["guesses_remaining"] == 0:
                proof = self._make_proof(job, guess, reply, forged=False)
                late = MAX_PROOF_LATENESS * digest("brink", job.number)[0] / 255
                self._clients.loop.call_later(
                    world.grace_s * (1 + late), self._queue_request, job, proof
                )
                return

    def _queue_request(self, job: Job, ask: Ask) -> None:
        if not self._stopped:
            self.add(job, lambda client, job: client._until_answered(job, ask))  # noqa: SLF001


_Do = Callable[[SimClient, Job], Coroutine[Any, Any, object]]
_WORKS: Final[dict[Work, _Do]] = {
    "enrol": SimClient.enrol,
    "login": SimClient.login,
    "guess": SimClient.guess,
    "late": SimClient.resend_attempt,
    "alias": SimClient.borrow_attempt,
    "forge": SimClient.forge,
    "observe": SimClient.observe,
    "delete": SimClient.delete,
    "erase": SimClient.delete,
    "undo": SimClient.undo,
    "again": SimClient.resend_change,
    "brink": SimClient.prove_late,
}
