"""A demo vault of any build that runs only while it is measured, so that it disturbs no other."""

from __future__ import annotations

import time
from dataclasses import dataclass, field
from typing import TYPE_CHECKING, Final

from chaos.bench.builds import Build
from chaos.bench.load import BenchError
from chaos.bench.measure import measure_idle, measure_logins, measure_registrations
from chaos.bench.nodes import Nodes
from chaos.bench.report import report_of
from chaos.process.cluster import SEATS
from cluster.limits import ERASE_AFTER_START_NS, SECOND

if TYPE_CHECKING:
    from pathlib import Path

    from chaos.bench.load import Accounts, Load
    from chaos.bench.report import BenchReport, Registrations, Run

SETTLE_S: Final = ERASE_AFTER_START_NS / SECOND
"""A node may cut its logs this long after its start."""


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
        self._registrations: Registrations | None = None
        self._pgo: bool | None = None

    def measure(self, load: Load) -> Run:
        """Start the vault, make one run, and stop it; raises BenchError or VaultError."""
        variant = self._variant
        options = ("--wan", "none", "--shards", str(variant.shards))
        with variant.build.demo(self._root, *options, workers=variant.workers) as file:
            time.sleep(min(SETTLE_S, load.seconds))
            idle_percent = measure_idle(file, load)
            if self._registrations is None:
                self._registrations = measure_registrations(file, self._accounts)
                self._pgo = Nodes(file).pgo()
            run = measure_logins(file, load, self._accounts, idle_percent)
        if run.node_processes != (expected := SEATS * variant.workers):
            raise BenchError(f"the nodes had {run.node_processes} processes, not {expected}")
        self.runs.append(run)
        return run

    def report(self) -> BenchReport:
        """The runs so far, as `quorumvault bench` reports them."""
        return report_of(self.runs, self._accounts.count, self._registrations, pgo=self._pgo)
