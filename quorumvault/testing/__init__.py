"""A real vault for your tests: five nodes on this machine, which a test may break.

With `pytest_plugins = ["quorumvault.testing"]`, pytest gets the fixtures `local_vault` and
`running_vault`. The classes also work without pytest. The nodes run in a `quorumvault demo` of
their own, so this package imports nothing of the server.

PYTEST_DONT_REWRITE
"""

from quorumvault._demo_control import DemoError, RuleBroken
from quorumvault.testing._vaults import LocalVault, RunningVault

__all__ = ["DemoError", "LocalVault", "RuleBroken", "RunningVault"]

pytest_plugins = ["quorumvault.testing._fixtures"]
