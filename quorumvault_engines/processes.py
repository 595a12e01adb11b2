"""Lists the processes of this machine, and ends a command with all that it has started."""

from __future__ import annotations

import os
import signal
from contextlib import suppress
from pathlib import Path


def process_ids() -> list[int]:
    """All processes, some of which may end at any moment. Only Linux lists them."""
    return [int(each.name) for each in Path("/proc").glob("[0-9]*")]


def kill_session(leader: int) -> None:
    """Kill all processes in the session whose leader has the process id `leader`.

    Killing the leader's process group is not enough, because programs such as `timeout` make a
    group of their own.
    """
    groups, killed = {leader}, set[int]()
    while groups:
        for group in groups:
            with suppress(OSError):
                os.killpg(group, signal.SIGKILL)
        killed |= groups
        groups = set()
        for pid in process_ids():
            with suppress(OSError):  # It has ended.
                if os.getsid(pid) == leader:
                    groups |= {os.getpgid(pid)} - killed
