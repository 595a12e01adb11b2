"""The connection to the vault, opened at its first use; not needed if the key uses digits."""

from __future__ import annotations

import inspect
import threading
import time
from contextlib import contextmanager
from typing import TYPE_CHECKING, Final, TypeAlias

from quorumvault import RecordStatus, Registered
from quorumvault._internal import Confirmation, SavedState, log
from quorumvault.errors import Denied, OtherAccount, WeakPassword
from quorumvault.storage.messages import Message, Remedy, remedies_of

if TYPE_CHECKING:
    from collections.abc import Callable, Iterator
    from pathlib import Path

    from quorumvault.vault import Vault

    VaultMaker: TypeAlias = Callable[[Path], Vault]

MISS_LIFETIME_S: Final = 30.0
"""After this long, data centers that did not confirm a status are waited for again."""

NEW_ACCOUNT: Final = Message(
    "Check the token. If the account has a new id, ",
    Remedy("new-account", "store the key under that id"),
)


class AccountChanged(OtherAccount):
    """The token is for another account than before; `remedies` lists what the user can do."""

    _message: Final = Message(
        "the token belongs to another account than this profile. ",
        NEW_ACCOUNT,
        ". If backups are off on this device, use a new profile instead",
    )
    remedies: Final = remedies_of(_message)

    def __init__(self, cause: OtherAccount) -> None:
        super().__init__(str(self._message), charged=cause.charged)
        self.request_id, self.node = cause.request_id, cause.node


class LazyVault:
    """The backup client's access to the vault, which creates the SDK's client at first use.

    `make(state_file)` creates that client. `make` is None if the app has given no vault.
    """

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
        """Whether the app has given a way to reach a vault."""
        return self._make is not None

    def open(self) -> Vault:
        """Return the SDK's client for the account, and create it at the first call.

        Raises:
            ValueError: the app has given no vault.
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
        """Return the record's status, confirmed by a second data center.

        If the confirmation is not `required`, the answer of one data center is accepted with a
        warning. If the app supplies a fake or a wrapper that cannot confirm, its public `status` is
        used.
        """
        return self.try_confirming(required=required) or self.open().status()

    def try_confirming(
        self, *, required: bool, timeout_s: float | None = None
    ) -> RecordStatus | None:
        """Like `confirmed_status`, but return None if the app's `Vault` object cannot confirm.

        That is the case for a fake, and for a wrapper that has only the public methods.
        """
        ask = getattr(self.open(), "_confirmed_status", None)
        shared = None if required else self._shared
        if shared and time.monotonic() - self._answered_at > MISS_LIFETIME_S:
            shared.was_missed = False
        status = ask(shared or Confirmation(required), timeout_s) if ask else None
        self._answered_at = time.monotonic()
        return status if isinstance(status, RecordStatus) else None  # a mock returns a mock

    def register(self, password: bytes, key: bytes, **options: bool) -> Registered[bytes]:
        """Register the key, even if the SDK finds the password weak.

        File backups check the strength of a password by a rule of their own.
        """
        try:
            return self.open().register(password, key, **options)
        except WeakPassword:  # An app's subclass or fake may lack the argument, so it comes second.
            return self.open().register(password, key, allow_weak_password=True, **options)

    def erase(self, registration_id: bytes, *, is_active: bool) -> None:
        """Delete this registration so that the deletion cannot be undone.

        If `is_active` is false, the registration may already have been deleted, undoably or for
        good.
        """
        delete = self.open().delete
        try:
            inspect.signature(delete).bind_partial(final=True)
        except TypeError:  # an app's subclass or fake
            log.warning("This Vault's delete() lacks `final`, so the deletion can be undone")
            if is_active:
                delete(only=registration_id)
            return
        try:
            delete(only=registration_id, final=True)
        except Denied as error:
            if is_active:
                raise
            # The user of a closed account may be unable to sign in, and must still get out.
            log.warning(
                "The vault has no key, but an earlier deletion may still be undone: %s", error
            )

    @contextmanager
    def waiting_once(self) -> Iterator[None]:
        """Inside the `with` block, wait in vain for a second data center at most once.

        This applies only to status requests for which its confirmation is optional.
        """
        self._shared = Confirmation(required=False)
        try:
            yield
        finally:
            self._shared = None

    def leave_other_account(self) -> None:
        """Remove the SDK's state if two data centers show that the token is for another account."""
        try:
            self.open().status()
        except OtherAccount:
            self.remove_state()

    def remove_state(self) -> None:
        """Delete the SDK's state file, so that the next call accepts its token's account."""
        self.close()
        with self.state().locked():
            self._state_file.unlink(missing_ok=True)

    def state(self) -> SavedState:
        """Return an object that reads and changes the SDK's state file."""
        return SavedState(self._state_file)

    def source_of(self, key: bytes, before: RecordStatus) -> bytes | None:
        """Return the id of the registration from which this key has just been recovered.

        `before` is the record's status from before the recovery. A malicious node can answer a
        login from another account, and yet show the true status. It cannot fake the id in the SDK's
        state, because the key is sealed with that id.
        """
        sources = self.state().unconfirmed_sources(key, with_previous=before.move == "due")
        shown = before.registration_id
        return sources[0] if sources and shown not in sources else shown

    def disown_others(self, registration: str | None) -> None:
        """Make the SDK treat only this registration as this device's own.

        Other registrations may hold a different key.
        """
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
