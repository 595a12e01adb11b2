"""Keeps the profile and the storage in agreement about which key has replaced which."""

from __future__ import annotations

from dataclasses import dataclass
from typing import TYPE_CHECKING

from quorumvault.backup.catalog import list_folders
from quorumvault.backup.format.keys import Keys
from quorumvault.backup.key import replaced_keys
from quorumvault.backup.key.changes import folders_of, is_replacing_key
from quorumvault.backup.key.former_keys import follow

if TYPE_CHECKING:
    from quorumvault.backup.format.documents import Moved
    from quorumvault.backup.key.copies import Copies
    from quorumvault.backup.key.device_profile import DeviceProfile, Profile
    from quorumvault.backup.key.former_keys import Former, Link
    from quorumvault.backup.key.manager import KeyManager
    from quorumvault.backup.key.profile_storage import ProfileStorage
    from quorumvault.storage.client import Erased, Storage


@dataclass(frozen=True)
class KeyHistory:
    """The current key of a profile, its former keys, and the key that may have replaced it."""

    device: DeviceProfile
    storage: ProfileStorage
    copies: Copies
    manager: KeyManager

    def former(self, profile: Profile) -> list[Former]:
        """The keys that the current one has replaced."""
        keys = self.copies.current_keys(profile)
        return [] if keys is None else follow(profile.former, keys)

    def keys_for_reading(self) -> tuple[Profile, Keys]:
        """Return the profile, and the newest current or former key with backups in the storage."""
        profile = self.device.load()
        if is_replacing_key(profile.change):
            with self.device.locked():
                profile = self.manager.finish_pending()
        keys = Keys.of(self.manager.key(profile))
        if former := self.former(profile):  # A second disk may have only older backups.
            stored = {folder.key_id for folder in list_folders(self.storage.open())}
            if keys.key_id.hex() not in stored and not self.copies.has_backup(keys):
                keys = next((one.keys for one in former if one.keys.key_id.hex() in stored), keys)
        return profile, keys

    def open_for_writing(self, profile: Profile, *newer: Keys) -> Storage:
        """Open the storage, and check that it holds this device's earlier backups, if it made any.

        The storage must have a folder for the current key, a former key, or a key in `newer`.
        """
        storage = self.storage.open()
        if self.storage.known_generation(profile):
            others = (*newer, *(each.keys for each in self.former(profile)))
            key_ids = (str(profile.key_id), *(each.key_id.hex() for each in others))
            storage.require_folder([name for key_id in key_ids for name in folders_of(key_id)])
        return storage

    def learn_links(self, keys: Keys) -> Profile:
        """Copy the former keys that are stored encrypted under `keys` into the profile."""
        known = self.device.load().former
        return self._save_links(replaced_keys.read_links(self.storage.open(), keys, known))

    def learn_moved(self, keys: Keys) -> Profile:
        """Read from the storage whether `keys` was replaced, and save the answer in the profile.

        The answer is never taken back: another storage or disk may lack the note.
        """
        return self._save_moved(replaced_keys.read_moved(self.storage.open(), keys))

    def learn_moved_and_links(self, keys: Keys) -> Profile:
        """Read from the storage whether `keys` was replaced, and which keys it has replaced.

        Both are requested at once, and saved in the profile.

        If the key was replaced because it leaked, its former keys are not saved.
        """
        storage, known = self.storage.open(), self.device.load().former
        note, links = storage.both(
            lambda: replaced_keys.read_moved(storage, keys),
            lambda: replaced_keys.read_links(storage, keys, known),
        )
        profile = self._save_moved(note)
        return profile if profile.moved == "leaked" else self._save_links(links)

    def _save_links(self, links: tuple[Link, ...]) -> Profile:
        if links != self.device.load().former:
            self.manager.update(former=links)
        return self.device.load()

    def _save_moved(self, note: Moved | None) -> Profile:
        moved = note and ("leaked" if note.leaked else "replaced")
        if moved and self.device.load().moved not in {moved, "leaked"}:
            self.manager.update(moved=moved)
        return self.device.load()

    def retire_former(self) -> Erased:
        """Mark the former keys as replaced in the storage, and erase the backups under leaked ones.

        The current key must already have a backup in the storage.
        """
        profile = self.device.load()
        erased = replaced_keys.retire(self.storage.open(), self.former(profile))
        if profile.retiring or profile.old_folders:
            self.copies.discard(profile.old_folders)
            self.manager.update(old_folders=(), retiring=False)
        return erased
