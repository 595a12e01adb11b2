"""Constants that commands use without importing the SDK."""

from __future__ import annotations

from typing import Final

VERSION: Final = "0.11.0"
"""The same version as in pyproject.toml.

It is repeated here because reading it with importlib.metadata would take longer than a small
command does.
"""

DEFAULT_TIMEOUT_S: Final = 30.0
"""The default time limit of an SDK call.

It is twice as long as a leader election between continents.
"""
