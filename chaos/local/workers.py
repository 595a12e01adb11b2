"""The worker processes of the nodes in a process cluster."""

from __future__ import annotations

import os
from contextlib import suppress
from pathlib import Path

import tomlkit

from cluster.workers import MAX_WORKERS
from quorumvault_engines.inputs import InputError
from quorumvault_engines.processes import process_ids


def parse_workers(text: str, shards: int, seats: int = 5) -> tuple[int, ...]:
    """Parse the number of workers for each seat from `4` or `1,2,3,1,2`; raises InputError."""
    most = min(shards, MAX_WORKERS)
    parts = [part.strip() for part in text.split(",")]
    if len(parts) not in (1, seats) or set(parts) - set(map(str, range(1, most + 1))):
        raise InputError(
            f"--workers {text[:40]!r}: with {shards} shards, give a number from 1 to {most}, "
            f"or {seats} such numbers with commas"
        )
    return tuple(map(int, parts)) * (seats // len(parts))


def with_workers(config: str, workers: int) -> str:
    """Return the node.toml text `config`, with its number of workers set to `workers`."""
    settings = tomlkit.parse(config)
    settings["workers"] = workers
    return settings.as_string()


def processes_of(group: int) -> list[int]:
    """Return the running processes in a node's process group, beginning with worker 0."""
    found = []
    for pid in process_ids():
        with suppress(OSError):  # it has ended
            if os.getpgid(pid) == group and not has_ended(pid):
                found.append(pid)
    return sorted(found, key=lambda pid: (pid < group, pid))


def has_ended(pid: int) -> bool:
    """Whether a process and all its threads have ended.

    A process keeps its files and ports until its last thread has ended.
    """
    status = _status(pid)
    return not status or (b"\nState:\tZ" in status and b"\nThreads:\t1\n" in status)


def is_stopped(pid: int) -> bool:
    """Whether a signal, or a debugger, has stopped this process."""
    return b"\nstate:\tt" in _status(pid).lower()


def _status(pid: int) -> bytes:
    try:
        return Path(f"/proc/{pid}/status").read_bytes()
    except OSError:
        return b""
