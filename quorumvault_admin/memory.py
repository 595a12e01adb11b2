"""Finds out how much memory this process may use, also in a container or a systemd unit."""

from __future__ import annotations

import contextlib
import os
from pathlib import Path

from quorumvault._cores import control_groups


def available_memory() -> int:
    """The machine's available memory in bytes, or less if a control group has a lower limit.

    Memory that the control group already uses is not subtracted from its limit, because that memory
    belongs to the node and its page cache.
    """
    available = os.sysconf("SC_AVPHYS_PAGES") * os.sysconf("SC_PAGE_SIZE")
    with contextlib.suppress(OSError, ValueError, StopIteration):
        rows = Path("/proc/meminfo").read_text("ascii").splitlines()
        row = next(row for row in rows if row.startswith("MemAvailable:"))
        available = int(row.split()[1]) * 1024
    for version, group in control_groups("memory"):
        file = group / ("memory.limit_in_bytes" if version == 1 else "memory.max")
        with contextlib.suppress(OSError, ValueError):  # version 2 writes no limit as "max"
            available = min(available, int(file.read_text("ascii")))
    return available
