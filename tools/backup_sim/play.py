"""Plays the nights of a seed and checks every file; finds the events that a loss needs."""

from __future__ import annotations

import tempfile
from dataclasses import dataclass, replace
from pathlib import Path
from typing import TYPE_CHECKING, Final, Literal, TypeAlias

from tools.backup_sim.check import check
from tools.backup_sim.events import KEEP_DAYS, Draws, play_day
from tools.backup_sim.home import LostError
from tools.backup_sim.household import Household
from tools.backup_sim.repeatable import repeatable
from tools.backup_sim.storages import household as storages
from tools.backup_sim.storages.check import check as check_storages
from tools.backup_sim.storages.events import play_night, set_up
from tools.backup_sim.vaults import events as vault_events
from tools.backup_sim.vaults import household as vaults

if TYPE_CHECKING:
    from collections import Counter

Kind: TypeAlias = Literal["one-storage", "several-storages", "vault-troubles"]

HOUSEHOLDS: Final = {
    "one-storage": Household,
    "several-storages": storages.Household,
    "vault-troubles": vaults.Household,
}
DEVICES: Final = {
    "phone": ("messages", "photos"),
    "old-phone": ("messages", "photos"),
    "laptop": ("documents", "stick"),
}
"""The sources of each device."""
CHECK_NIGHTS: Final = 10
"""Nights between two checks: later backups may hide a loss."""


@dataclass(frozen=True, slots=True)
class Plan:
    """What to play.

    Attributes:
        seed: draws everything.
        nights: how many.
        without: nights whose mishap is left out.
        kind: of the household.

    """

    seed: int
    nights: int
    without: frozenset[int] = frozenset()
    kind: Kind = "one-storage"


@dataclass(frozen=True, slots=True)
class Result:
    """What came of a plan.

    Attributes:
        plan: what was played.
        lost: the night and the file that did not come back; empty if every file did.
        log: the events.
        backups_removed: backups of earlier nights that a nightly backup removed.
        chunks_removed: the same of chunks.
        commands: how often each command of the owner was completed.

    """

    plan: Plan
    lost: str
    log: tuple[str, ...]
    backups_removed: int
    chunks_removed: int
    commands: Counter[str]


def play(plan: Plan) -> Result:
    """Play the nights, and check the backups on the way and at the end."""
    lost = ""
    with tempfile.TemporaryDirectory(prefix="backup-sim-", dir=_folder_in_memory()) as root:
        home = HOUSEHOLDS[plan.kind](Path(root), plan.seed, plan.without)
        with home.clock.virtual(), repeatable(plan.seed):
            try:
                if isinstance(home, Household):
                    _with_one_storage(home, plan.nights)
                elif isinstance(home, storages.Household):
                    _with_several_storages(home, plan.nights)
                elif isinstance(home, vaults.Household):
                    _with_vault_troubles(home, plan.nights)
            except LostError as error:
                lost = f"night {home.night}: {error}"
    drive = home.drive
    return Result(
        plan, lost, tuple(home.log), drive.backups_removed, drive.chunks_removed, home.commands
    )


def _with_one_storage(home: Household, nights: int) -> None:
    _set_up(home)
    while home.night < nights:
        home.next_night(play_day)
        if home.night % CHECK_NIGHTS == 0 or home.night == nights:
            check(home)
    home.quiet_night()
    check(home)


def _with_several_storages(home: storages.Household, nights: int) -> None:
    set_up(home)
    while home.night < nights:
        play_night(home)
        if home.night % CHECK_NIGHTS == 0 or home.night == nights:
            check_storages(home)


def _with_vault_troubles(home: vaults.Household, nights: int) -> None:
    vault_events.set_up(home)
    while home.night < nights:
        vault_events.play_night(home)


def _set_up(home: Household) -> None:
    draws = Draws(home.seed)
    for name, sources in DEVICES.items():
        device = home.add(name, list(sources), draws.choice(KEEP_DAYS))
        home.say(f"{device}: keeps backups for {device.keep_days} days")
        for source in sources:
            for number in range(3):
                home.write(device, f"{source}/a/{number}.jpg")
        home.turn_on(device)
        home.back_up(device)


def shorten(result: Result) -> Result:
    """The shortest beginning of these nights that loses a file."""
    enough, too_few = result, 0
    while enough.plan.nights - too_few > 1:
        nights = (enough.plan.nights + too_few) // 2
        shorter = play(replace(enough.plan, nights=nights))
        if shorter.lost:
            enough = shorter
        else:
            too_few = nights
    return enough


def reduce(result: Result) -> Result:
    """Leave out all mishaps that the loss does not need."""
    size = result.plan.nights
    while size:
        for first in range(1, result.plan.nights + 1, size):
            without = result.plan.without.union(range(first, first + size))
            if without != result.plan.without:
                smaller = play(replace(result.plan, without=without))
                if smaller.lost:
                    result = smaller
        size //= 2
    return result


def _folder_in_memory() -> str | None:
    folder = Path("/dev/shm")  # noqa: S108 - a temporary folder is made in it
    return str(folder) if folder.is_dir() else None
