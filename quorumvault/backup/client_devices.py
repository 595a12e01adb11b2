"""The calls of `Backup` about the devices of a storage: listing them, and ending their backups."""

from __future__ import annotations

import threading
from dataclasses import dataclass
from typing import TYPE_CHECKING, Final

from msgspec.structs import replace

from quorumvault.backup.catalog import Catalog, list_folders
from quorumvault.backup.client_profile import ProfileClient, log
from quorumvault.backup.errors import FutureVersion, StorageError, StorageUnreachable
from quorumvault.backup.key import replaced_keys
from quorumvault.backup.key.changes import folders_of
from quorumvault.backup.removal import delete_key_folder
from quorumvault.backup.results import Notice
from quorumvault.backup.series import Series
from quorumvault.backup.threads import check_stop

if TYPE_CHECKING:
    from quorumvault.backup.key.changes import Disable
    from quorumvault.backup.key.copies import Owners
    from quorumvault.backup.key.device_profile import Profile

LOOK_AGAIN_S: Final = 60.0
"""The delay before a second listing, in case the first missed another device's first backup."""
COPIES_ELSEWHERE: Final = Notice(
    "copies-elsewhere",
    "Some backups of this device were not in this storage. On another disk or at a former provider"
    " they stay, encrypted: delete the folders qv1-… and qv2-… there, if nobody else uses them.",
)


@dataclass(frozen=True, slots=True)
class Device:
    """A device that has backups in the storage.

    Attributes:
        name: the name to pass to `restore` and `forget`.
        own: it is this device.
        backups: how many it has.
        generation, created_s: the number and start time of its newest backup.

    """

    name: str
    own: bool
    backups: int
    generation: int
    created_s: int


@dataclass(frozen=True, slots=True)
class Disabled:
    """The result of turning backups off.

    Attributes:
        record_deleted: the vault's record was deleted. False with digits, if other devices may need
            it, and if it holds another device's key.
        removed_objects: number of objects deleted from the storage.
        kept: folders that remain in the storage. Without the vault's record, only the 64 digits
            open them.
        others: the other devices that have backups there.
        notices: what stays, and why; show them to the user.

    """

    record_deleted: bool
    removed_objects: int
    kept: tuple[str, ...]
    others: tuple[str, ...] = ()
    notices: tuple[Notice, ...] = ()


class DevicesClient(ProfileClient):
    """See `quorumvault.backup.Backup`."""

    def devices(self) -> list[Device]:
        """The devices with backups, most recent first; reads much less than `list`.

        Raises:
            NotEnabled, KeyUnknown, FutureVersion, StorageError, DeviceStateError.

        """
        profile, keys = self._current()
        return [*self._devices(profile, self._copies.catalog(keys)).values()]

    def _devices(self, profile: Profile, catalog: Catalog) -> dict[bytes, Device]:
        series, found = Series(self._device.folder), {}
        series.adopt_v1(catalog, profile.last_created_s)
        for each, name in catalog.devices().items():
            newest, *older = catalog.of_series(each)
            own = each == series.state.id or newest in series.own(catalog)
            created_s = newest.manifest.created_s
            found[each] = Device(name, own, 1 + len(older), newest.generation, created_s)
        return found

    def forget(self, device: str) -> Device:
        """Remove all backups of another device, by its name in `devices`; returns what it had.

        Later backups free their space, after three days. The device keeps its key, and can back up
        again; `new_key(leaked=True)` shuts it out.

        Raises:
            NoBackup: there is no such device.
            ValueError: it is this device.
            NotEnabled, KeyUnknown, FutureVersion, StorageError, InUse, DeviceStateError.

        """
        profile, keys = self._current()
        with self._device.locked():
            self._open_to_write(profile)
            catalog = self._copies.catalog(keys)
            series = catalog.find_device(device)
            found, backups = self._devices(profile, catalog)[series], catalog.of_series(series)
            if found.own:
                raise ValueError(
                    f"{found.name} is this device: to remove its backups, disable them and delete"
                    " the copies"
                )
            if profile.last_created_s is None and self._is_saved_storage(profile):
                # Lower the known generation, or the storage would look rolled back.
                rest = (each.generation for each in catalog.backups if each not in backups)
                self._key_manager.update(generation=min(profile.generation, max(rest, default=0)))
            # Delete the newest last, so that the device is still listed by its name after a kill.
            for part in (backups[1:], backups[:1]):
                catalog.delete([each.name for each in part])
            return found

    def disable(self, *, delete_copies: bool, stop: threading.Event | None = None) -> Disabled:
        """Turn backups off: delete this device's key for ever.

        The vault's record is deleted too, unless other devices have backups in the storage, or the
        storage can't be asked; `Disabled.notices` then says so.

        Args:
            delete_copies: also delete this device's backups. The last device deletes everything
                under the key; at a provider it first looks twice for others, a minute apart.
            stop: set it to cancel during that minute.

        Raises:
            NotEnabled: backups are already off.
            VaultError, StorageError, Cancelled: something is left; call again, or `abandon`.
            FutureVersion, InUse, DeviceStateError.

        """
        with self._device.locked():
            profile, manager = self._device.load(), self._key_manager
            change = manager.plan_disable(profile, delete_copies=delete_copies)
            if change.cleared and manager.stored_keys() is None:
                manager.erase_device()
                return Disabled(record_deleted=False, removed_objects=0, kept=())
            try:
                owners = self._owners(change)
                kept = self._stored_folders(change)
            except (StorageError, FutureVersion) as error:
                if delete_copies:
                    raise type(error)(
                        f"{error}. Backups are still on; if that storage is gone for good, turn"
                        " them off and keep the copies: `quorumvault backup disable --keep-copies`"
                    ) from error
                manager.end_disable(replace(change, shared=True))
                notices = (_not_asked(error),) if change.vault else ()
                return _logged(
                    Disabled(
                        record_deleted=False,
                        removed_objects=0,
                        kept=change.folders,
                        notices=notices,
                    )
                )
            change = manager.begin_disable(replace(change, shared=bool(owners.others)))
            elsewhere = (
                (COPIES_ELSEWHERE,) if delete_copies and self._lacks_own(owners, change) else ()
            )
            removed = 0
            if delete_copies and kept:
                owners, removed = self._delete_copies(change, owners, stop or threading.Event())
                kept = kept if owners.others else ()
            deleted = manager.end_disable(replace(change, shared=bool(owners.others)))
            notices = (_others_stay(owners, change),) if owners.others else ()
            return _logged(Disabled(deleted, removed, kept, owners.others, notices + elsewhere))

    def _lacks_own(self, owners: Owners, change: Disable) -> bool:
        """Whether the storage lacks backups that this device has made and not removed."""
        profile = self._device.load()
        folders = self._folders(profile, change)
        return profile.last_created_s is not None and any(
            own.confirmed and name not in owners.own and name.partition("/")[0] in folders
            for name, own in Series(self._device.folder).state.backups.items()
        )

    def _owners(self, change: Disable) -> Owners:
        profile = self._device.load()
        storage = self._open_to_write(profile)
        elsewhere = profile.generation and not self._is_saved_storage(profile)
        if elsewhere and not self._stored_folders(change):
            raise StorageUnreachable(
                f"the backups of this device are not in {storage.safe_url}: use the storage of its"
                " profile"
            )
        if (keys := self._key_manager.stored_keys()) is not None:
            profile = self._learn_links(keys)
        return self._copies.owners(profile, _key_ids(profile, change), self._device_name)

    def _folders(self, profile: Profile, change: Disable) -> list[str]:
        former = [each.keys.key_id.hex() for each in self._former(profile) if not each.leaked]
        return [name for each in (*former, *_key_ids(profile, change)) for name in folders_of(each)]

    def _stored_folders(self, change: Disable) -> tuple[str, ...]:
        profile = self._device.load()
        stored = {folder.name for folder in list_folders(self._open(profile))}
        stored.update(
            name.partition("/")[0]  # an outdated listing may lack it
            for name in Series(self._device.folder).expected[-1:]
            if self._open(profile).size(name) is not None
        )
        return tuple(sorted(stored & {*profile.old_folders, *self._folders(profile, change)}))

    def _delete_copies(
        self, change: Disable, owners: Owners, stop: threading.Event
    ) -> tuple[Owners, int]:
        """Delete this device's backups; returns the other devices and the count of objects."""
        profile = self._device.load()
        storage = self._open(profile)
        if not owners.others and storage.folder is None:
            stop.wait(LOOK_AGAIN_S)
            check_stop(stop)
        owners = self._owners(change)
        leaked = [each for each in self._former(profile) if each.leaked]
        removed = replaced_keys.retire(storage, replaced_keys.in_storage(storage, leaked)).objects
        if not owners.others:
            # The folder may disappear with its manifests. A later call must not take that for an
            # unplugged disk.
            self._key_manager.update(generation=0)
        storage.delete(owners.own)
        storage.sync()
        removed += len(owners.own)
        self._key_manager.update(last_created_s=None)
        if not owners.others:
            removed += self._copies.discard(profile.old_folders)
            for folder in self._folders(profile, change):
                removed += delete_key_folder(storage, folder)
        return owners, removed


def _key_ids(profile: Profile, change: Disable) -> list[str]:
    """The ids of the current key and of the next one."""
    return [name.partition("-")[2] for name in change.folders if name not in profile.old_folders]


def _not_asked(error: Exception) -> Notice:
    return Notice(
        "record-kept",
        "The vault keeps the key, and the password still opens the backups, because it is unknown"
        f" whether other devices need it: {error}. To delete it, recover the key and disable"
        " backups again when the storage answers.",
    )


def _others_stay(owners: Owners, change: Disable) -> Notice:
    own = (
        "Their next backups delete the data of this device, after three days."
        if change.delete_copies
        else "The backups of this device stay until one of them forgets it."
    )
    return Notice(
        "other-devices",
        f"Other devices have backups here: {', '.join(owners.others)}. Those stay, and the password"
        f" or the digits still open them. {own}",
    )


def _logged(disabled: Disabled) -> Disabled:
    for notice in disabled.notices:
        log.warning("%s", notice.message)
    return disabled
