"""`audit prune` exits with 0 only if the old lines are gone, whatever the clocks have done."""

import json
import time
from contextlib import closing
from datetime import datetime

import msgspec
import pytest

from node.audit import database
from node.audit.lines import Line, decode_line
from node.audit.recorder import WRITE_S
from quorumvault_admin.audit.sources import PAGE_LINES
from quorumvault_engines.text import timestamp
from tests.support.admin.admin_servers import AdminServers
from tests.support.deploy.site_folders import command
from tests.support.node.five_reports import changed

pytestmark = pytest.mark.slow

DAY_S = 86_400
CUTOFF = timestamp(time.time() - 100 * DAY_S)


@pytest.fixture
def trail(tmp_path):
    with closing(database.Database(tmp_path / "audit", "life", 1, bytes(32))) as opened:
        yield opened


@pytest.fixture
def servers(tmp_path, trail):
    def prune_before(_, body):
        before = datetime.fromisoformat(json.loads(body)["before"]).timestamp()
        return 200, msgspec.to_builtins(trail.prune_before(timestamp(before)))

    def read(*_):
        return 200, b"\n".join(data for _, data in trail.read(0, PAGE_LINES))

    with closing(AdminServers(tmp_path)) as running:
        running.set("POST /v1/audit/prune", prune_before, 1)
        running.set("POST /v1/audit/checkpoint", lambda *_: (200, {"seq": trail.state.seq}), 1)
        running.set("GET /v1/audit", read, 1)
        yield running


def write(trail, *ages_d):
    now = time.time()
    for age_d in ages_d:
        with pytest.MonkeyPatch.context() as patched:
            patched.setattr(time, "time", lambda age_d=age_d: now - age_d * DAY_S)
            trail.append([Line(kind="request", actor=str(age_d))])


def ages(trail):
    lines = (decode_line(data) for _, data in trail.read(0, PAGE_LINES))
    return [int(line.actor) for line in lines if line.kind == "request"]


def prune(servers, *options):
    usual = ("--connection", servers.connection_file(), "--node=1", "--before", CUTOFF, "--yes")
    code, said = command("audit", "prune", *usual, *options)
    return code, " ".join(said.split())


@pytest.fixture
def _long_trail(monkeypatch):
    """A call has the time to search only two lines."""
    monkeypatch.setattr(database, "PRUNE_LINES", 2)
    monkeypatch.setattr(database, "SEARCH_S", 0)


@pytest.mark.usefixtures("_long_trail")
@pytest.mark.parametrize(
    ("ages_d", "code", "kept"),
    [
        pytest.param((300, 200, 50), 0, [50], id="usual"),
        pytest.param((300, -3650, 200, 50), 0, [50], id="a date that is still in the future"),
        pytest.param((300, 90, 20, 50), 0, [90, 20, 50], id="a wrong clock after the date"),
        pytest.param((300, 90, 120, 95, 50), 4, [50], id="a fast clock before the date"),
        pytest.param((300, 60, 90, 50), 4, [50], id="a fast clock across the date"),
        pytest.param((300, -3650, 90, 50), 4, [50], id="a line of unknown age"),
        pytest.param((300, 50, 9000, 10), 4, [10], id="a slow clock"),
    ],
)
def test_lines_that_are_left_are_reported_and_the_advice_removes_them(
    servers, trail, ages_d, code, kept
):
    write(trail, *ages_d)
    found, said = prune(servers)
    assert found == code, said
    was_read = any(call.startswith("GET /v1/audit") for _, call, _ in servers.calls)
    assert was_read == bool(code)
    if code:
        assert prune(servers, *said.rpartition(" with ")[2].split())[0] == 0
    assert ages(trail) == kept


@pytest.mark.usefixtures("_long_trail")
def test_a_long_trail_is_searched_in_short_steps_and_only_once(servers, trail):
    def calls_to_prune():
        servers.calls.clear()
        assert prune(servers)[0] == 0
        return sum(call == "POST /v1/audit/prune" for _, call, _ in servers.calls)

    write(trail, *[50] * 10)
    assert calls_to_prune() > 3
    assert calls_to_prune() == 1
    write(trail, 200)
    assert prune(servers)[0] == 4


def test_a_node_that_has_long_been_fast_reports_its_old_lines(servers, trail):
    servers.reports[1] = changed(servers.reports[1], clock_s=time.time() + 30 * DAY_S)
    write(trail, 300, 90, 50)  # The second line is really 120 days old.
    code, said = prune(servers)
    assert (code, ages(trail)) == (4, [90, 50]), said
    assert prune(servers, *said.rpartition(" with ")[2].split())[0] == 0
    assert ages(trail) == [50]


def test_a_search_leaves_other_operators_the_time_to_record_their_requests():
    assert database.SEARCH_S <= WRITE_S / 4


@pytest.mark.parametrize(
    ("nodes", "ahead_d", "before", "code", "words"),
    [
        ([1], -365, CUTOFF, 2, "is 365 days behind this machine's"),
        ([1], 365, timestamp(time.time() + DAY_S), 2, "is 365 days ahead of this machine's"),
        ([1], 30, CUTOFF, 0, "is 30 days ahead of this machine's"),
        ([1, 2, 3, 4, 5], 3, CUTOFF, 0, "is 3 days behind those of nodes"),
        ([1, 2, 3, 4, 5], -3, CUTOFF, 0, "is 3 days ahead of those of nodes"),
    ],
    ids=["slow node", "fast node, future date", "fast node", "slow operator", "fast operator"],
)
def test_only_a_clock_that_would_remove_recent_lines_is_refused(
    servers, trail, nodes, ahead_d, before, code, words
):
    write(trail, 300)
    for node, report in servers.reports.items():
        clock_s = time.time() + ahead_d * DAY_S * (node in nodes)
        servers.reports[node] = changed(report, clock_s=clock_s)
    found, said = prune(servers, "--before", before)
    assert (found, words in said, ages(trail)) == (code, True, [300] if code else []), said
    assert (prune(servers, "--trust-clock")[0], ages(trail)) == (0, [])
