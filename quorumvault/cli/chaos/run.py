"""``quorumvault chaos run`` and ``list``: faults for five real nodes."""

from __future__ import annotations

import asyncio
import random
import shutil
import signal
import sys
import tempfile
import textwrap
from dataclasses import replace
from enum import StrEnum
from pathlib import Path
from typing import TYPE_CHECKING, Annotated, Final

import typer

from quorumvault.admin.errors import AdminError
from quorumvault.cli.chaos.files import STDOUT, HtmlFile, check_writable, write_file, write_html
from quorumvault.cli.demo import WanProfile
from quorumvault.cli.exits import Exit, Failure
from quorumvault.cli.options import TextFormat, TextOutput
from quorumvault.cli.output import print_message

if TYPE_CHECKING:
    from chaos.driver import Driver
    from chaos.report import RunReport
    from chaos.run import RunPlan
    from chaos.timeline import Timeline


DURATION_S: Final = 60
MIN_TEXT_WIDTH: Final = 30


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
        DriverName, typer.Option(help="Run the nodes as processes or in containers.")
    ] = DriverName.PROCESS,
    scenario: Annotated[str | None, typer.Option(help="A name from `chaos list`.")] = None,
    drawn: Annotated[
        bool, typer.Option("--random", help="Generate the faults from the seed.")
    ] = False,
    seed: Annotated[
        int | None,
        typer.Option(min=0, help="The seed for faults and clients.", show_default="random"),
    ] = None,
    duration: Annotated[
        int | None,
        typer.Option(
            min=10, max=86_400, help="Seconds of load, with --random.", show_default=str(DURATION_S)
        ),
    ] = None,
    history: Annotated[
        Path | None, typer.Option(help="Write all client calls and their answers to this file.")
    ] = None,
    report: Annotated[
        Path | None, typer.Option(help="Write the report here, with a .json copy beside it.")
    ] = None,
    html: HtmlFile = None,
    wan: Annotated[
        WanProfile | None,
        typer.Option(help="Simulated latency, as in `demo`.", show_default="europe"),
    ] = None,
    clients: Annotated[int, typer.Option(min=1, max=200, help="Concurrent clients.")] = 6,
    shards: Annotated[int, typer.Option(min=1, max=64, help="The number of shards.")] = 3,
    workers: Annotated[
        str | None,
        typer.Option(help="Processes per node, as in `demo`.", show_default="1"),
    ] = None,
    grace: Annotated[int, typer.Option(min=1, max=600, help="The grace period in seconds.")] = 5,
    root: Annotated[
        Path | None, typer.Option(help="Keep all files in this new or empty folder.")
    ] = None,
    output: TextOutput = TextFormat.TEXT,
) -> None:
    """Run clients against five real nodes, inject faults, and check the safety rules.

    The exit code is 1 if a rule is broken. The files of a successful run are deleted, unless you
    give --root.
    """
    _check(scenario, duration, root, history, report, drawn=drawn)
    check_writable(html)
    profile = _profile(driver, wan)
    from chaos.driver import DriverError, FaultRefusedError, possible
    from quorumvault.local.workers import parse_workers

    numbers = () if workers is None else parse_workers(workers, shards)
    folder = root or Path(tempfile.mkdtemp(prefix="quorumvault-chaos-"))
    folder.mkdir(parents=True, exist_ok=True)
    delete = False
    unwritten: list[str] = []
    try:
        nodes = _driver(driver, folder.resolve(), profile, shards, grace, numbers)
        plan = _plan(
            scenario, seed, duration or DURATION_S, possible(nodes), profile, clients, shards
        )
        plan = replace(plan, workers=numbers)
        print_message(f"Chaos run {plan.name}, seed {plan.seed}, driver {driver.value}")
        found, timeline = asyncio.run(_run(nodes, plan, folder, history, unwritten))
        delete = found.good
    except (Failure, FaultRefusedError) as error:  # before any node was started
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


def _check(
    scenario: str | None,
    duration: int | None,
    root: Path | None,
    history: Path | None,
    report: Path | None,
    *,
    drawn: bool,
) -> None:
    """Refuse invalid options before the run."""
    if (scenario is None) is not drawn:
        raise Failure("give either --scenario NAME or --random", Exit.USAGE)
    if duration is not None and not drawn:
        raise Failure("--duration needs --random: a scenario has its own duration", Exit.USAGE)
    if root is not None and root.exists() and (not root.is_dir() or any(root.iterdir())):
        raise Failure(f"{root} is not an empty folder: --root needs a new one", Exit.CONFLICT)
    for path in (history, report):
        check_writable(path)
    if report is not None and report.suffix == ".json":
        raise Failure(
            f"--report {report}: the report is text, and its JSON is written beside it as .json:"
            f" use {report.with_suffix('.txt')}, for example",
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


def _driver(
    driver: DriverName, folder: Path, wan: str, shards: int, grace: int, workers: tuple[int, ...]
) -> Driver:
    if driver is DriverName.DOCKER:
        from chaos.docker.driver import DockerDriver

        return DockerDriver(
            folder, shards=shards, grace_s=grace, workers=workers, say=print_message
        )
    from chaos.process.driver import ProcessDriver

    return ProcessDriver(
        folder, wan=wan, shards=shards, grace_s=grace, workers=workers, say=print_message
    )


def _plan(
    scenario: str | None,
    seed: int | None,
    duration: int,
    kinds: frozenset[str],
    wan: str,
    clients: int,
    shards: int,
) -> RunPlan:
    from chaos.plan import random_schedule
    from chaos.run import RunPlan
    from chaos.scenarios import SCENARIOS

    number = random.getrandbits(31) if seed is None else seed
    if scenario is None:
        schedule = random_schedule(number, duration * 1000, kinds)
        return RunPlan(
            "random", number, schedule, duration, wan, clients, shards, limit=10, careful=True
        )
    if scenario not in SCENARIOS:
        raise Failure(
            f"there is no scenario {scenario!r}; choose one of {', '.join(SCENARIOS)}",
            Exit.NOT_FOUND,
        )
    found = SCENARIOS[scenario]
    plan = RunPlan(scenario, number, found.schedule, found.seconds, wan, clients, shards, limit=10)
    return replace(plan, demand=found.demand)


async def _run(
    driver: Driver, plan: RunPlan, folder: Path, history: Path | None, unwritten: list[str]
) -> tuple[RunReport, Timeline]:
    from chaos.run import Run

    task = asyncio.current_task()
    if task is not None:  # SIGTERM stops the nodes, too, as Ctrl-C does
        asyncio.get_running_loop().add_signal_handler(signal.SIGTERM, task.cancel)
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
