"""The plan of a simulated run: faults and client operations with their times, drawn from a seed.

As JSON a plan can be saved, shrunk and played again. What the plan leaves open (delays, lost
frames, the exact moment of a kill) is drawn from its seed. Every seed uses only some kinds of
faults (swarm testing), so that common faults do not hide rare ones.
"""

from __future__ import annotations

import random
from typing import Final, Literal

import msgspec
from msgspec import Struct
from msgspec.structs import replace

from chaos import faults as f
from chaos.faults import KINDS
from chaos.plan import DECK, Draws, Episode, Steps, kinds_of
from chaos.sim.worker import Slowness
from cluster.limits import MAX_STAMP_MS, UNDO_S
from cluster.types import MAX_EPOCH, NodeId

NODES: Final = 5
CLIENTS: Final = 6
"""The number of clients. Each has one operation open at a time."""
FIRST_FREE_SEED: Final = 42
"""Plans of lower seeds must not change, because the bug bank relies on them. So they have one
worker for each node, send no copies of requests, and undo no deletions."""

Work = Literal[
    "enrol",
    "login",
    "guess",
    "everywhere",
    "late",
    "alias",
    "forge",
    "observe",
    "delete",
    "again",
    "brink",
    "erase",
    "undo",
]
"""What a client does.

- enrol: register and activate
- login: an attempt with the right password, then the proof
- guess: an attempt
- everywhere: the same attempt at several nodes at once
- late: an old attempt again
- alias: another account's OPAQUE messages
- forge: a proof with a wrong signature
- observe: read the record
- delete: read the record, then delete it
- again: repeat any earlier change of the account
- brink: all guesses, and a proof of the last one as its grace ends
- erase: read the record, then delete it finally
- undo: read the record, then undo its deletion, or else that of any earlier key
"""
WORKS: Final[list[Work]] = [
    "guess", "login", "everywhere", "late", "alias", "forge", "observe", "delete", "again", "brink"
]  # fmt: skip
"""The usual kinds of work. `enrol` is drawn separately, because each account needs it."""
WEIGHTS: Final = (4, 4, 2, 2, 1, 1, 3, 0.6, 1, 1)
"""How often each kind of work is drawn. Deletions are rare, so that records remain to guess at."""
BEFORE_DELETION: Final[list[list[Work]]] = [
    [], ["enrol"], ["enrol", "guess"], ["enrol", "guess", "guess"], ["enrol", "login"]
]  # fmt: skip
AFTER_DELETION: Final[list[Work]] = [
    "undo", "undo", "undo", "undo", "undo", "enrol", "erase", "delete", "login", "guess", "again"
]  # fmt: skip
"""What may precede and follow a deletion in a plan with undos."""


class Settings(Struct, frozen=True, forbid_unknown_fields=True):
    """The settings of a run; the defaults are those of `chaos sim`."""

    seconds: float = 20.0
    """Virtual seconds of load and faults, before everything is healed."""
    shards: int = 2
    accounts: int = 4
    limit: int = 4
    grace_s: float = 3.0
    kinds: tuple[str, ...] = ()
    """Use only these kinds of faults; if empty, all of them."""
    restores: int = 0
    """How often the vault is lost and restored. If not 0, the seed chooses limit and accounts."""
    workers: int | None = None
    """The most workers that a node may have.

    With None, a node has one worker. From `FIRST_FREE_SEED` on, every third seed then allows one
    worker for each shard.
    """
    slow_devices: bool = True
    """Whether the seed draws the speed of each HSM and disk; else all are fast."""
    undos: bool | None = None
    """Whether additional clients delete keys and undo the deletions.

    The period for an undo then lasts seconds instead of a week. With None, this applies to the
    seeds from `FIRST_FREE_SEED` on.
    """


class Job(Struct, frozen=True, forbid_unknown_fields=True):
    """One task of a client."""

    at_ms: int
    client: int
    account: int
    work: Work
    number: int
    """The job's number is unique in the plan. Its attempts and keys are derived from it."""
    nodes: tuple[NodeId, ...]
    """The nodes for the request; all but the first are for retries."""
    patience_ms: int
    """The client waits this long for each answer."""


class Disaster(Struct, frozen=True, forbid_unknown_fields=True):
    """The loss and restore of the vault. Later faults and jobs go to the restored vault."""

    at_ms: int
    survivors: tuple[NodeId, ...]
    """The seats whose nodes get a last backup at the disaster, if they are running."""
    epoch: int
    late: tuple[NodeId, ...]
    """The seats whose nodes stay down after the restore, until a `Start` in the plan."""


class Plan(Struct, frozen=True, forbid_unknown_fields=True):
    """The plan of one run."""

    seed: int
    settings: Settings
    faults: f.Schedule
    jobs: tuple[Job, ...]
    delay_ms: tuple[float, float]
    curious: bool
    """Whether the run has a `LyingPeer`, which asks every node for shares all the time."""
    disasters: tuple[Disaster, ...] = ()
    finalize_ms: int | None = None
    """An unused field, which plans saved by release 0.9.0 or earlier contain."""
    workers: int = 1
    """At each start, a node gets from 1 to this many workers."""
    slowness: tuple[Slowness, ...] = ()
    """How slow the disk and HSM of each seat are. They stay so after the faults have ended."""
    copies: bool = False
    """Whether clients send copies of their requests.

    Some attempts then also go to a second node, and may be delayed on the way. A first
    registration goes to three nodes, together with its activation.
    """
    calls: tuple[Job, ...] = ()
    """Jobs that retry as a real client does, and must succeed within its time limit (I14)."""
    least_per_second: float | None = None
    """If the calls overload the vault, at least this many must still succeed each second."""
    undo_s: int = UNDO_S
    """The seconds for which a deletion can be undone. After them, the hidden key is purged."""


def to_json(plan: Plan) -> bytes:
    """A plan as one JSON document."""
    return msgspec.json.format(msgspec.json.encode(plan), indent=1) + b"\n"


def from_json(data: bytes) -> Plan:
    """Read what `to_json` wrote.

    Raises:
        msgspec.DecodeError: not a plan of this version.
    """
    return msgspec.json.decode(data, type=Plan)


def draw(seed: int, settings: Settings) -> Plan:
    """The plan of a seed."""
    rng = random.Random(seed)  # noqa: S311 - a seed reproduces, it does not protect
    low, high = rng.choice([(0.2, 1.0), (1, 10), (5, 40), (20, 120), (1, 200)])
    has_workers = seed >= FIRST_FREE_SEED and seed % 3 == 0
    plan = Plan(
        seed=seed,
        settings=settings,
        faults=_draw_faults(rng, settings),
        jobs=_draw_jobs(rng, settings),
        delay_ms=(low, high),
        curious=rng.random() < 0.5,
        workers=settings.workers or (settings.shards if has_workers else 1),
        slowness=_draw_slowness(seed) if settings.slow_devices else (),
        copies=seed >= FIRST_FREE_SEED,
    )
    if settings.restores:
        plan = _with_disasters(rng, plan)
    if seed >= FIRST_FREE_SEED if settings.undos is None else settings.undos:
        plan = _with_undos(plan)
    return plan


def _with_undos(plan: Plan) -> Plan:
    """Return the plan with added deletions, and with jobs around them, such as undos.

    They have their own random generator, so the rest of the seed's plan stays the same.
    """
    rng = random.Random(f"{plan.seed}/undos")  # noqa: S311
    undo_s, pause = rng.choice([1, 2, 4, 8]), rng.choice([250, 600, 1_500])
    nodes = [NodeId(node) for node in range(1, NODES + 1)]
    jobs, at, end = list(plan.jobs), 0, plan.faults[-1].at_ms
    while (at := at + 1 + int(rng.expovariate(1 / pause))) < end:
        client, account = CLIENTS + rng.randrange(CLIENTS), rng.randrange(plan.settings.accounts)
        before: list[Work] = rng.choice(BEFORE_DELETION)
        deletion: Work = "erase" if rng.random() < 0.1 else "delete"
        # The longest wait makes the next job race with the purge.
        waits = (rng.choice([0, 0, 500, undo_s * 1_000]) for _ in range(rng.randrange(4)))
        later = [(at + wait, rng.choice(AFTER_DELETION)) for wait in waits]
        for at_ms, work in [*((at, each) for each in before), (at, deletion), *later]:
            if at_ms < end:
                asked = tuple(rng.sample(nodes, NODES))
                jobs.append(
                    Job(at_ms, client, account, work, len(jobs), asked, rng.choice([1_000, 4_000]))
                )
    for disaster in plan.disasters:  # These deletions are often in the lists, but in no backup.
        for account in range(0, plan.settings.accounts, 2):
            at_ms, asked = max(0, disaster.at_ms - rng.randrange(2_000)), _draw_nodes(rng, nodes)
            client = 2 * CLIENTS + account
            jobs.append(Job(at_ms, client, account, "delete", len(jobs), asked, 1_000))
    return replace(plan, jobs=tuple(sorted(jobs, key=lambda job: job.at_ms)), undo_s=undo_s)


def _draw_slowness(seed: int) -> tuple[Slowness, ...]:
    """Draw the speed of each seat's disk and HSM, without changing the rest of the plan."""
    rng = random.Random(f"{seed}/devices")  # noqa: S311
    stamp_ms = rng.choice([0.005, 0.05, 0.3, 1]) * MAX_STAMP_MS
    disk_ms = rng.choice([1, 1, 20, 100])
    least = rng.choice([0, 0.9])
    return tuple(
        Slowness(stamp_ms * rng.uniform(least, 1), disk_ms * rng.uniform(least, 1))
        for _ in range(NODES)
    )


def _with_disasters(rng: random.Random, plan: Plan) -> Plan:
    """Add disasters to a plan, and draw new faults and jobs for the periods between them."""
    # With these limits, a restore leaves one, two or three guesses. A run with twelve accounts
    # leaves some of them untouched after the restore.
    settings = replace(plan.settings, limit=rng.choice([4, 6, 10]), accounts=rng.choice([4, 12]))
    nodes = [NodeId(node) for node in range(1, NODES + 1)]
    epochs = sorted(rng.sample(range(1, MAX_EPOCH + 1), settings.restores))
    faults: list[f.Planned] = []
    jobs: list[Job] = []
    disasters: list[Disaster] = []
    start = 0
    for epoch in (*epochs, None):
        life = replace(settings, seconds=settings.seconds * rng.uniform(0.2, 1))
        *planned, heal = _draw_faults(rng, life)
        work = _draw_jobs(rng, life)
        if disasters:
            work = work[settings.accounts :]  # nobody needs to enrol again
            planned += [
                f.Planned(rng.randrange(heal.at_ms), f.Start(n)) for n in disasters[-1].late
            ]
        faults += [f.Planned(start + each.at_ms, each.fault) for each in planned]
        for job in work:
            if job.at_ms < heal.at_ms:
                jobs.append(replace(job, at_ms=start + job.at_ms, number=len(jobs)))
        start += heal.at_ms
        if epoch is not None:
            survivors, late = (tuple(rng.sample(nodes, rng.choice([0, 0, 1, 2]))) for _ in range(2))
            disasters.append(Disaster(start, survivors, epoch, late))
    schedule = (*sorted(faults, key=lambda each: each.at_ms), f.Planned(start, f.Heal()))
    return replace(
        plan, settings=settings, faults=schedule, jobs=tuple(jobs), disasters=tuple(disasters)
    )


def _draw_jobs(rng: random.Random, settings: Settings) -> tuple[Job, ...]:
    jobs: list[Job] = []
    nodes = [NodeId(node) for node in range(1, NODES + 1)]
    pause = rng.choice([30, 80, 200])
    works: list[Work] = rng.choices(
        WORKS,
        weights=[(rng.random() + 0.1) * usual for usual in WEIGHTS],
        k=24,
    )
    at, number = 0, 0
    for account in range(settings.accounts):
        jobs.append(
            Job(at, account % CLIENTS, account, "enrol", number, _draw_nodes(rng, nodes), 4_000)
        )
        number += 1
    while at < settings.seconds * 1_000:
        at += 1 + int(rng.expovariate(1 / pause))
        work: Work = "enrol" if rng.random() < 0.1 else rng.choice(works)
        client, account = rng.randrange(CLIENTS), rng.randrange(settings.accounts)
        patience = rng.choice([300, 1_000, 4_000, 10_000])
        jobs.append(Job(at, client, account, work, number, _draw_nodes(rng, nodes), patience))
        number += 1
    return tuple(jobs)


def _draw_nodes(rng: random.Random, nodes: list[NodeId]) -> tuple[NodeId, ...]:
    return tuple(rng.sample(nodes, rng.choice([1, 2, 3, 5])))


def _torn_write(_: Draws, victims: list[NodeId], __: list[NodeId], hold: int) -> Steps:
    return [(0, f.TornWrite(victims[0])), (hold, f.Start(victims[0]))]


def _one_link(draws: Draws, _: list[NodeId], nodes: list[NodeId], __: int) -> Steps:
    return [(0, f.Cut(*draws.sample(nodes, 2)))]


def _ring(_: Draws, __: list[NodeId], nodes: list[NodeId], hold: int) -> Steps:
    """A partition in which every node reaches two others."""
    sides = tuple(zip(nodes, (*nodes[1:], nodes[0]), strict=True))
    return [(0, f.Partition(sides)), (hold, f.Partition((tuple(nodes),)))]


def _bad_wire(draws: Draws, _: list[NodeId], __: list[NodeId], hold: int) -> Steps:
    chances = (draws.choice([0.0, 0.02, 0.1, 0.3]) for _ in range(3))
    return [(0, f.BadWire(*chances)), (hold, f.BadWire(0.0, 0.0, 0.0))]


def _lost_node(_: Draws, victims: list[NodeId], __: list[NodeId], hold: int) -> Steps:
    return [(hold, f.Replace(victims[0]))]


def _slow_hsm(draws: Draws, victims: list[NodeId], _: list[NodeId], hold: int) -> Steps:
    ms = draws.choice([1, 100, 700, 3_000])
    return [(0, f.HsmSlow(victims[0], ms)), (hold, f.HsmSlow(victims[0], 4))]


def _slow_link(draws: Draws, victims: list[NodeId], _: list[NodeId], hold: int) -> Steps:
    ms = draws.choice([100, 400, 3_000])
    return [(0, f.LinkSlow(victims[0], ms)), (hold, f.LinkSlow(victims[0], 0))]


_SIMULATED: Final = kinds_of(*KINDS) - kinds_of(*f.NOT_SIMULATED)
_LEFT_OUT: Final = {"old-image", "replace"}
"""The episodes that the simulator does not draw.

`old-image` needs a fault that puts the original disk back. `replace` is left out in favour of the
shorter episode `lost`.
"""
_DECK: Final = (
    *(each for each in DECK if each.kinds <= _SIMULATED and each.name not in _LEFT_OUT),
    Episode("torn-write", 1, _torn_write, kinds_of(f.TornWrite, f.Start)),
    Episode("lost", 1, _lost_node, kinds_of(f.Replace)),
    Episode("one-link", 0, _one_link, kinds_of(f.Cut)),
    Episode("ring", 0, _ring, kinds_of(f.Partition)),
    Episode("bad-wire", 0, _bad_wire, kinds_of(f.BadWire)),
    Episode("slow-hsm", 1, _slow_hsm, kinds_of(f.HsmSlow)),
)
_ON_REQUEST: Final = (Episode("slow-link", 1, _slow_link, kinds_of(f.LinkSlow)),)
"""These episodes are drawn only on request. Adding them to `_DECK` would change every plan."""
_LOSES_DISKS: Final = kinds_of(f.DiskRestored, f.ByteFlipped, f.Replace)
MAX_LOST: Final = 2
"""At most this many nodes lose their disk in one run, because the vault cannot survive more."""


def _draw_faults(draws: Draws, settings: Settings) -> f.Schedule:
    """Draw a schedule of faults, which may hit any number of nodes at once and ends with `Heal`."""
    nodes = [NodeId(node) for node in range(1, NODES + 1)]
    wanted = set(settings.kinds)
    deck = [each for each in _DECK + _ON_REQUEST if each.kinds & wanted] if wanted else _DECK
    chosen = draws.sample(deck, draws.randint(1, len(deck))) if deck else []
    pause = draws.choice([300, 800, 2_000])
    at, end = 500, int(settings.seconds * 1_000)
    planned: list[f.Planned] = []
    lost: set[NodeId] = set()
    while chosen and at < end:
        episode = draws.choice(chosen)
        hold = int(draws.choice([50, 400, 1_500, 5_000]) * (0.2 + draws.random()))
        count = max(episode.victims, draws.choice([1, 1, 1, 2, 3, 5]))
        if episode.kinds & _LOSES_DISKS:
            count = min(count, MAX_LOST - len(lost))
            victims = draws.sample([node for node in nodes if node not in lost], count)
            lost.update(victims)
        else:
            victims = draws.sample(nodes, min(count, NODES - episode.wire))
        if victims:
            for after, fault in episode.make(draws, victims, nodes, hold):
                own_pace = isinstance(fault, f.Start | f.Resume | f.HsmBack)
                later = int(after * (0.5 + draws.random())) if own_pace else after
                planned.append(f.Planned(at + later, fault))
        at += 1 + int(draws.expovariate(1 / pause))
    kept = [each for each in planned if each.at_ms < end]
    return (*sorted(kept, key=lambda each: each.at_ms), f.Planned(end, f.Heal()))
