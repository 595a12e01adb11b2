"""Lets the name lookups of one process take longer, without a name server."""

from __future__ import annotations

from pathlib import Path
from typing import Final

from quorumvault_engines.durable_file import replace_file

SOURCE: Final = Path(__file__).with_name("slow_lookup.c")
HOST: Final = "localhost"
"""The name whose lookup is delayed. Nodes reach their peers under it."""


class SlowLookup:
    """The delay of one process, which has preloaded the library of `SOURCE`."""

    def __init__(self, file: Path) -> None:
        self._file = file
        self.environment = {"QUORUMVAULT_LOOKUP_FILE": str(file)}

    def set(self, ms: int) -> None:
        """Delay each lookup from now on."""
        replace_file(self._file, b"%d" % ms, mode=None)
