"""Runs the simulator: plays a plan, ends all faults, reads every record and judges the result.

A run ends at the first broken rule. If there is none, `chaos.checkers` judge the clients' history
and the shares that were given. A plan with disasters has several lives, each in a world of its own.
"""

from __future__ import annotations

import math
import time
from concurrent.futures import FIRST_COMPLETED, Future, ProcessPoolExecutor, wait
from contextlib import contextmanager
from dataclasses import dataclass
from functools import partial
from typing import TYPE_CHECKING, Final

from msgspec import Struct, field
from msgspec.structs import replace

from chaos.checkers import FinalState, NodeState, judge, progress
from chaos.local.python_process import spawn_context
from chaos.sim.api import SimApi
from chaos.sim.backups import BackupService, BackupStorage, agreed_eras
from chaos.sim.clients import Clients
from chaos.sim.inject import Injector
from chaos.sim.invariants import Invariants
from chaos.sim.lying_peer import LyingPeer
from chaos.sim.newcomers import maybe_arrive
from chaos.sim.plan import NODES, Disaster, Plan, Settings, draw
from chaos.sim.reference import Reference
from chaos.sim.restore import Remains, load_founders
from chaos.sim.shares import ShareLog
from chaos.sim.trace import Trace
from chaos.sim.trails import check_trails
from chaos.sim.units import MS, SECOND
from chaos.sim.users import Users
from chaos.sim.world import World
from chaos.witness import gathered
from cluster.limits import UNDO_S
from cluster.raft.boot import BootRefused
from cluster.snapshots import compaction
from cluster.types import NodeId

if TYPE_CHECKING:
    from collections.abc import Callable, Iterator, Mapping

    from chaos.history import OperationHistory


class SimTotals(Struct):
    """Statistics that are summed over one or more runs."""

    seeds: int = 0
    cluster_seconds: float = 0.0
    """Virtual time of all runs."""
    cpu_seconds: float = 0.0
    faults: dict[str, int] = field(default_factory=dict)
    """Number of faults by kind."""
    operations: dict[str, int] = field(default_factory=dict)
    """Number of answers by operation, phase and code."""
    attempts: int = 0
    """Charged attempts."""
    evaluations: int = 0
    """Attempts for which three seats gave shares."""
    restarts: int = 0
    refusals: int = 0
    """The number of disks that were refused, by the node itself or because of its peers."""
    replacements: int = 0
    elections: int = 0
    snapshots: int = 0
    """Installed snapshots."""
    entries: int = 0
    """Committed entries."""
    frames: int = 0
    backups: int = 0
    restores: int = 0
    restored_keys: int = 0
    deleted_keys: dict[str, int] = field(default_factory=dict)
    """The number of keys that were deleted, brought back or purged, by the kind of event."""
    moves: int = 0
    """The number of starts at which a node changed its number of workers."""

    @property
    def speed(self) -> float:
        """The virtual seconds that were simulated in each second of CPU time."""
        return self.cluster_seconds / self.cpu_seconds if self.cpu_seconds else 0.0

    def add(self, other: SimTotals) -> None:
        """Add another run."""
        _sum(self.faults, other.faults)
        _sum(self.operations, other.operations)
        _sum(self.deleted_keys, other.deleted_keys)
        self.seeds += other.seeds
        self.cluster_seconds += other.cluster_seconds
        self.cpu_seconds += other.cpu_seconds
        self.attempts += other.attempts
        self.evaluations += other.evaluations
        self.restarts += other.restarts
        self.refusals += other.refusals
        self.replacements += other.replacements
        self.elections += other.elections
        self.snapshots += other.snapshots
        self.entries += other.entries
        self.frames += other.frames
        self.backups += other.backups
        self.restores += other.restores
        self.restored_keys += other.restored_keys
        self.moves += other.moves


def _sum(into: dict[str, int], more: Mapping[str, int]) -> None:
    for name, count in more.items():
        into[name] = into.get(name, 0) + count


HEALING_S: Final = 120
"""Virtual seconds within which a healed vault must have leaders and finish all requests."""
READS_S: Final = 30
LEDGER_CHECK_NS: Final = 500 * MS
LOG_CUT_ENTRIES: Final = 40
LOG_KEEP_ENTRIES: Final = 10
"""The logs are kept short, so that a node that was unavailable for seconds needs a snapshot."""


@dataclass(frozen=True, slots=True)
class Verdict:
    """The result of a run."""

    plan: Plan
    broken: list[str]
    """A message for each broken rule. Each message begins with the name of its check."""
    at_ms: int
    """The time from the start of the load until the first rule was broken."""
    trace_hash: str
    """Hex SHA-256 over every event."""
    trace: list[str]
    """The last events of the run, as lines of text."""
    totals: SimTotals
    history: OperationHistory
    """The requests of the clients, and their answers."""
    calls: tuple[progress.Call, ...] = ()

    @property
    def rule(self) -> str:
        """The name of the check that failed first, or empty."""
        return self.broken[0].split(":", 1)[0] if self.broken else ""


def run_seed(seed: int, settings: Settings | None = None) -> Verdict:
    """Draw the plan of a seed and play it; the same seed gives the same trace hash."""
    return run_plan(draw(seed, settings or Settings()))


def run_plan(plan: Plan) -> Verdict:
    """Play a plan. The verdict's trace and history begin at the last restore, if there is one."""
    with _short_logs():
        life = _Life(plan)
        verdict = life.run()
        while life.remains is not None and not verdict.broken:
            life = _Life(plan, life.number + 1, life.remains)
            life.trace.say(0, f"restored after trace {verdict.trace_hash}")
            before, verdict = verdict.totals, life.run()
            verdict.totals.add(replace(before, seeds=0))
        return verdict


@contextmanager
def _short_logs() -> Iterator[None]:
    """Lower the product's limits for log compaction during a run."""
    names = {"LOG_CUT_ENTRIES": LOG_CUT_ENTRIES, "LOG_KEEP_ENTRIES": LOG_KEEP_ENTRIES}
    before = {name: getattr(compaction, name) for name in names}
    for name, value in names.items():
        setattr(compaction, name, value)
    try:
        yield
    finally:
        for name, value in before.items():
            setattr(compaction, name, value)


class _Life:
    """One life of the vault: from its founding or a restore, until a disaster or the end."""

    def __init__(self, plan: Plan, number: int = 0, inherited: Remains | None = None) -> None:
        self._plan, self.number, self._inherited = plan, number, inherited
        self._began_ms = plan.disasters[number - 1].at_ms if number else 0
        self._disaster = plan.disasters[number] if number < len(plan.disasters) else None
        self.remains: Remains | None = None
        """What the restored vault begins with. It is None until the disaster has happened."""
        self._settings = settings = plan.settings
        self.broken: list[str] = []
        self._world = world = World(
            plan.seed + (number << 64),
            shards=settings.shards,
            limit=settings.limit,
            grace_s=settings.grace_s,
            undo_s=plan.undo_s,
            delay_ms=plan.delay_ms,
            members=None if inherited is None else inherited.members,
            most_workers=min(plan.workers, settings.shards),
            orphan_frames=bool(plan.seed % 2),
            slowness=plan.slowness,
        )
        self.trace = Trace(world)
        self._rules = rules = world.members.rules
        self._reference = Reference(world, rules, self._report_violation)
        self._invariants = Invariants(world, self._reference, self.trace, self._report_violation)
        self._shares = ShareLog(self._reference, settings.limit, self._report_violation)
        self._api = SimApi(
            world, self._invariants, self._reference, self._shares, self._report_violation
        )
        self._injector = Injector(world, self._invariants, self.trace, self._report_violation)
        self._clients = Clients(world, plan, self._api, self._shares, self._injector, self.trace)
        self._users = Users(self._clients)
        self._start = world.now
        self._at_ms = self._backups = 0
        if inherited is not None:
            self._restore(inherited)

    def _restore(self, remains: Remains) -> None:
        world = self._world
        self._clients.accounts, self._clients.proof_seeds = remains.accounts, remains.proof_seeds
        errors = load_founders(world, remains.source)
        records = self._reference.begin_with(world.nodes[world.node_ids[0]].store)
        self._reference.keys.events["hidden by a restore"] += remains.hidden_by_lists(records)
        for error in errors or remains.key_errors(records):
            self._report_violation(error)
        self._shares.restored = {
            (key.id, key.list_era): remains.guesses
            for key in self._reference.keys.by_record.values()
        }

    def _report_violation(self, what: str) -> None:
        if not self.broken:
            self._at_ms = self._began_ms + (self._world.now - self._start) // MS
        if len(self.broken) < 10:
            self.broken.append(what)
            self.trace.say(0, f"BROKEN {what}")

    def run(self) -> Verdict:
        """Play the plan, heal the vault, read all accounts, and judge."""
        began = time.process_time()
        self._play()
        world = self._world
        reference, clients = self._reference, self._clients
        totals = SimTotals(
            seeds=1,
            cluster_seconds=world.now / SECOND,
            cpu_seconds=time.process_time() - began,
            faults=dict(sorted(self._injector.done.items())),
            operations=dict(sorted(clients.outcomes.items())),
            attempts=len(reference.charged) - reference.inherited,
            evaluations=self._shares.evaluations,
            restarts=self._injector.restarts,
            refusals=self._injector.refusals,
            replacements=self._injector.replacements,
            elections=self._invariants.elections,
            snapshots=self._invariants.snapshots,
            entries=sum(index - self._rules.first_era for index in reference.last),
            moves=world.moves,
            frames=world.frames,
            backups=self._backups,
            restores=int(self._inherited is not None),
            restored_keys=len(self._shares.restored),
            deleted_keys=dict(sorted((+reference.keys.events).items())),
        )
        clients.close()
        self._api.close()
        return Verdict(
            plan=self._plan,
            broken=self.broken,
            at_ms=self._at_ms,
            trace_hash=self.trace.digest(),
            trace=self.trace.lines(),
            totals=totals,
            history=clients.history,
            calls=tuple(self._users.calls),
        )

    def _play(self) -> None:
        world = self._world
        self._start_nodes()
        self._replay_old_lives()
        if self._plan.curious:
            LyingPeer(world, self._api, self._clients.accounts)
        self._start = world.now
        last_ms = self._schedule()
        if self._plan.undo_s < UNDO_S:
            self._check_ledgers()
        if self._disaster is not None:
            self._play_until(self._disaster)
            return
        self._advance_to(last_ms)
        self._clients.stop()
        self._injector.heal()
        # An operation that a slow HSM has begun takes its full time, even after the fault ends.
        nodes = self._world.nodes.values()
        healed_at = max(worker.hsm.done_at for node in nodes for worker in node.workers)
        self._advance(
            partial(self._has_recovered, healed_at),
            HEALING_S,
            "the vault does not recover after the faults",
        )
        self._await_purges()
        self._read_and_judge()
        self._users.count_guesses()
        for finding in progress.check(self._users.calls, self._plan.least_per_second):
            self._report_violation(f"{finding.check}: {finding}")

    def _check_ledgers(self) -> None:
        self._reference.keys.check_ledgers(self._reference.last)
        self._world.at(LEDGER_CHECK_NS, self._check_ledgers)

    def _await_purges(self) -> None:
        """Wait for the purge of every key that is due, or would be during the final reads."""
        is_due, world = partial(self._reference.keys.any_due_within, READS_S), self._world
        if is_due():
            self._advance(lambda: not is_due() and world.settled(), HEALING_S, "")
        if is_due() and not self.broken:
            self._report_violation(
                f"purge-missing: a key is still hidden {HEALING_S} s after the vault has recovered"
            )

    def _start_nodes(self) -> None:
        world = self._world
        late = self._plan.disasters[self.number - 1].late if self.number else ()
        try:
            for node in world.nodes.values():
                if int(world.members.seats[node.id]) not in late:
                    node.start()
        except BootRefused as refusal:
            self._report_violation(f"good-disk-refused: at the first start: {refusal}")
        self._advance(world.led, 30, "a cluster without faults does not elect leaders")

    def _schedule(self) -> int:
        """Schedule the jobs and faults up to the next disaster. Return the time of the last one."""
        end = math.inf if self._disaster is None else self._disaster.at_ms
        calls = [(job.at_ms, partial(self._clients.begin, job)) for job in self._plan.jobs]
        calls += [(job.at_ms, partial(maybe_arrive, self._clients, job)) for job in self._plan.jobs]
        calls += [(job.at_ms, partial(self._users.begin, job)) for job in self._plan.calls]
        for place, planned in enumerate(self._plan.faults):
            calls.append((planned.at_ms, partial(self._injector.apply, planned.fault, place)))
        last = self._began_ms
        for at_ms, call in calls:
            if self._began_ms <= at_ms < end:
                self._world.at((at_ms - self._began_ms) * MS, call)
                last = max(last, at_ms)
        return last

    def _advance_to(self, at_ms: int) -> None:
        length = (at_ms - self._began_ms) * MS
        self._advance(lambda: self._world.now >= self._start + length, length / SECOND + 1, "")

    def _play_until(self, disaster: Disaster) -> None:
        """Play the faults and requests, and make backups, until the vault is lost."""
        world, clients, inherited = self._world, self._clients, self._inherited
        storage = BackupStorage(world.shards) if inherited is None else inherited.storage
        records = [account.record_id for account in clients.accounts]
        liar = 1 + self._plan.seed % NODES if self._plan.curious else 0
        service = BackupService(
            world, self._reference, storage, records, liar, self._report_violation
        )
        self._advance_to(disaster.at_ms)
        if self.broken:
            return
        self.trace.say(0, f"{disaster}")
        self._judge(FinalState())
        self.remains = Remains(
            members=world.members.restored(disaster.epoch, math.ceil(world.median_time_s())),
            storage=storage,
            source=service.last_source(map(self._injector.member, disaster.survivors)),
            witnessed=agreed_eras(storage.seen),
            witnessed_hidden=agreed_eras(storage.seen_hidden),
            accounts=clients.accounts,
            proof_seeds=clients.proof_seeds,
            resets=([] if inherited is None else inherited.resets) + self._reference.resets,
        )
        self._backups = service.backups

    def _replay_old_lives(self) -> None:
        if self._inherited is not None:
            for error in self._inherited.replay_errors(self._world, self._rules):
                self._report_violation(error)

    def _advance(self, condition: Callable[[], bool], seconds: float, what: str) -> None:
        """Advance the time until the condition holds or a rule is broken."""
        world = self._world
        end = world.now + int(seconds * SECOND)
        steps = 0
        while not self.broken:
            steps += 1
            if steps % 16 == 0 and condition():
                return
            if not world.events or world.events[0][0] > end:
                if what and not condition():
                    self._report_violation(
                        f"liveness: {what} within {seconds:g} s: {self._describe_nodes()}"
                    )
                return
            world.step()

    def _has_recovered(self, healed_at: int) -> bool:
        world = self._world
        return (
            world.now >= healed_at
            and self._clients.running == 0
            and not self._injector.is_replacing()
            and world.led()
            and world.settled()
        )

    def _describe_nodes(self) -> str:
        """The state of every node, for an error message."""
        words = [f"{self._clients.running} clients wait"]
        for node in self._world.nodes.values():
            if node.host is None:
                words.append(f"node {node.id} down ({node.stopped or 'not started'})")
                continue
            words += [
                f"node {node.id}, shard {group.shard}: {group.role} of {group.leader} in term"
                f" {group.term}, {group.applied}/{group.commit}/{group.last_index}"
                f" {status.waiting_for}"
                for status in (each.running.status() for each in node.workers)
                for group in status.groups
            ]
        return "; ".join(words)

    def _read_and_judge(self) -> None:
        """Read every account at every member; then let the checkers judge."""
        if self.broken:
            return
        world, clients = self._world, self._clients
        members = [node.id for node in world.nodes.values() if node.up]
        number = 0
        for node in members:
            seat = NodeId(int(world.config(node).seats[node]))
            for account in range(len(clients.accounts)):
                clients.read(seat, account, number)
                number += 1
        self._advance(lambda: clients.running == 0, READS_S, "final reads are not answered")
        reads = clients.reads()
        for read in reads:
            if read.phase != "ok":
                self._report_violation(f"liveness: a final read is not answered: {read}")
        if self.broken:
            return
        states = [
            NodeState(node, group.shard, group.applied, hex(records.hash))
            for node in members
            for worker in world.nodes[node].workers
            for group, records in zip(
                worker.running._core.groups.values(),  # noqa: SLF001
                worker.running._core.overlay.shards.values(),  # noqa: SLF001
                strict=True,
            )
        ]
        self._judge(FinalState(reads, tuple(states), frozenset(members)))
        if self._inherited is None:  # a restored vault lacks the earlier events of its accounts
            self._judge_trails()

    def _judge_trails(self) -> None:
        self._world.run(0.5)  # wait until everything that was applied is durable
        everybody = self._clients.accounts + self._clients.newcomers
        records = {who.name: who.record_id for who in everybody}
        for finding in check_trails(self._world, self._clients.history.events, records):
            self._report_violation(f"{finding.check}: {finding}")

    def _judge(self, final: FinalState) -> None:
        clients, inherited, restored = self._clients, self._inherited, {}
        if inherited is not None:
            everybody = clients.accounts + clients.newcomers
            restored = {who.name: inherited.expected(who.record_id) for who in everybody}
            self._replay_old_lives()
            for error in inherited.ledger_errors(self._world):
                self._report_violation(error)
        for node, peer, reason in self._world.cuts:
            self._report_violation(
                f"honest-peer-cut: node {node} cut its links with node {peer}: {reason}"
            )
        given = gathered(self._shares.given)
        events, limit = clients.history.events, self._settings.limit
        for finding in judge(events, given, final, limit, restored, finalized=True):
            self._report_violation(f"{finding.check}: {finding}")


def run_many(
    seeds: Iterator[int],
    settings: Settings,
    *,
    jobs: int = 1,
    cpu_seconds: float | None = None,
    on_verdict: Callable[[Verdict, SimTotals], object] = lambda *_: None,
) -> tuple[SimTotals, list[Verdict]]:
    """Play the seeds until the first failure, or until the runs have used `cpu_seconds`.

    `on_verdict` is called after each run, with the sums so far.
    """
    totals = SimTotals()
    failures: list[Verdict] = []
    for verdict in (
        _run_serially(seeds, settings) if jobs == 1 else _run_in_parallel(seeds, settings, jobs)
    ):
        totals.add(verdict.totals)
        on_verdict(verdict, totals)
        if verdict.broken:
            failures.append(verdict)
        if failures or (cpu_seconds is not None and totals.cpu_seconds >= cpu_seconds):
            break
    return totals, failures


def _run_serially(seeds: Iterator[int], settings: Settings) -> Iterator[Verdict]:
    for seed in seeds:
        yield run_seed(seed, settings)


def _run_in_parallel(seeds: Iterator[int], settings: Settings, jobs: int) -> Iterator[Verdict]:
    """Yield each verdict when its run ends; at most `jobs` seeds run at a time."""
    with spawn_context() as context, ProcessPoolExecutor(jobs, mp_context=context) as pool:
        open_runs: set[Future[Verdict]] = set()
        try:
            while True:
                while len(open_runs) < jobs and (seed := next(seeds, None)) is not None:
                    open_runs.add(pool.submit(run_seed, seed, settings))
                if not open_runs:
                    return
                done, open_runs = wait(open_runs, return_when=FIRST_COMPLETED)
                for future in done:
                    yield future.result()
        finally:
            pool.shutdown(wait=True, cancel_futures=True)


def random_start() -> int:
    """A first seed that differs each time."""
    return time.time_ns() % 1_000_000_000
