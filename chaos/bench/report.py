"""The figures that `quorumvault bench` reports, and that its help text explains.

A figure is None if it could not be measured.
"""

from __future__ import annotations

import platform
import statistics
from collections import Counter
from dataclasses import dataclass
from typing import TYPE_CHECKING, Final

from msgspec import Struct, structs

from chaos.bench.cpu import CORES, growth, stolen_without_io_percent

if TYPE_CHECKING:
    from collections.abc import Sequence

    from chaos.bench.cpu import CpuUse
    from chaos.bench.load import Load, Tally

MAX_OTHER_CPU_PERCENT: Final = 5.0
WORK: Final = {
    "turns": "host_turns_total",
    "batches": "host_batches_total",
    "frames": "peer_sent_frames_total",
    "peer_bytes": "peer_sent_bytes_total",
    "hsm_requests": "hsm_request_seconds_count",
}
RANGED: Final = ("logins_per_second", "p50_ms", "p99_ms", "node_cpu_ms_per_login")


def ratio(amount: float | None, base: float | None, scale: float = 1) -> float | None:
    """Return `scale * amount / base`, rounded; None if a value is missing or `base` is 0."""
    return None if amount is None or not base else round(scale * amount / base, 2)


@dataclass(frozen=True)
class Usage:
    """The CPU time of some work, and the nodes' metrics before and after it."""

    cpu: CpuUse
    before: dict[str, float]
    after: dict[str, float]

    def grown(self, metric: str) -> float | None:
        """Return how much a counter metric has grown, summed over all nodes."""
        return growth(self.before, self.after).get(metric) if self.before else None

    def work(self, calls: int) -> dict[str, float | None]:
        """Return how much each counter in `WORK` has grown per call, summed over all nodes."""
        return {name: ratio(self.grown(metric), calls) for name, metric in WORK.items()}

    def working_s(self, idle_percent: float | None) -> float | None:
        """Return the nodes' CPU time, minus what idle nodes would have used in that period."""
        if self.cpu.servers_s is None or idle_percent is None:
            return None
        return self.cpu.servers_s - idle_percent / 100 * self.cpu.seconds

    def ceiling(self, calls: int) -> float | None:
        """Return the calls per second at which the busiest main thread would use a whole core."""
        return ratio(calls, max(self.cpu.threads_s.get("main", [0])))


class Registrations(Struct, frozen=True):
    """The cost of registering the accounts."""

    per_second: float | None
    node_cpu_ms: float | None
    main_thread_ceiling: float | None
    per_registration: dict[str, float | None]


class Run(Struct, frozen=True):
    """The rate, latencies, failures and CPU cost of one measured period of logins."""

    clients: int
    processes: int
    seconds: float
    logins: int
    logins_per_second: float
    p50_ms: float
    p99_ms: float
    failures: dict[str, int]
    client_cpu_ms_per_login: float
    node_cpu_ms_per_login: float | None
    node_cpu_ms_per_login_without_idle: float | None
    idle_cpu_percent: float | None
    thread_cpu_ms_per_login: dict[str, float | None]
    main_thread_ceiling: float | None
    busiest_thread_ceiling: float | None
    per_login: dict[str, float | None]
    commits_per_second: float | None
    commands_per_batch: float | None
    shards: int | None
    node_processes: int | None
    other_cpu_percent: float
    stolen_cpu_percent: float
    invalid_because: list[str]


class Range(Struct, frozen=True):
    """A figure over several runs."""

    median: float
    min: float
    max: float

    @classmethod
    def of(cls, values: Sequence[float | None]) -> Range | None:
        """Return the median, minimum and maximum of the values; None if any of them is None."""
        known = [value for value in values if value is not None]
        if not known or len(known) < len(values):
            return None
        return cls(statistics.median_low(known), min(known), max(known))


class BenchReport(Run, frozen=True):
    """The result of a benchmark with several runs.

    It has the figures of the run with the median rate, and the failures and disturbances of all
    runs.
    """

    valid: bool
    runs: int
    ranges: dict[str, Range | None]
    accounts: int
    registrations: Registrations | None
    cores: int
    python: str
    pgo: bool | None


def objections(tally: Tally, cpu: CpuUse) -> list[str]:
    """Return the reasons why the last run's figures are invalid; empty if they are valid."""
    stolen = cpu.stolen_percent
    if stolen > MAX_OTHER_CPU_PERCENT:
        # A host may count its work for the servers' disks as stolen time. That is part of the load.
        stolen = stolen_without_io_percent()
    reasons = [
        f"{who} took {percent:g} % of the CPU"
        for who, percent in (
            ("other programs", cpu.other_percent),
            ("the host of this virtual machine", stolen),
        )
        if percent > MAX_OTHER_CPU_PERCENT
    ]
    reasons += [f"{count} failed with {code}" for code, count in tally.failures.items()]
    if not tally.latencies_s:
        reasons.append("no call succeeded in time")
    return reasons


def run_of(load: Load, tally: Tally, usage: Usage, idle_percent: float | None) -> Run:
    """Compute the figures of a run."""
    cpu, logins, latencies = usage.cpu, tally.completed, sorted(tally.latencies_s)
    commands = usage.grown("host_commands_applied_total")  # every node applies each command
    return Run(
        clients=load.clients,
        processes=min(load.processes, load.clients),
        seconds=load.seconds,
        logins=len(latencies),
        logins_per_second=round(len(latencies) / load.seconds, 1),
        p50_ms=_quantile_ms(latencies, 0.5),
        p99_ms=_quantile_ms(latencies, 0.99),
        failures=dict(tally.failures),
        client_cpu_ms_per_login=ratio(cpu.clients_s, logins, 1000) or 0.0,
        node_cpu_ms_per_login=ratio(cpu.servers_s, logins, 1000),
        node_cpu_ms_per_login_without_idle=ratio(usage.working_s(idle_percent), logins, 1000),
        idle_cpu_percent=idle_percent,
        thread_cpu_ms_per_login={
            kind: ratio(sum(each), logins, 1000) for kind, each in cpu.threads_s.items()
        },
        main_thread_ceiling=usage.ceiling(logins),
        busiest_thread_ceiling=ratio(logins, max(map(max, cpu.threads_s.values()), default=0.0)),
        per_login=usage.work(logins),
        commits_per_second=ratio(commands, usage.after.get("nodes", 0) * cpu.seconds),
        commands_per_batch=ratio(commands, usage.grown(WORK["batches"])),
        shards=int(usage.after.get("shards", 0)) or None,
        node_processes=len(cpu.threads_s.get("main", ())) or None,
        other_cpu_percent=cpu.other_percent,
        stolen_cpu_percent=cpu.stolen_percent,
        invalid_because=objections(tally, cpu),
    )


def report_of(
    runs: Sequence[Run], accounts: int, registrations: Registrations | None, *, pgo: bool | None
) -> BenchReport:
    """Build the benchmark's report from the run with the median rate and the ranges of all runs."""
    median = sorted(runs, key=lambda run: run.logins_per_second)[(len(runs) - 1) // 2]
    reasons = [f"run {n}: {why}" for n, run in enumerate(runs, 1) for why in run.invalid_because]
    combined = structs.replace(
        median,
        failures=dict(sum((Counter(run.failures) for run in runs), Counter[str]())),
        other_cpu_percent=max(run.other_cpu_percent for run in runs),
        stolen_cpu_percent=max(run.stolen_cpu_percent for run in runs),
        invalid_because=reasons,
    )
    return BenchReport(
        **structs.asdict(combined),
        valid=not reasons,
        runs=len(runs),
        ranges={name: Range.of([getattr(run, name) for run in runs]) for name in RANGED},
        accounts=accounts,
        registrations=registrations,
        cores=CORES,
        python=platform.python_version(),
        pgo=pgo,
    )


def _quantile_ms(ascending: Sequence[float], quantile: float) -> float:
    if not ascending:
        return 0.0
    return round(ascending[int(quantile * (len(ascending) - 1))] * 1000, 1)
