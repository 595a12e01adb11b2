"""A demo vault of any build that runs only while it is measured, so that it disturbs no other."""

from __future__ import annotations

import contextlib
import os
import subprocess
import sys
import time
from dataclasses import dataclass
from typing import TYPE_CHECKING, Final

from chaos.bench.load import BenchError
from chaos.bench.measure import measure_idle, measure_logins, measure_registrations
from chaos.bench.nodes import Nodes
from chaos.bench.report import report_of
from chaos.process.cluster import SEATS
from cluster.limits import ERASE_AFTER_START_NS, SECOND

if TYPE_CHECKING:
    from collections.abc import Iterator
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
    python: Path | None = None
    """The interpreter in the environment of another build."""


class LocalVault:
    """One vault and its runs."""

    def __init__(self, root: Path, variant: Variant, accounts: Accounts) -> None:
        self.runs: list[Run] = []
        self._root, self._variant, self._accounts = root, variant, accounts
        self._registrations: Registrations | None = None
        self._pgo: bool | None = None

    def measure(self, load: Load) -> Run:
        """Start the vault, make one run, and stop it; raises BenchError or VaultError."""
        with self._running() as file:
            time.sleep(min(SETTLE_S, load.seconds))
            idle_percent = measure_idle(file, load)
            if self._registrations is None:
                self._registrations = measure_registrations(file, self._accounts)
                self._pgo = Nodes(file).pgo()
            run = measure_logins(file, load, self._accounts, idle_percent)
        if run.node_processes != (expected := SEATS * self._variant.workers):
            raise BenchError(f"the nodes had {run.node_processes} processes, not {expected}")
        self.runs.append(run)
        return run

    def report(self) -> BenchReport:
        """The runs so far, as `quorumvault bench` reports them."""
        return report_of(self.runs, self._accounts.count, self._registrations, pgo=self._pgo)

    @contextlib.contextmanager
    def _running(self) -> Iterator[Path]:
        variant, log = self._variant, self._root.with_suffix(".log")
        environment = {k: v for k, v in os.environ.items() if not k.startswith("QUORUMVAULT_")}
        if variant.workers > 1:
            environment["QUORUMVAULT_WORKERS"] = str(variant.workers)
        if variant.python is not None:
            environment.pop("PYTHONPATH", None)
        argv = [
            str(variant.python or sys.executable), "-m", "quorumvault.cli", "demo",
            "--root", str(self._root), "--wan", "none", "--shards", str(variant.shards),
            "--exec", "echo ready && cat",  # ends with its input, even if this process is killed
        ]  # fmt: skip
        with (
            log.open("wb") as errors,
            subprocess.Popen(
                argv,
                cwd=self._root.parent,  # in a checkout, every build would import that checkout
                env=environment,
                stdin=subprocess.PIPE,
                stdout=subprocess.PIPE,
                stderr=errors,
            ) as demo,
        ):
            if b"ready\n" not in (demo.stdout or ()):
                raise BenchError(f"the vault did not start:\n{log.read_text(errors='replace')}")
            yield self._root / "connection.json"
