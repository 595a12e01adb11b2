"""The event log: limits, pages, the log, and the events that follow from observations."""

from __future__ import annotations

import asyncio
import re

import msgspec
import pytest

from cluster.api import Counters
from cluster.host.status import GroupReport, HostStatus
from cluster.storage.disk_space import SpaceLevel
from cluster.transport.links import LinkReport
from node.monitoring.events import (
    DEFAULT_PAGE,
    KINDS,
    MAX_EVENTS,
    MAX_TEXT,
    PER_SECOND,
    BadQuery,
    Event,
    EventLog,
    Query,
    parse_query,
)
from node.monitoring.health import HealthCheck
from node.monitoring.transitions import Observation, transitions
from node.monitoring.worker_report import ListenerReport

EVERYTHING = Query(0, MAX_EVENTS)


class Log:
    def __init__(self):
        self.lines = []

    def log(self, level, event, **facts):
        self.lines.append((level, event, facts))


class Clock:
    def __init__(self):
        self.now = 1_000.25

    def __call__(self):
        return self.now


@pytest.fixture
def log():
    return Log()


@pytest.fixture
def clock():
    return Clock()


@pytest.fixture
async def events(log, clock):
    return EventLog(log, wall=lambda: 1_790_000_000.0625, monotonic=clock)


# ---- the event log


async def test_an_event_is_numbered_dated_and_logged_once(events, log):
    events.record("leader", "node 2 leads", level="warning", shard=3, term=7)
    assert events.page(EVERYTHING).events == [
        Event(1, "2026-09-21T14:13:20.062Z", "warning", "leader", "node 2 leads", shard=3)
    ]
    assert log.lines == [(30, "leader", {"text": "node 2 leads", "shard": 3, "term": 7})]


async def test_absent_fields_are_omitted(events):
    events.record("ready", "ready")
    events.record("peer-up", "up", peer=4)
    first, second = (
        msgspec.json.decode(msgspec.json.encode(e)) for e in events.page(Query()).events
    )
    assert set(first) == {"seq", "t", "level", "kind", "text"}
    assert second["peer"] == 4


async def test_events_that_the_cluster_package_logs_are_not_logged_twice(events, log):
    events.record("peer-down", "down", peer=4)
    events.record("room", "short")
    assert log.lines == []
    assert events.newest == 2


async def test_without_events_the_page_is_empty(events):
    assert events.page(Query()) == msgspec.convert(
        {"events": [], "oldest": 0, "newest": 0}, type(events.page(Query()))
    )


async def test_old_events_are_dropped_and_a_reader_can_tell(events, clock):
    for number in range(MAX_EVENTS + 50):
        clock.now += 1
        events.record("ready", f"number {number}")
    page = events.page(Query(after=10, limit=5))
    assert (page.oldest, page.newest) == (51, MAX_EVENTS + 50)
    assert [event.seq for event in page.events] == [51, 52, 53, 54, 55]
    assert page.oldest > 10 + 1


@pytest.mark.parametrize(
    ("after", "limit", "found"),
    [(0, 3, [1, 2, 3]), (4, 100, [5, 6]), (5, 1, [6]), (6, 10, []), (600, 10, [])],
)
async def test_a_page_has_at_most_limit_events_after_a_number(events, after, limit, found):
    for _ in range(6):
        events.record("ready", "ready")
    assert [event.seq for event in events.page(Query(after, limit)).events] == found


async def test_too_many_events_of_one_kind_are_omitted_and_counted(events, clock, log):
    for _ in range(PER_SECOND + 68):
        events.record("leader", "another one", shard=1)
    events.record("ready", "another kind is heard")
    assert len(events.page(EVERYTHING).events) == PER_SECOND + 1
    events.report_omitted()  # the present second is not over
    assert events.newest == PER_SECOND + 1
    clock.now += 1
    events.report_omitted()
    last = events.page(EVERYTHING).events[-1]
    assert (last.kind, last.level) == ("leader", "warning")
    assert last.text == "68 more of this kind in one second"
    assert len(log.lines) == events.newest
    events.report_omitted()
    events.record("leader", "again")
    assert events.newest == PER_SECOND + 3


async def test_omitted_events_are_counted_at_the_next_event_too(events, clock):
    for _ in range(3):
        for _ in range(PER_SECOND + 1):
            events.record("leader", "another one")
        clock.now += 1
    texts = [event.text for event in events.page(EVERYTHING).events]
    assert texts.count("1 more of this kind in one second") == 2


async def test_a_text_is_one_printable_line_of_bounded_length(events):
    events.record("peer-down", "a\nb\x00" + "x" * 10_000, peer=2)
    (event,) = events.page(Query()).events
    assert len(event.text) == MAX_TEXT
    assert event.text.isprintable()


async def test_a_waiting_reader_is_woken_by_the_next_event(events):
    import asyncio

    events.record("ready", "old")
    waiting = asyncio.ensure_future(events.changed())
    await asyncio.sleep(0)
    assert not waiting.done()
    events.record("ready", "new")
    await asyncio.wait_for(waiting, 5)


# ---- the query


@pytest.mark.parametrize(
    ("pairs", "query"),
    [
        ([], Query(0, DEFAULT_PAGE)),
        ([("after", "7")], Query(7, DEFAULT_PAGE)),
        ([("limit", "1000"), ("after", "0")], Query(0, 1000)),
    ],
)
def test_a_valid_query_is_parsed(pairs, query):
    assert parse_query(pairs) == query


@pytest.mark.parametrize(
    "pairs",
    [
        [("limit", "0")],
        [("limit", "1001")],
        [("after", "-1")],
        [("after", "")],
        [("after", "1.5")],
        [("after", "٣")],
        [("after", "9" * 16)],
        [("after", "1"), ("after", "2")],
        [("since", "1")],
        [("after", "1"), ("account", "ada")],
    ],
)
def test_a_bad_query_is_refused_in_one_line(pairs):
    with pytest.raises(BadQuery, match="limit=N"):
        parse_query(pairs)


# ---- transitions


def group(shard=0, leader=2, **changes):
    fields = {
        "shard": shard, "role": "follower", "leader": leader, "term": 5, "commit": 1,
        "applied": 1, "first_index": 1, "last_index": 1, "records": 0, "hash_index": 0,
        "hash": "", "stamped": True, "lags": {}, "catching_up": False, "voters": (1, 2, 3),
        "learners": (), "revision": 0, "ledger_complete": True, "leader_changes": 1,
    }  # fmt: skip
    return GroupReport(**(fields | changes))


def link(peer=2, **changes):
    fields = {
        "peer": peer, "connected": True, "backlog_bytes": 0, "connects": 1, "drops": 0,
        "frames": 0, "bytes": 0, "failures": 0, "received_bytes": 0, "last_error": "",
    }  # fmt: skip
    return LinkReport(**(fields | changes))


def full(listener="client", *, now=True):
    return ListenerReport(listener, 64, 64, {}, now)


def observed(*, groups=None, links=None, failing=(), alarms=(), counters=None, **changes):
    status = HostStatus(
        node_id=1, revision=0, incarnation=1, stepping=True, waiting_for="", hsm=True,
        stopping=False, groups=(group(),) if groups is None else groups, peers=(),
        hash_agreement=True, alarms=alarms, counters=Counters(**(counters or {})),
        batch_in_flight_ms=0.0, proposals=0, room=SpaceLevel.ENOUGH, halted=False, slow_disk=False,
        disk_refuses=False, lagging_disk=False,
        drained=False,
    )  # fmt: skip
    checks = tuple(
        HealthCheck(name, ok=name not in failing, detail="reason" if name in failing else "ok")
        for name in ("hsm", "disk")
    )
    status = msgspec.structs.replace(status, **changes)
    return Observation(status, checks, (link(),) if links is None else links, alarms)


WELL = observed()
CASES = {
    "nothing": (WELL, WELL, []),
    "the first observation of a healthy node": (
        None, WELL,
        [("ready", "info"), ("peer-up", "info"), ("leader", "info")],
    ),
    "the first observation of another node": (
        None, observed(failing=["hsm"], groups=(group(leader=0, leader_changes=0),),
                    links=(link(connected=False, connects=0),)),
        [("not-ready", "warning")],
    ),
    "not ready": (WELL, observed(failing=["hsm"]), [("not-ready", "warning")]),
    "ready again": (observed(failing=["hsm", "disk"]), WELL, [("ready", "info")]),
    "not ready for another reason": (observed(failing=["hsm"]), observed(failing=["disk"]), []),
    "another leader": (
        WELL, observed(groups=(group(leader=3, term=6, leader_changes=2),)), [("leader", "info")],
    ),
    "no leader": (WELL, observed(groups=(group(leader=0),)), [("leader", "warning")]),
    "the same leader again, after a term between the observations": (
        WELL, observed(groups=(group(term=7, leader_changes=3),)), [("leader", "info")],
    ),
    "a link is lost": (
        WELL, observed(links=(link(connected=False, failures=1, last_error="no answer"),)),
        [("peer-down", "warning")],
    ),
    "it stays lost": (
        observed(links=(link(connected=False, failures=1),)),
        observed(links=(link(connected=False, failures=9),)), [],
    ),
    "it is back": (
        observed(links=(link(connected=False, failures=9),)), observed(links=(link(connects=2),)),
        [("peer-up", "info")],
    ),
    "a link flapped between the observations": (
        WELL, observed(links=(link(connects=2, failures=1),)), [("peer-up", "warning")],
    ),
    "a link came and went between the observations": (
        observed(links=(link(connected=False, failures=1),)),
        observed(links=(link(connected=False, connects=2, failures=2),)),
        [("peer-down", "warning")],
    ),
    "a peer that never answered": (
        observed(links=(link(connected=False, connects=0),)),
        observed(links=(link(connected=False, connects=0, failures=1),)),
        [("peer-down", "warning")],
    ),
    "a member left and another came": (
        WELL, observed(links=(link(peer=6),)), [("peer-up", "info"), ("peer-down", "info")],
    ),
    "the disk is short": (WELL, observed(room=SpaceLevel.SHORT), [("room", "warning")]),
    "the disk is full": (
        observed(room=SpaceLevel.SHORT), observed(room=SpaceLevel.FULL), [("room", "warning")],
    ),
    "the disk has room": (observed(room=SpaceLevel.SHORT), WELL, [("room", "info")]),
    "the disk is slow": (WELL, observed(slow_disk=True), [("slow-disk", "warning")]),
    "the disk is fast": (observed(slow_disk=True), WELL, [("slow-disk", "info")]),
    "an alarm": (WELL, observed(alarms=("odd",)), [("alarm", "error")]),
    "an alarm stays": (observed(alarms=("odd",)), observed(alarms=("odd",)), []),
    "an alarm is over": (
        observed(alarms=("odd", "even")), observed(alarms=("even",)), [("alarm-cleared", "info")],
    ),
    "lockouts": (WELL, observed(counters={"lockouts": 3}), [("lockouts", "warning")]),
    "snapshots": (
        WELL, observed(counters={"snapshots_built": 1, "snapshots_failed": 2}),
        [("snapshot", "info"), ("snapshot", "warning")],
    ),
    "a listener is full": (
        WELL._replace(listeners=(full(now=False), full("ops", now=False))),
        WELL._replace(listeners=(full(), full("ops", now=False))),
        [("connections", "warning")],
    ),
    "it is full still": (
        WELL._replace(listeners=(full(),)), WELL._replace(listeners=(full(),)), [],
    ),
    "it has had room": (
        WELL._replace(listeners=(full(),)),
        WELL._replace(listeners=(full(now=False),)),
        [("connections", "info")],
    ),
    "hashes differ": (WELL, observed(hash_agreement=False), [("hash", "error")]),
    "hashes agree again": (observed(hash_agreement=False), WELL, [("hash", "info")]),
}  # fmt: skip


@pytest.mark.parametrize("case", CASES)
def test_events_are_derived_from_two_consecutive_observations(case):
    before, now, told = CASES[case]
    found = list(transitions(before, now))
    assert [(each.kind, each.level) for each in found] == told
    assert all(each.text and each.kind in KINDS for each in found)


@pytest.mark.parametrize(
    ("locked", "text"), [(1, "1 account was locked"), (3, "3 accounts were locked")]
)
def test_lockouts_are_reported_only_as_a_count(locked, text):
    (told,) = transitions(WELL, observed(counters={"lockouts": locked}))
    assert (told.text, told.shard, told.peer) == (text, None, None)


@pytest.mark.parametrize(
    ("undone", "texts"), [(1, ["2 accounts were left without a guess"]), (3, [])]
)
def test_last_guesses_are_reported_before_their_locks_unless_they_are_undone_already(undone, texts):
    now = observed(counters={"exhaustions": 3, "exhaustions_undone": undone})
    assert [each.text for each in transitions(WELL, now)] == texts


def test_a_lost_link_is_recorded_before_the_new_leader():
    now = observed(
        links=(link(connected=False, failures=1, last_error="reset by peer"),),
        groups=(group(leader=1, role="leader", term=6, leader_changes=2),),
    )
    down, leader = transitions(WELL, now)
    assert (down.peer, down.text) == (2, "the link to node 2 is down: reset by peer")
    assert (leader.shard, leader.text) == (0, "this node leads, after node 2, term 6")


async def test_every_kind_can_be_recorded_and_no_text_has_a_record_id(events):
    for kind in KINDS:
        events.record(kind, "text")
    assert [event.kind for event in events.page(EVERYTHING).events] == list(KINDS)
    texts = [told.text for before, now, _ in CASES.values() for told in transitions(before, now)]
    assert not [text for text in texts if re.search(r"[0-9a-f]{16}", text)]


async def test_a_waiting_reader_is_woken_by_an_event_in_the_same_iteration_of_the_loop(events):
    waiting = asyncio.ensure_future(events.changed())
    events.record("ready", "serves")
    async with asyncio.timeout(1):
        await waiting
