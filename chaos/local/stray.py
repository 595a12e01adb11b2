"""Finds and controls the processes of a node that somebody has started by hand.

The connection file has the command for that in its field `restart`.
"""

from __future__ import annotations

import asyncio
import os
import signal
from contextlib import suppress
from pathlib import Path
from typing import TYPE_CHECKING, Final

from chaos.local.workers import has_ended
from quorumvault_engines.processes import process_ids

if TYPE_CHECKING:
    from collections.abc import Sequence

POLL_S: Final = 0.05
_STARTED: Final = 19
"""The place of the start time among the fields of /proc/PID/stat that follow the name."""


class StrayProcess:
    """A node's process that we did not start, with the interface of an asyncio process.

    Its exit code is unknown, because only its parent learns that.
    """

    def __init__(self, pid: int, arguments: Sequence[str]) -> None:
        self.pid = pid
        self._arguments = arguments
        self._workers: list[int] = []

    @classmethod
    def find(cls, arguments: Sequence[str]) -> StrayProcess | None:
        """Return the first process of the node whose command ends with these arguments."""
        pids = _processes_with(arguments)
        return cls(pids[0], arguments) if pids else None

    @property
    def returncode(self) -> int | None:
        """None while it runs, and then 0."""
        return None if _runs(self.pid, self._arguments) else 0

    @property
    def pids(self) -> list[int]:
        """The process ids of the node's running workers.

        Once this process has ended, the workers of a later start of the node are not included.
        """
        if self.returncode is None:
            self._workers = _processes_with(self._arguments)
        return [pid for pid in self._workers if not has_ended(pid)]

    def send_signal(self, number: int) -> None:
        """Send a signal to the process if it still runs; may raise ProcessLookupError."""
        if self.pid in self.pids:  # This also notes the workers, which may outlive it.
            os.kill(self.pid, number)

    def kill(self) -> None:
        """Send SIGKILL."""
        self.send_signal(signal.SIGKILL)

    async def wait(self) -> int:
        """Wait until it has ended."""
        while self.returncode is None:  # noqa: ASYNC110 - it is not our child
            await asyncio.sleep(POLL_S)
        return 0


def _processes_with(arguments: Sequence[str]) -> list[int]:
    """Return the processes whose command ends with these arguments, the oldest first."""
    found: list[tuple[int, int]] = []
    for pid in process_ids():
        with suppress(OSError):
            if _runs(pid, arguments):
                fields = Path(f"/proc/{pid}/stat").read_bytes().rpartition(b")")[2].split()
                found.append((int(fields[_STARTED]), pid))
    return [pid for _, pid in sorted(found)]


def _runs(pid: int, arguments: Sequence[str]) -> bool:
    """Whether the process is Python, and its command line ends with these arguments.

    Wrappers such as `timeout` do not count, and neither do the processes of other users.
    """
    try:
        argv = os.fsdecode(Path(f"/proc/{pid}/cmdline").read_bytes()).rstrip("\0").split("\0")
        if argv[-len(arguments) :] != list(arguments) or "python" not in Path(argv[0]).name:
            return False
        os.kill(pid, 0)
    except OSError:
        return False
    return True
