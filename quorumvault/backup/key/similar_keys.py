"""Generates the keys within one or two typing errors of the input, for `digits.locate`.

All functions work on strings of hexadecimal digits, with a question mark for an unreadable one.
"""

from __future__ import annotations

from itertools import chain, combinations, permutations, product
from typing import TYPE_CHECKING, Final

if TYPE_CHECKING:
    from collections.abc import Callable, Iterator

DIGITS: Final = 64
GROUP: Final = 4
GROUPS_IN_LINE: Final = 4

HEX: Final = "0123456789abcdef"
UNREADABLE: Final = "?"


def split_groups(digits: str) -> list[str]:
    """The groups of four, as they are shown."""
    return [digits[at : at + GROUP] for at in range(0, len(digits), GROUP)]


def other_groups(typed: str) -> Iterator[str]:
    """Yield the keys made by reordering the typed groups of four, or dropping an extra one."""
    groups = split_groups(typed)
    if len(typed) == DIGITS + GROUP:
        yield from ("".join((*groups[:at], *groups[at + 1 :])) for at in range(len(groups)))
    if len(typed) != DIGITS:
        return
    for a, b in combinations(range(len(groups)), 2):
        if groups[a] != groups[b]:
            swapped = [*groups]
            swapped[a], swapped[b] = groups[b], groups[a]
            yield "".join(swapped)
    lines = [groups[at : at + GROUPS_IN_LINE] for at in range(0, len(groups), GROUPS_IN_LINE)]
    yield from ("".join(chain.from_iterable(order)) for order in permutations(lines))
    yield "".join(chain.from_iterable(zip(*lines, strict=True)))  # read by columns


def similar_keys(typed: str) -> Iterator[str]:
    """Keys from which `typed` differs by one or two typing errors, likely ones first.

    Some occur more than once: testing them again is cheaper than remembering all.
    """
    for corrections in _CORRECTIONS.get((len(typed) - DIGITS, typed.count(UNREADABLE)), ()):
        keys: Iterator[str] = iter([typed])
        for correct in corrections:
            keys = chain.from_iterable(map(correct, keys))
        yield from keys


def _filled(typed: str) -> Iterator[str]:
    """Yield the text with every possible digit in place of each unreadable one."""
    pieces = typed.split(UNREADABLE)
    for guess in product(HEX, repeat=len(pieces) - 1):
        yield "".join(a + b for a, b in zip(pieces, (*guess, ""), strict=True))


def _one_wrong(typed: str) -> Iterator[str]:
    for at, old in enumerate(typed):
        yield from (typed[:at] + new + typed[at + 1 :] for new in HEX if new != old)


def _two_wrong(typed: str) -> Iterator[str]:
    for at, old in enumerate(typed):
        for begin in (typed[:at] + new for new in _one_wrong(old)):
            yield from (begin + rest for rest in _one_wrong(typed[at + 1 :]))


def _swapped(typed: str) -> Iterator[str]:
    for at in range(len(typed) - 1):
        if typed[at] != typed[at + 1]:
            yield typed[:at] + typed[at + 1] + typed[at] + typed[at + 2 :]


def _without_one(typed: str) -> Iterator[str]:
    for at in range(len(typed)):
        if not at or typed[at] != typed[at - 1]:  # skip duplicate results
            yield typed[:at] + typed[at + 1 :]


def _with_one(typed: str) -> Iterator[str]:
    for at in range(len(typed) + 1):
        # Inserting a digit before an equal one gives the same as after it.
        yield from (
            typed[:at] + new + typed[at:] for new in HEX if at == len(typed) or new != typed[at]
        )


def _with_group(typed: str) -> Iterator[str]:
    """Yield the text with every possible group at every place where one can be missing."""
    for at in range(0, len(typed) + 1, GROUP):
        left, right = typed[:at], typed[at:]
        yield from (f"{left}{group:04x}{right}" for group in range(16**GROUP))


_CORRECTIONS: Final[dict[tuple[int, int], list[list[Callable[[str], Iterator[str]]]]]] = {
    (0, 0): [[_one_wrong], [_swapped], [_without_one, _with_one], [_two_wrong]],
    (0, 1): [[_filled], [_filled, _one_wrong]],
    (0, 2): [[_filled]],
    (0, 3): [[_filled]],
    (-1, 0): [[_with_one]],
    (-1, 1): [[_filled, _with_one]],
    (-2, 0): [[_with_one, _with_one]],
    (-GROUP, 0): [[_with_group]],
    (1, 0): [[_without_one], [_without_one, _swapped], [_without_one, _one_wrong]],
    (1, 1): [[_without_one, _filled], [_without_one, _filled, _swapped]],
    (2, 0): [[_without_one, _without_one]],
}
"""The sequences of corrections to try, by the numbers of extra and of unreadable digits."""
