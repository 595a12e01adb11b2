"""Draws a sequence of operator's tasks and users' actions from a seed."""

from __future__ import annotations

import itertools
import random
from collections.abc import Iterator
from dataclasses import dataclass, replace

SEATS = (1, 2, 3, 4, 5)
ACCOUNTS = 6
STARTS = ("0.2.0", "level 4", "0.1.0", "new")
"""The vaults with which a plan can begin: the saved vault of a release, an empty one at level 4, or
an empty one at the highest level. Consecutive seeds use them in turn."""
DECK = (
    "backup", "backup", "restore", "restore", "replace", "workers", "finalize",
    "rotate", "rotate", "rotate", "succeed", "crash", "power-cut",
)  # fmt: skip
"""The kinds of step, which are shuffled for each round. A rotation takes three separate steps."""
ACTIONS = {"login": 5, "guess": 3, "register": 3, "lock": 1, "delete": 1}
"""The actions on an account, with the weights by which they are drawn."""
WITH_A_NODE_AWAY = {"backup", "restore", "replace", "workers", "rotate", "crash"}
WITH_NEW_WORKERS = {"restore", "replace", "workers"}
LAST_SYNC = 12
FEWEST_SYNCS = {
    "backup": {"command": LAST_SYNC},
    "succeed": {"command": LAST_SYNC},
    "restore": {"command": 10, "start": 4},
    "replace": {"command": 1, "start": 4},
    "rotate": {"command": 1},
    **{kind: {"start": 4} for kind in ("workers", "finalize", "crash", "power-cut")},
}
"""For each kind of step, how many fsyncs its commands and its starts of nodes are sure to reach."""
OTHER_OPTIONS = ("older", "moved", "moved", "revives")
"""The options in which the first try of a restore may differ from the final one."""


@dataclass(frozen=True)
class UserAction:
    kind: str
    account: int

    def __str__(self) -> str:
        return f"{self.kind} {self.account}"


@dataclass(frozen=True)
class FirstTry:
    """A restore that the operator regrets, and repeats with one option changed."""

    differs: str
    reach: str
    """How far the first try gets: `prepared`, `served` (the vault has run) or `backed-up`."""

    def __str__(self) -> str:
        return f"{self.reach}, differs in {self.differs}"


@dataclass(frozen=True)
class Step:
    kind: str
    vaults: tuple[int, ...] = (0,)
    """The first vault is 0, and its successor 1."""
    seat: int = 1
    """The seat that is replaced, restarted or killed."""
    away: int | None = None
    """Another seat, which is down during the step."""
    workers: int | None = None
    """The new number of workers for `seat`. A node gets no more workers than there are shards."""
    killed_at: int | None = None
    """If this is n, commands and starting nodes are killed at their nth fsync, and run again."""
    saved: str = ""
    """What is stored just before a loss: `nothing`, `lists`, or the backups of two `survivors`."""
    older: bool = False
    """The restore uses the backup before the newest."""
    revives: bool = False
    """The restore leaves out all lists that came after its backup."""
    first_try: FirstTry | None = None
    before: tuple[UserAction, ...] = ()
    during: tuple[UserAction, ...] = ()

    @property
    def restarted(self) -> set[int]:
        """The seats whose nodes are stopped in the course of the step."""
        if self.kind == "power-cut":
            return set(SEATS)
        stays = self.kind in {"backup", "rotate", "restore", "succeed"}
        return {self.away, None if stays else self.seat} - {None}

    @property
    def founders(self) -> list[int]:
        """The seats that a restore loads before the vault serves."""
        return [seat for seat in SEATS if seat != self.away]

    @property
    def sure_kills(self) -> set[str]:
        """Which of "command" and "start" are sure to reach the fsync at which they are killed."""
        syncs = FEWEST_SYNCS[self.kind].items()
        return {what for what, count in syncs if self.killed_at and self.killed_at <= count}

    def __str__(self) -> str:
        details = {
            "vault": "+".join(map(str, self.vaults)),
            "seat": self.seat,
            "away": self.away,
            "workers": self.workers,
            "killed at sync": self.killed_at,
            "saved": self.saved,
            "older backup": self.older,
            "revives": self.revives,
            "first try": self.first_try,
            "before": ", ".join(map(str, self.before)),
            "during": ", ".join(map(str, self.during)),
        }
        return f"{self.kind:<10}" + "; ".join(f"{k} {v}" for k, v in details.items() if v)


@dataclass(frozen=True)
class Plan:
    start: str
    steps: tuple[Step, ...]

    def __str__(self) -> str:
        lines = (f"{number:>3}. {step}" for number, step in enumerate(self.steps, start=1))
        return "\n".join([f"start: {self.start}", *lines])


def draw(seed: int, length: int) -> Plan:
    """Draw a plan. With the same seed, a shorter plan is the beginning of a longer one."""
    start = STARTS[seed % len(STARTS)]
    steps, rng = _steps(random.Random(seed)), random.Random(f"{seed}/restores")
    return Plan(start, tuple(_with_options(rng, each) for each in itertools.islice(steps, length)))


def _with_options(rng: random.Random, step: Step) -> Step:
    if step.kind != "restore":
        return step
    reach = rng.choice([None, "prepared", "served", "served", "backed-up"])
    first_try = FirstTry(rng.choice(OTHER_OPTIONS), reach) if reach else None
    return replace(step, revives=rng.random() < 0.25, first_try=first_try)


def _steps(rng: random.Random) -> Iterator[Step]:
    succeeded = False
    for drawn in _kinds(rng):
        kind = "replace" if drawn == "succeed" and succeeded else drawn
        vaults = _vaults(rng, kind, succeeded)
        succeeded |= kind == "succeed"
        seat, away = rng.sample(SEATS, 2)
        saved = rng.choice(["nothing", "lists", "lists", "survivors"]) if kind == "restore" else ""
        yield Step(
            kind=kind,
            vaults=vaults,
            seat=seat,
            away=rng.choice([away, None]) if kind in WITH_A_NODE_AWAY else None,
            workers=rng.randint(1, 3) if kind in WITH_NEW_WORKERS else None,
            killed_at=rng.choice([rng.randint(1, 4), rng.randint(1, LAST_SYNC), None]),
            saved=saved,
            older=saved in {"nothing", "lists"} and rng.choice([True, False, False]),
            before=_deeds(rng),
            during=_deeds(rng),
        )


def _kinds(rng: random.Random) -> Iterator[str]:
    while True:
        deck = rng.sample(DECK, len(DECK))
        # A restore also leads to the highest level, and would usually leave nothing to finalize.
        finalize, restore = deck.index("finalize"), deck.index("restore")
        if restore < finalize and rng.random() < 0.7:
            deck[finalize], deck[restore] = "restore", "finalize"
        yield from deck


def _vaults(rng: random.Random, kind: str, succeeded: bool) -> tuple[int, ...]:
    if kind == "succeed":
        return (1,)
    if not succeeded or kind in {"finalize", "rotate"}:
        return (0,)
    if kind in {"backup", "restore"}:
        return rng.choice([(0,), (1,), (0, 1), (0, 1)])
    return (rng.randrange(2),)


def _deeds(rng: random.Random) -> tuple[UserAction, ...]:
    kinds = rng.choices(list(ACTIONS), list(ACTIONS.values()), k=rng.randint(1, 3))
    return tuple(UserAction(kind, rng.randrange(ACCOUNTS)) for kind in kinds)
