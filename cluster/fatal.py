"""Ends the process at once when going on could break a rule (I9).

No exit handler runs and nothing more is sent. That is safe, because the node has acknowledged only
what is already on disk.
"""

from __future__ import annotations

import os
import sys
from typing import TYPE_CHECKING, Final, NoReturn

if TYPE_CHECKING:
    from collections.abc import Callable

EXIT_FATAL: Final = 70
"""EX_SOFTWARE of sysexits.h."""


def _print(line: str) -> None:
    sys.stderr.write(f"quorumvault: fatal: {line}\n")
    sys.stderr.flush()


_report: Callable[[str], None] = _print


def report_with(report: Callable[[str], None]) -> None:
    """Have `end_process` pass its reason to `report` instead of writing it to stderr."""
    global _report  # noqa: PLW0603 - it belongs to the process
    _report = report


def end_process(reason: str) -> NoReturn:
    """Write one line to stderr and exit with EXIT_FATAL; from any thread."""
    try:
        _report(" ".join(reason.split()))
    finally:
        # Exit even if the line could not be written: stderr may be a file on a full disk.
        os._exit(EXIT_FATAL)
