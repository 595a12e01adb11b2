"""Faults and schedules as people write them."""

from __future__ import annotations

import time

import pytest

from chaos import faults as f
from chaos.notation import KINDS, parse, ranges, read_schedule, spell, usage, write_schedule
from chaos.plan import random_schedule
from chaos.scenarios import SCENARIOS
from quorumvault_engines.inputs import InputError

MEMBERS = (1, 2, 3, 4, 5)


def example(kind, **fields) -> list[str]:
    """The words of a valid fault of this kind."""
    nodes = {"NODE…": "2", "FROM": "1", "TO": "2", "NODE,NODE…": "1,2"}
    name, *words = usage(kind).split()
    numbers = {field: high for field, (_, high) in ranges(kind).items()} | fields
    given = (f"{field}={number}" for field, number in numbers.items())
    return [name, *(nodes[word] for word in words if word in nodes), *given]


@pytest.mark.parametrize("kind", KINDS.values(), ids=KINDS)
def test_every_kind_of_fault_is_read_as_it_is_spelt(kind):
    (fault,) = parse(example(kind), MEMBERS)
    assert type(fault) is kind
    assert parse(spell(fault).split(), MEMBERS) == [fault]


@pytest.mark.parametrize("kind", KINDS.values(), ids=KINDS)
def test_every_field_is_checked(kind):
    for field, (low, high) in ranges(kind).items():
        for bad in (low - 1, high + 1, "nan", "soon", ""):
            with pytest.raises(InputError, match=f"{field}=.*: give .* from {low} to {high}"):
                parse(example(kind, **{field: bad}), MEMBERS)
    whole = example(kind)
    for words in ([*whole, "colour=3"], whole[:-1] or [*whole, "1"]):
        with pytest.raises(InputError, match=f"write this fault as: {usage(kind)}"):
            parse(words, MEMBERS)


@pytest.mark.parametrize(
    ("text", "faults"),
    [
        ("kill 1 2", [f.Kill(1), f.Kill(2)]),
        ("kill 1,2 1", [f.Kill(1), f.Kill(2)]),
        ("kill 1, 2", [f.Kill(1), f.Kill(2)]),
        ("kill 1 , 2,", [f.Kill(1), f.Kill(2)]),
        ("cut 1, 2", [f.Cut(1, 2)]),
        ("disk-slow ms=80 4 5", [f.DiskSlow(4, 80), f.DiskSlow(5, 80)]),
        ("clock-jump 1 ms=-500", [f.ClockJump(1, -500)]),
        ("partition 1,2 3,4,5", [f.Partition(((1, 2), (3, 4, 5)))]),
        ("partition 1,2", [f.Partition(((1, 2), (3, 4, 5)))]),
        ("partition 1,2,3,4,5", [f.Partition((MEMBERS,))]),
        ("partition 1,2,3 3,4,5", [f.Partition(((1, 2, 3), (3, 4, 5)))]),
    ],
)
def test_words_name_a_fault_for_each_node(text, faults):
    assert parse(text.split(), MEMBERS) == faults


@pytest.mark.parametrize(
    ("text", "words"),
    [
        ("", "choose one of kill, power-cut, start"),
        ("kil 1", r"there is no fault 'kil' \(did you mean kill\?\); choose one of kill"),
        ("kill 1 6", "there is no node '6'; the nodes are 1, 2, 3, 4, 5"),
        ("disk-slow 1 800", "there is no node '800'"),
        ("disk-slow 1 ms=1 ms=2", "write this fault as: disk-slow NODE… ms=NUMBER"),
        ("cut 1 1", "two different nodes"),
        ("cut 1 2 3", "write this fault as: cut FROM TO"),
        ("slow-wire low_ms=9 high_ms=5", "low_ms must not be above high_ms"),
        ("kill ,", "write this fault as: kill NODE…"),
        ("partition 1,2, 3,4,5", "no comma between sides"),
        ("partition 1, 2", "each side without spaces"),
        ("partition 1 2", "none has node 3"),
    ],
)
def test_wrong_words_are_refused_with_the_valid_choices(text, words):
    with pytest.raises(InputError, match=words):
        parse(text.split(), MEMBERS)


def test_a_schedule_has_comments_and_any_order_and_ends_with_a_heal():
    text = "# two nodes\n\n8s start 1  # again\r\n\t2.5\tkill 1 2\n"
    assert read_schedule(text, "file") == (
        f.Planned(2_500, f.Kill(1)),
        f.Planned(2_500, f.Kill(2)),
        f.Planned(8_000, f.Start(1)),
        f.Planned(18_000, f.Heal()),
    )


def test_a_time_with_a_plus_counts_from_the_start_and_gets_a_warning():
    warnings = []
    schedule = read_schedule("5 kill 1\n+7 start 1", "file", warnings.append)
    assert schedule[1] == f.Planned(7_000, f.Start(1))
    assert warnings == [
        "file, line 2: +7 counts from the start of the run, not from the line before"
    ]


@pytest.mark.parametrize(
    ("text", "words"),
    [
        ("# nothing\n", "file has no faults"),
        ("1 kill 1\nkill 2\n", "file, line 2: begin with the seconds"),
        ("-1 kill 1", "line 1: begin with the seconds"),
        ("inf kill 1", "line 1: begin with the seconds"),
        ("\n\n3", "line 3: there is no fault"),
        ("9 kill 2\n3 replace 2", "line 1: there is no node '2'; the nodes are 1, 3, 4, 5, 6"),
        ("3 disk-copied 1\n9 disk-restored 2", "line 2: put 'disk-copied 2' before"),
        ("3 kill 6\n9 replace 2", "line 1: there is no node '6'"),
    ],
)
def test_a_malformed_schedule_is_refused_with_its_line(text, words):
    with pytest.raises(InputError, match=words):
        read_schedule(text, "file")


LONG = {
    "disk-restored": lambda n: "0 kill 2\n" * n + "1 disk-copied 1\n" + "2 disk-restored 1\n" * n,
    "replace": lambda n: "".join(f"1 replace {node}\n" for node in range(1, n)),
    "replace and cut": lambda n: "".join(f"1 cut 1 2\n2 replace {x}\n" for x in range(1, n)),
    "sides": lambda n: (
        f"0 partition {'1,2,3,4,5 ' * n}\n" + "".join(f"1 replace {x}\n" for x in range(1, n))
    ),
    "nodes": lambda n: "0 kill " + "1," * 20 * n,
}


@pytest.mark.parametrize("text_of", LONG.values(), ids=LONG)
def test_a_long_schedule_is_read_in_linear_time(text_of):
    def seconds(size):
        text, began = text_of(size), time.thread_time()
        read_schedule(text, "file")
        return time.thread_time() - began

    assert min(seconds(2_000) for _ in range(2)) < 4 * 20 * seconds(100) + 0.05


def test_every_scenario_and_random_schedule_can_be_saved_and_played_again():
    drawn = [random_schedule(seed, 600_000, frozenset(KINDS)) for seed in range(20)]
    for schedule in (*(each.schedule for each in SCENARIOS.values()), *drawn):
        assert read_schedule(write_schedule(schedule), "file") == schedule
