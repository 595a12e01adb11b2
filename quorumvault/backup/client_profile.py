"""The base of `Backup`: opens the profile, the key store, the vault and the storage."""

from __future__ import annotations

import contextlib
import logging
import threading
from dataclasses import dataclass
from pathlib import Path
from typing import TYPE_CHECKING, Literal, Self

import msgspec

from quorumvault.backup.catalog import list_folders
from quorumvault.backup.errors import DeviceStateError
from quorumvault.backup.format.keys import Keys
from quorumvault.backup.key import replaced_keys
from quorumvault.backup.key.changes import (
    Disable,
    Enable,
    NewKey,
    describe,
    folders_of,
    is_replacing_key,
)
from quorumvault.backup.key.copies import Copies
from quorumvault.backup.key.device_profile import DeviceProfile
from quorumvault.backup.key.former_keys import follow
from quorumvault.backup.key.key_store import FileKeyStore
from quorumvault.backup.key.lazy_vault import LazyVault
from quorumvault.backup.key.manager import KeyManager
from quorumvault.backup.series import KEEP_DAYS, Series, check_device_name
from quorumvault.backup.storage import Storage
from quorumvault.backup.storage.urls import absolute_url, parse_url, same_storage

if TYPE_CHECKING:
    from collections.abc import Mapping

    from quorumvault.backup.key.changes import Mode
    from quorumvault.backup.key.device_profile import Profile
    from quorumvault.backup.key.former_keys import Former
    from quorumvault.backup.key.key_store import KeyStore
    from quorumvault.backup.key.lazy_vault import VaultMaker
    from quorumvault.backup.key.lock_state import KeyLock
    from quorumvault.backup.storage import Erased

log = logging.getLogger("quorumvault.backup")


@dataclass(frozen=True, slots=True)
class Status:
    """What this device knows of its backups.

    Attributes:
        mode: how the key is locked; off if there is no key.
        generation: the number of its last backup, else of the newest that it has read, else 0.
        last_created_s: when this device wrote it (Unix time); None if it did not.
        key_present: the key store has the key; if not, recover it.
        unfinished: a sentence about an interrupted change and its next step; None if there is none.
        storage: the URL without credentials; None if unknown.
        lock: whether the vault has the key under its password; None if no password locks it.
        disabling: `disable` was interrupted: call it again, or `abandon` to keep backups on.
        device: its name in the storage; None before its first backup.
        keep_days: how long a replaced backup stays.
        key_replaced: a newer key has replaced this one: recover it.
        spare_digits: whether the digits that `show_digits` gave are still those of the key; None if
            it gave none, or no password locks the key.

    """

    mode: Mode
    generation: int
    last_created_s: int | None
    key_present: bool
    unfinished: str | None
    storage: str | None
    lock: KeyLock | None = None
    disabling: bool = False
    device: str | None = None
    keep_days: int = KEEP_DAYS
    key_replaced: bool = False
    spare_digits: Literal["valid", "outdated"] | None = None


class ProfileClient:
    """One profile; see `quorumvault.backup.Backup`."""

    def __init__(
        self,
        storage: str | None,
        device: Path,
        *,
        vault: VaultMaker | None = None,
        key_store: KeyStore | None = None,
        storage_options: Mapping[str, object] | None = None,
        device_name: str | None = None,
    ) -> None:
        self._device_name = None if device_name is None else check_device_name(device_name)
        self._url = None if storage is None else absolute_url(storage)
        self._options = None if storage_options is None else dict(storage_options)
        msgspec.json.encode(self._options)  # fail now if the profile can't store them
        self._device = DeviceProfile(Path(device))
        self._store = FileKeyStore(self._device.folder) if key_store is None else key_store
        self._vault = LazyVault(vault, self._device.vault_file)
        self._copies = Copies(self._device, self._store, lambda: self._open(self._device.load()))
        self._key_manager = KeyManager(self._device, self._store, self._vault, self._copies)
        self._storage: Storage | None = None
        self._storage_lock = threading.Lock()

    def __enter__(self) -> Self:
        return self

    def __exit__(self, *_: object) -> None:
        self.close()

    def close(self) -> None:
        """Close the connections; may be called again."""
        with self._storage_lock:
            self._vault.close()
            if self._storage is not None:
                self._storage.close()
                self._storage = None

    def status(self, *, ask_vault: bool = False, ask_storage: bool = False) -> Status:
        """What this device knows of its backups.

        Args:
            ask_vault: if a password locks the key, ask the vault whether it still has it. That
                costs no guess and at most 5 s. Otherwise `Status.lock` is its last answer. The
                storage is contacted only if another device has changed the vault's record.
            ask_storage: look whether a newer key has replaced this one, as `create` does.

        Raises:
            DeviceStateError: the profile or the key store can't be read.
            StorageError: the storage's URL is invalid, or it was asked and failed.

        """
        profile = self._device.load()
        change = profile.change
        key = self._store.load("current")
        key_ids = {profile.key_id}
        if isinstance(change, Enable | NewKey) and is_replacing_key(change):
            key_ids.add(change.key_id)
        url, options = self._location(profile)
        series = Series(self._device.folder).state
        spare: Literal["valid", "outdated"] | None = None
        if profile.mode == "password" and profile.spare_key_id is not None:
            spare = "valid" if profile.spare_key_id == profile.key_id else "outdated"
        replaced = profile.moved is not None
        if ask_storage and key is not None and not replaced:
            replaced = replaced_keys.read_moved(self._open(profile), Keys.of(key)) is not None
        return Status(
            mode=profile.mode,
            generation=profile.generation,
            last_created_s=profile.last_created_s,
            key_present=key is not None and Keys.of(key).key_id.hex() in key_ids,
            unfinished=describe(change),
            storage=None if url is None else parse_url(url, options).safe_url,
            lock=self._key_manager.lock_state(profile, ask=ask_vault),
            disabling=isinstance(change, Disable),
            device=series.device or None,
            keep_days=series.keep_days,
            key_replaced=replaced,
            spare_digits=spare,
        )

    def guesses(self) -> int | None:
        """How many wrong passwords the vault still allows; asking costs none.

        None if there is no password to guess, digits lock the key, or there is no vault.

        Raises:
            VaultError: see quorumvault.errors.

        """
        if self._device.load().mode == "digits" or not self._vault.configured:
            return None
        return self._vault.open().status().guesses_remaining

    def finish(self) -> Status:
        """Finish an interrupted change, unless it needs the user.

        Every other call that changes something does this first; an app can do it when it starts.

        Raises:
            VaultError: the vault is needed and could not be reached; call again later.
            StorageError, InUse, DeviceStateError.

        """
        with self._device.locked():
            profile = self._key_manager.finish_pending()
            keys = self._copies.held_keys().get(str(profile.key_id))
            if (profile.retiring or profile.old_folders) and keys and self._copies.has_backup(keys):
                self._retire_keys()
        return self.status()

    def abandon(self) -> Status:
        """Give up a change that needs the user, so that the current key and its backup stay.

        That is: digits not typed back, a new key without a lock, or an interrupted `disable`, which
        may have deleted the vault's record: see `Status.lock`. A change that can be finished is
        finished.

        Raises:
            KeyUnknown: `disable` has deleted the key already.
            DeviceStateError: the new key may be in use already; nothing was removed.
            VaultError, StorageError, InUse: as `finish`.

        """
        with self._device.locked():
            self._key_manager.abandon()
        return self.status()

    # ------------------------------------------------------------ helpers

    def _current(self) -> tuple[Profile, Keys]:
        """The profile and the latest keys that have backups in the storage, for reading."""
        profile = self._device.load()
        if is_replacing_key(profile.change):
            with self._device.locked():
                profile = self._key_manager.finish_pending()
        keys = Keys.of(self._key_manager.key(profile))
        if former := self._former(profile):  # a second disk may not have the new key yet
            stored = {folder.key_id for folder in list_folders(self._open(profile))}
            if keys.key_id.hex() not in stored and not self._copies.has_backup(keys):
                keys = next((one.keys for one in former if one.keys.key_id.hex() in stored), keys)
        return profile, keys

    def _location(self, profile: Profile) -> tuple[str | None, dict[str, object]]:
        """URL and options of the storage: those of this object, else those of the profile."""
        options = profile.storage_options if self._options is None else self._options
        return self._url or profile.storage, options

    def _open(self, profile: Profile) -> Storage:
        with self._storage_lock:
            if self._storage is None:
                url, options = self._location(profile)
                if url is None:
                    raise ValueError("no storage: make the Backup with its URL")
                self._storage = Storage(url, options)
            return self._storage

    def _open_to_write(self, profile: Profile) -> Storage:
        """Open the storage, and check that it has the folder of this device's earlier backups."""
        storage = self._open(profile)
        if self._known_generation(profile):
            former = (each.keys.key_id.hex() for each in self._former(profile))
            key_ids = (str(profile.key_id), *former)
            storage.require_folder([name for key_id in key_ids for name in folders_of(key_id)])
        return storage

    def _former(self, profile: Profile) -> list[Former]:
        """The keys that the current one has replaced."""
        keys = self._copies.held_keys().get(str(profile.key_id))
        return [] if keys is None else follow(profile.former, keys)

    def _learn_links(self, keys: Keys) -> Profile:
        """Save the former keys that the storage has for these keys."""
        profile = self._device.load()
        links = replaced_keys.read_links(self._open(profile), keys, profile.former)
        if links != profile.former:
            self._key_manager.update(former=links)
        return self._device.load()

    def _learn_moved(self, keys: Keys) -> Profile:
        """Save whether the current key was replaced. A leak, once seen, is never forgotten."""
        profile = self._device.load()
        note = replaced_keys.read_moved(self._open(profile), keys)
        moved = note and ("leaked" if note.leaked else "replaced")
        if profile.moved not in {moved, "leaked"}:
            self._key_manager.update(moved=moved)
        return self._device.load()

    def _retire_keys(self) -> Erased:
        """Retire the former keys. The current key must already have a backup in the storage."""
        profile = self._device.load()
        erased = replaced_keys.retire(self._open(profile), self._former(profile))
        if profile.retiring or profile.old_folders:
            self._copies.discard(profile.old_folders)
            self._key_manager.update(old_folders=(), retiring=False)
        return erased

    def _settings(self) -> dict[str, object]:
        """The arguments of this object that the profile saves."""
        settings = {"storage": self._url, "storage_options": self._options}
        return {name: value for name, value in settings.items() if value is not None}

    def _known_generation(self, profile: Profile) -> int:
        """The newest backup that this device knows of in this storage; 0 for a new storage."""
        return profile.generation if self._is_saved_storage(profile) else 0

    def _is_saved_storage(self, profile: Profile) -> bool:
        """Whether this object uses the storage that the profile remembers."""
        url, options = self._location(profile)
        if url is None or profile.storage is None:
            return url is None
        return same_storage(url, profile.storage, options, profile.storage_options)

    def _remember(self, profile: Profile, generation: int) -> None:
        """Save the generation of a backup that was read, so that an older one is refused later.

        Skipped once this device has made a backup, because other devices may remove theirs at any
        time.
        """
        if profile.last_created_s is not None or not self._is_saved_storage(profile):
            return
        with contextlib.suppress(DeviceStateError):  # the call itself has succeeded
            if generation > self._device.load().generation:
                self._key_manager.update(generation=generation)
