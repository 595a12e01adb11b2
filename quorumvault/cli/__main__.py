"""The process of the program ``quorumvault``, which also runs as ``python -m quorumvault.cli``."""

import atexit
import os
import sys
import threading
from collections.abc import Callable
from typing import TextIO

from quorumvault import _platform
from quorumvault.cli import collector, main
from quorumvault.cli.exits import Exit


def run(program: Callable[[], None] | None = None) -> None:
    """Run one command, and exit with its code even if threads are still at work.

    A command that is stopped or times out leaves its requests behind in daemon threads. Some
    releases of Python, such as Debian 12's, crash if such a thread starts another one while the
    interpreter is torn down. So the process then exits before that, after the other exit handlers.
    """
    code: int = Exit.UNEXPECTED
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


def _flush(stream: TextIO) -> bool:
    try:
        stream.flush()
    except (OSError, ValueError):
        return False
    return True


if __name__ == "__main__":
    run()
