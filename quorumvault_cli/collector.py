"""Keeps the garbage collector away from the modules that a command imports at its start.

They live as long as the process, so searching them for garbage is wasted, most of all at the exit.
What a command makes afterwards is collected as usual, so its secrets are still erased.
"""

from __future__ import annotations

import gc
from contextlib import contextmanager
from typing import TYPE_CHECKING

if TYPE_CHECKING:
    from collections.abc import Iterator

_is_own_process = False
"""Otherwise another program has called the command, and nothing here has any effect."""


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
    """Pause again for large imports. The command must not have read any secret yet."""
    if _is_own_process:
        gc.disable()
    try:
        yield
    finally:
        resume()
