"""Measures what a vault completes, and what its failed calls cost, when too many calls arrive.

`make bench ARGS=overload` runs the default plan, and `python -m tools.bench.overload` any other.
"""

import asyncio
import contextlib
import math
import statistics
import tempfile
from collections.abc import Callable, Iterable, Iterator, Mapping, Sequence
from concurrent.futures import ThreadPoolExecutor
from dataclasses import dataclass
from functools import partial
from pathlib import Path
from typing import Annotated, Final, Literal, TypeVar

import typer
from msgspec import Struct

from chaos.bench.load import Accounts, BenchError, register
from chaos.bench.measure import observe
from chaos.bench.report import ratio
from quorumvault import AsyncVault, VaultError
from tools.bench.bottlenecks import Bottleneck, Brake
from tools.bench.builds import Build, balance_leaders, clean_up_when_terminated
from tools.bench.devices import Call, Devices, Outcome
from tools.bench.relay import counting_relays

DURATIONS: Final = 18
"""In `make bench`, a load lasts this many times as long as another run."""
SATURATING_DEVICES: Final = (12, 48, 128)
"""The peak rate is the best among these. More devices share more fsyncs, but repeat requests."""
BURST_S: Final = 8
"""A burst has as many calls as the vault can complete in this time."""
CALL_S: Final = 35
"""Longer than a call can take. No account is used twice within this time."""
ACCOUNTS_ON_A_SLOW_DISK: Final = 2000
"""In a smaller store, more calls share a page and its write. So the capacity and the loads must
have the same number of accounts. This one is enough for up to 57 recoveries a second."""
PROCESSES: Final = 2
"""Of devices. At five times the capacity, they need more than one core."""
MAX_LATE_S: Final = 1.0
"""Devices that begin their calls later than this are overloaded themselves."""
READS_AT_ONCE: Final = 32

T = TypeVar("T")
OfferedLoad = float | Literal["burst"]
"""A steady multiple of the capacity, or calls that arrive at once at an idle vault."""


@dataclass(frozen=True)
class Plan:
    """What to measure; the options of `main` explain the fields."""

    bottlenecks: Sequence[Bottleneck] = tuple(Bottleneck)
    loads: Sequence[OfferedLoad] = (0.8, 2, 5, "burst")
    seconds: float = 180
    call: Call = "recover"
    shards: int = 5
    workers: int = 1
    proxy: bool = False
    sdk: Build | None = None
    capacity: float | None = None
    side_by_side: bool = False


class OverloadRun(Struct, frozen=True):
    """The results of one load. Rates are in calls a second."""

    title: str
    capacity: float
    offered: float | None
    completed: float | None
    completed_in_second_half: float | None
    """By then, the calls that wait have piled up. A burst is judged as a whole."""
    median_wait_s: float | None
    mean_wait_s: float | None
    p95_wait_s: float | None
    """The three waits are those of the calls that succeeded in the second half."""
    requests_per_call: float | None
    """That the nodes answered, for each call that began."""
    failures: dict[str, int]
    lost_guesses: int
    """That the failed calls of the whole run have cost."""
    invalid_because: list[str]
    """Why this machine could not offer the load. The table leaves out such a run."""


def sustained_rate(outcome: Outcome, seconds: float) -> float:
    """The calls a second that were served in the second half of a run.

    Calls that share slow commits end in waves, and one wave more or less would distort a count.
    So each call counts by the part of its duration that lies in that half.
    """
    half_s, calls = seconds / 2, zip(outcome.ended_s, outcome.waits_s, strict=True)
    parts = ((min(ended, seconds) - max(ended - wait, half_s)) / wait for ended, wait in calls)
    return sum(part for part in parts if part > 0) / half_s


class _SlowVault:
    """A new vault of one build. It is slow only while devices call it."""

    def __init__(self, build: Build, plan: Plan, brake: Brake, file: Path) -> None:
        self._sdk, self._plan, self._brake, self._file = plan.sdk or build, plan, brake, file

    @classmethod
    @contextlib.contextmanager
    def of(cls, build: Build, plan: Plan, kind: Bottleneck, folder: Path) -> Iterator["_SlowVault"]:
        with tempfile.TemporaryDirectory(dir=folder) as temporary:
            root, options = Path(temporary, "vault"), ("--wan=none", f"--shards={plan.shards}")
            brake = Brake(kind, root)
            demo = build.demo(root, *options, workers=plan.workers, variables=brake.environment)
            with demo as file:
                balance_leaders(file)
                yield cls(build, plan, brake, file)

    def peak_rate(self) -> float:
        seconds = self._plan.seconds / 2
        accounts = self._accounts(3 * max(SATURATING_DEVICES))
        outcomes = (self._call(accounts, seconds, at_once=each) for each in SATURATING_DEVICES)
        return max(sustained_rate(each, seconds) for each in outcomes)

    def under_load(self, title: str, capacity: float, load: OfferedLoad) -> OverloadRun:
        if load == "burst":
            count = max(PROCESSES, round(BURST_S * capacity))
            accounts = self._accounts(count)
            outcome, usage = observe(self._file, lambda: self._call(accounts, 0, at_once=count))
            judged_from, seconds = 0.0, max(outcome.ended_s, default=CALL_S)
        else:
            seconds, rate = self._plan.seconds, load * capacity
            accounts = self._accounts(round(rate * CALL_S))
            outcome, usage = observe(self._file, lambda: self._call(accounts, seconds, rate=rate))
            judged_from = seconds / 2
        calls = zip(outcome.ended_s, outcome.waits_s, strict=True)
        waits = sorted(wait for ended, wait in calls if judged_from < ended <= seconds)
        behind = f"a process of the devices fell behind by {outcome.late_s:.1f} s"
        still_used = sum(asyncio.run(self._used_guesses(group)) for group in accounts)
        return OverloadRun(
            title=title,
            capacity=round(capacity, 2),
            offered=ratio(outcome.started, seconds),
            completed=ratio(sum(each <= seconds for each in outcome.ended_s), seconds),
            completed_in_second_half=ratio(len(waits), seconds - judged_from),
            median_wait_s=round(statistics.median(waits), 2) if waits else None,
            mean_wait_s=round(statistics.mean(waits), 2) if waits else None,
            p95_wait_s=round(waits[math.ceil(0.95 * len(waits)) - 1], 2) if waits else None,
            requests_per_call=ratio(usage.grown("requests_total"), outcome.started),
            failures=outcome.failures,
            lost_guesses=outcome.guesses_given_back + still_used,
            invalid_because=[behind] if outcome.late_s > MAX_LATE_S else [],
        )

    def _accounts(self, count: int) -> list[Accounts]:
        """Register so many accounts, in one group for each process of devices."""
        if self._plan.call == "register":
            count = 0
        elif self._brake.bottleneck is Bottleneck.DISK:
            count = max(count, ACCOUNTS_ON_A_SLOW_DISK)
        groups = [Accounts(math.ceil(count / PROCESSES)) for _ in range(PROCESSES)]
        for accounts in groups:
            asyncio.run(register(self._file, accounts))
        return groups

    def _call(
        self, groups: list[Accounts], seconds: float, *, at_once: int = 0, rate: float = 0
    ) -> Outcome:
        def call(devices: Devices, file: Path) -> Outcome:
            count, per_second = at_once // PROCESSES, rate / PROCESSES
            return devices.call(
                self._plan.call, file, seconds, at_once=count, per_second=per_second
            )

        async def in_all_processes() -> Outcome:
            async with contextlib.AsyncExitStack() as stack:
                file, options = self._file, ["--crowd"]
                if self._plan.proxy:
                    file, _ = await stack.enter_async_context(counting_relays(file))
                    options.append("--proxied")
                crowds = [stack.enter_context(Devices.of(self._sdk, x, *options)) for x in groups]
                calls = (asyncio.to_thread(call, devices, file) for devices in crowds)
                first, *others = await asyncio.gather(*calls)
                return sum(others, first)

        with self._brake.applied(self._file):
            return asyncio.run(in_all_processes())

    async def _used_guesses(self, accounts: Accounts) -> int:
        async def read(numbers: Iterator[int]) -> int:
            used = 0
            for number in numbers:
                vault = shared.for_account(f"{accounts.prefix}{number}", state_file=None)
                status = await vault.status()
                used += status.limit - (status.guesses_remaining or 0)
            return used

        waiting = iter(range(accounts.count))
        async with AsyncVault.from_connection(self._file, "any", state_file=None) as shared:
            return sum(await asyncio.gather(*(read(waiting) for _ in range(READS_AT_ONCE))))


def measure(builds: Mapping[str, Build], plan: Plan, folder: Path) -> dict[str, OverloadRun]:
    """Offer each build the same loads; returns the runs by their names in the report.

    The loads are multiples of the other build's capacity. If this build has more, it also gets the
    multiples of its own.

    Raises:
        BenchError: a vault did not start, or completed no call.
    """
    runs: dict[str, OverloadRun] = {}
    for kind in plan.bottlenecks:
        bench = _Bench(builds, plan, kind, folder)
        capacities = bench.capacities()
        common = capacities.get("other", capacities["logins"])
        for load in plan.loads:
            runs |= bench.for_each_build(partial(bench.run, load, common)).values()
            if capacities["logins"] > common:
                runs |= [bench.run(load, capacities["logins"], "logins", is_own=True)]
    return runs


@dataclass(frozen=True)
class _Bench:
    """The runs with one bottleneck. Each has a new vault."""

    builds: Mapping[str, Build]
    plan: Plan
    kind: Bottleneck
    folder: Path

    def for_each_build(self, work: Callable[[str], T]) -> dict[str, T]:
        if not self.plan.side_by_side:  # in this thread, Ctrl-C ends the work at once
            return {name: work(name) for name in self.builds}
        with ThreadPoolExecutor() as threads:
            return dict(zip(self.builds, threads.map(work, self.builds), strict=True))

    def capacities(self) -> dict[str, float]:
        if self.plan.capacity:
            return dict.fromkeys(self.builds, self.plan.capacity)
        rates = self.for_each_build(self._peak_rate)
        listed = " and ".join(f"{rate:.1f}" for rate in rates.values())
        typer.echo(f"    {self.kind}: peak rates of {listed} calls/s")
        if not all(rates.values()):
            raise BenchError(
                f"a vault with a slow {self.kind} completed no call; give it more --seconds"
            )
        return rates

    def _peak_rate(self, name: str) -> float:
        with _SlowVault.of(self.builds[name], self.plan, self.kind, self.folder) as vault:
            return vault.peak_rate()

    def run(
        self, load: OfferedLoad, capacity: float, name: str, *, is_own: bool = False
    ) -> tuple[str, OverloadRun]:
        label = load if load == "burst" else f"{load:g}"
        title = f"{self.kind}, {label}" + ("" if load == "burst" else " times")
        title += ", the other build" if name == "other" else ", own capacity" * is_own
        with _SlowVault.of(self.builds[name], self.plan, self.kind, self.folder) as vault:
            run = vault.under_load(title, capacity, load)
        left_out = [f"{title}: left out, because {why}" for why in run.invalid_because]
        typer.echo(f"    {'; '.join(left_out or rows([run])[1])}")
        return f"{name}.overload.{self.kind}.{label}" + ".own" * is_own, run


def markdown(rows: list[list[str]]) -> str:
    """A table whose first row is its head."""
    head, *body = (f"| {' | '.join(row)} |" for row in rows)
    return "\n".join((head, "|---" * len(rows[0]) + "|", *body))


def rows(runs: Iterable[OverloadRun]) -> list[list[str]]:
    """The table of the loads that this machine could offer, with its head."""
    head = ["bottleneck and load", "capacity (calls/s)", "completed, of the capacity"]
    head += ["mean wait (s)", "95th percentile (s)", "failed calls that cost a guess"]
    return [head] + [
        [
            run.title,
            f"{run.capacity:g}",
            f"{100 * (run.completed_in_second_half or 0) / run.capacity:.0f} %",
            f"{run.mean_wait_s or '-'}",
            f"{run.p95_wait_s or '-'}",
            f"{run.lost_guesses} of {sum(run.failures.values())}",
        ]
        for run in runs
        if not run.invalid_because
    ]


def main(
    *,
    bottleneck: Annotated[
        list[Bottleneck] | None, typer.Option(description="By default all.")
    ] = None,
    load: Annotated[
        list[float] | None, typer.Option(ge=0.1, le=20, description="A multiple of the capacity.")
    ] = None,
    burst: Annotated[
        bool,
        typer.Option(
            "--burst", description="Offer a burst. Without this or --load, all loads run."
        ),
    ] = False,
    seconds: Annotated[
        float, typer.Option(ge=10, le=3600, description="Of each load.")
    ] = Plan.seconds,
    registrations: Annotated[bool, typer.Option(description="In place of recoveries.")] = False,
    shards: Annotated[int, typer.Option(ge=Plan.shards, le=64)] = Plan.shards,
    workers: Annotated[int, typer.Option(ge=1, le=Plan.shards, description="Of each node.")] = 1,
    proxy: Annotated[bool, typer.Option(description="Put a TCP proxy before each node.")] = False,
    other: Annotated[
        str | None, typer.Option(description="Also measure this commit or checkout.")
    ] = None,
    side_by_side: Annotated[
        bool,
        typer.Option(description="Run both builds at the same time, if the machine has the cores."),
    ] = False,
    sdk: Annotated[
        str | None, typer.Option(description="Use this commit's or checkout's SDK.")
    ] = None,
    capacity: Annotated[
        float | None,
        typer.Option(ge=0.1, description="In calls/s, if an earlier run has found it."),
    ] = None,
    folder: Annotated[Path, typer.Option(file_okay=False, description="For all data.")] = Path(
        "target/bench"
    ),
) -> None:
    """Overload a slowed vault of this build. Exit code 1 if a run failed."""
    loads: list[OfferedLoad] = [*(load or ())]
    if burst:
        loads.append("burst")
    folder.mkdir(parents=True, exist_ok=True)
    with tempfile.TemporaryDirectory(dir=folder.resolve()) as temporary:
        root, builds = Path(temporary), {"logins": Build()}
        try:
            if other is not None:
                builds["other"] = Build.of(other, root / "other")
            plan = Plan(
                bottlenecks=bottleneck or Plan.bottlenecks,
                loads=loads or Plan.loads,
                seconds=seconds,
                call="register" if registrations else "recover",
                shards=shards,
                workers=workers,
                proxy=proxy,
                sdk=None if sdk is None else Build.of(sdk, root / "sdk"),
                capacity=capacity,
                side_by_side=side_by_side,
            )
            runs = measure(builds, plan, root).values()
        except (BenchError, VaultError) as error:
            raise SystemExit(str(error)) from error
    typer.echo(f"\n{markdown(rows(runs))}")


if __name__ == "__main__":
    clean_up_when_terminated()
    typer.run(main)
