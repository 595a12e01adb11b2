"""What some faults need before a node starts: a file system of its own, or a preloaded library."""

from __future__ import annotations

import shutil
from typing import TYPE_CHECKING, Final

from chaos import faults as f
from chaos.driver import tag
from chaos.process import slow_lookup
from chaos.process.clock import SOURCE as CLOCK_SOURCE
from chaos.process.clock import WallClock
from chaos.process.disk import NodeDisk, why_no_mount, why_no_power_cut
from chaos.process.disk_shim import DiskShim, build
from chaos.process.slow_hsm import SlowHsm

if TYPE_CHECKING:
    from collections.abc import Collection
    from pathlib import Path

    from msgspec import Struct

    from quorumvault.local.cluster import ProcessNode

NEEDS_MOUNT: Final = (f.DiskFull, f.DiskFreed)
NEEDS_SHIM: Final = (f.DiskFails, f.DiskSlow)
NEEDS_CLOCK: Final = (f.ClockJump, f.ClockDrift, f.ClockStrobe)
NEEDS_COMPILER: Final = (*NEEDS_CLOCK, *NEEDS_SHIM, f.HsmSlow, f.LookupSlow)
NEEDS_WAN: Final = (f.Cut, f.Partition, f.Flap, f.ResetLinks, f.SlowWire, f.LinkSlow, f.LookupSlow)
GROUPS: Final = (NEEDS_MOUNT, NEEDS_SHIM, NEEDS_CLOCK, (f.PowerCut,), (f.HsmSlow,), (f.LookupSlow,))
"""The faults of one group need the same preparation."""
NEVER: Final[dict[type[Struct], str]] = {
    f.BadWire: "TCP does not lose, duplicate or reorder data; use the simulator",
    f.TornWrite: "a process cannot write half a sector; use the simulator",
    f.Unplug: "a process has no network interface; use the driver 'docker'",
    f.Plug: "a process has no network interface; use the driver 'docker'",
}


def impossible(wan: str) -> dict[str, str]:
    """The faults that this machine or this WAN cannot do, and why."""
    found = {tag(kind): reason for kind, reason in NEVER.items()}
    if no_mount := why_no_mount():
        found |= {tag(kind): no_mount for kind in NEEDS_MOUNT}
    if no_power_cut := why_no_power_cut():
        found[tag(f.PowerCut)] = no_power_cut
    if wan == "none":
        reason = "there is no simulated WAN (--wan none); choose another one, such as lan"
        found |= {tag(kind): reason for kind in NEEDS_WAN}
    if shutil.which("cc") is None and shutil.which("gcc") is None:
        reason = "a C compiler is needed; on Debian, run apt-get install gcc libc6-dev"
        found |= {tag(kind): reason for kind in NEEDS_COMPILER}
    return found


class Equipment:
    """The disks, clocks and libraries of a vault's nodes, as far as these `kinds` need them."""

    def __init__(self, root: Path, kinds: Collection[str]) -> None:
        self._root = root
        self._kinds = kinds
        self.disks: dict[int, NodeDisk] = {}
        self.clocks: dict[int, WallClock] = {}
        self.shims: dict[int, DiskShim] = {}
        self.lookups: dict[int, slow_lookup.SlowLookup] = {}
        self.hsms: dict[int, SlowHsm] = {}

    def has(self, kind: type[Struct]) -> bool:
        """Whether the nodes get all that this kind of fault needs."""
        groups = (group for group in GROUPS if kind in group)
        return all(any(tag(each) in self._kinds for each in group) for group in groups)

    def prepare(self, node: ProcessNode) -> None:
        """Equip a node that is not started yet; raises OSError, DiskShimError."""
        disk = self.disks[node.id] = NodeDisk(node.data_dir, node.folder / "aside")
        if self.has(f.DiskFull) or self.has(f.PowerCut):
            disk.mount_with_token(node.token_dir, for_power_cuts=self.has(f.PowerCut))
        added: dict[str, str] = {}
        preload: list[Path] = []
        if self.has(f.HsmSlow):
            hsm = self.hsms[node.id] = SlowHsm(self._root / f"hsm-delay-{node.id}")
            added |= hsm.environment
        if self.has(f.DiskFails):
            node.data_dir.mkdir(mode=0o700, exist_ok=True)
            preload.append(build(self._root))
            # Only the store fails. The audit trail survives an error, and could use ours up.
            shim = DiskShim(preload[-1], node.folder / "disk.rules", node.data_dir / "store")
            self.shims[node.id] = shim
            added |= shim.environment
        if self.has(f.ClockJump):
            preload.append(build(self._root, CLOCK_SOURCE))
            clock = self.clocks[node.id] = WallClock(preload[-1], node.folder / "wall-clock")
            added |= clock.environment
        if self.has(f.LookupSlow):
            preload.append(build(self._root, slow_lookup.SOURCE))
            lookup = self.lookups[node.id] = slow_lookup.SlowLookup(node.folder / "lookup-ms")
            added |= lookup.environment
        if preload:
            added["LD_PRELOAD"] = ":".join(map(str, preload))
        node.environment |= added

    def reset(self) -> None:
        """End the faults of all libraries and clocks."""
        for shim in self.shims.values():
            shim.heal()
        for lookup in self.lookups.values():
            lookup.set(0)
        for hsm in self.hsms.values():
            hsm.set(0)
        for clock in self.clocks.values():
            clock.reset()

    def close(self) -> None:
        """Close all files and unmount all disks, after the nodes have ended."""
        for shim in self.shims.values():
            shim.close()
        for clock in self.clocks.values():
            clock.close()
        for disk in self.disks.values():
            disk.unmount()
