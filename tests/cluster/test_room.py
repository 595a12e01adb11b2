"""The limits at which a node is short of space or full, and at which it recovers (ADR 0011)."""

from __future__ import annotations

import pytest

from cluster.storage.disk_space import (
    FULL_BYTES,
    SHORT_BYTES,
    Space,
    SpaceLevel,
    bytes_to_start,
    space_level,
)

MIB = 1 << 20
GIB = 1 << 30
ENOUGH, SHORT, FULL = SpaceLevel


def disk(free: int, total: int) -> Space:
    return Space(0, 64 * GIB, free, total)


def store(used: int, total: int) -> Space:
    return Space(used, total, 100 * GIB, 200 * GIB)


@pytest.mark.parametrize(
    ("space", "room"),
    [
        (disk(100 * GIB, 200 * GIB), ENOUGH),
        (disk(GIB, 1000 * GIB), ENOUGH),  # only a thousandth of the disk, but 1 GiB
        (disk(GIB - 1, 1000 * GIB), SHORT),
        (disk(256 * MIB, 1000 * GIB), SHORT),
        (disk(256 * MIB - 1, 1000 * GIB), FULL),
        (disk(7 * MIB, 64 * MIB), ENOUGH),
        (disk(6 * MIB, 64 * MIB), SHORT),
        (disk(2 * MIB, 64 * MIB), FULL),
        (disk(0, 64 * MIB), FULL),
        (store(57 * GIB, 64 * GIB), ENOUGH),
        (store(58 * GIB, 64 * GIB), SHORT),
        (store(62 * GIB, 64 * GIB), FULL),
    ],
)
def test_the_space_limit_is_the_smaller_of_a_fraction_and_a_fixed_amount(
    space: Space, room: SpaceLevel
) -> None:
    assert space_level(ENOUGH, space) is room


@pytest.mark.parametrize(
    ("before", "free", "after"),
    [
        (SHORT, SHORT_BYTES, SHORT),
        (SHORT, SHORT_BYTES * 5 // 4 - 1, SHORT),
        (SHORT, SHORT_BYTES * 5 // 4, ENOUGH),
        (FULL, FULL_BYTES, FULL),
        (FULL, FULL_BYTES * 5 // 4, SHORT),
        (FULL, SHORT_BYTES, SHORT),
        (FULL, SHORT_BYTES * 5 // 4, ENOUGH),
    ],
)
def test_recovery_needs_a_quarter_more_free_space_than_the_limit(
    before: SpaceLevel, free: int, after: SpaceLevel
) -> None:
    assert space_level(before, disk(free, 1000 * GIB)) is after


@pytest.mark.parametrize("total", [16 * MIB, 64 * MIB, GIB, 10 * GIB, 1000 * GIB])
def test_a_waiting_node_starts_with_exactly_the_free_space_that_it_asked_for(total: int) -> None:
    enough = bytes_to_start(disk(0, total))
    assert space_level(FULL, disk(enough - 2, total)) is FULL
    assert space_level(FULL, disk(enough, total)) is not FULL
