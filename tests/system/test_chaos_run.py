"""A chaos run on five real nodes; a falsified history must then be judged as broken."""

from __future__ import annotations

import asyncio
import subprocess
from collections import Counter
from dataclasses import dataclass
from html import escape
from typing import TYPE_CHECKING, Any

import msgspec
import pytest

from chaos import faults as f
from chaos.checkers import audit, judge
from chaos.fault_text import describe
from chaos.faults import Planned, kind
from chaos.local.python_process import QUORUMVAULT
from chaos.notation import read_schedule
from chaos.page.document import as_html
from chaos.process.disk import why_no_mount
from chaos.process.driver import ProcessDriver
from chaos.report import RunReport, as_json, as_page, as_text
from chaos.run import Run, RunPlan
from chaos.scenarios import EVERYBODY, WHOLE

if TYPE_CHECKING:
    from collections.abc import Iterator
    from pathlib import Path

    from chaos.checkers import FinalState
    from chaos.history import Event
    from chaos.witness import Testimony

pytestmark = [pytest.mark.system, pytest.mark.timeout(1800)]

LIMIT = 10
SEED = 966
"""The seed of the clients."""


@dataclass
class RunResult:
    """The report of a run, and the data of its checks."""

    report: RunReport
    history: list[Event]
    testimony: Testimony
    final_state: FinalState
    run: Run


async def chaos(root: Path, schedule: f.Schedule) -> RunResult:
    kinds = frozenset(kind(planned.fault) for planned in schedule)
    driver = ProcessDriver(root, wan="europe", shards=3, limit=LIMIT, grace_s=3, kinds=kinds)
    seconds = schedule[-1].at_ms / 1000
    plan = RunPlan("faults", SEED, schedule, seconds, "europe", clients=5, shards=3, limit=LIMIT)
    try:
        run = await Run.on(driver, plan)
        report = await run.go()
    finally:
        await driver.stop()
    print(as_text(report, run.timeline()))  # noqa: T201 - shown when a test fails
    return RunResult(report, run.crowd.history.events, run.testimony, run.final_state, run)


def done(report: RunReport) -> Counter[str]:
    assert not [each for each in report.done if each.seen.startswith("NOT DONE")]
    return Counter(kind(each.fault) for each in report.done)


def seen(report: RunReport, *kinds: type) -> list[str]:
    return [each.seen for each in report.done if isinstance(each.fault, kinds)]


ONE, TWO, THREE, FOUR, FIVE = EVERYBODY
CAN_FILL = why_no_mount() is None
STEPS: tuple[tuple[float, f.Fault], ...] = (
    (1, f.DiskCopied(ONE)),
    (1.5, f.Kill(ONE)),
    (2, f.Start(ONE)),
    (3, f.ClockJump(TWO, 3_600_000)),
    (4, f.Cut(THREE, FOUR)),
    (4, f.ClockDrift(FIVE, 1.1)),
    (7, WHOLE),
    (8, f.Transfer(FOUR, 0)),
    (9, f.DiskRestored(ONE)),
    *([(10, f.DiskFull(THREE)), (15, f.DiskFreed(THREE))] if CAN_FILL else []),
    (14, f.Start(ONE)),
    (16, f.ClockJump(TWO, -7_200_000)),
    (17, f.HsmGone(FOUR)),
    (18, f.DiskFails(FIVE)),
    (21, f.HsmBack(FOUR)),
    (22, f.Start(FIVE)),
    *((24, f.Kill(node)) for node in EVERYBODY),
    *((24.5, f.Start(node)) for node in EVERYBODY),
    (25, f.Heal()),
)
"""Each node has another fault, with at most two nodes away; then all five are killed."""


@pytest.fixture(scope="module")
def result(tmp_path_factory: pytest.TempPathFactory) -> RunResult:
    in_order = sorted(STEPS, key=lambda each: each[0])
    schedule = tuple(Planned(int(at * 1000), fault) for at, fault in in_order)
    return asyncio.run(chaos(tmp_path_factory.mktemp("chaos") / "vault", schedule))


def test_a_run_breaks_no_rule_and_applies_every_planned_fault(result: RunResult):
    report = result.report
    assert report.violations == ()
    assert done(report) == Counter(kind(planned.fault) for planned in report.schedule)
    assert report.evaluated > 50
    assert report.proofs > 5
    assert report.operations.keys() == {
        "activate", "attempt", "delete", "undo", "observe", "prove", "register",
    }  # fmt: skip
    assert {"exhausted", "locked"} <= report.codes.keys()  # some accounts used all their guesses
    assert all(each.outage_ms < 60_000 for each in report.done)


def test_the_page_shows_every_fault_and_that_all_nodes_were_dead(result: RunResult):
    timeline = result.run.timeline()
    assert [lane.node for lane in timeline.nodes] == list(EVERYBODY)
    for lane in timeline.nodes:
        assert any(each.state == "no answer" and each.end_ms > 24_000 for each in lane.spans)
    html = as_html(as_page(result.report, timeline))
    assert "<h1>Passed</h1>" in html
    assert all(escape(describe(each.fault)) in html for each in result.report.done)


def test_the_report_shows_the_effect_of_each_fault(result: RunResult):
    report = result.report
    assert seen(report, f.DiskRestored) == ["refused with exit code 8"]
    assert seen(report, f.DiskFreed) == ["space freed, the process was still running"] * CAN_FILL
    assert seen(report, f.ClockJump)[0].startswith("the node's clock is +3")
    assert seen(report, f.ClockJump)[1].startswith("the node's clock is -3")
    assert seen(report, f.DiskFails) == ["the process exited with code 70"]
    ended = {(death.node, death.exit_code, death.expected_after) for death in report.deaths}
    assert ended == {(1, 8, "disk-restored"), (5, 70, "disk-fails")}
    lines = {death.node: death.line for death in report.deaths}
    assert "older than the HSM's stamp" in lines[1]
    cut = [each.outage_ms for each in report.done if each.fault == f.Kill(FIVE)]
    assert min(cut) > 1_000  # all links were really cut


def test_the_report_is_one_page_and_its_json_decodes_to_the_same(result: RunResult):
    page = as_text(result.report, result.run.timeline())
    assert f"seed {SEED}: no rule was broken" in page
    assert all(name in page for name in result.report.faults)
    assert len(page.splitlines()) < 100
    assert msgspec.json.decode(as_json(result.report), type=RunReport) == result.report


def changed(result: RunResult, which: Any, **facts: Any) -> Iterator[list[Event]]:
    """For each event that `which` accepts, from the last on, the history with it replaced."""
    for place, event in reversed(list(enumerate(result.history))):
        if which(event):
            history = list(result.history)
            history[place] = msgspec.structs.replace(event, **facts)
            yield history


def answered(op: str):
    return lambda event: (event.op, event.phase) == (op, "ok")


@pytest.mark.parametrize(
    ("lie", "rule"),
    [
        pytest.param(
            lambda result: changed(result, answered("prove"), wrapped="another key"),
            "I4",
            id="another key is released than the one that was put",
        ),
        pytest.param(
            lambda result: changed(
                result,
                lambda e: answered("attempt")(e) and (e.guesses_remaining or 0) < LIMIT - 1,
                guesses_remaining=LIMIT - 1,
            ),
            "I",
            id="a counted guess is forgotten",
        ),
        pytest.param(
            lambda result: changed(
                result, lambda e: answered("attempt")(e) and e.replayed is True, replayed=False
            ),
            "I5",
            id="one attempt is charged twice",
        ),
        pytest.param(
            lambda result: changed(
                result,
                lambda e: e.op == "attempt" and e.phase == "fail" and e.code == "locked",
                phase="ok", code="", charged="", replayed=False, guesses_remaining=3,
            ),
            "I3",
            id="an attempt is answered after the lock",
        ),
    ],
)  # fmt: skip
def test_a_history_with_one_changed_event_is_judged_broken(result: RunResult, lie: Any, rule: str):
    """Not every such change is a lie: if the first answer was lost, the second may have charged."""
    assert any(
        violation.rule.startswith(rule)
        for history in lie(result)
        for violation in judge(history, result.testimony, result.final_state, LIMIT)
    )


def test_a_final_read_that_differs_at_one_node_is_judged_broken(result: RunResult):
    first, *rest = result.final_state.reads
    lying = msgspec.structs.replace(first, era=(first.era or 0) + 1)
    final_state = msgspec.structs.replace(result.final_state, reads=(lying, *rest))
    assert judge(result.history, result.testimony, final_state, LIMIT)


def test_a_state_hash_that_differs_at_one_node_is_judged_broken(result: RunResult):
    first, *rest = result.final_state.states
    lying = msgspec.structs.replace(first, hash="00" * 32)
    final_state = msgspec.structs.replace(result.final_state, states=(lying, *rest))
    assert {each.rule for each in judge(result.history, result.testimony, final_state, LIMIT)} == {
        "I8"
    }


@pytest.mark.parametrize("missing", ["registered", "wrong-guess", "exhausted", "locked"])
def test_trails_that_lack_a_kind_of_event_are_judged_broken(result: RunResult, missing: str):
    trails = {
        node: [line for line in lines if line.kind != missing]
        for node, lines in result.run.trails.by_node.items()
    }
    assert audit.check(result.history, result.run.crowd.records, trails, [], LIMIT)


def test_one_trail_that_lacks_an_event_or_is_out_of_order_is_judged_broken(result: RunResult):
    trails = result.run.trails.by_node
    first = next(line for line in trails[TWO] if line.kind == "registered")
    rest = [line for line in trails[TWO] if line is not first]
    for lines, words in ((rest, "2 lacks registered"), (trails[TWO][::-1], "2 has event")):
        found = audit.check(
            result.history, result.run.crowd.records, trails | {TWO: lines}, [], LIMIT
        )
        assert words in found[0].sentence


@pytest.mark.gate
def test_a_schedule_may_heal_during_a_replacement(tmp_path):
    (tmp_path / "faults.txt").write_text("1 replace 2\n2 heal\n")
    assert "node 6 has the seat" in run_command("--schedule", tmp_path / "faults.txt", "--shards=1")


@pytest.mark.gate
def test_a_node_that_starts_without_its_hsm_may_exit_and_a_long_grace_skips_no_check(tmp_path):
    loop = "2 restart-loop 5 times=2 every_ms=8000"
    (tmp_path / "faults.txt").write_text(f"{loop}\n4 hsm-gone 5\n24 hsm-back 5\n26 heal\n")
    report = run_command("--schedule", tmp_path / "faults.txt", "--shards=1", "--grace=61")
    assert "after hsm-gone" in report
    assert "did not run" not in report


@pytest.mark.gate
def test_a_written_schedule_is_played_and_saved(tmp_path):
    written, saved = tmp_path / "written.txt", tmp_path / "saved.txt"
    written.write_text("1 kill 1 2\n3 start 1\n4 partition 5\n8 heal\n")
    done = run_command("--schedule", written, "--save-schedule", saved, "--shards", "1")
    assert "no rule was broken" in done
    wanted, played = (read_schedule(each.read_text(), "file") for each in (written, saved))
    assert [each.fault for each in played] == [each.fault for each in wanted]
    assert all(one.at_ms >= other.at_ms - 1 for one, other in zip(played, wanted, strict=True))


@pytest.mark.search
@pytest.mark.timeout(1800)
@pytest.mark.parametrize(
    "name",
    ["power-cut-all", "power-cut-paused", "long-pause", "star", "drain-paused", "replace-cut-off"],
)
def test_the_sequences_of_public_reports_break_no_rule(name):
    assert "no rule was broken" in run_command("--scenario", name)


def run_command(*options) -> str:
    argv = [*QUORUMVAULT, "chaos", "run", *options]
    done = subprocess.run(argv, capture_output=True, text=True, check=False)
    assert done.returncode == 0, done.stdout + done.stderr
    return done.stdout
