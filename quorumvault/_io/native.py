"""Threads of the operating system, even if gevent or eventlet has replaced Python's with greenlets.

The app's code never runs in these threads, except an `async` token function. They share no lock
with the app's threads, because a patched lock does not work between threads of the system.
"""

from __future__ import annotations

import importlib.machinery
import importlib.util
from typing import TYPE_CHECKING, Final

if TYPE_CHECKING:
    from types import ModuleType


def _unpatched(name: str) -> ModuleType:
    """A private copy of a module that is built into Python."""
    spec = importlib.machinery.ModuleSpec(name, importlib.machinery.BuiltinImporter)  # type: ignore[arg-type]
    module = importlib.util.module_from_spec(spec)
    importlib.machinery.BuiltinImporter.exec_module(module)
    return module


if TYPE_CHECKING:
    import _thread
else:
    _thread = _unpatched("_thread")

start_thread: Final = _thread.start_new_thread
new_lock: Final = _thread.allocate_lock
thread_id: Final = _thread.get_ident
