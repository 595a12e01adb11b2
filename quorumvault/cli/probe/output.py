"""Output of ``quorumvault probe``, and the totals for its summary."""

from __future__ import annotations

import datetime as dt
import math
from collections import Counter, deque
from dataclasses import dataclass, field
from typing import TYPE_CHECKING, Any, Final

from quorumvault.admin.probe.rounds import ProbeResult, ProbeStep, verdict
from quorumvault.cli.output import table

if TYPE_CHECKING:
    from collections.abc import Sequence

    from quorumvault.cli.exits import Exit

MAX_TIMES: Final = 50_000
"""Times per step for the percentiles: one day with five nodes and a round every ten seconds."""
QUANTILES: Final = {"p50": 0.5, "p90": 0.9, "p99": 0.99, "max": 1.0}
WIDTH: Final = 10
"""Characters of a column of times."""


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
        self.clean += all(each.well for each in results)
        for each in results:
            self.codes[each.code] += 1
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
    return "; ".join([text, *failures])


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
            }
            for each in results
        ],
    }


def _quantiles(totals: ProbeTotals, step: ProbeStep) -> dict[str, float | None]:
    return {name: quantile(totals.times_ms[step], q) for name, q in QUANTILES.items()}


def summary(totals: ProbeTotals) -> str:
    """The percentiles of every step."""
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
