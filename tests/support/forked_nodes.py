"""Forks the nodes and commands of a `ProcessCluster`, which saves most of the CPU time of a start.

A process with LD_PRELOAD or PYTHON* variables of its own starts a new interpreter, and so do all
nodes of `quorumvault demo`. The program's real start and exit are therefore still tested.
"""

from __future__ import annotations

import asyncio
import os
import signal
from contextlib import ExitStack
from pathlib import Path
from tempfile import TemporaryFile

from chaos.local.python_process import QUORUMVAULT
from tests.support import forked

_start_interpreter = asyncio.create_subprocess_exec


class ForkedProcess:
    """The part of `asyncio.subprocess.Process` that a `ProcessCluster` uses."""

    def __init__(self, arguments, environment, stdout, stderr, module=forked.PROGRAM) -> None:
        with ExitStack() as files:
            nothing = files.enter_context(Path(os.devnull).open("rb"))
            self._captured = []
            if stdout == asyncio.subprocess.PIPE:
                self._captured = [files.enter_context(TemporaryFile()) for _ in range(2)]
            streams = [each.fileno() for each in (nothing, *(self._captured or (stdout, stderr)))]
            self._process = forked.start(arguments, environment, streams, module, new_group=True)
            self._files = files.pop_all()
        self.pid = self._process.pid
        self.returncode: int | None = None
        self._ended = asyncio.Event()
        asyncio.get_running_loop().add_reader(self._process.sentinel, self._reap)

    def _reap(self) -> None:
        asyncio.get_running_loop().remove_reader(self._process.sentinel)
        with forked.POLLING:
            self._process.join()
        with self._files:
            self._output = tuple(_read(file) for file in self._captured)
        self.returncode = self._process.exitcode
        self._ended.set()

    def send_signal(self, number: int) -> None:
        if self.returncode is not None:
            raise ProcessLookupError
        os.kill(self.pid, number)

    def kill(self) -> None:
        self.send_signal(signal.SIGKILL)

    async def wait(self) -> int:
        await self._ended.wait()
        return self.returncode

    async def communicate(self) -> tuple[bytes, bytes]:
        await self.wait()
        return self._output


def _read(file) -> bytes:
    file.seek(0)
    return file.read()


def _for_the_interpreter(environment) -> dict[str, str]:
    return {name: environment[name] for name in environment if name.startswith(("LD_", "PYTHON"))}


async def create_subprocess_exec(*argv, **options):
    """Takes the place of asyncio's function of this name."""
    environment = options.get("env") or os.environ
    if (
        argv[: len(QUORUMVAULT)] == QUORUMVAULT
        and options.get("start_new_session")
        and _for_the_interpreter(environment) == _for_the_interpreter(os.environ)
    ):
        return ForkedProcess(
            argv[len(QUORUMVAULT) :], environment, options["stdout"], options["stderr"]
        )
    return await _start_interpreter(*argv, **options)
