"""Groups the objects that a `Backup` works with, so that they can be passed on together."""

from __future__ import annotations

from dataclasses import dataclass
from typing import TYPE_CHECKING

if TYPE_CHECKING:
    from quorumvault.backup.key.copies import Copies
    from quorumvault.backup.key.device_profile import DeviceProfile
    from quorumvault.backup.key.history import KeyHistory
    from quorumvault.backup.key.key_store import KeyStore
    from quorumvault.backup.key.lazy_vault import LazyVault
    from quorumvault.backup.key.manager import KeyManager
    from quorumvault.backup.key.profile_storage import ProfileStorage


@dataclass(frozen=True, slots=True)
class Parts:
    """The profile, key store, vault, storage and key manager that a `Backup` works with.

    `device_name` is None unless the application gave one.
    """

    device: DeviceProfile
    key_store: KeyStore
    vault: LazyVault
    storage: ProfileStorage
    copies: Copies
    manager: KeyManager
    history: KeyHistory
    device_name: str | None
