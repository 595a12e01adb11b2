"""Holds processes to a share of one core, as a container's CPU limit does."""

from __future__ import annotations

import contextlib
import os
import signal
import tempfile
import threading
import time
from pathlib import Path
from typing import TYPE_CHECKING, Final

import typer

from chaos.bench.cpu import process_cpu_s

if TYPE_CHECKING:
    from collections.abc import Collection, Iterator

CGROUPS: Final = Path("/sys/fs/cgroup")
SLICE_S: Final = 0.01
"""The processes run for this long at a time. The pause that follows is far below any timeout."""
CATCH_UP_S: Final = 0.1
"""Paused processes may make up for a delay of this length, but cannot save up for a burst."""
WEIGHT: Final = 10
"""Times the usual weight, so that the processes get their quota on a busy machine too."""
NO_CGROUP: Final = (
    "    no CPU quota can be made within this cgroup, so signals pause the nodes. They wake every"
    " thread, which puts a build with more threads at a disadvantage"
)


@contextlib.contextmanager
def limited(pids: Collection[int], cores: float) -> Iterator[None]:
    """Limit these children of this process together; afterwards they run freely."""
    with contextlib.ExitStack() as releasing:
        if not _enter(releasing, pids, cores):
            typer.echo(NO_CGROUP, err=True)
            releasing.enter_context(_paused(pids, cores))
        yield


def _own_cgroup() -> Path:
    """This process's cgroup for the CPU, in version 1 or else in version 2."""
    lines = [each.split(":", 2) for each in Path("/proc/self/cgroup").read_text().splitlines()]
    paths = {name: path for _, names, path in lines for name in names.split(",")}
    version = "cpu" if "cpu" in paths else ""
    return CGROUPS / version / paths.get(version, "").lstrip("/")


def _enter(releasing: contextlib.ExitStack, pids: Collection[int], cores: float) -> bool:
    """Move the processes into a new cgroup below our own, if that can have a quota.

    Anywhere else they would escape the caller's limits.
    """
    quota_us, period_us = round(1e6 * SLICE_S), round(1e6 * SLICE_S / cores)
    with contextlib.suppress(OSError), contextlib.ExitStack() as undoing:
        own = _own_cgroup()
        if not (own / "cgroup.procs").exists():
            return False
        group = Path(tempfile.mkdtemp(prefix="quorumvault-bench-", dir=own))
        undoing.callback(group.rmdir)
        if (group / "cpu.max").exists():
            (group / "cpu.max").write_text(f"{quota_us} {period_us}")
            (group / "cpu.weight").write_text(str(100 * WEIGHT))
        else:
            (group / "cpu.cfs_period_us").write_text(str(period_us))
            (group / "cpu.cfs_quota_us").write_text(str(quota_us))
            (group / "cpu.shares").write_text(str(1024 * WEIGHT))
        undoing.callback(lambda: _move((group / "cgroup.procs").read_text().split(), own))
        _move([*map(str, pids)], group)
        releasing.push(undoing.pop_all())
        return True
    return False


def _move(pids: list[str], group: Path) -> None:
    for pid in pids:
        with contextlib.suppress(ProcessLookupError):
            (group / "cgroup.procs").write_text(pid)


@contextlib.contextmanager
def _paused(pids: Collection[int], cores: float) -> Iterator[None]:
    done = threading.Event()

    def send(sign: signal.Signals) -> None:
        for pid in pids:
            with contextlib.suppress(ProcessLookupError):
                os.kill(pid, sign)

    def cost_s() -> float:
        """The time in which `cores` would have given them the CPU time that they have used."""
        return sum(map(process_cpu_s, pids)) / cores

    def alternate() -> None:
        due, before = time.monotonic(), cost_s()
        while not done.wait(SLICE_S):
            now = cost_s()
            due, before = due + now - before, now
            if (pause_s := due - time.monotonic()) > 0:
                send(signal.SIGSTOP)
                time.sleep(pause_s)
                send(signal.SIGCONT)
            due = max(due, time.monotonic() - CATCH_UP_S)

    thread = threading.Thread(target=alternate)
    thread.start()
    try:
        yield
    finally:
        done.set()
        thread.join()
