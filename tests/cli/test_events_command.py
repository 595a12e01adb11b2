"""`quorumvault events`: the events of all nodes, also across a restart."""

from __future__ import annotations

import json
import subprocess
import sys
import threading
from signal import SIGINT

import pytest
from typer.testing import CliRunner

from quorumvault_admin.answers import Event, Events
from quorumvault_admin.events import NodeEvent, Reader, merge
from quorumvault_cli.events import render
from quorumvault_cli.exits import Exit
from quorumvault_cli.program import app
from tests.support.admin.admin_servers import AdminServers, problem


def event(seq: int, text: str = "as usual", level="info", t: str | None = None) -> Event:
    at = t or f"2026-01-01T00:00:{seq % 60:02}.000Z"
    return Event(seq=seq, t=at, level=level, kind="leader", text=text)


def page(events: list[Event], newest: int | None = None, oldest: int = 1) -> Events:
    last = events[-1].seq if events else 0
    return Events(events, oldest=oldest, newest=last if newest is None else newest)


# ---------------------------------------------------------------- one ring


def test_the_reader_returns_the_first_page_and_then_asks_for_the_rest():
    reader = Reader()
    assert "after=0&" in reader.path
    taken = reader.read(page([event(1), event(2)], newest=3))
    assert [each.seq for each in taken.events] == [1, 2]
    assert taken.more
    assert "after=1&" in reader.path
    taken = reader.read(page([event(2), event(3)]))
    assert ([each.seq for each in taken.events], taken.more, taken.remark) == ([3], False, "")


def test_without_new_events_nothing_is_returned():
    reader = Reader()
    reader.read(page([event(1)]))
    for _ in range(2):
        taken = reader.read(page([event(1)]))
        assert (taken.events, taken.remark, taken.more) == ([], "", False)


@pytest.mark.parametrize(
    "later",
    [
        page([], newest=2),  # the node has made fewer events than the reader has seen
        page([], newest=0, oldest=0),
        # The node has made more events, but the last known one is different now.
        page([event(7, "another process")], newest=9),
    ],
)
def test_after_a_restart_the_events_are_read_from_the_beginning(later):
    reader = Reader()
    reader.read(page([event(number) for number in range(1, 8)]))
    taken = reader.read(later)
    assert "has restarted" in taken.remark
    assert taken.more
    assert "after=0&" in reader.path
    assert reader.read(page([event(1, "new")])).events == [event(1, "new")]


def test_dropped_events_are_reported():
    reader = Reader()
    reader.read(page([event(5)]))
    taken = reader.read(page([event(11), event(12)], oldest=11))
    assert "dropped 5 events" in taken.remark
    assert [each.seq for each in taken.events] == [11, 12]


def test_events_are_merged_by_time_and_keep_the_order_of_their_node():
    same = "2026-01-01T00:00:01.000Z"
    told = [
        NodeEvent(2, event(9, t=same)),
        NodeEvent(1, event(11, t=same)),
        NodeEvent(1, event(10, t=same)),
        NodeEvent(3, event(1, t="2026-01-01T00:00:00.999Z")),
    ]
    assert [(each.node, each.event.seq) for each in merge(told, "info")] == [
        (3, 1), (1, 10), (1, 11), (2, 9),
    ]  # fmt: skip


@pytest.mark.parametrize(
    ("level", "seen"),
    [
        ("info", ["info", "warning", "error"]),
        ("warning", ["warning", "error"]),
        ("error", ["error"]),
    ],
)
def test_a_level_includes_the_higher_ones(level, seen):
    told = [
        NodeEvent(1, event(n, level=each)) for n, each in enumerate(["info", "warning", "error"])
    ]
    assert [each.event.level for each in merge(told, level)] == seen


def test_a_line_has_node_and_shard():
    one = Event(seq=1, t="T", level="error", kind="hash", text="differs", shard=0)
    assert render(NodeEvent(4, one), "dublin").split() == [
        "T", "node", "4", "dublin", "error", "hash", "shard", "0:", "differs",
    ]  # fmt: skip


# ---------------------------------------------------------------- five nodes


class EventBuffers:
    """The event buffers of the five nodes."""

    def __init__(self, servers: AdminServers) -> None:
        self.servers = servers
        self.kept: dict[int, list[dict]] = {node: [] for node in servers.answers}
        for node in servers.answers:
            servers.set("GET /v1/events", lambda call, _body, n=node: self._page(n, call), node)

    def tell(self, node: int, text: str, level: str = "info", t: str = "2026-01-01T00:00:00.000Z"):
        ring = self.kept[node]
        ring.append({"seq": len(ring) + 1, "t": t, "level": level, "kind": "alarm", "text": text})

    def _page(self, node: int, call: str):
        query = dict(pair.split("=") for pair in call.partition("?")[2].split("&"))
        after, limit = int(query["after"]), int(query["limit"])
        ring = self.kept[node]
        oldest = min(1, len(ring))
        return 200, {
            "events": ring[after : after + limit], "oldest": oldest, "newest": len(ring),
            "of_a_later_version": True,
        }  # fmt: skip


@pytest.fixture
def servers(tmp_path):
    made = AdminServers(tmp_path)
    yield made
    made.close()


@pytest.fixture
def buffers(servers):
    return EventBuffers(servers)


def run(buffers: EventBuffers, *options: str):
    connection = str(buffers.servers.connection_file())
    return CliRunner().invoke(app, ["events", "--connection", connection, *options])


def test_all_nodes_events_are_shown_in_the_order_of_time(buffers):
    buffers.tell(1, "third", t="2026-01-01T00:00:03.000Z")
    buffers.tell(5, "first", t="2026-01-01T00:00:01.000Z")
    buffers.tell(2, "second", level="warning", t="2026-01-01T00:00:02.000Z")
    done = run(buffers)
    assert done.exit_code == Exit.OK
    assert [row.split()[-1] for row in done.stdout.splitlines()] == ["first", "second", "third"]
    told = [
        json.loads(row)
        for row in run(buffers, "--level", "warning", "-o", "json").stdout.split("\n")
        if row
    ]
    assert [(each["node"], each["dc"], each["seq"]) for each in told] == [(2, "amsterdam", 1)]
    assert run(buffers, "--node", "5").stdout.count("\n") == 1
    assert run(buffers, "--last", "2").stdout.split()[-1] == "third"


def test_all_pages_are_read(buffers):
    for number in range(1000):
        buffers.tell(3, f"number {number}")
    assert run(buffers, "--node", "3", "--last", "0").stdout.count("\n") == 1000
    assert run(buffers, "--node", "3").stdout.count("\n") == 100


def test_nodes_that_are_down_or_too_old_are_reported_and_the_others_shown(buffers):
    buffers.tell(1, "here")
    buffers.servers.stop(2)
    buffers.servers.answers[3].clear()
    done = run(buffers)
    assert done.exit_code == Exit.DEGRADED
    assert "here" in done.stdout
    assert "node 2 (amsterdam) does not answer" in done.stderr
    assert "node 3 (paris) runs version 0.1.0, which does not know GET /v1/events" in done.stderr


def test_when_no_node_answers_the_exit_code_is_3(buffers):
    for node in range(1, 6):
        buffers.servers.stop(node)
    assert run(buffers).exit_code == Exit.CONNECTION


def test_an_event_with_control_characters_is_one_line(buffers):
    buffers.tell(1, "a\x1b[31mb\nnode 9 stockholm error forged")
    shown = run(buffers).stdout
    assert shown.count("\n") == 1
    assert "\x1b" not in shown


@pytest.mark.slow
def test_follow_continues_when_a_node_restarts(buffers):
    for number in range(3):
        buffers.tell(1, f"before {number}")
    connection = str(buffers.servers.connection_file())
    with subprocess.Popen(
        [sys.executable, "-m", "quorumvault_cli", "events", "--follow", "--connection", connection],
        stdout=subprocess.PIPE,
        stderr=subprocess.STDOUT,
        text=True,
        bufsize=1,
    ) as running:
        watchdog = threading.Timer(60, running.kill)
        watchdog.start()
        assert running.stdout is not None

        def read_up_to(text: str) -> None:
            for row in running.stdout or ():
                if text in row:
                    return
            raise AssertionError(f"the output ended without {text!r}")

        try:
            read_up_to("before 2")
            buffers.tell(4, "meanwhile")
            read_up_to("meanwhile")
            buffers.servers.stop(1)
            read_up_to("node 1 (frankfurt) does not answer")
            buffers.kept[1].clear()
            buffers.tell(1, "a new process")
            buffers.servers.start(1)
            read_up_to("node 1 (frankfurt) answers again")
            read_up_to("has restarted")
            read_up_to("a new process")
            running.send_signal(SIGINT)
            assert running.wait(timeout=30) == Exit.OK
        finally:
            watchdog.cancel()


def test_a_page_with_too_many_events_is_refused(buffers):
    many = [{"seq": n, "t": "T", "level": "info", "kind": "x", "text": "y"} for n in range(1, 600)]
    buffers.servers.set("GET /v1/events", (200, {"events": many, "oldest": 1, "newest": 599}), 1)
    done = run(buffers, "--node", "1")
    assert done.exit_code == Exit.UNEXPECTED
    assert "node 1 (frankfurt): malformed answer: a list of over" in done.stderr
    assert done.stderr.count("\n") == 1


def test_a_refusal_has_the_nodes_message(buffers):
    buffers.servers.set("GET /v1/events", problem(400, "malformed", "ask for ?after=SEQ"), 1)
    assert "node 1 (frankfurt) refuses: ask for ?after=SEQ" in run(buffers, "--node", "1").stderr
