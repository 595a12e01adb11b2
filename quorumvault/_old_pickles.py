"""Lets an application load the values that it has pickled with releases 0.1.0 to 0.3.0.

A pickle names the module of each class. The classes below have moved since, so this module answers
to the names of their earlier modules.
"""

from __future__ import annotations

import sys
from importlib import import_module
from typing import Final

_EARLIER_MODULES: Final = ("_core", "_record", "_registration", "_session", "_wire")
_HOMES: Final = {
    "Endpoint": "quorumvault",
    "Receipt": "quorumvault_engines.api",
    "RecordStatus": "quorumvault",
    "Registered": "quorumvault",
}


def register_earlier_modules() -> None:
    """Make `pickle` find this module under each earlier name."""
    for name in _EARLIER_MODULES:
        sys.modules[f"quorumvault.{name}"] = sys.modules[__name__]


def __getattr__(name: str) -> object:
    """Import a class only when a pickle names it (PEP 562)."""
    if name not in _HOMES:
        raise AttributeError(f"module {__name__!r} has no attribute {name!r}")
    return getattr(import_module(_HOMES[name]), name)
