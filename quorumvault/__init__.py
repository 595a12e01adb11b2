"""What an app needs to use a vault: the Python SDK and file backups.

The names that this package exports are those of the SDK:

    with Vault.from_connection("connection.json", "alice", state_file="alice.json") as vault:
        key = vault.register("correct horse").backup_key
        assert vault.recover("correct horse") == key

The subpackages are:

- `_values` and `_io`: the SDK's values, and the I/O that it performs for the client's core.
- `backup`: encrypted backups of a user's files.
- `storage`: the folders and providers that hold file backups and the vault's own backups.
- `testing`: a vault for an app's tests, which they may break.

The operator's library is `quorumvault_admin`, and the command line is `quorumvault_cli`. The server
is in the packages `node`, `cluster` and `hsm`.

Names are imported at their first use, which keeps commands fast.
"""

from __future__ import annotations

from importlib import import_module
from typing import TYPE_CHECKING, Final

if TYPE_CHECKING:
    from quorumvault._values.nodes import Endpoint
    from quorumvault._values.record import RecordStatus
    from quorumvault._values.registration import Recovered, Registered
    from quorumvault.connection import ConnectionFileError
    from quorumvault.errors import (
        AlreadyRegistered,
        Charged,
        Conflict,
        Denied,
        DeviceError,
        Exhausted,
        LastGuesses,
        Locked,
        NotRegistered,
        OtherAccount,
        Refused,
        RollbackDetected,
        SignInRequired,
        StateFileError,
        Superseded,
        Tampered,
        Unavailable,
        Unfinished,
        VaultError,
        WeakPassword,
        WrongPassword,
    )
    from quorumvault.previous import PreviousVault, RetiredVault
    from quorumvault.state_store import StateStore
    from quorumvault.vault import AsyncVault, Vault

__all__ = [
    "AlreadyRegistered",
    "AsyncVault",
    "Charged",
    "Conflict",
    "ConnectionFileError",
    "Denied",
    "DeviceError",
    "Endpoint",
    "Exhausted",
    "LastGuesses",
    "Locked",
    "NotRegistered",
    "OtherAccount",
    "PreviousVault",
    "RecordStatus",
    "Recovered",
    "Refused",
    "Registered",
    "RetiredVault",
    "RollbackDetected",
    "SignInRequired",
    "StateFileError",
    "StateStore",
    "Superseded",
    "Tampered",
    "Unavailable",
    "Unfinished",
    "Vault",
    "VaultError",
    "WeakPassword",
    "WrongPassword",
]

_HOMES: Final = {
    "quorumvault._values.nodes": ("Endpoint",),
    "quorumvault._values.record": ("RecordStatus",),
    "quorumvault._values.registration": ("Recovered", "Registered"),
    "quorumvault.connection": ("ConnectionFileError",),
    "quorumvault.previous": ("PreviousVault", "RetiredVault"),
    "quorumvault.state_store": ("StateStore",),
    "quorumvault.vault": ("AsyncVault", "Vault"),
}
"""The public names that each module defines. All other public names are in `errors`."""


if not TYPE_CHECKING:  # A type checker that saw this function would accept any name.

    def __getattr__(name: str) -> object:
        """Import a public name (PEP 562)."""
        if name not in __all__:
            raise AttributeError(f"module {__name__!r} has no attribute {name!r}")
        homes = (module for module, names in _HOMES.items() if name in names)
        value: object = getattr(import_module(next(homes, "quorumvault.errors")), name)
        globals()[name] = value
        return value


def __dir__() -> list[str]:
    """All public names, imported or not."""
    return sorted({*globals(), *__all__})


def _for_bundlers() -> None:
    """Never called. A bundler follows these statements, but not `__getattr__` or `pickle`."""
    import quorumvault._protocol  # noqa: PLC0415
    import quorumvault.vault  # noqa: F401, PLC0415
