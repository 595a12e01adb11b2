"""``quorumvault chaos``: test the vault with faults, in a simulator or with real nodes."""

from __future__ import annotations

import contextlib
import itertools
import re
import signal
import time
from pathlib import Path
from typing import TYPE_CHECKING, Annotated, Any, Final, Self

import typer

from quorumvault_cli.chaos import drill, inject, run
from quorumvault_cli.chaos.files import check_writable
from quorumvault_cli.exits import Exit, Failure
from quorumvault_cli.options import TextFormat, TextOutput
from quorumvault_cli.output import print_message
from quorumvault_engines.inputs.files import read_text
from quorumvault_engines.text import shell_word

if TYPE_CHECKING:
    from collections.abc import Iterator

    from chaos.sim.plan import Plan
    from chaos.sim.run import SimTotals, Verdict

app = typer.Typer(no_args_is_help=True)
app.command("inject")(inject.inject)
app.command("attach", hidden=True)(inject.attach)
app.command("drill")(drill.drill)
app.command("run")(run.run)
app.command("list")(run.list_scenarios)

MAX_PLAN_BYTES: Final = 64 << 20
TRACE_LINES: Final = 60
LOG_INTERVAL_S: Final = 30.0
"""Time between two lines of progress if there is no terminal."""
TITLES: Final = {
    "cluster_seconds": "virtual seconds",
    "cpu_seconds": "seconds of CPU time",
    "operations": "answers to clients (ok: succeeded, fail: refused, info: outcome unknown)",
    "attempts": "guesses counted",
    "evaluations": "guesses evaluated",
    "restarts": "node restarts",
    "refusals": "outdated or damaged disks refused",
    "replacements": "nodes replaced",
    "snapshots": "snapshots installed",
    "entries": "log entries committed",
    "frames": "messages between nodes",
    "restored_keys": "keys restored",
    "deleted_keys": "what happened to deleted keys",
    "moves": "restarts with another number of workers",
    "cluster_seconds_per_cpu_second": "virtual seconds per second of CPU time",
}
"""The labels in the text output for those keys of the JSON totals that are not self-explanatory."""


@app.command("sim")
def sim(
    *,
    seeds: Annotated[
        str | None,
        typer.Option(
            description="One seed, or a range such as 1..20 or 1.. (endless).",
            show_default="random",
        ),
    ] = None,
    jobs: Annotated[int, typer.Option(ge=1, le=64, description="Parallel processes.")] = 1,
    seconds: Annotated[
        float, typer.Option(ge=1, le=3_600, description="Virtual seconds of load per seed.")
    ] = 20.0,
    cpu_minutes: Annotated[
        float | None,
        typer.Option(ge=0, description="Stop after this many minutes of CPU time."),
    ] = None,
    shards: Annotated[int, typer.Option(ge=1, le=16, description="The number of shards.")] = 2,
    workers: Annotated[
        int | None,
        typer.Option(
            ge=1,
            le=16,
            description="The most workers that a node starts with.",
            show_default="chosen by the seed",
        ),
    ] = None,
    restores: Annotated[
        int,
        typer.Option(
            ge=0, le=16, description="How often each run destroys and restores the vault."
        ),
    ] = 0,
    faults: Annotated[
        str,
        typer.Option(description="The kinds of faults, separated by commas.", show_default="all"),
    ] = "",
    schedule: Annotated[
        Path | None, typer.Option(description="Replay the saved plan of a failed run.")
    ] = None,
    report: Annotated[
        Path | None, typer.Option(description="Write the totals here as JSON.")
    ] = None,
    keep: Annotated[Path, typer.Option(description="Save the plans of failed runs here.")] = Path(),
    output: TextOutput = TextFormat.TEXT,
) -> None:
    """Simulate a vault with faults and clients in virtual time, and check the safety rules.

    It runs the real cluster code in one process. If a rule is broken, it prints the seed and a
    minimal plan of faults that reproduces the failure, and exits with 1.
    """
    from chaos.sim.plan import Settings
    from chaos.sim.run import random_start, run_many, run_plan
    from chaos.sim.shrink import shrink

    check_writable(report)
    if cpu_minutes == 0:
        raise Failure("--cpu-minutes 0: give a number, or leave it out for no limit", Exit.USAGE)
    if not keep.is_dir():
        raise Failure(f"--keep {keep}: no such folder; create it first", Exit.USAGE)
    if schedule is not None:
        if seeds or cpu_minutes or faults or restores or workers:
            raise Failure(
                "--schedule replays a whole run: leave out --seeds, --cpu-minutes, --restores,"
                " --workers and --faults",
                Exit.USAGE,
            )
        verdict = run_plan(_read_plan(schedule))
        print_message(
            f"replayed seed {verdict.plan.seed}; its trace has the hash {verdict.trace_hash}"
        )
        _finish(verdict.totals, [verdict] if verdict.broken else [], report, output)
        return
    if workers is not None and workers > shards:
        raise Failure(
            f"--workers {workers}: each worker needs a shard; add --shards {workers}", Exit.USAGE
        )
    if seeds is None:
        seeds = f"{random_start()}.." if cpu_minutes else f"{random_start()}"
    settings = Settings(
        seconds=seconds, shards=shards, kinds=_kinds(faults), restores=restores, workers=workers
    )
    numbers = _seeds(seeds)
    print_message(f"seeds {seeds}, {seconds:g} virtual seconds of load each, {shards} shards")
    with _Progress() as progress:
        try:
            with _signals_raise():
                totals, failures = run_many(
                    numbers,
                    settings,
                    jobs=jobs,
                    cpu_seconds=None if cpu_minutes is None else cpu_minutes * 60,
                    on_verdict=progress.update,
                )
        except _Signal as signalled:
            print_message("stopped; results so far:")
            _finish(progress.totals, [], report, output)
            raise typer.Exit(128 + signalled.number) from None
    for failure in failures:
        print_message(
            f"seed {failure.plan.seed} broke a rule: {failure.broken[0]}; shortening its plan"
        )
    _finish(totals, [shrink(failure) for failure in failures], report, output, keep)


class _Signal(SystemExit):
    """Raised on SIGINT or SIGTERM.

    It is a SystemExit, because an asyncio task would catch an ordinary exception and keep it as its
    result.
    """

    def __init__(self, number: int) -> None:
        super().__init__(number)
        self.number = number


@contextlib.contextmanager
def _signals_raise() -> Iterator[None]:
    """Turn signals into an exception, so that the processes of --jobs are stopped, too."""

    def stop(number: int, _: object) -> None:
        raise _Signal(number)

    before = {number: signal.signal(number, stop) for number in (signal.SIGINT, signal.SIGTERM)}
    try:
        yield
    finally:
        for number, handler in before.items():
            signal.signal(number, handler)


def _seeds(text: str) -> Iterator[int]:
    """Parse --seeds, and return its numbers: `A..B` or `A-B`, `A..` (without end), or `A` alone."""
    first, dots, last = re.sub(r"(?<=\d) ?[-\u2013]", "..", text).partition("..")
    try:
        start = int(first)
        stop = int(last) if last else (None if dots else start)
    except ValueError as error:
        raise Failure(f"--seeds {text}: write A..B, A.. or A", Exit.USAGE) from error
    if start < 0 or (stop is not None and stop < start):
        raise Failure(f"--seeds {text}: write the smaller number first, from 0", Exit.USAGE)
    return itertools.count(start) if stop is None else iter(range(start, stop + 1))


def _read_plan(path: Path) -> Plan:
    import msgspec

    from chaos.driver import tag
    from chaos.faults import NOT_SIMULATED, kind
    from chaos.sim.plan import from_json

    try:
        plan = from_json(read_text(path, "--schedule", MAX_PLAN_BYTES).encode())
    except msgspec.DecodeError as error:
        raise Failure(
            f"--schedule {path}: not a plan of this version of `chaos sim`: {error}", Exit.USAGE
        ) from error
    if other := {kind(each.fault) for each in plan.faults} & set(map(tag, NOT_SIMULATED)):
        raise Failure(
            f"--schedule {path}: the simulator does not support {', '.join(sorted(other))}; "
            "the drivers of `chaos run` do",
            Exit.USAGE,
        )
    return plan


def _kinds(text: str) -> tuple[str, ...]:
    from chaos.driver import tag
    from chaos.faults import KINDS, NOT_SIMULATED

    known = set(map(tag, KINDS)) - set(map(tag, NOT_SIMULATED))
    kinds = tuple(each.strip() for each in text.split(",") if each.strip())
    if unknown := sorted(set(kinds) - known):
        raise Failure(
            f"--faults: unknown kind {', '.join(unknown)}; choose from {', '.join(sorted(known))}",
            Exit.USAGE,
        )
    return kinds


class _Progress:
    """Progress on stderr: on a terminal one line that changes, else a line every LOG_INTERVAL_S."""

    def __enter__(self) -> Self:
        from rich.console import Console

        from chaos.sim.run import SimTotals

        self.totals = SimTotals()
        console = Console(stderr=True)
        self._status = console.status("running the first seed") if console.is_terminal else None
        self._logged_at = time.monotonic()
        if self._status is not None:
            self._status.start()
        return self

    def __exit__(self, *_: object) -> None:
        if self._status is not None:
            self._status.stop()

    def update(self, verdict: Verdict, totals: SimTotals) -> None:
        """Show the progress after one more seed has finished."""
        self.totals = totals
        text = (
            f"seed {verdict.plan.seed}: {totals.seeds} seed{'s' * (totals.seeds != 1)},"
            f" {totals.cluster_seconds:,.0f} virtual seconds, {totals.cpu_seconds:,.0f} CPU-seconds"
        )
        if self._status is not None:
            self._status.update(text)
        elif time.monotonic() - self._logged_at >= LOG_INTERVAL_S:
            self._logged_at = time.monotonic()
            print_message(text)


def _finish(
    totals: SimTotals,
    failures: list[Verdict],
    report: Path | None,
    output: TextFormat,
    keep: Path | None = None,
) -> None:
    """Write the totals to stdout and `report`, the failures to stderr and `keep`."""
    import msgspec

    from chaos.sim.plan import to_json

    facts: dict[str, Any] = msgspec.to_builtins(totals) | {
        "cluster_seconds_per_cpu_second": round(totals.speed, 1),
        "failures": [{"seed": each.plan.seed, "broken": each.broken} for each in failures],
    }
    data = msgspec.json.format(msgspec.json.encode(facts), indent=2)
    if report is not None:
        report.write_bytes(data + b"\n")
    typer.echo(data.decode() if output is TextFormat.JSON else _text(facts))
    for failure in failures:
        plan = failure.plan
        if keep is not None:
            path = keep / f"chaos-sim-{plan.seed}.json"
            path.write_bytes(to_json(plan))
            print_message(
                f"to replay the shortest plan: quorumvault chaos sim --schedule {shell_word(path)}"
            )
        print_message(
            f"the plan has {len(plan.faults)} faults and {len(plan.jobs)} client jobs; "
            "its trace ends as follows:"
        )
        for line in failure.trace[-TRACE_LINES:]:
            print_message(line)
        for broken in failure.broken:
            print_message(f"seed {plan.seed}: {broken}")
    if failures:
        raise typer.Exit(Exit.UNEXPECTED)


def _text(facts: dict[str, Any]) -> str:
    """The totals as lines of text."""
    failures = len(facts.pop("failures"))
    lines = [f"seeds that broke a rule: {failures}" if failures else "no rule was broken"]
    for name, value in facts.items():
        title = TITLES.get(name, name)
        if isinstance(value, dict):
            lines += [f"{title}:", *(f"  {key}: {value[key]:,}" for key in sorted(value))]
        else:
            lines.append(f"{title}: {round(value):,}")
    return "\n".join(lines)
