"""Makes SoftHSM as slow as an HSM on the network, through the module in `slow_softhsm.c`."""

from __future__ import annotations

from pathlib import Path
from typing import Final

from chaos.local.cluster import softhsm_module
from chaos.process.disk_shim import build
from chaos.process.node_library import Delay

SOURCE: Final = Path(__file__).with_name("slow_softhsm.c")
"""The C source of the slow module.

Its name must contain "softhsm", because otherwise a node does not sync and protect the token's
files.
"""


class SlowHsm(Delay):
    """Controls how much longer each HSM call for an HMAC takes.

    The delay applies to every node that is started with the variables in the attribute
    `environment`.
    """

    def __init__(self, file: Path) -> None:
        """Create the file with no delay, and the module beside it; raises DiskShimError."""
        super().__init__(file)
        self.environment = {
            "QUORUMVAULT_HSM_MODULE": str(build(file.parent, SOURCE)),
            "QUORUMVAULT_SLOW_HSM_MODULE": str(softhsm_module()),
            "QUORUMVAULT_SLOW_HSM_DELAY": str(file),
        }
