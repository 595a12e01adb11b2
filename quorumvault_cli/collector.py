"""Keeps the garbage collector from scanning the modules that a command imports at its start.

Modules live as long as the process, so scanning them wastes time, especially at the exit. Objects
that a command creates afterwards are collected as usual, so its secrets are still erased.
"""

from __future__ import annotations

import gc
from contextlib import contextmanager
from typing import TYPE_CHECKING

if TYPE_CHECKING:
    from collections.abc import Iterator

_is_own_process = False
"""Whether this process was started as the command line. If another program has called the command
instead, this module leaves the garbage collector alone."""


def pause() -> None:
    """Stop collecting until `resume`. Only the program's own process may call this."""
    global _is_own_process  # noqa: PLW0603 - it belongs to the process
    _is_own_process = True
    gc.disable()


def resume() -> None:
    """End a pause, if there is one, and never collect the objects that exist now."""
    if _is_own_process and not gc.isenabled():
        gc.freeze()
        gc.enable()


@contextmanager
def importing() -> Iterator[None]:
    """Pause the garbage collector during large imports.

    The command must not have read any secret yet, because objects that exist by then are never
    collected.
    """
    if _is_own_process:
        gc.disable()
    try:
        yield
    finally:
        resume()
