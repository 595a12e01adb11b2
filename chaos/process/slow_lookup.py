"""Lets the name lookups of one process take longer, without a name server."""

from __future__ import annotations

from pathlib import Path
from typing import Final

from chaos.process.node_library import Delay

SOURCE: Final = Path(__file__).with_name("slow_lookup.c")
HOST: Final = "localhost"
"""The name whose lookup is delayed. Nodes reach their peers under it."""


class SlowLookup(Delay):
    """Controls how much longer a process takes for each lookup of a host name.

    The process must preload the C library that is built from `SOURCE`.
    """

    def __init__(self, file: Path) -> None:
        super().__init__(file)
        self.environment = {"QUORUMVAULT_LOOKUP_FILE": str(file)}
