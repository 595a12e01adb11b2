"""The connection to the vault, opened at its first use; not needed if digits lock the key."""

from __future__ import annotations

import threading
from typing import TYPE_CHECKING, TypeAlias

from quorumvault._io.state_file import StateFile

if TYPE_CHECKING:
    from collections.abc import Callable
    from pathlib import Path

    from quorumvault.vault import Vault

    VaultMaker: TypeAlias = Callable[[Path], Vault]


class LazyVault:
    """Calls `make(state_file)` at the first `open`; `make` is None if there is no vault."""

    def __init__(
        self, make: VaultMaker | None, state_file: Path, before_open: Callable[[], None]
    ) -> None:
        self._make = make
        self._before_open = before_open
        self._state_file = state_file
        self._vault: Vault | None = None
        self._lock = threading.Lock()

    @property
    def configured(self) -> bool:
        """Whether there is a vault."""
        return self._make is not None

    def open(self) -> Vault:
        """The account's vault.

        Raises:
            ValueError: there is none.
            VaultError: from `make`.

        """
        with self._lock:
            if self._vault is None:
                if self._make is None:
                    raise ValueError("this call needs the vault: make the Backup with vault=…")
                self._before_open()
                self._vault = self._make(self._state_file)
            return self._vault

    def has_pending_registration(self) -> bool:
        """Whether a registration was started, and its result is not known yet."""
        return StateFile(self._state_file).load().has_open_registration

    def close(self) -> None:
        """Close the client, if it was opened."""
        with self._lock:
            if self._vault is not None:
                self._vault.close()
                self._vault = None
