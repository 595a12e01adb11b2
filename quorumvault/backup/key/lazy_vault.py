"""The connection to the vault, opened at its first use; not needed if digits lock the key."""

from __future__ import annotations

import threading
import time
from contextlib import contextmanager
from typing import TYPE_CHECKING, Final, TypeAlias

from quorumvault import RecordStatus
from quorumvault._internal import Confirmation, SavedState

if TYPE_CHECKING:
    from collections.abc import Callable, Iterator
    from pathlib import Path

    from quorumvault.vault import Vault

    VaultMaker: TypeAlias = Callable[[Path], Vault]

MISS_LIFETIME_S: Final = 30.0
"""After this long, the data centers that a status has missed may be back."""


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
        self._shared: Confirmation | None = None
        self._answered_at = 0.0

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

    def confirmed_status(self, *, required: bool) -> RecordStatus:
        """The status at two data centers; unless that is `required`, at one with a warning.

        An app's stand-in that cannot confirm it answers with its public `status`.
        """
        return self.try_confirming(required=required) or self.open().status()

    def try_confirming(
        self, *, required: bool, timeout_s: float | None = None
    ) -> RecordStatus | None:
        """Like `confirmed_status`, but None for a fake, or a wrapper with only public methods."""
        ask = getattr(self.open(), "_confirmed_status", None)
        shared = None if required else self._shared
        if shared and time.monotonic() - self._answered_at > MISS_LIFETIME_S:
            shared.was_missed = False
        status = ask(shared or Confirmation(required), timeout_s) if ask else None
        self._answered_at = time.monotonic()
        return status if isinstance(status, RecordStatus) else None  # a mock returns a mock

    @contextmanager
    def waiting_once(self) -> Iterator[None]:
        """In this block, do not wait again for an optional confirmation that was just missed."""
        self._shared = Confirmation(required=False)
        try:
            yield
        finally:
            self._shared = None

    def state(self) -> SavedState:
        """What the SDK has saved."""
        return SavedState(self._state_file)

    def source_of(self, key: bytes, before: RecordStatus) -> bytes | None:
        """The registration that has just released this key; `before` is the status before that.

        A node can answer a login from another account, and yet show the true status. It cannot fake
        the id in the SDK's state, because the key is sealed with it.
        """
        sources = self.state().unconfirmed_sources(key, with_previous=before.move == "due")
        shown = before.registration_id
        return sources[0] if sources and shown not in sources else shown

    def disown_others(self, registration: str | None) -> None:
        """Let no other registration count as `mine`, because the device takes an unrelated key."""
        self.state().disown_others(bytes.fromhex(registration or ""))

    def has_pending_registration(self) -> bool:
        """Whether a registration was started, and its result is not known yet."""
        return self.state().has_open_registration()

    def close(self) -> None:
        """Close the client, if it was opened."""
        with self._lock:
            if self._vault is not None:
                self._vault.close()
                self._vault = None
