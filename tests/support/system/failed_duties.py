"""Finds the duties that have failed in the nodes of a test (docs/runbooks/DutyFailing.md).

A node goes on after a failed duty, so only its log shows the bug. Nodes are also started by
commands such as `demo`, which delete their logs at the end. So the logs are found through the
processes below this one, and are read while the test runs.
"""

from __future__ import annotations

import re
import threading
from contextlib import suppress
from dataclasses import dataclass
from pathlib import Path

import psutil

from cluster.duties import ALARM
from tests.support.releases import COMMITS

LOOK_S = 0.25
_STARTED = r'version (?P<build>\S+) .*"event":"started"'
_FAILED = rf'(?P<failure>{ALARM}.* failed[ :].*?)",'
_LINE = re.compile(f'"text":"(?:{_STARTED}|{_FAILED})'.encode())


@dataclass
class _Log:
    inode: int
    offset: int = 0
    is_released: bool = False
    """Whether an earlier release has started last, whose bugs do not count. Its commit shows that.
    Its version does not, because tests run its source with the engine of this checkout."""


class FailedDuties:
    """Reads each line once, so a vault that tests share fails only the test that was running."""

    def __init__(self) -> None:
        self._logs: dict[Path, _Log] = {}
        self._in_use: set[Path] = set()
        self._found: list[str] = []

    def start(self) -> None:
        self._is_over = threading.Event()
        self._thread = threading.Thread(target=self._watch, name="failed duties", daemon=True)
        self._thread.start()

    def stop(self) -> list[str]:
        """Return one line for each failure that was logged since the last call."""
        self._is_over.set()
        self._thread.join()
        self.look()
        found, self._found = self._found, []
        return found

    def _watch(self) -> None:
        while not self._is_over.wait(LOOK_S):
            self.look()

    def look(self) -> None:
        earlier, self._in_use = self._in_use, _logs_in_use()
        for path in earlier | self._in_use:
            with suppress(OSError):  # The test has deleted the log, or has broken its disk.
                self._read(path)

    def _read(self, path: Path) -> None:
        log, status = self._logs.get(path), path.stat()
        if log is None or log.inode != status.st_ino or log.offset > status.st_size:
            log = self._logs[path] = _Log(status.st_ino)
        with path.open("rb") as file:
            file.seek(log.offset)
            lines = file.read().rpartition(b"\n")[0]
        log.offset += len(lines)
        for match in _LINE.finditer(lines):
            if match["build"]:
                commit = match["build"].decode().partition("+")[2]
                log.is_released = commit.startswith(tuple(COMMITS.values()))
            elif not log.is_released:
                self._found.append(f"{path}: {match['failure'].decode()}")


def _logs_in_use() -> set[Path]:
    found = set()
    for process in psutil.Process().children(recursive=True):
        with suppress(OSError):  # The process has ended.
            found.add(Path(f"/proc/{process.pid}/fd/2").readlink())
    return {path for path in found if path.name == "node.log"}
