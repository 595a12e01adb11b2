"""A real vault for your tests: five nodes on this machine, which a test may break.

With `pytest_plugins = ["quorumvault.testing"]`, pytest gets the fixtures `local_vault`,
`compose_vault`, `running_vault` and `session_vault`. The classes also work without pytest. They run
the program `quorumvault`, so this package imports nothing of the server.

PYTEST_DONT_REWRITE
"""

from quorumvault._demo_control import DemoError, RuleBroken
from quorumvault._load_report import FaultReport, LoadReport
from quorumvault.testing._breakable import BreakableVault, Load
from quorumvault.testing._running import RunningVault
from quorumvault.testing._vaults import ComposeVault, LocalVault

__all__ = [
    "BreakableVault",
    "ComposeVault",
    "DemoError",
    "FaultReport",
    "Load",
    "LoadReport",
    "LocalVault",
    "RuleBroken",
    "RunningVault",
]

pytest_plugins = ["quorumvault.testing._fixtures"]
