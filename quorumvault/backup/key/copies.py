"""Finds out which devices have backups under which key, before a key is changed or deleted."""

from __future__ import annotations

import contextlib
from dataclasses import dataclass
from typing import TYPE_CHECKING, Final

from quorumvault.backup.catalog import IMPLAUSIBLE_GENERATION, Catalog
from quorumvault.backup.errors import BackupError, DeviceStateError, FutureVersion
from quorumvault.backup.format.keys import KeyFolder, Keys
from quorumvault.backup.key.abandonment import AbandonmentFacts, may_abandon
from quorumvault.backup.key.changes import folder_of, folders_of
from quorumvault.backup.key.former_keys import follow
from quorumvault.backup.key.profile_storage import ask_briefly
from quorumvault.backup.key.registration_note import locked_key_id, store_note
from quorumvault.backup.key.replaced_keys import read_moved
from quorumvault.backup.missing import missing_backups
from quorumvault.backup.removal import delete_key_folder
from quorumvault.backup.series import Series
from quorumvault.backup.stored import parse_manifest_name
from quorumvault.storage.messages import Message, Remedy

if TYPE_CHECKING:
    from collections.abc import Iterator, Sequence

    from quorumvault.backup.format.documents import Manifest
    from quorumvault.backup.key.changes import NewKey
    from quorumvault.backup.key.device_profile import DeviceProfile, Profile
    from quorumvault.backup.key.key_store import KeyStore
    from quorumvault.backup.key.lock_state import Owner
    from quorumvault.backup.key.profile_storage import ProfileStorage

UNKNOWN_DEVICE: Final = "(a device whose backups this one can't open)"
_OR_SWITCH: Final = Message(
    ". If the vault is gone for good, ", Remedy("switch-to-digits", "switch to the 64 digits")
)


@dataclass(frozen=True, slots=True)
class Owners:
    """Says whose backups are in a storage.

    Attributes:
        own: the names of this device's manifests, oldest first.
        others: the names of the other devices that have backups.
    """

    own: tuple[str, ...]
    others: tuple[str, ...]


class Copies:
    """Inspects and deletes the backups in a profile's storage; methods may raise StorageError."""

    def __init__(self, device: DeviceProfile, store: KeyStore, storage: ProfileStorage) -> None:
        self._device = device
        self._store = store
        self._storage = storage

    def catalog(
        self, keys: Keys, former: Sequence[Keys] = (), *, skip_refused: bool = False
    ) -> Catalog:
        """Return the catalog of the backups that `keys` or the `former` keys can decrypt."""
        expected = Series(self._device.folder).expected
        return Catalog(
            self._storage.open(), keys, former=former, expected=expected, skip_refused=skip_refused
        )

    def has_backup(self, keys: Keys) -> bool:
        """Whether there is a complete backup under this key, not counting its former keys."""
        return self.newest_complete(keys) is not None

    def newest_complete(self, keys: Keys) -> Manifest | None:
        """The newest complete backup under this key, not counting its former keys."""
        manifests = (each.manifest for each in self.catalog(keys).backups if each.keys == keys)
        return next((each for each in manifests if each.finished), None)

    def owner_of(self, profile: Profile, registration: bytes, *, or_former: bool) -> Owner:
        """Return whose key a registration holds, according to the notes and backups in the storage.

        With `or_former`, a former key counts as ours too. If the key or the storage is not
        available, the result is "unknown".
        """
        keys = self.current_keys(profile)
        with contextlib.suppress(BackupError):
            if keys is not None and profile.storage is not None:
                if key_id := locked_key_id(self._storage.open(), keys, registration):
                    return "ours" if key_id == keys.key_id else "successor"
                if any(
                    (or_former or each.keys == keys) and each.manifest.registration == registration
                    for each in self.catalog(keys).backups
                ):
                    return "ours"
        return "unknown"

    def note_registration(self, profile: Profile, keys: Keys, registration: str) -> None:
        """Write a note to the storage that tells other devices that `registration` holds `keys`.

        Nothing is written if the storage does not answer. Without the note, the other devices
        report their key as at risk, which errs on the safe side.
        """
        former, named = follow(profile.former, keys), bytes.fromhex(registration)
        url, options = self._storage.location(profile)
        ask_briefly(url, options, lambda storage: store_note(storage, keys, former, named))

    def is_replaced(self, profile: Profile) -> bool:
        """Whether a newer key has replaced this one. If the storage fails, the profile decides."""
        if profile.moved is not None:
            return True
        if (keys := self.current_keys(profile)) is None:
            return False
        url, options = self._storage.location(profile)
        return ask_briefly(url, options, lambda storage: read_moved(storage, keys)) is not None

    def current_keys(self, profile: Profile) -> Keys | None:
        """Return the profile's current keys, or None if the key store does not have them."""
        return self.held_keys().get(str(profile.key_id))

    def held_keys(self) -> dict[str, Keys]:
        """The keys in the key store, by their ids."""
        found: list[Keys] = []
        for slot in ("current", "next"):
            with contextlib.suppress(DeviceStateError):  # the slot contains no valid key
                if key := self._store.load(slot):
                    found.append(Keys.of(key))
        return {keys.key_id.hex(): keys for keys in found}

    # ------------------------------------------------------------ turning off

    def owners(self, profile: Profile, key_ids: Sequence[str], device: str | None) -> Owners:
        """Find the devices that have backups under the keys `key_ids` or their former keys."""
        held, series = self.held_keys(), Series(self._device.folder)
        known = [held[key_id] for key_id in key_ids if key_id in held]
        own: list[str] = []
        others: list[str] = []
        if known:
            former = [each.keys for each in follow(profile.former, known[0]) if not each.leaked]
            catalog = self.catalog(known[0], [*known[1:], *former])
            series.adopt_v1(catalog, profile.last_created_s)
            if not series.is_copy(catalog, device):
                own = _own_manifests(catalog, series, new_keys=known[1:])
            names = catalog.devices()
            others = [names[catalog.series_of(b)] for b in catalog.backups if b.name not in own]
            missing = missing_backups(catalog).items()
            others += (name for name, each in missing if each.series != series.state.id)
            if read_moved(catalog.storage, known[0]) or any(
                isinstance(each.error, FutureVersion) for each in catalog.unreadable
            ):
                others.append(UNKNOWN_DEVICE)
        for key_id in set(key_ids) - held.keys():  # Without the key, only file names are readable.
            for name, generation in self._manifests(*folders_of(key_id)):
                is_v1 = not name.startswith(folder_of(key_id))
                wrote_v1 = is_v1 and profile.last_created_s and generation <= profile.generation
                if wrote_v1 or name in series.state.backups:
                    own.append(name)
                else:
                    others.append(UNKNOWN_DEVICE)
        return Owners(tuple(own), tuple(dict.fromkeys(others)))

    # ------------------------------------------------------------ keys that nobody needs

    def can_abandon(self, profile: Profile, change: NewKey, *, vault_changed: bool) -> bool:
        """Whether the backups of an unfinished key change may be deleted."""
        folders = folders_of(change.key_id)
        old = self.current_keys(profile)
        moved = None if old is None else read_moved(self._storage.open(), old)
        facts = AbandonmentFacts(
            is_successor=moved is not None and moved.key_id.hex() == change.key_id,
            vault_changed=vault_changed,
            new_key_has_backups=lambda: any(self._manifests(*folders)),
            old_key_opens_backup=lambda: old is not None and bool(self.catalog(old).backups),
            new_key_has_foreign_backups=lambda: self._has_foreign(change.key_id),
        )
        return may_abandon(facts)

    def abandon(self, profile: Profile, change: NewKey, *, vault_changed: bool) -> None:
        """Delete the backups of an unfinished key change, unless its new key may be in use.

        Raises:
            DeviceStateError: the new key may be in use; nothing was removed.

        """
        if not self.can_abandon(profile, change, vault_changed=vault_changed):
            message = Message(
                "the new key may be in use already, or the old key opens no backup in the storage;"
                " nothing was removed. ",
                Remedy("finish-or-recover", "Finish the new key, or recover the key"),
                " with the newest password or digits",
                _OR_SWITCH if profile.mode == "password" else "",
            )
            raise DeviceStateError(message)
        for folder in folders_of(change.key_id):
            delete_key_folder(self._storage.open(), folder)

    def discard(self, folders: Sequence[str]) -> int:
        """Delete the folders of keys that this device has given up, unless backups need them."""
        deleted, held = 0, self.held_keys()
        for folder in filter(None, map(KeyFolder.parse, folders)):
            if folder.version == 1:  # Format 2 backups may use chunks in a format 1 folder.
                needed = any(self._manifests(folder_of(folder.key_id)))
            else:
                needed = self._has_foreign(folder.key_id)
            if not needed and folder.key_id not in held:
                deleted += delete_key_folder(self._storage.open(), folder.name)
        return deleted

    def _has_foreign(self, key_id: str) -> bool:
        own = Series(self._device.folder).state.backups
        return any(name not in own for name, _ in self._manifests(folder_of(key_id)))

    def _manifests(self, *folders: str) -> Iterator[tuple[str, int]]:
        for folder in folders:
            for stored in self._storage.open().list(f"{folder}/manifests/"):
                parsed = parse_manifest_name(stored.name)
                if parsed is not None and parsed[0] < IMPLAUSIBLE_GENERATION:
                    yield stored.name, parsed[0]


def _own_manifests(catalog: Catalog, series: Series, new_keys: Sequence[Keys]) -> list[str]:
    own = series.own(catalog)
    # A format 1 backup replaced all earlier ones, but a killed run may have left some behind.
    last_v1 = max((each.generation for each in own if each.is_v1), default=0)
    return [each.name for each in catalog.unreadable if each.name in series.state.backups] + [
        each.name
        for each in reversed(catalog.backups)
        if each in own
        or catalog.series_of(each) == series.state.id
        or (each.is_v1 and (each.generation < last_v1 or each.keys in new_keys))
    ]
