"""Turns backups off. `disable_plan` decides what is deleted; this file finds the facts and deletes.

A call can be interrupted anywhere and repeated, because it keeps this order:

1. List the storage, make a plan, and save in the profile that backups are being turned off.
2. If backups are to be deleted, list the storage again, and make a new plan from both listings.
3. Delete the manifests, and then the folders of the keys.
4. Delete the vault's record if the user has asked for that, and last the device's key, which the
   earlier steps need.

Unless the vault has just shown that it has the key, the device's copy may be the last one. It is
then deleted only if the user gives the key up, or asks to delete the record.
"""

from __future__ import annotations

import dataclasses
import threading
from dataclasses import dataclass
from typing import TYPE_CHECKING, Final

from quorumvault.backup.catalog import list_folders
from quorumvault.backup.errors import (
    AlreadyEnabled,
    FutureVersion,
    StorageError,
    StorageUnreachable,
)
from quorumvault.backup.key import replaced_keys
from quorumvault.backup.key.changes import Disable, folders_of
from quorumvault.backup.missing import note_forgotten
from quorumvault.backup.operations.disable_plan import DisableFacts, plan_deletion
from quorumvault.backup.removal import delete_key_folder
from quorumvault.backup.results import Notice
from quorumvault.backup.series import Series
from quorumvault.backup.stored import spare_name
from quorumvault.backup.threads import check_stop
from quorumvault.storage.messages import Message, Remedy, message_of

if TYPE_CHECKING:
    from quorumvault.backup.key.copies import Owners
    from quorumvault.backup.key.device_profile import Profile
    from quorumvault.backup.key.lock_state import KeyLock
    from quorumvault.backup.key.steps import RecordOutcome
    from quorumvault.backup.operations.disable_plan import DisablePlan
    from quorumvault.backup.operations.parts import Parts

LOOK_AGAIN_S: Final = 60.0
"""How long to wait before listing a remote storage again, prior to deleting a key's folder. The
first listing may have been outdated, and missed another device's first backup."""

WHY_KEPT: Final[dict[RecordOutcome, str]] = {
    "kept": "The vault's key was not deleted.",
    "others": "The vault's key was not deleted, because another device has changed it or its"
    " password.",
}


@dataclass(frozen=True, slots=True)
class Disabled:
    """The result of turning backups off.

    Attributes:
        record_deleted: whether the key was deleted from the vault. If the vault still has one, the
            notice `record-kept` says so.
        removed_objects: number of objects deleted from the storage.
        kept: folders that remain in the storage. Once the key is deleted from the vault, only the
            64 digits open them.
        others: the other devices that have backups there.
        notices: explain what was not deleted, and why; show them to the user.

    """

    record_deleted: bool
    removed_objects: int
    kept: tuple[str, ...]
    others: tuple[str, ...] = ()
    notices: tuple[Notice, ...] = ()


def disable(
    parts: Parts,
    *,
    delete_copies: bool,
    delete_vault_key: bool,
    give_up_key: bool,
    no_other_device: bool,
    stop: threading.Event | None,
) -> Disabled:
    """Turn backups off; see `Backup.disable`. The caller holds the lock of the profile."""
    profile, manager = parts.device.load(), parts.manager
    change = manager.plan_disable(
        profile, delete_copies=delete_copies, keeps_record=not delete_vault_key
    )
    if not delete_vault_key and manager.stored_keys() is not None:
        lock = manager.check_lock()
        if lock is not None and lock.safety != "safe":
            if not give_up_key:
                raise _last_copy(lock)
            if lock.code == "other-account":  # or backups could not be turned on for the new one
                parts.vault.remove_state()
    if change.cleared and manager.stored_keys() is None:  # only the last step was interrupted
        return _end(parts, change, kept=())
    try:
        owners = _owners(parts, change)
        stored_folders = _stored_folders(parts, change)
    except (StorageError, FutureVersion) as error:
        if not delete_copies:
            return _end(parts, change, kept=change.folders)
        message = Message(
            error,
            ". Backups are still on; if that storage is gone for good, turn them off and keep"
            " the copies",
            Remedy("keep-copies"),
        )
        raise type(error)(message) from error

    facts = DisableFacts(
        delete_copies=delete_copies,
        no_other_device=no_other_device,
        stored_folders=stored_folders,
        other_devices=owners.others,
        has_written=bool(owners.own) or Series(parts.device.folder).is_saved,
        lacks_own_backups=_lacks_own(parts, owners, change),
    )
    plan = plan_deletion(facts)
    change = manager.begin_disable(change)

    removed = 0
    if plan.deletes_own_manifests:
        profile = parts.device.load()
        if plan.deletes_key_folders:
            _wait_for_late_listings(parts, stop or threading.Event())
        # This second decision is a safeguard. Another device's first backup may show only now, and
        # then the folders have to stay. Any listing may be outdated, so a device counts if either
        # one shows it.
        owners = _owners(parts, change)
        seen = tuple(dict.fromkeys((*facts.other_devices, *owners.others)))
        facts = dataclasses.replace(facts, other_devices=seen)
        plan = plan_deletion(facts)
        removed = _delete_copies(parts, profile, change, owners.own, plan)

    ended = _end(parts, change, kept=() if plan.deletes_key_folders else stored_folders)
    notices = (*plan.notices, *ended.notices)
    return dataclasses.replace(
        ended, removed_objects=removed, others=facts.other_devices, notices=notices
    )


def _last_copy(lock: KeyLock) -> AlreadyEnabled:
    message = Message(
        "nothing was changed, because this may be the last copy of this device's key. ",
        message_of(lock, lock.warning or ""),
        " If no backup under this key is needed any more, in any storage, ",
        Remedy("give-up-key", "confirm that the key is given up"),
    )
    return AlreadyEnabled(message)


def _end(parts: Parts, change: Disable, kept: tuple[str, ...]) -> Disabled:
    """Delete the vault's record if the user asked for that, and then this device's key.

    The result has a notice for the user if the vault still has a key.
    """
    record = parts.manager.end_disable(change)
    if record not in WHY_KEPT:
        return Disabled(record == "deleted", 0, kept)
    message = Message(
        WHY_KEPT[record],
        " If no password is to open any backup of this account, in any storage, delete the record",
        Remedy("delete-record", "."),
    )
    notices = (Notice("record-kept", message),)
    return Disabled(record_deleted=False, removed_objects=0, kept=kept, notices=notices)


def _wait_for_late_listings(parts: Parts, stop: threading.Event) -> None:
    is_remote = parts.storage.open().folder is None
    if is_remote:
        stop.wait(LOOK_AGAIN_S)
        check_stop(stop)


def _lacks_own(parts: Parts, owners: Owners, change: Disable) -> bool:
    """Whether some of this device's backups are missing here, and so may be in another storage."""
    profile = parts.device.load()
    folders = _folders(parts, profile, change)
    return profile.last_created_s is not None and any(
        own.confirmed and name not in owners.own and name.partition("/")[0] in folders
        for name, own in Series(parts.device.folder).state.backups.items()
    )


def _owners(parts: Parts, change: Disable) -> Owners:
    profile = parts.device.load()
    storage = parts.history.open_for_writing(profile)
    elsewhere = profile.generation and not parts.storage.is_saved(profile)
    if elsewhere and not _stored_folders(parts, change):
        raise StorageUnreachable(
            f"the backups of this device are not in {storage.safe_url}: use the storage of its"
            " profile"
        )
    if (keys := parts.manager.stored_keys()) is not None:
        profile = parts.history.learn_links(keys)
    return parts.copies.owners(profile, _key_ids(profile, change), parts.device_name)


def _folders(parts: Parts, profile: Profile, change: Disable) -> list[str]:
    former = [each.keys.key_id.hex() for each in parts.history.former(profile) if not each.leaked]
    return [name for each in (*former, *_key_ids(profile, change)) for name in folders_of(each)]


def _stored_folders(parts: Parts, change: Disable) -> tuple[str, ...]:
    profile = parts.device.load()
    stored = {folder.name for folder in list_folders(parts.storage.open())}
    stored.update(
        name.partition("/")[0]  # an outdated listing may lack the newest backup's folder
        for name in Series(parts.device.folder).expected[-1:]
        if parts.storage.open().size(name) is not None
    )
    return tuple(sorted(stored & {*profile.old_folders, *_folders(parts, profile, change)}))


def _delete_copies(
    parts: Parts, profile: Profile, change: Disable, manifests: tuple[str, ...], plan: DisablePlan
) -> int:
    """Delete this device's manifests, and its keys' folders if the plan says so.

    Backups under leaked former keys are erased too. Returns the number of deleted objects.
    """
    storage = parts.storage.open()
    # Finish erasing the backups under leaked keys, because no later backup of this device will.
    leaked = [each for each in parts.history.former(profile) if each.leaked]
    removed = replaced_keys.retire(storage, replaced_keys.in_storage(storage, leaked)).objects

    if plan.deletes_key_folders:
        # The key's folder may disappear with its manifests. Reset the known generation, so that a
        # later call does not mistake the missing folder for an unplugged disk.
        parts.manager.update(generation=0)
    elif manifests and (keys := parts.manager.stored_keys()):
        # Without this note, the other devices would think that the storage hides these backups.
        note_forgotten(parts.copies.catalog(keys), Series(parts.device.folder).state.id)

    storage.delete([*map(spare_name, manifests), *manifests])
    storage.sync()
    removed += len(manifests)
    parts.manager.update(last_created_s=None)

    if plan.deletes_key_folders:
        removed += parts.copies.discard(profile.old_folders)
        for folder in _folders(parts, profile, change):
            removed += delete_key_folder(storage, folder)
    return removed


def _key_ids(profile: Profile, change: Disable) -> list[str]:
    """Return the ids of the current key and of any new key that is not in use yet."""
    return [name.partition("-")[2] for name in change.folders if name not in profile.old_folders]
