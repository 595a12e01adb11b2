"""Three levels of free disk space, and what a node still does at each (ADR 11; keeps I4, I9).

A node ends if a batch cannot be written, so it reduces its work before the disk is full. It never
acknowledges what it did not fsync.

- SHORT: it hands over its shards, campaigns last, refuses new client requests as `busy` and begins
  no snapshot for others. It still follows and gives shares, so no write loses a copy.
- FULL: it also accepts no log entry and no snapshot, because those make the store grow. It lags,
  proposes nothing, is no share server and starts no election. It still votes.

Each threshold is both a fraction of the total and a size in bytes. Only the fraction applies to
LMDB's memory map.
"""

from __future__ import annotations

from enum import Enum
from typing import Final

from msgspec import Struct
from msgspec.structs import replace

from cluster.types import check

SHORT_SHARE: Final = 0.10
SHORT_BYTES: Final = 1 << 30
"""The upper bound of the free space below which a disk counts as SHORT. On a large disk, the usual
tenth would be more than is needed."""
FULL_SHARE: Final = 0.04
FULL_BYTES: Final = 256 << 20
"""The upper bound of the free space below which a disk counts as FULL. It leaves room for the batch
in flight, the next one, and the pages that are copied on write."""
HYSTERESIS: Final = 1.25
"""A disk stops counting as SHORT or FULL only when its free space exceeds the threshold by this
factor."""

check(FULL_SHARE * HYSTERESIS < SHORT_SHARE, "disk space: FULL must end before SHORT does")
check(FULL_BYTES * HYSTERESIS < SHORT_BYTES, "disk space: FULL must end before SHORT does")


class Space(Struct, frozen=True):
    """The space on the disk and in LMDB's memory map, in bytes.

    `map_used` counts only pages with data, because LMDB reuses freed pages.
    """

    map_used: int
    map_total: int
    disk_free: int
    disk_total: int


class SpaceLevel(Enum):
    """How much free space a node has, from the best level to the worst."""

    ENOUGH = "enough"
    SHORT = "short"
    FULL = "full"


def space_level(before: SpaceLevel, space: Space) -> SpaceLevel:
    """Return the level of free space.

    Leaving the worse level `before` takes more free space than entering it did; see HYSTERESIS.
    """
    if _is_below(space, FULL_BYTES, FULL_SHARE, was_below=before is SpaceLevel.FULL):
        return SpaceLevel.FULL
    if _is_below(space, SHORT_BYTES, SHORT_SHARE, was_below=before is not SpaceLevel.ENOUGH):
        return SpaceLevel.SHORT
    return SpaceLevel.ENOUGH


def disk_level(before: SpaceLevel, space: Space) -> SpaceLevel:
    """Like `space_level`, but ignore LMDB's memory map. This is for files outside the store."""
    return space_level(before, replace(space, map_used=0))


def bytes_to_start(space: Space) -> int:
    """Return the free disk space that a node needs to start after its disk was full."""
    return int(HYSTERESIS * _threshold(space, FULL_BYTES, FULL_SHARE)) + 1


def _threshold(space: Space, most: int, share: float) -> float:
    return min(most, space.disk_total * share)


def _is_below(space: Space, most: int, share: float, *, was_below: bool) -> bool:
    factor = HYSTERESIS if was_below else 1.0
    map_free = space.map_total - space.map_used
    return (
        space.disk_free < factor * _threshold(space, most, share)
        or map_free < factor * space.map_total * share
    )
