"""Demo vaults of any build. They run only while they are measured, so they disturb no other."""

from __future__ import annotations

import asyncio
import contextlib
import time
from concurrent.futures import ThreadPoolExecutor
from dataclasses import dataclass, field, replace
from functools import partial
from typing import TYPE_CHECKING, Final, TypeVar

import msgspec

from chaos.bench.load import BenchError
from chaos.bench.measure import measure_logins, measure_registrations
from chaos.bench.nodes import Nodes
from chaos.bench.report import Run, ratio, report_of
from chaos.local.cluster import SEATS, ClusterError
from cluster.limits import ERASE_AFTER_START_NS, SECOND
from tools import failover
from tools.bench import costs
from tools.bench.builds import Build, balance_leaders
from tools.bench.devices import CALLS, DeviceRun, Devices, measure_call
from tools.bench.overload import OverloadRun

if TYPE_CHECKING:
    from collections.abc import Callable, Mapping
    from pathlib import Path

    from chaos.bench.load import Accounts, Load
    from chaos.bench.report import BenchReport, Registrations
    from tools.bench.devices import Call

T = TypeVar("T")

SETTLE_S: Final = ERASE_AFTER_START_NS / SECOND
"""A node may cut its logs this long after its start."""
IDLE_DURATIONS: Final = 3
"""An idle run is longer than the others, because some checks of a node are 15 s apart."""
FAILOVERS: Final = 4


class FailoverRun(msgspec.Struct, frozen=True):
    """How long an account had no service after its leader was killed."""

    median_s: float
    max_s: float
    invalid_because: list[str] = []


VaultRun = Run | DeviceRun | OverloadRun | FailoverRun | costs.Cost


@dataclass(frozen=True)
class Variant:
    """What differs between the vaults of a comparison."""

    shards: int = 16
    workers: int = 1
    build: Build = field(default_factory=Build)


class LocalVault:
    """One vault and its runs."""

    def __init__(self, root: Path, variant: Variant, accounts: Accounts) -> None:
        self.runs: list[Run] = []
        self._root, self._variant, self._accounts = root, variant, accounts
        self._of_devices = replace(accounts)
        """The same accounts, with a turn of their own."""
        self._registrations: Registrations | None = None
        self._pgo: bool | None = None

    def start(self, closing: contextlib.ExitStack) -> None:
        """Start the vault and the process of its devices; `closing` ends both."""
        variant = self._variant
        options = ("--wan", "none", "--shards", str(variant.shards))
        demo = variant.build.demo(self._root, *options, workers=variant.workers)
        self._file = closing.enter_context(demo)
        self._devices = closing.enter_context(Devices.of(variant.build, self._of_devices))
        balance_leaders(self._file)

    def idle_cost(self, load: Load) -> costs.Cost:
        """Measure the idle vault. The other measurements need its result."""
        time.sleep(min(SETTLE_S, load.seconds))
        self._idle = costs.of_an_idle_second(self._file, IDLE_DURATIONS * load.seconds)
        self._idle_percent = ratio(self._idle.cpu_ms, 10)
        return self._idle

    def register(self) -> None:
        """Register the accounts, unless an earlier round has done so."""
        if self._registrations is None:
            self._registrations = measure_registrations(self._file, self._accounts)
            self._pgo = Nodes(self._file).pgo()

    def warm_up(self, call: Call, load: Load) -> None:
        """Make calls that are not measured, and let the nodes finish their writes."""
        self._devices.call(call, self._file, load.warm_up_s)
        time.sleep(costs.AFTERMATH_S)

    def single_calls(self, call: Call, load: Load) -> costs.Cost:
        """Measure the calls of new devices, one at a time."""
        return costs.of_a_call(self._devices, call, self._file, load.seconds, self._idle)

    def overlapping_calls(self, call: Call, load: Load) -> DeviceRun:
        """Measure the calls of several new devices at a time."""
        return measure_call(self._devices, call, self._file, load, self._idle_percent)

    def warm_logins(self, load: Load) -> Run:
        """Measure logins on open connections."""
        workers = self._variant.workers
        # With fewer clients for each worker, its batches would be smaller than a busy node's.
        for_all_workers = replace(load, clients=load.clients * workers)
        run = measure_logins(self._file, for_all_workers, self._accounts, self._idle_percent)
        if run.node_processes != (expected := SEATS * workers):
            raise BenchError(f"the nodes had {run.node_processes} processes, not {expected}")
        self.runs.append(run)
        return run

    def measure_failover(self) -> dict[str, VaultRun]:
        """Kill leaders in a vault of its own, whose nodes run the build; raises BenchError."""
        try:
            figures = asyncio.run(failover.measure("world", FAILOVERS, 1, self._variant.build))
        except (ClusterError, TimeoutError) as error:
            raise BenchError(f"the failover could not be measured: {error}") from error
        return {"failover": msgspec.convert(figures, FailoverRun)}

    def report(self) -> BenchReport:
        """The runs so far, as `quorumvault bench` reports them."""
        return report_of(self.runs, self._accounts.count, self._registrations, pgo=self._pgo)


def measure(vaults: Mapping[str, LocalVault], load: Load) -> dict[str, VaultRun]:
    """Start the vaults, make one run of each kind, and stop them; raises BenchError or VaultError.

    Idle seconds and single calls leave CPU time to spare, so all vaults are measured at the same
    moment, and a drift of the machine's speed affects them alike. Under load they take turns.
    """
    runs: dict[str, VaultRun] = {}
    with contextlib.ExitStack() as closing, ThreadPoolExecutor(len(vaults)) as pool:

        def together(step: Callable[[LocalVault], T], suffix: str = "") -> dict[str, T]:
            results = pool.map(step, vaults.values())
            return dict(zip((name + suffix for name in vaults), results, strict=True))

        together(partial(LocalVault.start, closing=closing))
        runs.update(together(partial(LocalVault.idle_cost, load=load), ".idle"))
        for vault in vaults.values():
            vault.register()
        for call in CALLS:
            together(partial(LocalVault.warm_up, call=call, load=load))
            single = partial(LocalVault.single_calls, call=call, load=load)
            runs.update(together(single, f".{call}_alone"))
        for name, vault in vaults.items():
            runs[name] = vault.warm_logins(load)
        for call in CALLS:
            for name, vault in vaults.items():
                runs[f"{name}.{call}"] = vault.overlapping_calls(call, load)
    return runs
