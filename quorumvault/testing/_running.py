"""The clients of a test, for a vault that is already running."""

from __future__ import annotations

import secrets
import tempfile
from contextlib import ExitStack
from pathlib import Path
from typing import TYPE_CHECKING, Any, Self

from quorumvault import connection
from quorumvault._demo_control import DemoError
from quorumvault.vault import Vault

if TYPE_CHECKING:
    import os


class RunningVault:
    """A vault that is already running, with new accounts for a test.

    Args:
        connection_file: a connection file that has a tenant's private key.

    """

    connection_file: Path
    """The vault's connection file, for your own app."""

    def __init__(self, connection_file: str | os.PathLike[str]) -> None:
        self.connection_file = Path(connection_file)
        self._clients = ExitStack()
        self._suffix = secrets.token_hex(4)

    def __enter__(self) -> Self:
        return self

    def __exit__(self, *_: object) -> None:
        self.close()

    def close(self) -> None:
        """Close all clients."""
        self._clients.close()

    def reset(self) -> None:
        """Close all clients, and give every name a new account."""
        self._clients.close()
        self._suffix = secrets.token_hex(4)

    def account(self, name: str) -> str:
        """Return the account that this name stands for until the next `reset`."""
        return f"{name}-{self._suffix}"

    def token(self, name: str, *, auth_time: float | None = None) -> str:
        """Return a ten-minute token of this user, who signed in at that Unix time, or else now."""
        account, seconds = self.account(name), None if auth_time is None else int(auth_time)
        return connection.load(self.connection_file, account).token(account, auth_time=seconds)

    def client(self, name: str, *, node: int | None = None, **options: Any) -> Vault:
        """Return a new phone of this user. With `node`, the phone asks only that node.

        The other options go to `Vault`, as in `client("alice", timeout_s=3)`.
        """
        account = self.account(name)
        arguments = connection.load(self.connection_file, account).client(account)
        if node is not None:
            nodes = {int(each.node or 0): each for each in arguments["endpoints"]}
            if node not in nodes:
                raise DemoError(
                    f"there is no node {node!r}; the nodes are {list(nodes)}", "refused"
                )
            arguments["endpoints"] = [nodes[node]]
        folder = self._clients.enter_context(tempfile.TemporaryDirectory())
        options = {**arguments, "state_file": Path(folder, "state"), **options}
        return self._clients.enter_context(Vault(**options))
