"""A chaos run with containers: the faults have their effects, the rules hold, and violations are
detected.

There is one run of the real deployment, and each test checks a part of its results. The tests need
Docker and fail without it. The stack has its own name, ports and networks, and is always removed at
the end.
"""

from __future__ import annotations

import asyncio
from collections import Counter
from dataclasses import dataclass
from itertools import groupby
from types import SimpleNamespace
from typing import TYPE_CHECKING

import pytest
from typer.testing import CliRunner

from chaos import faults as f
from chaos import verdict, witness
from chaos.checkers import FinalState, judge
from chaos.docker.containers import run
from chaos.docker.driver import NEVER, DockerDriver
from chaos.docker.stack import Place
from chaos.driver import FaultRefusedError, possible, refuse_unless_possible, tag, unsupported
from chaos.faults import KINDS, Planned, kind
from chaos.notation import parse
from chaos.plan import random_schedule
from chaos.report import RunReport, as_text
from chaos.run import Run, RunPlan
from chaos.scenarios import EVERYBODY, WHOLE
from quorumvault_cli.exits import Exit, Failure
from quorumvault_cli.program import app
from tests.support.deploy.builds import wheel
from tests.support.deploy.compose_stack import own_stack
from tests.support.system import fault_effects
from tests.support.waiting import until

if TYPE_CHECKING:
    from collections.abc import Iterable
    from pathlib import Path

    from chaos.driver import Death
    from chaos.history import Event
    from chaos.witness import Testimony

pytestmark = [pytest.mark.system, pytest.mark.timeout(3600)]

LIMIT = 10
SEED = 1911
ONE, TWO, THREE, FOUR, FIVE = EVERYBODY
SCHEDULE = tuple(
    Planned(int(at * 1000), fault)
    for at, fault in (
        (0, f.ResetLinks(FOUR)),
        (0.1, f.Unplug(THREE)),
        (0.1, f.Pause(FOUR)),
        (1, f.Plug(THREE)),
        (1, f.Resume(FOUR)),
        (1.5, f.Stop(TWO)),
        (1.5, f.HsmGone(ONE)),
        (2.5, f.HsmBack(ONE)),
        (2.5, f.Start(TWO)),
        (3, f.Partition(((ONE, TWO, THREE), (FOUR, FIVE)))),
        (4, WHOLE),
        (4.1, f.Cut(FIVE, ONE)),
        (5, WHOLE),
        *((5.1, f.Kill(node)) for node in EVERYBODY),
        *((6.1, f.Start(node)) for node in EVERYBODY),
        (6.2, f.Heal()),
    )
)
BEHIND_OUR_BACK = 2
"""The node that is killed without the driver after the run."""
SEEN_S = 120.0


@dataclass
class RunResult:
    """The report of the run, the data of its checks, and the events after it."""

    report: RunReport
    history: list[Event]
    testimony: Testimony
    final_state: FinalState
    witnesses: list[Path]
    logs: dict[int, Path]
    stranger: list[Death]
    """The deaths that the driver reported after a node was killed without it."""


async def docker(*words: str) -> str:
    return await run(["docker", *words])


def is_new_attempt(event: Event) -> bool:
    return (event.op, event.phase, event.replayed) == ("attempt", "ok", False)


class StepByStep(Run):
    """Each step waits for the effect of the one before, however long Docker takes for it."""

    async def _play(self, began: int) -> None:
        await until(lambda: sum(map(is_new_attempt, self.crowd.history.events)) > 10, SEEN_S)
        last_ms = 0
        for at_ms, step in groupby(SCHEDULE, lambda planned: planned.at_ms):
            await asyncio.sleep((at_ms - last_ms) / 1000)
            await asyncio.gather(*map(self._one, step))
            last_ms = at_ms

    async def _one(self, planned: Planned) -> None:
        await super()._one(planned)
        if isinstance(planned.fault, f.Cut | f.Partition) and planned.fault != WHOLE:
            network = self._driver._network
            before = network.dropped
            async with asyncio.timeout(SEEN_S):
                while network.dropped == before:
                    await network.set_links()  # reads the counters of dropped packets


async def killed_by_a_stranger(driver: DockerDriver) -> list[Death]:
    """Kill a node without the driver; returns the deaths that the driver reports."""
    before = len(driver.deaths)
    await docker("kill", driver.stack.name(BEHIND_OUR_BACK))
    await until(lambda: len(driver.deaths) > before, SEEN_S)
    return list(driver.deaths)[before:]


async def see_the_effect_of_the_token_faults(driver: DockerDriver) -> None:
    """tests/chaos/test_compose_vault.py observes the other faults, which a stack takes too."""
    loop = asyncio.get_running_loop()

    def inject(name: str, node: int) -> None:
        (fault,) = parse([name, str(node)], driver.nodes)
        asyncio.run_coroutine_threadsafe(driver.apply(fault), loop).result()

    vault = SimpleNamespace(connection_file=driver.connection_file, inject=inject)
    await asyncio.to_thread(fault_effects.a_node_notices_that_its_token_is_gone, vault)


async def chaos(root: Path, place: Place) -> RunResult:
    driver = DockerDriver(root, shards=3, limit=LIMIT, grace_s=3, place=place)
    seconds = SCHEDULE[-1].at_ms / 1000
    plan = RunPlan("containers", SEED, SCHEDULE, seconds, "none", clients=4, shards=3, limit=LIMIT)
    try:
        this = await StepByStep.on(driver, plan)
        report = await this.go()
        print(as_text(report, this.timeline()))  # noqa: T201 - shown when a test fails
        await see_the_effect_of_the_token_faults(driver)
        stranger = await killed_by_a_stranger(driver)
    finally:
        await driver.stop()
    logs = {seat: driver.stack.log(seat) for seat in driver.nodes}
    return RunResult(
        report, this.crowd.history.events, this.testimony, this.final_state,
        list(driver.witnesses), logs, stranger,
    )  # fmt: skip


@pytest.fixture(scope="module")
def stack(tmp_path_factory: pytest.TempPathFactory):
    """It is never started: the run takes its place and its image."""
    with own_stack(tmp_path_factory.mktemp("place")) as stack:
        yield stack


@pytest.fixture(scope="module")
def result(stack, tmp_path_factory: pytest.TempPathFactory) -> RunResult:
    with pytest.MonkeyPatch.context() as patch:
        patch.setenv("QUORUMVAULT_IMAGE", stack.image)
        patch.setenv("WHEEL", wheel())
        return asyncio.run(chaos(tmp_path_factory.mktemp("docker-chaos"), stack.place))


def seen(report: RunReport, *kinds: type) -> list[str]:
    return [each.seen for each in report.done if isinstance(each.fault, kinds)]


# ---------------------------------------------------------------- the run


@pytest.mark.gate
def test_a_run_on_containers_breaks_no_rule_and_applies_every_fault(result: RunResult):
    report = result.report
    assert report.violations == ()
    assert report.deaths == ()
    assert report.driver == "docker"
    assert not [each for each in report.done if each.seen.startswith("NOT DONE")]
    assert report.faults == dict(Counter(kind(each.fault) for each in SCHEDULE))
    assert report.evaluated > 10
    assert report.shares_given >= 3 * report.evaluated


@pytest.mark.gate
def test_the_report_shows_the_effect_of_each_fault(result: RunResult):
    report = result.report
    assert seen(report, f.Kill) == ["SIGKILL"] * 5
    assert [text for text in seen(report, f.Start) if text != "started"] == []
    assert seen(report, f.Stop)[0].startswith("drained and ended after")
    cuts = [text.split(", ")[0] for text in seen(report, f.Partition)]
    assert cuts == [f"{count} directions cut" for count in (12, 0, 0)]
    assert int(seen(report, f.ResetLinks)[0].split()[0]) > 0
    killed = [each.outage_ms for each in report.done if each.fault == f.Kill(FIVE)]
    assert min(killed) > 1_000  # all five were away


@pytest.mark.gate
def test_an_unplugged_node_is_still_reached_from_outside(result: RunResult):
    (unplugged,) = seen(result.report, f.Unplug)
    assert unplugged.startswith("removed; its ops port answers ")


@pytest.mark.gate
def test_only_witness_files_and_logs_remain(result: RunResult, stack):
    label = f"label=com.docker.compose.project={stack.project}"
    for what in (("ps", "--all"), ("volume", "ls"), ("network", "ls")):
        assert asyncio.run(docker(*what, "--quiet", "--filter", label)) == "", what
    assert all(path.stat().st_size > 100 for path in result.logs.values())
    assert all(path.stat().st_size > 100 for path in result.witnesses)
    assert not (result.witnesses[0].parents[2] / "run").exists()


# ---------------------------------------------------------------- a judge that can say no


@pytest.mark.gate
def test_a_node_killed_from_outside_is_judged_as_a_violation(result: RunResult):
    assert [(each.node, each.exit_code) for each in result.stranger] == [(BEHIND_OUR_BACK, 137)]
    assert result.stranger[0].line.startswith(("{", "2"))
    (found,) = verdict.of_nodes(result.stranger, {})
    assert found.startswith(f"I9: node {BEHIND_OUR_BACK} exited by itself with code 137")


def broken(result: RunResult, history: list[Event], testimony: Testimony) -> set[str]:
    return {each.rule for each in judge(history, testimony, result.final_state, LIMIT)}


def evaluated_ones(testimony: Testimony) -> Iterable[witness.WitnessedAttempt]:
    return (attempt for attempt, seats in testimony.given.items() if len(seats) >= 3)


@pytest.mark.gate
def test_an_attempt_missing_in_the_history_is_found(result: RunResult):
    assert broken(result, result.history, result.testimony) == set()
    lost = next(filter(is_new_attempt, result.history)).attempt_id
    history = [event for event in result.history if event.attempt_id != lost]
    assert broken(result, history, result.testimony)


@pytest.mark.gate
def test_a_share_for_an_unknown_attempt_is_found(result: RunResult, tmp_path):
    """The test changes the id of one attempt in the witness files of the containers."""
    name = next(evaluated_ones(result.testimony)).attempt_id
    other = ("1" if name[0] == "0" else "0") + name[1:]
    forged = []
    for place, path in enumerate(result.witnesses):
        copy = tmp_path / f"{place}.jsonl"
        copy.write_text(path.read_text("utf-8").replace(name, other))
        forged.append(copy)
    assert broken(result, result.history, witness.read(forged))


# ---------------------------------------------------------------- before anything starts


def test_unsupported_faults_are_refused_with_a_driver_that_has_them(tmp_path):
    driver = DockerDriver(tmp_path)
    schedule = (
        Planned(1, f.DiskFull(ONE)),
        Planned(2, f.ClockJump(TWO, 1000)),
        Planned(3, f.BadWire(0.1, 0.0, 0.0)),
        Planned(4, f.Kill(THREE)),
    )
    with pytest.raises(FaultRefusedError) as refused:
        refuse_unless_possible(driver, schedule)
    text = str(refused.value)
    assert "driver 'docker' cannot inject disk-full: " in text
    assert "containers share the machine's clock; use the driver 'process'" in text
    assert "use the simulator" in text
    assert "kill" not in text
    assert not list(tmp_path.iterdir())


def test_a_random_schedule_has_only_supported_faults(tmp_path):
    driver = DockerDriver(tmp_path)
    drawn = {kind(each.fault) for each in random_schedule(3, 1_200_000, possible(driver))}
    assert drawn == set(map(tag, KINDS)) - set(unsupported(NEVER))
    assert {"unplug", "stop", "kill", "pause", "partition"} <= drawn


def test_without_root_cuts_are_refused_and_unplugging_is_not(tmp_path, monkeypatch):
    monkeypatch.setattr("os.geteuid", lambda: 1000)
    driver = DockerDriver(tmp_path)
    assert {"cut", "partition", "flap", "reset-links"} <= driver.impossible.keys()
    assert "needs root" in driver.impossible["cut"]
    assert {"unplug", "kill"} <= possible(driver)


def test_a_simulated_wan_is_refused_for_containers():
    result = CliRunner().invoke(
        app, ["chaos", "run", "--driver", "docker", "--scenario", "two-dead", "--wan", "europe"]
    )
    assert isinstance(result.exception, Failure)
    assert result.exception.exit_code == Exit.USAGE
    assert "--driver process" in str(result.exception)
