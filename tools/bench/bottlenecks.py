"""Slows one resource of a vault down, so that devices on the same machine can overload it.

A call costs the SDK about as much CPU time as the nodes, so at full speed they could not.
"""

from __future__ import annotations

import contextlib
from enum import StrEnum
from typing import TYPE_CHECKING, Final, assert_never

from chaos.bench.nodes import Nodes
from chaos.local.workers import processes_of
from chaos.process import disk_shim
from chaos.process.slow_hsm import SlowHsm
from tools.bench import cpu_quota

if TYPE_CHECKING:
    from collections.abc import Iterator
    from pathlib import Path

HMAC_S: Final = 0.04
WRITE_S: Final = 0.02
"""For each write and each fsync. A delay for fsyncs alone would not limit the rate, because any
number of calls can share one."""
NODE_CORES: Final = 0.2


class Bottleneck(StrEnum):
    """The resource that is slowed down."""

    CPU = "cpu"
    HSM = "hsm"
    DISK = "disk"


class Brake:
    """The bottleneck of the vault below `root`, which must be started with `environment`."""

    def __init__(self, bottleneck: Bottleneck, root: Path) -> None:
        self.bottleneck = bottleneck
        self._hsm = SlowHsm(root.with_suffix(".hsm"))
        library, rules = disk_shim.build(root.parent), root.with_suffix(".disk")
        self._disk = disk_shim.DiskShim(library, rules, root / "*" / "data" / "store")
        by_kind = {Bottleneck.HSM: self._hsm.environment, Bottleneck.DISK: self._disk.environment}
        self.environment = by_kind.get(bottleneck, {})

    @contextlib.contextmanager
    def applied(self, file: Path) -> Iterator[None]:
        """Slow down the nodes of this connection file."""
        with contextlib.ExitStack() as releasing:
            match self.bottleneck:
                case Bottleneck.CPU:
                    pids = [pid for node in Nodes(file).pids for pid in processes_of(node)]
                    releasing.enter_context(cpu_quota.limited(pids, NODE_CORES))
                case Bottleneck.HSM:
                    self._hsm.set(HMAC_S)
                    releasing.callback(self._hsm.set, 0)
                case Bottleneck.DISK:
                    self._disk.set("write", delay_s=WRITE_S)
                    self._disk.set("sync", delay_s=WRITE_S)
                    releasing.callback(self._disk.heal)
                case _:
                    assert_never(self.bottleneck)
            yield
