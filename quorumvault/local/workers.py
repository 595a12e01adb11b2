"""The worker processes of the nodes in a process cluster."""

from __future__ import annotations

import os
import re
from contextlib import suppress
from pathlib import Path
from typing import Final

from cluster.workers import MAX_WORKERS
from quorumvault_engines.inputs import InputError

_SETTING: Final = re.compile(r"^[ \t]*workers[ \t]*=.*\n", re.MULTILINE)


def parse_workers(text: str, shards: int, seats: int = 5) -> tuple[int, ...]:
    """The number for each seat, from `4` or `1,2,3,1,2`; raises InputError."""
    most = min(shards, MAX_WORKERS)
    parts = [part.strip() for part in text.split(",")]
    if len(parts) not in (1, seats) or set(parts) - set(map(str, range(1, most + 1))):
        raise InputError(
            f"--workers {text[:40]!r}: with {shards} shards, give a number from 1 to {most}, "
            f"or {seats} such numbers with commas"
        )
    return tuple(map(int, parts)) * (seats // len(parts))


def with_workers(config: str, workers: int) -> str:
    """The text of a node.toml with this number; 1 is left out, for releases that lack the key."""
    return (f"workers = {workers}\n" if workers > 1 else "") + _SETTING.sub("", config)


def processes_of(group: int) -> list[int]:
    """The running processes of a node that leads this process group; the manager first."""
    found = []
    for pid in (int(each.name) for each in Path("/proc").glob("[0-9]*")):
        with suppress(OSError):  # it has ended
            if os.getpgid(pid) == group and not _has_ended(pid):
                found.append(pid)
    return sorted(found, key=lambda pid: (pid < group, pid))


def _has_ended(pid: int) -> bool:
    status = Path(f"/proc/{pid}/status").read_bytes()
    return b"\nState:\tZ" in status and b"\nThreads:\t1\n" in status
