"""`cluster status`: rows, the table for each terminal width, and --watch."""

from __future__ import annotations

import json
import os
import pty
import socket
import subprocess
import sys
import threading
from contextlib import suppress
from dataclasses import replace
from itertools import islice
from signal import SIGINT

import pytest
from typer.testing import CliRunner

from node.monitoring.judge import judge
from node.monitoring.status_report import CertificateLine
from node.monitoring.verdict import Silent
from quorumvault_admin.client import AdminClient
from quorumvault_cli.cluster import status, status_table
from quorumvault_cli.cluster.status_table import rows
from quorumvault_cli.options import Format
from quorumvault_cli.program import app
from tests.support.admin.admin_servers import AdminServers
from tests.support.node.five_reports import (
    PLACES,
    changed,
    cut_off,
    failing,
    five,
    led_by,
    with_groups,
    with_peers,
)

CERTIFICATES = [
    CertificateLine("node", "CN=node", "2027-01-01T00:00:00Z", 397),
    CertificateLine("authority", "CN=test", "2036-01-01T00:00:00Z", 3650),
]


def seen(told):
    return rows(judge(PLACES, told), told)


def shown(told, width: int = 80) -> list[list[str]]:
    head, *lines = status_table.table(seen(told), width)
    return [head.split(), *(line.split() for line in lines)]


# ---------------------------------------------------------------- rows


@pytest.mark.parametrize(
    ("upgraded", "level", "line"),
    [
        (0, 1, "level: 1"),
        (3, 1, "level: 1; level 2 waits for node 4, 5"),
        (5, 1, "level: 1; 'quorumvault cluster finalize' raises it to 2"),
        (5, 2, "level: 2"),
    ],
)
def test_the_level_line_follows_an_upgrade(upgraded, level, line):
    told = five()
    for node in range(1, upgraded + 1):
        told[node] = changed(told[node], level=level, levels=[1, 2])
    assert status_table.level_line(seen(told)) == line


def test_the_level_line_says_that_deletions_are_final_until_the_vault_is_finalized():
    told = {node: changed(each, level=5, levels=[5, 6]) for node, each in five().items()}
    assert status_table.level_line(seen(told)).startswith("level: 5 (deletions are final); ")


def test_a_row_has_the_details_of_a_status_report():
    told = five()
    told[1] = changed(told[1], certificates=CERTIFICATES, alarms=["odd"])
    told[1] = with_peers(told[1], {4}, rtt_ms=40.5)
    told[3] = with_peers(told[3], {1}, last_contact_ms=50.0)
    row = seen(told)[0]
    assert (row.leads, row.voter_in, row.lag) == (1, 3, 0)
    assert (row.heard_ms, row.fsync_p99_ms) == (50.0, 1.5)
    assert (row.rtt_min_ms, row.rtt_max_ms) == (12.5, 40.5)
    assert (row.certificate_days, row.alarms, row.hsm) == (397, ["odd"], "working")


def test_a_node_that_does_not_answer_has_the_facts_that_others_report():
    told = five() | {2: Silent("Connection refused")}
    told[5] = with_peers(told[5], {2}, last_contact_ms=7_000.0)
    for node in (1, 3, 4):
        told[node] = with_peers(told[node], {2}, last_contact_ms=9_000.0)
    row = seen(told)[1]
    assert (row.state, row.heard_ms, row.problem) == ("no answer", 7_000.0, "Connection refused")
    assert (row.lag, row.fsync_p99_ms, row.rtt_max_ms, row.certificate_days) == (None,) * 4


def drained(told):
    return changed(failing(told, "serving", "drained by an operator"), draining=True)


@pytest.mark.parametrize(
    ("change", "state"),
    [
        (lambda report: report, "ready"),
        (drained, "drained"),
        (lambda report: failing(report, "disk", "slow"), "not ready"),
    ],
)
def test_the_state_is_one_word(change, state):
    told = five()
    told[3] = change(told[3])
    assert seen(told)[2].state == state


def test_an_isolated_node_is_cut_off_although_it_answers():
    told = five()
    cut_off(told, 5)
    assert [row.state for row in seen(told)] == ["ready"] * 4 + ["cut off"]


# ---------------------------------------------------------------- the table


def test_80_columns_show_all_essential_columns():
    told = five()
    for node in told:
        told[node] = changed(told[node], certificates=CERTIFICATES)
    head, first, *_ = (" ".join(words) for words in shown(told))
    assert head == "node DC state leads lag heard fsync RTT ms HSM cert alarm"
    assert first == "1 frankfurt ready 1 0 200ms 2ms 12 ok 397d 0"


@pytest.mark.parametrize("width", [20, 40, 60, 79, 80, 100, 120, 200])
def test_no_line_is_wider_than_the_terminal_and_every_node_has_one(width):
    told = five() | {2: Silent("x" * 200)}
    told[4] = drained(told[4])
    for node in (1, 3, 4, 5):
        told[node] = with_peers(told[node], set(told) - {node}, rtt_ms=291.4)
    lines = status_table.table(seen(told), width)
    assert len(lines) == 6
    assert max(map(len, lines)) <= max(width, 28)  # number, place and state always stay
    assert [line.split()[0] for line in lines[1:]] == ["1", "2", "3", "4", "5"]
    assert "no answer" in lines[2]


def test_a_wider_terminal_shows_more():
    few, many = (len(shown(five(), width)[0]) for width in (60, 160))
    assert few < many
    assert {"version", "seat", "hash"} <= set(shown(five(), 160)[0])


def test_reasons_are_wrapped_to_the_terminal():
    told = five() | {2: Silent("nothing was heard of it for a long time " * 4)}
    lines = status_table.why(judge(PLACES, told), 60)
    assert len(lines) > 2
    assert max(map(len, lines)) <= 60


@pytest.mark.parametrize(
    ("ms", "text"),
    [
        (None, "-"), (0.2, "0ms"), (999, "999ms"), (1500, "1.5s"), (42_000, "42s"),
        (150_000, "2m"), (7_200_000, "2h"), (180_000_000, "2d"),
    ],
)  # fmt: skip
def test_a_duration_is_shown_with_two_figures(ms, text):
    assert status_table.short_duration(ms) == text


@pytest.mark.parametrize(
    ("compared", "text"),
    [
        (3, "state hashes agree"),
        (1, "state hashes agree (1 of 3 shards compared so far)"),
        (0, "state hashes not compared yet"),
    ],
)
def test_hashes_agree_only_where_they_were_compared(compared, text):
    found = judge(PLACES, five())
    shards = [
        line if line.shard < compared else replace(line, state_hash="unknown")
        for line in found.shards
    ]
    told = status_table.shards_line(replace(found, shards=shards))
    assert told == f"shards: 3 of 3 have a leader; {text}"


def test_keys_the_tightest_limit_and_every_warning_are_shown():
    told = five()
    assert status_table.service_lines(judge(PLACES, told))[:2] == [
        "keys: unknown",
        "capacity: unknown",
    ]
    told[1] = changed(with_groups(told[1], keys=500), capacity={"shard-bytes": 0.25})
    told[2] = changed(told[2], capacity={"shard-bytes": 0.2, "store-map": 0.5}, loop_lag_ms=2000)
    told = {node: changed(each, clock_s=1.0, backup_at_s=0) for node, each in told.items()}
    assert status_table.service_lines(judge(PLACES, told)) == [
        "warning: node 2 (amsterdam): its event loop was 2.0 s late",
        "keys: 1,500",
        "capacity: 50.0% of the limit store-map is used",
        "backup: this vault has none",
    ]


def test_the_summary_of_shards_is_one_line():
    told = five()
    assert status_table.shards_line(judge(PLACES, told)) == (
        "shards: 3 of 3 have a leader; state hashes agree"
    )
    del told[1]
    for node in told:
        told[node] = changed(
            told[node], groups=[changed(g, leader=0, role="follower") for g in told[node].groups]
        )
    overview = judge(PLACES, told | {1: Silent("gone")})
    assert status_table.shards_line(overview).startswith("shards: 0 of 3 have a leader")
    assert [row.split()[1] for row in status_table.shard_table(overview.shards)[1:]] == ["none"] * 3


# ---------------------------------------------------------------- the command


@pytest.fixture
def servers(tmp_path):
    made = AdminServers(tmp_path)
    yield made
    made.close()


def run(servers: AdminServers, *options: str, **environment: str):
    connection = str(servers.connection_file())
    command = ["cluster", "status", "--connection", connection, *options]
    return CliRunner().invoke(app, command, env=environment)


def test_json_has_numbers_and_every_field_of_the_overview(servers):
    told = json.loads(run(servers, "-o", "json").stdout)
    assert (told["verdict"], told["failures_tolerated"], told["why"]) == ("healthy", 2, [])
    assert [node["node"] for node in told["nodes"]] == [1, 2, 3, 4, 5]
    assert told["nodes"][0]["ready"] is True
    assert told["nodes"][0]["rtt_max_ms"] == 12.5
    assert [shard["leader"] for shard in told["shards"]] == [1, 2, 3]


def test_reports_of_later_versions_are_read_and_malformed_ones_rejected(servers):
    import msgspec

    later = msgspec.to_builtins(servers.reports[2], str_keys=True) | {"colour": "blue"}
    servers.set("GET /v1/status", (200, later), 2)
    servers.set("GET /v1/status", (200, {"node": 3}), 3)
    done = run(servers)
    assert done.exit_code == 4
    assert "degraded: 1 more node may fail" in done.stdout
    assert "node 3 (paris) does not answer: malformed answer" in done.stdout
    assert "node 2" not in done.stdout


def test_text_of_a_node_is_not_markup(servers):
    servers.reports[2] = changed(servers.reports[2], alarms=["[red]odd[/red] \x1b[2J"])
    assert "[red]odd[/red]" in run(servers, COLUMNS="200").stdout


@pytest.mark.slow
def test_without_a_terminal_watch_prints_a_line_per_change(servers):
    led_by(servers.reports, 3)
    with _watching(servers, stdout=subprocess.PIPE) as running:
        assert running.stdout is not None
        first = running.stdout.readline()
        servers.stop(2)
        second = running.stdout.readline()
        running.send_signal(SIGINT)
        rest, talk = running.communicate(timeout=30)
    assert "healthy: 2 more nodes may fail" in first
    assert "degraded: 1 more node may fail; node 2 (amsterdam) does not answer" in second
    assert (rest, talk, running.returncode) == ("", "", 4)


@pytest.mark.slow
def test_on_a_terminal_watch_redraws_and_exits_with_the_last_code(servers):
    ours, theirs = pty.openpty()
    with _watching(servers, stdout=theirs) as running:
        os.close(theirs)
        drawn = ""
        while "Ctrl-C to stop" not in drawn:
            drawn += os.read(ours, 65_536).decode()
        assert "healthy: 2 more nodes may fail" in drawn
        servers.stop(4)
        while "degraded: 1 more node may fail" not in drawn:
            drawn += os.read(ours, 65_536).decode()
        running.send_signal(SIGINT)
        assert running.wait(timeout=30) == 4
    os.close(ours)
    assert "\x1b[" in drawn


@pytest.mark.slow
def test_watch_does_not_wait_for_silent_client_ports_in_every_update(servers):
    path, dialled = servers.connection_file(), 0
    connection = json.loads(path.read_text())
    with socket.create_server(("127.0.0.1", 0)) as silent:
        for each in connection["endpoints"]:
            each["url"] = f"https://127.0.0.1:{silent.getsockname()[1]}"
        path.write_text(json.dumps(connection))
        updates = list(
            islice(status._changes(AdminClient.from_connection(path), 0, Format.JSON), 3)
        )
        silent.settimeout(0)
        with suppress(BlockingIOError):
            while True:
                silent.accept()[0].close()
                dialled += 1
    assert all("node 1-5" in each.unreached for each in updates)
    assert dialled == 5


class _watching:  # noqa: N801 - reads as a verb
    """`cluster status --watch`, killed at the end."""

    def __init__(self, servers: AdminServers, **streams) -> None:
        connection = str(servers.connection_file())
        self.process = subprocess.Popen(
            [
                *(sys.executable, "-m", "quorumvault_cli", "cluster", "status", "--watch"),
                *("--every", "0.5", "--connection", connection),
            ],
            stderr=subprocess.PIPE,
            text=True,
            env=os.environ | {"TERM": "xterm"},
            **streams,
        )
        self.watchdog = threading.Timer(60, self.process.kill)

    def __enter__(self):
        self.watchdog.start()
        return self.process

    def __exit__(self, *_) -> None:
        self.watchdog.cancel()
        self.process.kill()
        self.process.communicate()


def test_the_nodes_of_each_build_are_named_only_if_the_builds_differ():
    def nodes(reports):
        lines = status_table.build_lines(rows(judge(PLACES, reports), reports))
        return [line.partition(" on ")[2] for line in lines]

    reports = five() | {5: Silent("refused")}
    assert nodes(reports) == []
    assert nodes(reports | {2: changed(reports[2], commit="2" * 40)}) == ["node 1, 3, 4", "node 2"]
