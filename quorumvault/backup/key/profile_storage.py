"""Opens the storage that the application names or, by default, the one saved in the profile."""

from __future__ import annotations

import threading
from typing import TYPE_CHECKING, TypeVar

import msgspec

from quorumvault.backup.errors import BackupError
from quorumvault.backup.key.lock_state import ASK_TIMEOUT_S
from quorumvault.storage.calls import RetryPolicy
from quorumvault.storage.client import Storage
from quorumvault.storage.time_limits import run_within
from quorumvault.storage.urls import absolute_url, parse_url, same_storage

if TYPE_CHECKING:
    from collections.abc import Callable, Mapping

    from quorumvault.backup.key.device_profile import DeviceProfile, Profile

T = TypeVar("T")


def ask_briefly(
    url: str | None, options: Mapping[str, object], question: Callable[[Storage], T]
) -> T | None:
    """Ask a storage in one short attempt; None if it fails or does not answer."""

    def ask() -> T:
        retries = RetryPolicy(call_s=ASK_TIMEOUT_S, tries=1, patience_s=0)
        with Storage(url or "", options, retries=retries) as storage:
            return question(storage)

    try:
        if parse_url(url or "", options).protocol == "folder":  # a mounted share may never answer
            return run_within(ASK_TIMEOUT_S, ask)
        return ask()
    except (BackupError, TimeoutError):
        return None


class ProfileStorage:
    """Opens the storage at its first use. If `url` or `options` is None, the profile's is used."""

    def __init__(
        self, device: DeviceProfile, url: str | None, options: Mapping[str, object] | None
    ) -> None:
        self._device = device
        self._url = None if url is None else absolute_url(url)
        self._options = None if options is None else dict(options)
        msgspec.json.encode(self._options)  # fail now if the profile can't store them
        self._storage: Storage | None = None
        self._lock = threading.Lock()

    def open(self) -> Storage:
        """The storage; raises ValueError if neither the application nor the profile names one."""
        with self._lock:
            if self._storage is None:
                url, options = self.location(self._device.load())
                if url is None:
                    raise ValueError("no storage: make the Backup with its URL")
                self._storage = Storage(url, options)
            return self._storage

    def close(self) -> None:
        """Close the storage, if it was opened."""
        with self._lock:
            if self._storage is not None:
                self._storage.close()
                self._storage = None

    def location(self, profile: Profile) -> tuple[str | None, dict[str, object]]:
        """The URL and the options of the storage."""
        options = profile.storage_options if self._options is None else self._options
        return self._url or profile.storage, options

    def settings(self) -> dict[str, object]:
        """Return the storage's URL and options, if the app gave them, as fields of the profile."""
        settings = {"storage": self._url, "storage_options": self._options}
        return {name: value for name, value in settings.items() if value is not None}

    def is_saved(self, profile: Profile) -> bool:
        """Whether this is the storage that the profile remembers."""
        url, options = self.location(profile)
        if url is None or profile.storage is None:
            return url is None
        return same_storage(url, profile.storage, options, profile.storage_options)

    def known_generation(self, profile: Profile) -> int:
        """The number of the newest backup known to be in this storage; 0 for a new storage."""
        return profile.generation if self.is_saved(profile) else 0
