"""What an idle second and a single call cost the nodes: CPU time, and the events that cause it.

Calls that overlap share frames and commits, so these are made one at a time.
"""

from __future__ import annotations

import contextlib
import re
import time
from pathlib import Path
from typing import TYPE_CHECKING, Final

from msgspec import Struct

from chaos.bench.load import BenchError, Tally
from chaos.bench.measure import observe
from chaos.bench.nodes import Nodes
from chaos.bench.report import WORK, objections
from chaos.local.workers import processes_of

if TYPE_CHECKING:
    from collections.abc import Callable

    from tools.bench.devices import Call, Devices

AFTERMATH_S: Final = 1.5
"""Writes that nobody waits for, such as those of the audit trail, belong to the calls too."""
_SLEEPS: Final = re.compile(r"^voluntary_ctxt_switches:\s*(\d+)", re.MULTILINE)


class Cost(Struct, frozen=True):
    """Sums over all nodes, for one idle second or for one call without the idle use."""

    cpu_ms: float
    frames: float
    commits: float
    turns: float
    wake_ups: float
    invalid_because: list[str]


def _wake_ups(pids: list[int]) -> int:
    """How often the threads of these processes have slept, from proc_pid_status(5)."""
    count = 0
    for pid in pids:
        for status in Path(f"/proc/{pid}/task").glob("*/status"):
            with contextlib.suppress(OSError):  # the thread has ended
                count += sum(map(int, _SLEEPS.findall(status.read_text())))
    return count


def _cost(file: Path, work: Callable[[], Tally], idle: Cost | None) -> Cost:
    """The cost of one of the calls of `work` above `idle`, or without `idle` that of a second."""
    pids = [pid for node in Nodes(file).pids for pid in processes_of(node)]

    def counted() -> tuple[Tally, int]:
        before = _wake_ups(pids)
        return work(), _wake_ups(pids) - before

    (tally, wake_ups), usage = observe(file, counted)
    if not (usage.before and usage.after) or usage.cpu.servers_s is None:
        raise BenchError("a node has ended, or does not answer for its metrics")
    # The scrapes are further apart than the readings of the CPU time.
    seconds, scraped_s = (
        usage.cpu.seconds,
        (usage.grown("clock_seconds") or 0) / usage.after["nodes"],
    )
    totals = {"cpu_ms": (1000 * usage.cpu.servers_s, seconds), "wake_ups": (wake_ups, seconds)}
    for name, metric in (("frames", "frames"), ("commits", "batches"), ("turns", "turns")):
        totals[name] = usage.grown(WORK[metric]) or 0, scraped_s
    each = {
        name: (total - getattr(idle, name) * span_s) / (tally.completed or 1)
        if idle
        else total / span_s
        for name, (total, span_s) in totals.items()
    }
    rounded = {name: round(value, 1) for name, value in each.items()}
    return Cost(**rounded, invalid_because=objections(tally, usage.cpu))


def of_an_idle_second(file: Path, seconds: float) -> Cost:
    """Watch the vault for some time; raises BenchError."""

    def wait() -> Tally:
        time.sleep(seconds)
        return Tally([seconds], 1)

    return _cost(file, wait, None)


def of_a_call(devices: Devices, call: Call, file: Path, seconds: float, idle: Cost) -> Cost:
    """Make one call after the other for some time; raises BenchError."""

    def make_calls() -> Tally:
        outcome = devices.call(call, file, seconds)
        time.sleep(AFTERMATH_S)
        tally = Tally(outcome.ended_s, len(outcome.ended_s))
        tally.failures.update(outcome.failures)
        return tally

    return _cost(file, make_calls, idle)
