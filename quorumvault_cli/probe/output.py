"""Output of ``quorumvault probe``, and the totals for its summary."""

from __future__ import annotations

import asyncio
import datetime as dt
import math
import time
from collections import Counter, deque
from dataclasses import dataclass, field
from typing import TYPE_CHECKING, Any, Final

import typer

from quorumvault.errors import VaultError
from quorumvault_admin.address_check import NEXT_STEP, hidden_failures, unchecked
from quorumvault_admin.probe.rounds import Probe, ProbeResult, ProbeStep
from quorumvault_cli.exits import Exit
from quorumvault_cli.options import Format
from quorumvault_cli.output import print_json, print_message, table
from quorumvault_cli.vault_errors import exit_code

if TYPE_CHECKING:
    from collections.abc import Sequence

MAX_TIMES: Final = 50_000
"""How many times are kept for each step: a day of rounds every ten seconds with five nodes."""
QUANTILES: Final = {"p50": 0.5, "p90": 0.9, "p99": 0.99, "max": 1.0}
WIDTH: Final = 10
"""The width of a column of times, in characters."""


def print_rounds(one: Probe, every: float | None, output: Format) -> int:
    """Run one round, or rounds until a signal, and return the exit code."""
    totals = ProbeTotals()
    work = _rounds(one, every, output, totals)
    signal = asyncio.run(one.run_until_signal(work, print_message, is_last=True))
    if every is None:
        return 128 + signal if signal else totals.exit_code
    if output is Format.JSON:
        print_json(summary_json(totals))
    else:
        typer.echo(summary(totals))
    return totals.exit_code


async def _rounds(one: Probe, every: float | None, output: Format, totals: ProbeTotals) -> None:
    as_table = output is Format.TABLE and every is None
    if as_table:
        typer.echo(head())
    while True:
        began, at, results = time.monotonic(), dt.datetime.now(dt.UTC), []
        async for result in one.round():
            results.append(result)
            if as_table:
                typer.echo(row(result))
        totals.add(results)
        if output is Format.JSON:
            print_json(round_json(results, at, one.account))
        elif as_table:
            for line in (*address_lines(results), conclusion(results)):
                print_message(line)
        else:
            typer.echo(round_line(results, at))
        if every is None:
            return
        await asyncio.sleep(max(0.0, began + every - time.monotonic()))


def result_code(result: ProbeResult) -> Exit:
    """The exit code for the result of one node."""
    if isinstance(result.error, VaultError):
        return exit_code(result.error)
    return Exit.OK if result.error is None else Exit.UNEXPECTED


def verdict(codes: Sequence[Exit]) -> Exit:
    """The exit code for all results: 1 if any answer was wrong, 4 if only some nodes failed."""
    bad = [code for code in codes if code is not Exit.OK]
    if not bad:
        return Exit.OK
    if Exit.UNEXPECTED in bad:
        return Exit.UNEXPECTED
    if len(bad) < len(codes):
        return Exit.DEGRADED
    return Exit.NO_QUORUM if Exit.NO_QUORUM in bad else max(bad, key=bad.count)


class ChangePrinter:
    """Prints a line for each round of the probe whose outcome differs from the previous round's."""

    def __init__(self) -> None:
        self._printed: object = None

    def __call__(self, results: Sequence[ProbeResult] | VaultError) -> None:
        """Print a round's results, or the error that prevented the round, if the outcome is new."""
        outcome: object
        if isinstance(results, VaultError):
            outcome = line = f"no round: {results}"
        else:
            outcome = [
                (each.node, result_code(each), [x[:2] for x in each.addresses if x.state != "ok"])
                for each in results
            ]
            line = round_line(results, dt.datetime.now(dt.UTC))
        if outcome != self._printed:
            typer.echo(line)
            self._printed = outcome


@dataclass
class ProbeTotals:
    """The results of all rounds so far."""

    rounds: int = 0
    clean: int = 0
    """Rounds without a failure."""
    codes: Counter[Exit] = field(default_factory=Counter)
    """How many results have each exit code."""
    times_ms: dict[ProbeStep, deque[float]] = field(
        default_factory=lambda: {step: deque(maxlen=MAX_TIMES) for step in ProbeStep}
    )
    failed: Counter[ProbeStep] = field(default_factory=Counter)

    def add(self, results: Sequence[ProbeResult]) -> None:
        """Add a whole round."""
        self.rounds += 1
        self.clean += all(each.well and not hidden_failures(each.addresses) for each in results)
        for each in results:
            self.codes[result_code(each)] += 1
            if each.well and hidden_failures(each.addresses):
                self.codes[Exit.DEGRADED] += 1
            for step, ms in each.times_ms.items():
                self.times_ms[step].append(ms)
            if each.failed is not None:
                self.failed[each.failed] += 1

    @property
    def exit_code(self) -> Exit:
        """The exit code for all rounds."""
        return verdict(list(self.codes))


def quantile(values: Sequence[float], q: float) -> float | None:
    """The nearest-rank quantile; None without values."""
    ordered = sorted(values)
    return ordered[max(0, math.ceil(q * len(ordered)) - 1)] if ordered else None


def head() -> str:
    """The header of the table."""
    return (
        "node  DC           "
        + "".join(f"{step.name.lower():>{WIDTH}}" for step in ProbeStep)
        + "  ms"
    )


def row(result: ProbeResult) -> str:
    """One node in the table."""
    text = f"{result.node:>4}  {result.dc[:12]:12} "
    for step in ProbeStep:
        ms = result.times_ms.get(step)
        if ms is None:
            return f"{text}  {result.why if result.failed is step else ''}".rstrip()
        text += f"{ms:>{WIDTH}.0f}"
    return text


def address_lines(results: Sequence[ProbeResult]) -> list[str]:
    """Return a line for each IP address that failed while another address of its node works.

    Each address that could not be checked gets a line too.
    """
    return [
        f"node {each.node} ({each.dc}) at {address}"
        for each in results
        for address in (*hidden_failures(each.addresses), *unchecked(each.addresses))
    ]


def conclusion(results: Sequence[ProbeResult]) -> str:
    """What the table means, in one sentence."""
    passed = sum(each.well for each in results)
    if passed == len(results):
        if any(hidden_failures(each.addresses) for each in results):
            return f"every node completed every step, but not every address answers: {NEXT_STEP}"
        return f"passed: {passed} of {len(results)} nodes completed every step"
    failed = ", ".join(f"node {each.node}" for each in results if not each.well)
    return f"failed at {failed}: {passed} of {len(results)} nodes completed every step"


def round_line(results: Sequence[ProbeResult], at: dt.datetime) -> str:
    """A whole round in one line."""
    text = (
        f"{at:%Y-%m-%dT%H:%M:%SZ} {sum(each.well for each in results)} of {len(results)} nodes well"
    )
    times = [(ms, step, each.node) for each in results for step, ms in each.times_ms.items()]
    if times:
        slowest, step, node = max(times)
        text += f", slowest: {step.value} at node {node} {slowest:.0f} ms"
    failures = [
        f"node {each.node} ({each.dc}) {each.failed}: {each.why}"
        for each in results
        if not each.well
    ]
    return "; ".join([text, *failures, *address_lines(results)])


def round_json(results: Sequence[ProbeResult], at: dt.datetime, account: str) -> dict[str, Any]:
    """A whole round as JSON."""
    return {
        "t": f"{at:%Y-%m-%dT%H:%M:%SZ}",
        "account": account,
        "well": sum(each.well for each in results),
        "nodes": [
            {
                "node": each.node,
                "dc": each.dc,
                "well": each.well,
                "ms": {step.name.lower(): ms for step, ms in each.times_ms.items()},
                "failed": None if each.failed is None else each.failed.name.lower(),
                "why": each.why,
                "detail": each.detail,
                "addresses": [address._asdict() for address in each.addresses],
            }
            for each in results
        ],
    }


def _quantiles(totals: ProbeTotals, step: ProbeStep) -> dict[str, float | None]:
    return {name: quantile(totals.times_ms[step], q) for name, q in QUANTILES.items()}


def summary(totals: ProbeTotals) -> str:
    """Return a table with the count, the failures and the time percentiles of each probe step."""
    rows = [
        (
            step.value,
            len(totals.times_ms[step]),
            totals.failed[step],
            *(None if ms is None else round(ms) for ms in _quantiles(totals, step).values()),
        )
        for step in ProbeStep
    ]
    rounds = "1 round" if totals.rounds == 1 else f"{totals.rounds} rounds"
    lines = table(("step", "times", "failed", *(f"{name} ms" for name in QUANTILES)), rows)
    return "\n".join([f"{rounds}, {totals.clean} without a failure", *lines])


def summary_json(totals: ProbeTotals) -> dict[str, Any]:
    """The summary as JSON."""
    steps = {
        step.name.lower(): {
            "times": len(totals.times_ms[step]),
            "failed": totals.failed[step],
            **_quantiles(totals, step),
        }
        for step in ProbeStep
    }
    return {"summary": {"rounds": totals.rounds, "clean": totals.clean, "steps_ms": steps}}
