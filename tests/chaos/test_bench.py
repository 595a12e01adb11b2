"""The benchmark's arithmetic, and when it calls a run invalid."""

import os
import time
from collections import Counter
from types import SimpleNamespace

import pytest

from chaos.bench import cpu
from chaos.bench.load import Accounts, Load, Tally
from chaos.bench.report import Range, Usage, report_of, run_of
from tools.bench import costs
from tools.bench.figures import tables
from tools.bench.local_vault import FailoverRun
from tools.bench.peers import PeerRun

BEFORE = {"host_commands_applied_total": 500, "host_batches_total": 100}
AFTER = {"host_commands_applied_total": 10_500, "host_batches_total": 2100, "nodes": 5}


def run(logins=1000, other=0.0, stolen=0.0, failures=(), before=BEFORE):
    used = cpu.CpuUse(10, 1, 6, {"main": [1, 2], "disk": [2.5]}, other, stolen)
    tally = Tally([0.1] * logins, logins, Counter(failures))
    return run_of(Load(), tally, Usage(used, before, AFTER), idle_percent=20)


def test_costs_are_reported_per_login():
    found = run()
    assert (found.node_cpu_ms_per_login, found.node_cpu_ms_per_login_without_idle) == (6, 4)
    assert (found.main_thread_ceiling, found.busiest_thread_ceiling) == (500, 400)
    assert (found.commits_per_second, found.commands_per_batch) == (200, 5)
    assert (found.per_login["batches"], found.per_login["turns"]) == (2, None)
    assert run(before={}).commits_per_second is None


def test_a_call_costs_what_the_nodes_did_above_their_idle_use(monkeypatch):
    """The metrics of five nodes were read 11 s apart, and their CPU time 10 s apart."""
    before = {"nodes": 5, "clock_seconds": 500}
    after = {"nodes": 5, "clock_seconds": 555, "peer_sent_frames_total": 2900}
    after |= {"host_batches_total": 900, "host_turns_total": 3050}
    usage = Usage(cpu.CpuUse(10, 1, 6, {}, 0, 0), before, after)
    wake_ups = iter([500, 7000])
    monkeypatch.setattr(costs, "Nodes", lambda _: SimpleNamespace(pids=[]))
    monkeypatch.setattr(costs, "observe", lambda _, work: (work(), usage))
    monkeypatch.setattr(costs, "_wake_ups", lambda _: next(wake_ups))
    idle = costs.Cost(200, 100, 0, 50, 150, [])
    assert costs._cost(None, lambda: Tally([1], 100), idle) == costs.Cost(40, 18, 9, 25, 50, [])


def test_the_report_has_the_median_run_and_the_range():
    report = report_of([run(3000), run(1000, other=5), run(1200)], 64, None, pgo=None)
    assert (report.valid, report.logins) == (True, 1200)
    assert report.ranges["logins_per_second"] == Range(120, 100, 300)


@pytest.mark.parametrize(
    "flaw", [{"other": 5.1}, {"stolen": 5.1}, {"failures": ["busy"]}, {"logins": 0}]
)
def test_one_flawed_run_makes_the_result_invalid(flaw, monkeypatch):
    monkeypatch.setattr("chaos.bench.report.stolen_without_io_percent", lambda: 5.1)
    runs = [run(4000), run(4000), run(**flaw)]
    assert not report_of(runs, 64, None, pgo=None).valid
    (row,) = (each for each in tables({"logins": runs}).splitlines() if "logins/s" in each)
    assert row.endswith(", invalid |")


def test_cpu_time_stolen_only_during_disk_io_is_reported_and_the_run_stays_valid(monkeypatch):
    monkeypatch.setattr("chaos.bench.report.stolen_without_io_percent", lambda: 1.0)
    found = run(stolen=9)
    assert (found.invalid_because, found.stolen_cpu_percent) == ([], 9)


def test_the_table_compares_results_within_each_round():
    etcd = [PeerRun(rate, 1, 1, []) for rate in (250, 800, 400)]
    text = tables({"logins": [run(1000), run(2000), run(3000)], "etcd": etcd, "workers": []})
    assert "against etcd | 0.8 (0.5 to 1.5) |" in text
    assert "same cores | 200 (100 to 300) |" in text
    assert "busiest thread | not measured |" in text


def test_another_build_gets_a_column_and_so_does_the_ratio():
    results = {
        "logins": [run(3000)],
        "other": [run(1000)],
        "logins.failover": [FailoverRun(1.5, 2)],
    }
    text = tables(results)
    assert "| warm login: nodes' CPU (ms) | 2 | 6 | 0.33 |" in text
    assert "| failover (s) | 1.5 | not measured | not measured |" in text


def test_clients_use_every_account_and_share_none():
    accounts = Accounts(10, "")
    own = [{accounts.of_client(client, 3, turn) for turn in range(9)} for client in range(3)]
    assert sorted(int(name) for names in own for name in names) == list(range(10))


def test_the_cpu_meter_reads_only_local_server_processes():
    meter, until = cpu.CpuMeter([os.getpid()]), time.thread_time() + 0.03
    while time.thread_time() < until:
        pass
    assert meter.read().servers_s >= 0.03
    assert cpu.CpuMeter([os.getpid(), 2**30]).read().servers_s is None
