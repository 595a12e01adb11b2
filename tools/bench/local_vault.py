"""A demo vault of any build that runs only while it is measured, so that it disturbs no other."""

from __future__ import annotations

import subprocess
import time
from dataclasses import dataclass, field, replace
from typing import TYPE_CHECKING, Final

import msgspec

from chaos.bench.load import BenchError
from chaos.bench.measure import measure_idle, measure_logins, measure_registrations
from chaos.bench.nodes import Nodes
from chaos.bench.report import Run, report_of
from cluster.limits import ERASE_AFTER_START_NS, SECOND
from quorumvault.local.cluster import SEATS
from tools.bench.builds import CHECKOUT, Build, balance_leaders
from tools.bench.devices import CALLS, DeviceRun, Devices, measure_call
from tools.bench.overload import OverloadRun

if TYPE_CHECKING:
    from pathlib import Path

    from chaos.bench.load import Accounts, Load
    from chaos.bench.report import BenchReport, Registrations

SETTLE_S: Final = ERASE_AFTER_START_NS / SECOND
"""A node may cut its logs this long after its start."""
FAILOVERS: Final = 4


class FailoverRun(msgspec.Struct, frozen=True):
    """How long an account had no service after its leader was killed."""

    median_s: float
    max_s: float
    invalid_because: list[str] = []


VaultRun = Run | DeviceRun | OverloadRun | FailoverRun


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

    def measure(self, load: Load) -> dict[str, VaultRun]:
        """Start the vault, make one run of each kind, and stop it; raises BenchError or VaultError.

        The run of warm logins has the empty name.
        """
        variant, accounts = self._variant, self._accounts
        options = ("--wan", "none", "--shards", str(variant.shards))
        with variant.build.demo(self._root, *options, workers=variant.workers) as file:
            balance_leaders(file)
            time.sleep(min(SETTLE_S, load.seconds))
            idle_percent = measure_idle(file, load.seconds)
            if self._registrations is None:
                self._registrations = measure_registrations(file, accounts)
                self._pgo = Nodes(file).pgo()
            # With fewer clients for each worker, its batches would be smaller than a busy node's.
            for_all_workers = replace(load, clients=load.clients * variant.workers)
            run = measure_logins(file, for_all_workers, accounts, idle_percent)
            if run.node_processes != (expected := SEATS * variant.workers):
                raise BenchError(f"the nodes had {run.node_processes} processes, not {expected}")
            runs: dict[str, VaultRun] = {"": run}
            with Devices.of(variant.build, self._of_devices) as devices:
                for call in CALLS:
                    runs[call] = measure_call(devices, call, file, load, idle_percent)
        self.runs.append(run)
        return runs

    def measure_failover(self) -> dict[str, VaultRun]:
        """Run tools/failover.py with the build's code, on a vault of its own; raises BenchError."""
        build = self._variant.build
        argv = [
            str(build.python),
            "-P",
            str(CHECKOUT / "tools/failover.py"),
            f"--rounds={FAILOVERS}",
        ]
        ended = subprocess.run(argv, env=build.environment(), capture_output=True, check=False)
        if ended.returncode:
            raise BenchError(f"tools.failover failed:\n{ended.stderr.decode(errors='replace')}")
        return {"failover": msgspec.json.decode(ended.stdout, type=FailoverRun)}

    def report(self) -> BenchReport:
        """The runs so far, as `quorumvault bench` reports them."""
        return report_of(self.runs, self._accounts.count, self._registrations, pgo=self._pgo)
