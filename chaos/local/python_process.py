"""Starts Python processes that import nothing from the user's working folder.

With `-m` or `-c`, Python looks for modules in the working folder first. A user's own `cluster.py`
or `signal.py` would then run in place of the module of that name.
"""

from __future__ import annotations

import contextlib
import multiprocessing
import os
import sys
from typing import TYPE_CHECKING, Final

if TYPE_CHECKING:
    from collections.abc import Iterator
    from multiprocessing.context import SpawnContext

PYTHON: Final = (sys.executable, "-P")
QUORUMVAULT: Final = (*PYTHON, "-m", "quorumvault_cli")
_SAFE_PATH: Final = "PYTHONSAFEPATH"


@contextlib.contextmanager
def spawn_context() -> Iterator[SpawnContext]:
    """Yield a `multiprocessing` context whose processes do not import from the working folder.

    The processes must be started inside the `with` block. `multiprocessing` cannot pass the option
    `-P` to the interpreter, so the equivalent environment variable is set meanwhile.
    """
    before = os.environ.get(_SAFE_PATH)
    os.environ[_SAFE_PATH] = "1"
    try:
        yield multiprocessing.get_context("spawn")
    finally:
        if before is None:
            os.environ.pop(_SAFE_PATH, None)
        else:
            os.environ[_SAFE_PATH] = before
