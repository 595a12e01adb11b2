"""Measures a running vault while it is idle, during registrations, and during logins.

Every function blocks.
"""

from __future__ import annotations

import asyncio
import time
from typing import TYPE_CHECKING, Final, TypeVar

from chaos.bench.cpu import CpuMeter
from chaos.bench.load import Accounts, register, warm_clients
from chaos.bench.nodes import Nodes
from chaos.bench.report import Registrations, Usage, ratio, report_of, run_of

if TYPE_CHECKING:
    from collections.abc import Callable
    from pathlib import Path

    from chaos.bench.load import Load
    from chaos.bench.report import BenchReport, Run

T = TypeVar("T")

IDLE_S: Final = 3.0


def measure(
    connection_file: Path,
    load: Load,
    accounts: Accounts | int,
    *,
    runs: int = 3,
    say: Callable[[str], object] = lambda _: None,
) -> BenchReport:
    """Log in to existing accounts, or to this many new ones.

    Raises:
        VaultError: the vault cannot be reached or refuses the registrations.
        BenchError: a client process ended.
    """
    idle_percent, registrations = measure_idle(connection_file, min(IDLE_S, load.seconds)), None
    if isinstance(accounts, int):
        accounts = Accounts(max(accounts, load.clients))
        say(f"registering {accounts.count:,} accounts")
        registrations = measure_registrations(connection_file, accounts)
    results = []
    for number in range(1, runs + 1):
        run = measure_logins(connection_file, load, accounts, idle_percent)
        say(f"run {number} of {runs}: {run.logins_per_second:g} logins/s")
        for reason in run.invalid_because:
            say(f"  invalid: {reason}")
        results.append(run)
    return report_of(results, accounts.count, registrations, pgo=Nodes(connection_file).pgo())


def measure_idle(connection_file: Path, seconds: float) -> float | None:
    """The CPU use of all nodes without load, in percent of one core."""
    pids = Nodes(connection_file).pids
    if not pids:
        return None
    meter = CpuMeter(pids)
    time.sleep(seconds)
    cpu = meter.read()
    return ratio(cpu.servers_s, cpu.seconds, 100)


def measure_registrations(connection_file: Path, accounts: Accounts) -> Registrations:
    """Register the accounts, and measure the rate and the cost of the registrations."""
    _, usage = observe(connection_file, lambda: asyncio.run(register(connection_file, accounts)))
    return Registrations(
        per_second=ratio(accounts.count, usage.cpu.seconds),
        node_cpu_ms=ratio(usage.cpu.servers_s, accounts.count, 1000),
        main_thread_ceiling=usage.ceiling(accounts.count),
        per_registration=usage.work(accounts.count),
    )


def measure_logins(
    connection_file: Path, load: Load, accounts: Accounts, idle_percent: float | None = None
) -> Run:
    """Let the clients warm up, and then measure one run of logins."""
    with warm_clients(connection_file, accounts, load) as run:
        tally, usage = observe(connection_file, run)
    return run_of(load, tally, usage, idle_percent)


def observe(connection_file: Path, work: Callable[[], T]) -> tuple[T, Usage]:
    """Call `work`, and return its result with the CPU time and metrics that it caused.

    Reading the metrics costs the nodes CPU time, so that happens outside the measured period.
    """
    nodes = Nodes(connection_file)
    before = nodes.metrics()
    meter = CpuMeter(nodes.pids)
    result = work()
    return result, Usage(meter.read(), before, nodes.metrics())
