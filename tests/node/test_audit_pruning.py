"""Pruning by date removes the beginning of a trail, and nothing that is newer."""

import time
from contextlib import closing

import pytest

from node.audit import database
from node.audit.database import Database, UndeliveredError
from node.audit.lines import Line, decode_line
from quorumvault_engines.text import timestamp

DAY_S = 86_400
NOW = time.time()
CUTOFF = timestamp(NOW - 100 * DAY_S)


@pytest.fixture
def trail(tmp_path):
    with closing(Database(tmp_path, "life", 1, bytes(32))) as opened:
        yield opened


def write(trail, *ages_d):
    for age_d in ages_d:
        with pytest.MonkeyPatch.context() as patched:
            patched.setattr(time, "time", lambda age_d=age_d: NOW - age_d * DAY_S)
            trail.append([Line(kind="request", actor=f"age {age_d}.")])


def lines(trail):
    return [decode_line(data) for _, data in trail.read(0, 1000)]


@pytest.mark.parametrize(
    ("ages_d", "removed"),
    [
        pytest.param((300, 200, 50), 2, id="usual"),
        pytest.param((300, 100, 50), 1, id="a line of the date itself stays"),
        pytest.param((50, 10), 0, id="nothing is old"),
        pytest.param((300, 200), 2, id="everything is old"),
        pytest.param((300, 50, 9000, 10), 1, id="a clock that was behind removes no newer line"),
        pytest.param((300, -3650, 200, 50), 3, id="a clock that was ahead protects no older line"),
        pytest.param((300, -3650, 50), 1, id="a line of unknown age stays"),
    ],
)
def test_the_lines_before_the_date_are_removed(trail, ages_d, removed):
    write(trail, *ages_d)
    before = lines(trail)
    done, after = trail.prune_before(CUTOFF), lines(trail)
    assert (done.removed, done.oldest, done.more) == (removed, after[0].time, False)
    if removed:
        marker = after.pop()
        assert (marker.kind, marker.prev) == ("pruned", before[-1].hash)
        assert marker.details == {"through": removed, "before": CUTOFF}
    assert after == before[removed:]


def test_a_long_trail_is_pruned_in_several_calls(trail, monkeypatch):
    monkeypatch.setattr(database, "PRUNE_LINES", 2)
    write(trail, 305, 304, 303, 302, 301, 50)
    calls = [trail.prune_before(CUTOFF) for _ in range(3)]
    assert [(each.removed, each.more) for each in calls] == [(2, True), (2, True), (1, False)]


def test_lines_that_a_sink_lacks_stay(trail):
    write(trail, 300, 200, 50)
    trail.set_consumers(["quick", "away"])
    trail.acknowledge("quick", 2)
    trail.acknowledge("away", 1)
    before = lines(trail)
    with pytest.raises(UndeliveredError, match=r"^away$"):
        trail.prune_before(CUTOFF)
    assert lines(trail) == before
    trail.acknowledge("away", 2)
    assert trail.prune_before(CUTOFF).removed == 2


def test_pruned_lines_are_overwritten_while_the_trail_stays_open(trail, tmp_path):
    write(trail, 300, 50)
    trail.prune_before(CUTOFF)
    stored = b"".join(file.read_bytes() for file in tmp_path.iterdir())
    assert (b"age 300." in stored, b"age 50." in stored) == (False, True)
