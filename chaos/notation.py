"""Faults as people write them, such as `kill 1 2` or `disk-slow 3 ms=800`.

`chaos inject`, `quorumvault.testing` and the lines of a schedule file all use these words. They are
checked completely before anything is broken.
"""

from __future__ import annotations

import re
from difflib import get_close_matches
from typing import TYPE_CHECKING, Final, cast

import msgspec

from chaos import faults as f
from chaos.driver import tag
from chaos.plan import EVERYBODY
from quorumvault_engines.inputs import InputError

if TYPE_CHECKING:
    from collections.abc import Callable, Collection, Sequence

KINDS: Final = {tag(kind): kind for kind in f.KINDS}
LONGEST_S: Final = 86_400
LAST_FAULT_MS: Final = 10_000
"""How long the last fault lasts in a schedule that does not end with `heal`."""
_DELAY_MS: Final = (0, 600_000)
_JUMP_MS: Final = (-(10**12), 10**12)
_SHARE: Final = (0.0, 1.0)
_RANGES: Final[dict[str, tuple[float, float]]] = {
    **dict.fromkeys(("ms", "every_ms", "low_ms", "high_ms"), _DELAY_MS),
    **dict.fromkeys(("where", "loss", "double", "reorder"), _SHARE),
    "times": (1, 10_000),
    "rate": (0.01, 100.0),
    "shard": (0, 255),
}
_ID: Final = re.compile("[1-9][0-9]{0,17}")
_NODE_WORDS: Final = {"node": "NODE…", "sender": "FROM", "receiver": "TO", "sides": "NODE,NODE…"}


def ranges(kind: type[msgspec.Struct]) -> dict[str, tuple[float, float]]:
    """Return the fields that are written as NAME=NUMBER, each with its least and greatest value."""
    found = {name: _RANGES[name] for name in kind.__struct_fields__ if name in _RANGES}
    return found | {"ms": _JUMP_MS} if kind in (f.ClockJump, f.ClockStrobe) else found


def usage(kind: type[msgspec.Struct]) -> str:
    """Return how a kind of fault is written."""
    words = (_NODE_WORDS.get(name, f"{name}=NUMBER") for name in kind.__struct_fields__)
    return " ".join([tag(kind), *words])


def spell(fault: f.Fault) -> str:
    """Return the words that `parse` reads as this fault."""
    if isinstance(fault, f.Partition):
        return " ".join([f.kind(fault), *(",".join(map(str, side)) for side in fault.sides)])
    fields = msgspec.structs.asdict(fault).items()
    words = (f"{name}={value}" if name in _RANGES else str(value) for name, value in fields)
    return " ".join([f.kind(fault), *words])


def parse(
    words: Sequence[str], members: Sequence[int], others: Collection[int] = ()
) -> list[f.Fault]:
    """Return the faults that these words name, one for each node; raises InputError.

    A cut or a partition may also name the `others`, which join or leave elsewhere in a schedule.
    """
    name, *rest = words or [""]
    if (kind := KINDS.get(name)) is None:
        similar = "".join(f" (did you mean {each}?)" for each in get_close_matches(name, KINDS, 1))
        choices = ", ".join(KINDS)
        raise InputError(f"there is no fault {name[:40]!r}{similar}; choose one of {choices}")
    fields = _fields(kind, [word for word in rest if "=" in word])
    shapes = _shapes(kind, [word for word in rest if "=" not in word], members, others)
    if fields is None or not shapes:
        raise InputError(f"write this fault as: {usage(kind)}")
    if fields.get("low_ms", 0) > fields.get("high_ms", 0):
        raise InputError("low_ms must not be above high_ms")
    return [cast("f.Fault", kind(**shape, **fields)) for shape in shapes]


def _fields(kind: type[msgspec.Struct], words: Sequence[str]) -> dict[str, float] | None:
    """Parse a fault's NAME=NUMBER words; None unless each field is given exactly once."""
    given, wanted = dict(word.split("=", 1) for word in words), ranges(kind)
    if given.keys() != wanted.keys() or len(given) != len(words):
        return None
    return {key: _number(key, given[key], *wanted[key]) for key in wanted}


def _shapes(
    kind: type[msgspec.Struct],
    nodes: Sequence[str],
    members: Sequence[int],
    others: Collection[int],
) -> list[dict[str, object]]:
    """Parse the node numbers, and return the node fields of each fault to create.

    The result is empty if this kind of fault cannot take these nodes.
    """
    if kind is f.Partition:
        return [{"sides": _sides(nodes, members, others)}] if nodes else []
    if kind is f.Cut:
        if len(_names(nodes)) != 2:
            return []
        if len(pair := _nodes(nodes, members, others)) != 2:
            raise InputError("a cut needs two different nodes")
        return [{"sender": pair[0], "receiver": pair[1]}]
    if "node" in kind.__struct_fields__:
        return [{"node": node} for node in _nodes(nodes, members)]
    return [] if nodes else [{}]


def _number(name: str, text: str, low: float, high: float) -> float:
    try:
        if low <= (number := type(low)(text)) <= high:
            return number
    except ValueError:
        pass
    what = "a whole number" if isinstance(low, int) else "a number"
    raise InputError(f"{name}={text[:40]}: give {what} from {low} to {high}")


def _names(words: Sequence[str]) -> list[str]:
    """Split the words into names of nodes, which spaces, commas or both may separate."""
    return " ".join(words).replace(",", " ").split()


def _nodes(words: Sequence[str], members: Sequence[int], others: Collection[int] = ()) -> list[int]:
    names = dict.fromkeys(_names(words))
    for name in names:
        if not _ID.fullmatch(name) or not (int(name) in members or int(name) in others):
            choices = ", ".join(map(str, sorted(members)))
            raise InputError(f"there is no node {name[:40]!r}; the nodes are {choices}")
    return list(map(int, names))


def _sides(
    words: Sequence[str], members: Sequence[int], others: Collection[int]
) -> tuple[tuple[int, ...], ...]:
    """Parse the sides of a partition.

    If only one side is given, the remaining nodes form the other. If several sides are given, they
    must name every node.
    """
    if any("" in word.split(",") for word in words):
        raise InputError(
            "write each side without spaces, and no comma between sides, as in: partition 1,2 3,4,5"
        )
    sides = tuple(tuple(_nodes([word], members, others)) for word in words)
    named = {node for side in sides for node in side}
    if len(named) >= len(members):
        return sides
    rest = tuple(node for node in members if node not in named)
    if len(sides) > 1:
        raise InputError(
            f"the sides are {[list(side) for side in sides]}, and none has node {rest[0]}: "
            "name every node, or give only the one side that is to be cut off"
        )
    return (*sides, rest)


def write_schedule(schedule: f.Schedule) -> str:
    """Return the text that `read_schedule` reads."""
    return "".join(f"{each.at_ms / 1000:.3f} {spell(each.fault)}\n" for each in schedule)


def read_schedule(
    text: str, place: str, warn: Callable[[str], None] = lambda _: None
) -> f.Schedule:
    """Read lines such as `2.5 kill 1`; the result ends with `Heal`. Raises InputError."""
    lines: list[tuple[int, str, list[str]]] = []
    for number, line in enumerate(text.splitlines(), start=1):
        if words := line.partition("#")[0].split():
            where = f"{place}, line {number}"
            lines.append((_time_ms(words[0], where, warn), where, words[1:]))
    if not lines:
        raise InputError(f"{place} has no faults; write lines such as: 2.5 kill 1")
    replaced = sum(len(_names(words[1:])) for _, _, words in lines if words[:1] == ["replace"])
    members, everybody = list(range(1, EVERYBODY + 1)), range(1, EVERYBODY + replaced + 1)
    planned: list[f.Planned] = []
    earlier: set[f.Fault] = set()
    for at_ms, where, words in sorted(lines, key=lambda line: line[0]):
        try:
            faults = parse(words, members, everybody)
        except InputError as error:
            raise InputError(f"{where}: {error}") from error
        for fault in faults:
            if isinstance(fault, f.DiskRestored) and f.DiskCopied(fault.node) not in earlier:
                raise InputError(f"{where}: put 'disk-copied {fault.node}' before this fault")
            planned.append(f.Planned(at_ms, fault))
            earlier.add(fault)
            if isinstance(fault, f.Replace):
                members[members.index(fault.node)] = max(members) + 1
    if planned[-1].fault != f.Heal():
        planned.append(f.Planned(planned[-1].at_ms + LAST_FAULT_MS, f.Heal()))
    return tuple(planned)


def _time_ms(word: str, where: str, warn: Callable[[str], None]) -> int:
    if word.startswith("+"):
        warn(f"{where}: {word[:40]} counts from the start of the run, not from the line before")
    try:
        return round(1000 * _number("time", word.removesuffix("s"), 0.0, LONGEST_S))
    except InputError as error:
        raise InputError(
            f"{where}: begin with the seconds since the start, from 0 to {LONGEST_S}, as in: "
            "2.5 kill 1"
        ) from error
