"""Who used this machine's CPU, from /proc (proc(5)): servers, load clients and other programs."""

from __future__ import annotations

import hashlib
import os
import time
from collections import defaultdict
from concurrent.futures import ThreadPoolExecutor
from dataclasses import dataclass
from pathlib import Path
from typing import TYPE_CHECKING, Final, NamedTuple, TypeVar

if TYPE_CHECKING:
    from collections.abc import Collection, Iterator, Mapping

K = TypeVar("K")

CLOCK_TICKS: Final = os.sysconf("SC_CLK_TCK")
CORES: Final = os.cpu_count() or 1
PROC: Final = Path("/proc")
PF_KTHREAD: Final = 0x00200000
NAMED_THREADS: Final = ("disk", "hsm")
PROBE_S: Final = 0.5


class _Task(NamedTuple):
    id: int
    name: str
    parent: int
    is_kernel: bool
    cpu_s: float


def _tasks(folder: Path) -> Iterator[_Task]:
    for path in folder.glob("[0-9]*"):
        try:
            head, _, tail = (path / "stat").read_text(errors="replace").rpartition(")")
        except OSError:  # it has ended
            continue
        fields = tail.split()
        cpu_s = (int(fields[11]) + int(fields[12])) / CLOCK_TICKS
        is_kernel = bool(int(fields[6]) & PF_KTHREAD)
        yield _Task(int(path.name), head.partition("(")[2], int(fields[1]), is_kernel, cpu_s)


def process_cpu_s(pid: int) -> float:
    """Return the CPU time that a process has used; raises OSError if it has ended.

    This reads the same clock that clock_getcpuclockid(3) names.
    """
    return time.clock_gettime(~pid << 3 | 2)


def _exact_cpu_s(process: _Task) -> float:
    """Return a process's CPU time from its CPU clock, or from /proc if it has ended.

    /proc counts in ticks of 10 ms, which are too coarse for idle nodes.
    """
    try:
        return process_cpu_s(process.id)
    except OSError:
        return process.cpu_s


def growth(before: Mapping[K, float], after: Mapping[K, float]) -> dict[K, float]:
    """How much each counter has grown."""
    return {key: value - before.get(key, 0.0) for key, value in after.items()}


@dataclass(frozen=True)
class CpuUse:
    """The CPU time that the clients, the servers and other programs used in one interval."""

    seconds: float
    clients_s: float
    servers_s: float | None
    """None unless all servers run on this machine."""
    threads_s: dict[str, list[float]]
    """The CPU time of each thread of the servers, by its kind: main, disk, hsm or other."""
    other_percent: float
    """The percentage of all cores that other programs used.

    Kernel threads do not count, because they do the servers' disk I/O.
    """
    stolen_percent: float
    """The percentage of all cores that the hypervisor withheld from this virtual machine."""


class CpuMeter:
    """Measures the CPU time that is used after the meter's creation.

    The client is this process. The times of servers and client include their child processes.
    """

    def __init__(self, server_pids: Collection[int]) -> None:
        self._servers = set(server_pids)
        self._before = self._sample()
        self._began = time.monotonic()

    def read(self) -> CpuUse:
        """Return the CPU time that was used since the meter was created."""
        seconds, grown = time.monotonic() - self._began, growth(self._before, self._sample())
        used: defaultdict[str, list[float]] = defaultdict(list)
        for (kind, _), cpu_s in grown.items():
            used[kind].append(cpu_s)
        is_local = self._servers and all(("server", pid) in grown for pid in self._servers)
        own = used["server"] + used["client"] + used["kernel"] + used["beside"]
        others_s = sum(used["busy"]) - sum(own)
        kinds = ("main", *NAMED_THREADS, "other") if is_local else ()
        return CpuUse(
            seconds=seconds,
            clients_s=sum(used["client"]),
            servers_s=sum(used["server"]) if is_local else None,
            threads_s={kind: used[kind] for kind in kinds if used[kind]},
            other_percent=round(100 * max(0.0, others_s) / seconds / CORES, 1),
            stolen_percent=round(100 * sum(used["stolen"]) / seconds / CORES, 1),
        )

    def _sample(self) -> dict[tuple[str, int], float]:
        if not PROC.exists():
            return {}
        ticks = map(int, (PROC / "stat").read_text().split()[1:9])
        user, nice, system, _idle, _iowait, _irq, softirq, steal = ticks
        sample = {
            ("busy", 0): (user + nice + system + softirq) / CLOCK_TICKS,
            ("stolen", 0): steal / CLOCK_TICKS,
        }
        processes = list(_tasks(PROC))
        children = {each.id for each in processes if each.parent == os.getpid()}
        for process in processes:
            if process.is_kernel:
                sample["kernel", process.id] = process.cpu_s
            elif self._servers & {process.id, process.parent}:
                sample["server", process.id] = _exact_cpu_s(process)
                for thread in _tasks(PROC / str(process.id) / "task"):
                    kind = thread.name if thread.name in NAMED_THREADS else "other"
                    sample["main" if thread.id == process.id else kind, thread.id] = thread.cpu_s
            elif os.getpid() in (process.id, process.parent):
                sample["client", process.id] = _exact_cpu_s(process)
            elif process.parent in children:  # a node of another vault in the same comparison
                sample["beside", process.id] = _exact_cpu_s(process)
        return sample


def stolen_without_io_percent() -> float:
    """Keep all cores busy briefly, and return the percentage that the hypervisor withheld.

    This load does no I/O, so the result leaves out the hypervisor's work for the servers' disks.
    """
    meter, until, data = CpuMeter(()), time.monotonic() + PROBE_S, bytes(1 << 20)

    def compute() -> None:
        while time.monotonic() < until:
            hashlib.sha256(data)  # runs without the GIL

    with ThreadPoolExecutor(CORES) as pool:
        for _ in range(CORES):
            pool.submit(compute)
    return meter.read().stolen_percent
