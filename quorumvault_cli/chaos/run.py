"""``quorumvault chaos run`` and ``list``: faults for five real nodes."""

from __future__ import annotations

import asyncio
import math
import random
import shutil
import signal
import sys
import tempfile
import textwrap
from dataclasses import replace
from enum import StrEnum
from functools import partial
from pathlib import Path
from typing import TYPE_CHECKING, Annotated, Final

import typer

from quorumvault_admin.errors import AdminError
from quorumvault_cli.chaos.files import STDOUT, HtmlFile, check_writable, write_file, write_html
from quorumvault_cli.demo import WanProfile, stop_signals
from quorumvault_cli.exits import Exit, Failure
from quorumvault_cli.options import TextFormat, TextOutput, checked_grace
from quorumvault_cli.output import print_message, print_warning
from quorumvault_engines.inputs.files import read_text

if TYPE_CHECKING:
    from chaos.driver import Driver
    from chaos.report import RunReport
    from chaos.run import RunPlan
    from chaos.scenarios import Scenario
    from chaos.timeline import Timeline


DURATION_S: Final = 60
MIN_TEXT_WIDTH: Final = 30
POWER_CUT: Final = "power-cut"


class DriverName(StrEnum):
    """How the nodes run."""

    PROCESS = "process"
    DOCKER = "docker"


def list_scenarios() -> None:
    """List the scenarios of `chaos run`."""
    from chaos.scenarios import SCENARIOS

    for scenario in SCENARIOS.values():
        head = f"{scenario.name:<16} {scenario.seconds:>4} s  "
        text = f"{scenario.story} {scenario.must_hold}"
        if sys.stdout.isatty():  # A script gets one line for each scenario.
            width = max(shutil.get_terminal_size().columns - len(head), MIN_TEXT_WIDTH)
            text = f"\n{' ' * len(head)}".join(textwrap.wrap(text, width))
        typer.echo(head + text)


def run(
    *,
    driver: Annotated[
        DriverName, typer.Option(description="Run the nodes as processes or in containers.")
    ] = DriverName.PROCESS,
    scenario: Annotated[str | None, typer.Option(description="A name from `chaos list`.")] = None,
    drawn: Annotated[
        bool, typer.Option("--random", description="Generate the faults from the seed.")
    ] = False,
    schedule: Annotated[
        Path | None,
        typer.Option(description="Play the faults in this file, with lines like: 2.5 kill 1"),
    ] = None,
    save_schedule: Annotated[
        Path | None,
        typer.Option(description="Write the faults that were played here, for --schedule."),
    ] = None,
    seed: Annotated[
        int | None,
        typer.Option(ge=0, description="The seed for faults and clients.", show_default="random"),
    ] = None,
    duration: Annotated[
        int | None,
        typer.Option(
            ge=10,
            le=86_400,
            description="Seconds of load, with --random.",
            show_default=str(DURATION_S),
        ),
    ] = None,
    history: Annotated[
        Path | None,
        typer.Option(description="Write all client calls and their answers to this file."),
    ] = None,
    report: Annotated[
        Path | None, typer.Option(description="Write the report here, with a .json copy beside it.")
    ] = None,
    html: HtmlFile = None,
    wan: Annotated[
        WanProfile | None,
        typer.Option(description="Simulated latency, as in `demo`.", show_default="europe"),
    ] = None,
    clients: Annotated[int, typer.Option(ge=1, le=200, description="Concurrent clients.")] = 6,
    shards: Annotated[int, typer.Option(ge=1, le=64, description="The number of shards.")] = 3,
    workers: Annotated[
        str | None,
        typer.Option(description="Processes per node, as in `demo`.", show_default="1"),
    ] = None,
    grace: Annotated[
        int,
        typer.Option(
            ge=1, le=600, callback=checked_grace, description="The grace period in seconds."
        ),
    ] = 5,
    limit: Annotated[
        int, typer.Option(ge=1, le=100, description="The guesses of each account, at least 6.")
    ] = 10,
    root: Annotated[
        Path | None, typer.Option(description="Keep all files in this new or empty folder.")
    ] = None,
    output: TextOutput = TextFormat.TEXT,
) -> None:
    """Run clients against five real nodes, inject faults, and check the safety rules.

    The exit code is 1 if a rule is broken. The files of a successful run are deleted, unless you
    give --root.
    """
    _check([scenario, schedule], duration, root, report, drawn=drawn)
    _check_limit(limit)
    for path in (history, report, html, save_schedule):
        check_writable(path)
    profile = _profile(driver, wan)
    from chaos.driver import DriverError, FaultRefusedError
    from chaos.local.workers import parse_workers
    from chaos.run import RunPlan

    given = _given(scenario, schedule)
    numbers = () if workers is None else parse_workers(workers, shards)
    folder = root or Path(tempfile.mkdtemp(prefix="quorumvault-chaos-"))
    folder.mkdir(parents=True, exist_ok=True)
    delete = False
    unwritten: list[str] = []
    try:
        plan = RunPlan(
            name="random",
            seed=random.getrandbits(31) if seed is None else seed,
            schedule=(),
            seconds=duration or DURATION_S,
            wan=profile,
            clients=clients,
            shards=shards,
            limit=limit,
            grace_s=grace,
            workers=numbers,
        )
        nodes = _driver(driver, folder.resolve(), plan, given)
        plan = _with_faults(plan, given, nodes, may_soften=not schedule)
        print_message(f"Chaos run {plan.name}, seed {plan.seed}, driver {driver.value}")
        found, timeline = asyncio.run(_run(nodes, plan, folder, history, unwritten))
        delete = found.good
    except (Failure, FaultRefusedError) as error:  # before any fault was played
        delete = True
        raise Failure(str(error), getattr(error, "exit_code", Exit.USAGE)) from error
    except AdminError:
        delete = True
        raise
    except DriverError as error:
        raise Failure(f"{error}; the files of the run are in {folder}", Exit.UNEXPECTED) from error
    except (KeyboardInterrupt, asyncio.CancelledError) as error:
        delete = True
        print_message(
            "; ".join(["interrupted, without a result; all nodes are stopped", *unwritten])
        )
        number = signal.SIGINT if isinstance(error, KeyboardInterrupt) else signal.SIGTERM
        raise typer.Exit(128 + number) from error
    finally:
        if delete and root is None:
            shutil.rmtree(folder, ignore_errors=True)
    unwritten += _publish(found, timeline, output, report, html)
    if save_schedule is not None:
        write_file(save_schedule, partial(_save_schedule, found, grace), unwritten)
    if not found.good:
        raise Failure(
            f"the run with seed {plan.seed} failed its checks; its files are in {folder}",
            Exit.UNEXPECTED,
        )
    if unwritten:
        raise Failure("; ".join(unwritten) + "; no rule was broken", Exit.UNEXPECTED)


def _publish(
    found: RunReport, timeline: Timeline, output: TextFormat, report: Path | None, html: Path | None
) -> list[str]:
    """Print and save the report; returns a message for each file that could not be written."""
    from chaos.page.document import as_html
    from chaos.report import as_json, as_page, as_text

    unwritten: list[str] = []
    text, data = as_text(found, timeline), as_json(found)
    typer.echo(data if output is TextFormat.JSON else text.removesuffix("\n"), err=html == STDOUT)
    if report is not None:
        write_file(report, lambda path: path.write_text(text, "utf-8"), unwritten)
        write_file(report.with_suffix(".json"), lambda path: path.write_text(data), unwritten)
    if html is not None:
        write_html(html, as_html(as_page(found, timeline)), unwritten)
    return unwritten


def _save_schedule(found: RunReport, grace: int, path: Path) -> None:
    """Write the faults of a run to a schedule file, from which the run can be repeated.

    A random run may delay its faults, so the file has the times at which they were really injected.
    """
    from chaos.faults import Planned
    from chaos.notation import write_schedule

    workers = ",".join(map(str, found.workers)) or "1"
    options = (
        f"--driver {found.driver} --seed {found.seed} --wan {found.wan} --shards {found.shards} "
        f"--clients {found.clients} --grace {grace} --workers {workers} --limit {found.limit}"
    )
    asked = (Planned(each.asked_ms or 0, each.fault) for each in found.done)
    played = tuple(sorted(asked, key=lambda each: each.at_ms))
    path.write_text(f"# Played with {options}\n{write_schedule(played)}", "utf-8")


def _check(
    sources: list[object],
    duration: int | None,
    root: Path | None,
    report: Path | None,
    *,
    drawn: bool,
) -> None:
    """Refuse invalid options before the run."""
    if drawn + sum(each is not None for each in sources) != 1:
        raise Failure("give either --scenario NAME or --random or --schedule FILE", Exit.USAGE)
    if duration is not None and not drawn:
        raise Failure(
            "--duration needs --random: a scenario or schedule has its own duration", Exit.USAGE
        )
    if root is not None and root.exists() and (not root.is_dir() or any(root.iterdir())):
        raise Failure(f"{root} is not an empty folder: --root needs a new one", Exit.CONFLICT)
    if report is not None and report.suffix == ".json":
        raise Failure(
            f"--report {report}: the report is text, and its JSON is written beside it as .json:"
            f" use {report.with_suffix('.txt')}, for example",
            Exit.USAGE,
        )


def _check_limit(limit: int) -> None:
    from chaos.run import LEAST_LIMIT

    if limit < LEAST_LIMIT:
        raise Failure(
            f"--limit {limit}: the clients keep spare guesses, so give at least {LEAST_LIMIT}",
            Exit.USAGE,
        )


def _profile(driver: DriverName, wan: WanProfile | None) -> str:
    if driver is DriverName.PROCESS:
        return (wan or WanProfile.EUROPE).value
    if wan not in (None, WanProfile.NONE):
        raise Failure(
            f"--wan {wan.value}: containers have no simulated latency; leave it out, or use"
            " --driver process",
            Exit.USAGE,
        )
    return WanProfile.NONE.value


def _driver(driver: DriverName, folder: Path, plan: RunPlan, given: Scenario | None) -> Driver:
    if driver is DriverName.DOCKER:
        from chaos.docker.driver import DockerDriver

        return DockerDriver(
            folder,
            shards=plan.shards,
            limit=plan.limit,
            grace_s=plan.grace_s,
            workers=plan.workers,
            say=print_message,
        )
    from chaos.faults import kind
    from chaos.notation import KINDS
    from chaos.process.driver import ProcessDriver

    # The disks for power cuts are slower, so only a run that has such a fault gets them.
    named = {kind(each.fault) for each in given.schedule} if given else set()
    kinds = frozenset(KINDS) - {POWER_CUT} | named
    return ProcessDriver(
        folder,
        wan=plan.wan,
        shards=plan.shards,
        limit=plan.limit,
        grace_s=plan.grace_s,
        workers=plan.workers,
        kinds=kinds,
        say=print_message,
    )


def _given(name: str | None, file: Path | None) -> Scenario | None:
    """Return the scenario that the user has named or written, if any."""
    from chaos.notation import read_schedule
    from chaos.scenarios import SCENARIOS, Scenario

    if file is not None:
        faults = read_schedule(read_text(file, "--schedule"), f"--schedule {file}", print_warning)
        return Scenario("schedule", "", "", math.ceil(faults[-1].at_ms / 1000), faults)
    if name is not None and name not in SCENARIOS:
        raise Failure(
            f"there is no scenario {name!r}; choose one of {', '.join(SCENARIOS)}", Exit.NOT_FOUND
        )
    return None if name is None else SCENARIOS[name]


def _with_faults(
    plan: RunPlan, given: Scenario | None, driver: Driver, *, may_soften: bool
) -> RunPlan:
    from chaos.driver import possible
    from chaos.plan import random_schedule

    if given is None:
        drawn = random_schedule(plan.seed, int(plan.seconds * 1000), possible(driver))
        return replace(plan, schedule=drawn, careful=True)
    plan = replace(
        plan, name=given.name, schedule=given.schedule, seconds=given.seconds, demand=given.demand
    )
    gentler, why = given.without_power_cuts(), driver.impossible.get(POWER_CUT)
    if may_soften and why and gentler != given.schedule:
        note = f"Each power cut was only a kill, which loses no unsynced data: {why}"
        return replace(plan, schedule=gentler, notes=(note,))
    return plan


async def _run(
    driver: Driver, plan: RunPlan, folder: Path, history: Path | None, unwritten: list[str]
) -> tuple[RunReport, Timeline]:
    from chaos.run import Run

    task = asyncio.current_task()
    if task is not None:  # These signals stop the nodes, too, as Ctrl-C does.
        for number in stop_signals():
            asyncio.get_running_loop().add_signal_handler(number, task.cancel)
    try:
        found = await Run.on(driver, plan, print_message)
        try:
            return await found.go(), found.timeline()
        finally:
            write_file(folder / "trail.jsonl", found.trails.write, unwritten)
            if history is not None:
                write_file(history, found.write_history, unwritten)
    finally:
        await driver.stop()
