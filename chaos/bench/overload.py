"""Measures how many recoveries a vault completes when twice as many arrive as it can serve.

A call costs the SDK about as much CPU time as the nodes, so on shared cores the devices could not
overload the vault. The nodes are therefore slowed down: together they get only a part of a core.
"""

from __future__ import annotations

import contextlib
import os
import signal
import threading
import time
from typing import TYPE_CHECKING, Final

from msgspec import Struct

from chaos.bench.cpu import process_cpu_s
from chaos.bench.load import BenchError, Tally
from chaos.bench.measure import observe
from chaos.bench.nodes import Nodes
from chaos.bench.report import objections, ratio

if TYPE_CHECKING:
    from collections.abc import Collection, Iterator
    from pathlib import Path

    from chaos.bench.devices import Devices, Outcome
    from chaos.bench.load import Load

NODE_CORES: Final = 0.3
SLICE_S: Final = 0.01
"""The nodes run for this long at a time. The pause that follows is far below any timeout."""
CATCH_UP_S: Final = 0.1
"""The nodes may make up for a delay of this length, but cannot save up for a burst."""
SATURATING_DEVICES: Final = 8
"""They keep the slowed nodes busy, and still get their answers too soon to repeat a request."""
OVERLOAD: Final = 2
DURATIONS: Final = 6
"""The overload lasts this many runs: by default twice the time after which the SDK gives up."""
MAX_LATE_S: Final = 0.5
"""Devices that begin their calls later than this are overloaded themselves."""


class OverloadRun(Struct, frozen=True):
    """The results of one run, in recoveries a second."""

    capacity: float
    offered: float | None
    completed: float | None
    completed_in_second_half: float | None
    """By then, the calls that wait have piled up."""
    requests_per_call: float | None
    """That the nodes answered, for each call that began."""
    failures: dict[str, int]
    invalid_because: list[str]


@contextlib.contextmanager
def slowed(pids: Collection[int]) -> Iterator[None]:
    """Hold these processes to NODE_CORES by pausing them; afterwards they run."""
    done = threading.Event()

    def send(sign: signal.Signals) -> None:
        for pid in pids:
            with contextlib.suppress(ProcessLookupError):
                os.kill(pid, sign)

    def cost_s() -> float:
        """The time in which NODE_CORES would have given them the CPU time that they have used."""
        return sum(map(process_cpu_s, pids)) / NODE_CORES

    def alternate() -> None:
        due, before = time.monotonic(), cost_s()
        while not done.wait(SLICE_S):
            now = cost_s()
            due, before = due + now - before, now
            if (pause_s := due - time.monotonic()) > 0:
                send(signal.SIGSTOP)
                time.sleep(pause_s)
                send(signal.SIGCONT)
            due = max(due, time.monotonic() - CATCH_UP_S)

    thread = threading.Thread(target=alternate)
    thread.start()
    try:
        yield
    finally:
        done.set()
        thread.join()


def measure_overload(devices: Devices, file: Path, load: Load) -> OverloadRun:
    """Find what the slowed vault can serve, and offer it twice that; raises BenchError."""
    seconds = DURATIONS * load.seconds
    with slowed(Nodes(file).pids):
        full = devices.call("recover", file, load.seconds, at_once=SATURATING_DEVICES)
    if not full.ended_s:
        raise BenchError(f"the slowed vault completed no recovery: {full.failures}")
    capacity = len(full.ended_s) / max(full.ended_s)

    def overload() -> Outcome:
        with slowed(Nodes(file).pids):
            return devices.call("recover", file, seconds, per_second=OVERLOAD * capacity)

    outcome, usage = observe(file, overload)
    in_time = [each for each in outcome.ended_s if each <= seconds]
    reasons = objections(Tally(full.ended_s), usage.cpu)  # failed calls are a result here
    if outcome.late_s > MAX_LATE_S:
        reasons.append(f"the process of the devices fell behind by {outcome.late_s:.1f} s")
    return OverloadRun(
        capacity=round(capacity, 2),
        offered=ratio(outcome.started, seconds),
        completed=ratio(len(in_time), seconds),
        completed_in_second_half=ratio(sum(each > seconds / 2 for each in in_time), seconds / 2),
        requests_per_call=ratio(usage.grown("requests_total"), outcome.started),
        failures=outcome.failures,
        invalid_because=reasons,
    )
