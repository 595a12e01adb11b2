"""Runs `quorumvault` in a process of its own, without the time for its imports.

A server imports the large packages once and forks each command. A test of what happens while an
interpreter starts or ends (imports, LD_PRELOAD, PYTHON* variables) needs `subprocess` instead.
"""

from __future__ import annotations

import gc
import multiprocessing
import os
import runpy
import sys
import threading
from contextlib import ExitStack
from multiprocessing.connection import Connection, wait
from subprocess import CompletedProcess
from tempfile import TemporaryFile

PROGRAM = "quorumvault_cli"
TIMEOUT_S = 120

_SERVER = multiprocessing.get_context("forkserver")
# The command line itself is not preloaded, because it inspects the terminal when it is imported.
_SERVER.set_forkserver_preload(
    [
        *("pydantic.type_adapter", "pydantic.types", "pytest", "rich.progress", "typer", "zxcvbn"),
        *(
            "quorumvault_admin.create",
            "node.main",
            "node.startup.start",
            "quorumvault.backup.client",
            "quorumvault.vault",
        ),
    ]
)
POLLING = threading.Lock()
"""If two threads poll one process, its exit code can be lost. Starting a process needs this lock
too, because that polls all other processes."""


def start(
    arguments, environment, streams: list[int], module=PROGRAM, *, new_group=False
) -> multiprocessing.Process:
    """Start a command; `streams` has the descriptors for its stdin, stdout and stderr."""
    with POLLING, ExitStack() as closing:
        passed = [closing.enter_context(Connection(os.dup(each))) for each in streams]
        process = _SERVER.Process(
            target=_main, args=(arguments, dict(environment), passed, module, new_group)
        )
        process.start()
    return process


def run(arguments, environment=os.environ, *, module=PROGRAM) -> CompletedProcess[str]:
    """Run `python -m module` without input, and capture its output."""
    with TemporaryFile() as empty, TemporaryFile("w+") as out, TemporaryFile("w+") as err:
        streams = [each.fileno() for each in (empty, out, err)]
        process = start(arguments, environment, streams, module)
        try:
            assert wait([process.sentinel], TIMEOUT_S), f"{arguments} did not end"
        finally:
            with POLLING:
                if process.is_alive():
                    process.kill()
                process.join()
        out.seek(0)
        err.seek(0)
        return CompletedProcess(arguments, process.exitcode, out.read(), err.read())


def _main(arguments, environment, streams: list[Connection], module: str, new_group: bool) -> None:
    if new_group:
        # Start a process group rather than a session. Linux may give each session as much CPU time
        # as all containers get together, and the tests with containers would starve.
        os.setpgid(0, 0)
    gc.freeze()  # garbage collection would copy the memory that is shared with the server
    for number, stream in enumerate(streams):
        os.dup2(stream.fileno(), number)
    if os.isatty(0):
        os.login_tty(0)  # so that Ctrl-C reaches the command
    sys.stdin, sys.stdout = os.fdopen(0), os.fdopen(1, "w")
    os.environ.clear()
    os.environ.update(environment)
    sys.argv[1:] = map(str, arguments)
    runpy.run_module(module, run_name="__main__")
