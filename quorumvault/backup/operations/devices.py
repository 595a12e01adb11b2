"""Lists the devices of a storage, and removes the backups of another one."""

from __future__ import annotations

from dataclasses import dataclass
from typing import TYPE_CHECKING

from quorumvault.backup.missing import missing_backups, note_forgotten
from quorumvault.backup.paths import comparable_device
from quorumvault.backup.series import Series

if TYPE_CHECKING:
    from quorumvault.backup.catalog import Catalog
    from quorumvault.backup.key.device_profile import Profile
    from quorumvault.backup.operations.parts import Parts


@dataclass(frozen=True, slots=True)
class Device:
    """A device that has backups in the storage.

    Attributes:
        name: the name to pass to `restore` and `forget`.
        own: whether it is this device.
        backups: the number of its backups.
        generation, created_s: the number and start time of its newest backup.

    """

    name: str
    own: bool
    backups: int
    generation: int
    created_s: int


def list_devices(parts: Parts, *, missing: bool) -> list[Device]:
    """The devices that have backups in the storage, most recent first."""
    profile, keys = parts.history.keys_for_reading()
    found = _devices(parts, profile, parts.copies.catalog(keys, skip_refused=True)).values()
    return [each for each in found if each.backups or missing]


def _devices(parts: Parts, profile: Profile, catalog: Catalog) -> dict[bytes, Device]:
    series, found = Series(parts.device.folder), {}
    series.adopt_v1(catalog, profile.last_created_s)
    for each, name in catalog.devices().items():
        newest, *older = catalog.of_series(each)
        own = each == series.state.id or newest in series.own(catalog)
        created_s = newest.manifest.created_s
        found[each] = Device(name, own, 1 + len(older), newest.generation, created_s)
    for name, seen in missing_backups(catalog).items():
        gone = Device(name, own=False, backups=0, generation=seen.generation, created_s=0)
        found.setdefault(seen.series, gone)
    return found


def forget(parts: Parts, device: str) -> Device:
    """Remove all backups of another device; see `Backup.forget`."""
    profile, keys = parts.history.keys_for_reading()
    with parts.device.locked():
        parts.history.open_for_writing(profile)
        catalog = parts.copies.catalog(keys)
        devices = _devices(parts, profile, catalog)
        for series, found in devices.items():
            if not found.backups and comparable_device(found.name) == comparable_device(device):
                note_forgotten(catalog, series)
                return found
        series = catalog.find_device(device)
        found, backups = devices[series], catalog.of_series(series)
        if found.own:
            raise ValueError(
                f"{found.name} is this device: to remove its backups, disable them and delete"
                " the copies"
            )
        if profile.last_created_s is None and parts.storage.is_saved(profile):
            # Lower the newest backup number that this device remembers. Otherwise the storage would
            # look rolled back once these backups are gone.
            rest = (each.generation for each in catalog.backups if each not in backups)
            parts.manager.update(generation=min(profile.generation, max(rest, default=0)))
        Series(parts.device.folder).save()  # so that `disable` deletes the data that is left
        note_forgotten(catalog, series)
        # Delete the newest backup last. It has the device's current name, so an interrupted call
        # can be repeated with that name.
        for part in (backups[1:], backups[:1]):
            catalog.delete([each.name for each in part])
        return found
