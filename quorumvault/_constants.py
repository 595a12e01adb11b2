"""Constants that commands use without importing the SDK."""

from __future__ import annotations

from typing import Final

VERSION: Final = "0.10.0"
"""The same version as in pyproject.toml; importlib.metadata would take longer than a small
command.
"""

DEFAULT_TIMEOUT_S: Final = 30.0
"""Time limit for a call of the SDK: twice the time of a leader election between continents."""
