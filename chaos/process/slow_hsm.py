"""Makes SoftHSM as slow as an HSM on the network, through the module in `slow_softhsm.c`."""

from __future__ import annotations

import struct
from pathlib import Path
from typing import Final

from chaos.process.disk_shim import build
from quorumvault.local.cluster import softhsm_module

SOURCE: Final = Path(__file__).with_name("slow_softhsm.c")
"""A node syncs and protects a token's files only if its module has "softhsm" in its name."""
_MICROSECONDS: Final = struct.Struct("=I")


class SlowHsm:
    """The speed of the HSMs of all nodes that are started with `environment`."""

    def __init__(self, delay_file: Path) -> None:
        """Create the file with no delay, and the module beside it; raises DiskShimError."""
        delay_file.write_bytes(_MICROSECONDS.pack(0))
        self._delay_file = delay_file
        self.environment = {
            "QUORUMVAULT_HSM_MODULE": str(build(delay_file.parent, SOURCE)),
            "QUORUMVAULT_SLOW_HSM_MODULE": str(softhsm_module()),
            "QUORUMVAULT_SLOW_HSM_DELAY": str(delay_file),
        }

    def set(self, delay_s: float) -> None:
        """Let each HMAC take this long from now on."""
        with self._delay_file.open("r+b") as file:
            file.write(_MICROSECONDS.pack(round(delay_s * 1e6)))
