"""Makes SoftHSM as slow as an HSM on the network, through the module in `slow_softhsm.c`."""

from __future__ import annotations

from pathlib import Path
from typing import Final

from chaos.local.cluster import softhsm_module
from chaos.process.disk_shim import build
from chaos.process.node_library import Delay

SOURCE: Final = Path(__file__).with_name("slow_softhsm.c")
"""A node syncs and protects a token's files only if its module has "softhsm" in its name."""


class SlowHsm(Delay):
    """The delay of each HMAC in all nodes that are started with `environment`."""

    def __init__(self, file: Path) -> None:
        """Create the file with no delay, and the module beside it; raises DiskShimError."""
        super().__init__(file)
        self.environment = {
            "QUORUMVAULT_HSM_MODULE": str(build(file.parent, SOURCE)),
            "QUORUMVAULT_SLOW_HSM_MODULE": str(softhsm_module()),
            "QUORUMVAULT_SLOW_HSM_DELAY": str(file),
        }
