"""The process of the program ``quorumvault``, which also runs as ``python -m quorumvault_cli``."""

import atexit
import os
import sys
import threading
from collections.abc import Callable
from pathlib import Path
from typing import Final, TextIO

from quorumvault import _platform
from quorumvault_cli import collector, main
from quorumvault_cli.exits import Exit

OWN_PACKAGES: Final = ("chaos", "cluster", "hsm", "node")


def run(program: Callable[[], None] | None = None) -> None:
    """Run one command, and exit with its code even if threads are still at work.

    A command that is stopped or times out leaves its requests behind in daemon threads. Some
    releases of Python, such as Debian 12's, crash if such a thread starts another one while the
    interpreter is torn down. So the process then exits before that, after the other exit handlers.
    """
    code: int = Exit.UNEXPECTED
    _prefer_own_packages()
    _platform.may_hold_posix_locks = False

    @atexit.register
    def skip_teardown() -> None:
        if threading.active_count() > 1:
            flushed = [_flush(stream) for stream in (sys.stdout, sys.stderr) if stream]
            os._exit(code or (Exit.OK if all(flushed) else Exit.UNEXPECTED))

    if program is None:
        collector.pause()
    try:
        (program or main)()
    except SystemExit as end:
        if not isinstance(end.code, str):
            code = end.code or 0
        raise
    finally:
        collector.resume()


def _prefer_own_packages() -> None:
    """Move a folder of PYTHONPATH to the end if it would hide one of the server's packages.

    Their names are common ones, so a user's project may well have a package `chaos`.
    """
    folders = map(Path, filter(None, os.environ.get("PYTHONPATH", "").split(os.pathsep)))
    names = [name + end for name in OWN_PACKAGES for end in (".py", "/__init__.py")]
    hiding = {
        os.path.abspath(folder)  # noqa: PTH100 - as `site` has done with sys.path
        for folder in folders
        if not os.path.exists(folder / "quorumvault_engines")  # noqa: PTH110 - never raises
        and any(os.path.exists(folder / name) for name in names)  # noqa: PTH110
    }
    sys.path.sort(key=lambda entry: entry in hiding)


def _flush(stream: TextIO) -> bool:
    try:
        stream.flush()
    except (OSError, ValueError):
        return False
    return True


if __name__ == "__main__":
    run()
