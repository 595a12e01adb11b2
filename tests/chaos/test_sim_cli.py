"""`quorumvault chaos sim`: its output, the files of a failure, and its exit codes."""

import asyncio
import json
import signal
import subprocess
import sys

import psutil
import pytest
from typer.testing import CliRunner

from chaos.sim.plan import from_json
from cluster.api import Give
from cluster.raft import share_servers
from cluster.types import Era, RegistrationId
from quorumvault_cli import chaos
from quorumvault_cli.exits import Exit, Failure
from quorumvault_cli.program import app

QUICK = ["--seconds", "4"]


def run(*args):
    return CliRunner().invoke(app, ["chaos", "sim", *args])


@pytest.mark.slow
def test_seeds_without_a_failure_end_with_totals(tmp_path):
    report = tmp_path / "report.json"
    result = run("--seeds", "1..2", *QUICK, "-o", "json", "--report", str(report))
    assert result.exit_code == Exit.OK
    told = json.loads(result.stdout)
    assert told == json.loads(report.read_bytes())
    assert (told["seeds"], told["failures"]) == (2, [])
    assert told["attempts"] > 0
    assert told["cluster_seconds_per_cpu_second"] > 0
    assert told["faults"]["heal"] == 2


@pytest.mark.gate
def test_a_run_ends_at_the_last_seed_even_if_time_is_left():
    result = run("--seeds", "1..2", *QUICK, "--cpu-minutes", "60", "-o", "json")
    assert json.loads(result.stdout)["seeds"] == 2


@pytest.mark.slow
def test_a_run_ends_at_the_time_limit_even_if_seeds_are_left():
    result = run("--seeds", "1..9", *QUICK, "--cpu-minutes", "0.0001", "-o", "json")
    assert json.loads(result.stdout)["seeds"] == 1


@pytest.mark.gate
def test_a_run_that_writes_to_a_file_reports_its_progress_periodically(monkeypatch):
    monkeypatch.setattr(chaos, "LOG_INTERVAL_S", 0.0)
    result = run("--seeds", "1..2", *QUICK)
    lines = [line for line in result.stderr.splitlines() if "CPU-seconds" in line]
    assert [line.split(",")[0] for line in lines] == ["seed 1: 1 seed", "seed 2: 2 seeds"]


@pytest.mark.gate
def test_only_the_requested_kinds_of_fault_are_injected():
    result = run("--seeds", "1..3", *QUICK, "--faults", "kill,pause", "-o", "json")
    assert set(json.loads(result.stdout)["faults"]) <= {"kill", "start", "pause", "resume", "heal"}


@pytest.mark.gate
def test_a_violation_exits_with_1_and_gives_a_short_plan_and_its_trace(tmp_path, monkeypatch):
    def hasty(core, rules, record, record_id, attempt_id):
        return Give(RegistrationId(record.active.registration_id), Era(record.era))

    monkeypatch.setattr(share_servers, "_by_ledger", hasty)
    failed = run("--seeds", "1..9", *QUICK, "--keep", str(tmp_path))
    assert failed.exit_code == Exit.UNEXPECTED
    assert "share-before-ledger" in failed.stderr
    (kept,) = tmp_path.glob("chaos-sim-*.json")
    plan = from_json(kept.read_bytes())
    assert len(plan.faults) + len(plan.jobs) <= 10

    again = run("--schedule", str(kept))
    assert again.exit_code == Exit.UNEXPECTED
    assert "share-before-ledger" in again.stderr
    monkeypatch.undo()
    assert run("--schedule", str(kept)).exit_code == Exit.OK


@pytest.mark.parametrize(
    "args",
    [
        ("--seeds", "one"),
        ("--seeds", "6..1"),
        ("--seeds", "-1"),
        ("--faults", "meteor"),
        ("--workers", "3"),
        ("--schedule", "no-such-plan.json"),
        ("--schedule", "pyproject.toml"),
        ("--schedule", "x.json", "--seeds", "1"),
        ("--seeds", "1", "--report", "no-such-folder/report.json"),
        ("--seeds", "1", "--keep", "no-such-folder"),
        ("--seeds", "1..", "--cpu-minutes", "0"),
    ],
)
def test_invalid_options_are_refused_in_one_line(args):
    result = run(*args)
    assert isinstance(result.exception, Failure)
    assert result.exception.exit_code == Exit.USAGE


@pytest.mark.parametrize("number", [signal.SIGINT, signal.SIGTERM])
@pytest.mark.gate
def test_an_interrupted_run_reports_its_progress_and_ends_its_child_processes(number):
    command = [sys.executable, "-m", "quorumvault_cli", "chaos", "sim", "--seeds", "1..", *QUICK]
    with subprocess.Popen([*command, "--jobs", "2"], text=True, stdout=-1, stderr=-1) as running:
        try:
            parent = psutil.Process(running.pid)
            # Two jobs, and the tracker process of multiprocessing.
            while len(jobs := parent.children()) < 3:
                assert running.poll() is None
            running.send_signal(number)
            totals, talk = running.communicate(timeout=60)
            assert running.returncode == 128 + number
            assert totals.startswith("no rule was broken\n")
            assert "stopped; results so far:" in talk
            assert psutil.wait_procs(jobs, 10)[1] == []
        finally:
            running.kill()


def test_a_signal_that_arrives_inside_a_task_stops_the_run():
    """Nobody awaits the task of a simulated client, so it must not keep the exception."""

    async def client():
        signal.raise_signal(signal.SIGTERM)

    async def play():
        task = asyncio.create_task(client())
        task.add_done_callback(asyncio.Task.exception)
        await asyncio.wait([task])

    with chaos._signals_raise(), pytest.raises(chaos._Signal):
        asyncio.run(play())
