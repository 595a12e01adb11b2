"""What some faults need before a node starts: a file system of its own, or a library."""

from __future__ import annotations

import asyncio
import errno
import os
from typing import TYPE_CHECKING, Final

from chaos import faults as f
from chaos.driver import tag
from chaos.faults import Need
from chaos.process import slow_lookup
from chaos.process.clock import SOURCE as CLOCK_SOURCE
from chaos.process.clock import WallClock
from chaos.process.disk import NodeDisk, why_no_mount, why_no_power_cut
from chaos.process.disk_shim import DiskShim, build
from chaos.process.node_library import ANOTHER_FOLDER, is_loaded, why_no_library
from chaos.process.slow_hsm import SlowHsm

if TYPE_CHECKING:
    from collections.abc import Callable, Collection
    from pathlib import Path

    from chaos.active_faults import ActiveFaults
    from chaos.local.cluster import ProcessNode

LIBRARIES: Final = Need.DISK_LIBRARY | Need.CLOCK_LIBRARY | Need.HSM_LIBRARY | Need.LOOKUP_LIBRARY
PREPARATIONS: Final = LIBRARIES | Need.SMALL_DISK | Need.LOOP_DISK
NEVER: Final = {
    Need.MESSAGES: "TCP does not lose, duplicate or reorder data; use the simulator",
    Need.SECTORS: "a process cannot write half a sector; use the simulator",
    Need.INTERFACE: "a process has no network interface; use the driver 'docker'",
}
NO_WAN: Final = "there is no simulated WAN (--wan none); choose another one, such as lan"
HMACS_PER_SHARE: Final = 6


def unmet_needs(wan: str, folder: Path) -> dict[Need, str]:
    """Return each `Need` that cannot be met on this machine, with the reason.

    The result also depends on the WAN profile, and on the folder that holds the vault.
    """
    reasons = {
        LIBRARIES: why_no_library(folder),
        Need.CUTS | Need.DELAYS: NO_WAN if wan == "none" else None,
        Need.SMALL_DISK: why_no_mount(),
        Need.LOOP_DISK: why_no_power_cut(),
    }
    return NEVER | {need: reason for need, reason in reasons.items() if reason}


class Preparation:
    """Sets up the disks, clocks and libraries that these `kinds` of faults need at each node."""

    def __init__(self, root: Path, kinds: Collection[str]) -> None:
        self._root = root
        self.prepared = Need.NOTHING
        for kind in f.KINDS:
            if tag(kind) in kinds:
                self.prepared |= kind.needs & PREPARATIONS
        self.disks: dict[int, NodeDisk] = {}
        self.clocks: dict[int, WallClock] = {}
        self.shims: dict[int, DiskShim] = {}
        self.lookups: dict[int, slow_lookup.SlowLookup] = {}
        self.hsms: dict[int, SlowHsm] = {}

    def prepare(self, node: ProcessNode) -> None:
        """Prepare a node that is not started yet; raises OSError, DiskShimError."""
        disk = self.disks[node.id] = NodeDisk(node.data_dir, node.folder / "aside")
        if self.prepared & (Need.SMALL_DISK | Need.LOOP_DISK):
            disk.mount_with_token(node.token_dir, for_power_cuts=Need.LOOP_DISK in self.prepared)
        added: dict[str, str] = {}
        preload: list[Path] = []
        if Need.HSM_LIBRARY in self.prepared:
            hsm = self.hsms[node.id] = SlowHsm(self._root / f"hsm-delay-{node.id}")
            added |= hsm.environment
        if Need.DISK_LIBRARY in self.prepared:
            node.data_dir.mkdir(mode=0o700, exist_ok=True)
            preload.append(build(self._root))
            # Only the store fails. The audit trail survives an error, and could use ours up.
            shim = DiskShim(preload[-1], node.folder / "disk.rules", node.data_dir / "store")
            self.shims[node.id] = shim
            added |= shim.environment
        if Need.CLOCK_LIBRARY in self.prepared:
            preload.append(build(self._root, CLOCK_SOURCE))
            clock = self.clocks[node.id] = WallClock(preload[-1], node.folder / "wall-clock")
            added |= clock.environment
        if Need.LOOKUP_LIBRARY in self.prepared:
            preload.append(build(self._root, slow_lookup.SOURCE))
            lookup = self.lookups[node.id] = slow_lookup.SlowLookup(node.folder / "lookup-delay")
            added |= lookup.environment
        if preload:
            # The loader splits LD_PRELOAD at spaces, but not LD_LIBRARY_PATH.
            folders = filter(None, (str(self._root), os.environ.get("LD_LIBRARY_PATH")))
            added["LD_LIBRARY_PATH"] = ":".join(folders)
            added["LD_PRELOAD"] = ":".join(each.name for each in preload)
        node.environment |= added

    def not_loaded(self, node: int) -> dict[Need, str]:
        """Return the needs whose library a running node has failed to load, with the reason."""
        parts = {
            Need.DISK_LIBRARY: self.shims.get(node),
            Need.CLOCK_LIBRARY: self.clocks.get(node),
            Need.LOOKUP_LIBRARY: self.lookups.get(node),
            Need.HSM_LIBRARY: self.hsms.get(node),
        }
        reason = (
            f"node {node} has not loaded the library for this fault from {self._root}. If that "
            f"path has a ':' or a ';', {ANOTHER_FOLDER}. If you started the node by hand, use the "
            "command in the connection file's `restart`"
        )
        return {need: reason for need, part in parts.items() if part and not is_loaded(part.file)}

    def follow(self, faults: ActiveFaults, node: int) -> None:
        """Set the delays and errors of a node's preloaded libraries to match the active faults."""
        if shim := self.shims.get(node):
            delay_s = faults.delay_ms(f.DiskSlow, node) / 1000
            if faults.of_kind(f.DiskFails, node):
                shim.set("sync", error=errno.EIO, times=1, delay_s=delay_s)
            elif delay_s:
                shim.set("sync", delay_s=delay_s)
            else:
                shim.heal()
        if hsm := self.hsms.get(node):
            hsm.set(faults.delay_ms(f.HsmSlow, node) / 1000 / HMACS_PER_SHARE)
        if lookup := self.lookups.get(node):
            lookup.set(faults.delay_ms(f.LookupSlow, node) / 1000)

    def reset(self) -> None:
        """End the faults of all libraries and clocks."""
        for shim in self.shims.values():
            shim.heal()
        for delay in (*self.lookups.values(), *self.hsms.values()):
            delay.set(0)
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


async def to_its_end(work: Callable[..., None], *arguments: object) -> None:
    """Run `work` in a thread, and wait for its end even if the caller is cancelled.

    So the work cannot mount a file system after this function has returned.
    """
    done = asyncio.ensure_future(asyncio.to_thread(work, *arguments))
    try:
        await asyncio.shield(done)
    finally:
        await asyncio.wait([done])
