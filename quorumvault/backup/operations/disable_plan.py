"""Decides what turning backups off deletes, and what the user is told. There is no I/O here.

The device always loses its own copy of the key. Two things in the storage can be deleted too, and
neither can be brought back:

1. **This device's manifests**, if the user asks for that.
2. **The folders of its keys.** They hold the chunks and manifests of every device with these keys.

The invariant: the folders stay unless the user says that no other device uses this storage. No
listing can show that, because a synchronised folder may be days behind. The user can be wrong, so
they also stay if another device has backups here, or if this device has written nothing, in which
case their data is another device's. `disable` waits and lists again before it deletes folders.

The vault's record is no part of the plan. It serves every storage of the account, so no listing
can show that nobody needs it. Only the user's explicit request deletes it.
"""

from __future__ import annotations

from dataclasses import dataclass
from typing import Final

from quorumvault.backup.results import Notice

COPIES_ELSEWHERE: Final = Notice(
    "copies-elsewhere",
    "Some backups of this device were not in this storage. On another disk or at a former provider"
    " they stay, encrypted: delete the folders qv1-… and qv2-… there, if nobody else uses them.",
)
NOTHING_WRITTEN: Final = Notice(
    "other-devices",
    "This device has made no backup, so the folder of its key stays in the storage. It may hold"
    " another device's backup that has not fully arrived. If it does not, delete it by hand.",
)


@dataclass(frozen=True, slots=True)
class DisableFacts:
    """What the user wants, and what the profile and a listing of the storage show.

    Attributes:
        delete_copies: the user wants this device's backups to be deleted.
        no_other_device: the user says that no other device backs up to this storage.
        stored_folders: the folders of this device's keys that are in the storage.
        other_devices: the names of the other devices that have backups in those folders.
        has_written: this device has made a backup, or removed those of another device.
        lacks_own_backups: some confirmed backups of this device are not in this storage.

    """

    delete_copies: bool
    no_other_device: bool
    stored_folders: tuple[str, ...]
    other_devices: tuple[str, ...]
    has_written: bool
    lacks_own_backups: bool


@dataclass(frozen=True, slots=True)
class DisablePlan:
    """What to delete, and what to tell the user.

    Attributes:
        deletes_own_manifests: whether this device's manifests are deleted.
        deletes_key_folders: whether the folders of its keys are deleted too, with the chunks and
            manifests of every device that uses these keys.

    """

    deletes_own_manifests: bool
    deletes_key_folders: bool
    notices: tuple[Notice, ...]


def plan_deletion(facts: DisableFacts) -> DisablePlan:
    """Decide what turning backups off deletes in the storage, and what the user is told."""
    deletes_own_manifests = facts.delete_copies and facts.has_written and bool(facts.stored_folders)
    is_alone = facts.no_other_device and not facts.other_devices
    return DisablePlan(
        deletes_own_manifests=deletes_own_manifests,
        deletes_key_folders=deletes_own_manifests and is_alone,
        notices=_notices(facts),
    )


def _notices(facts: DisableFacts) -> tuple[Notice, ...]:
    notices = []
    if facts.other_devices:
        notices.append(_others_stay(facts))
    elif facts.delete_copies and facts.stored_folders and not facts.has_written:
        notices.append(NOTHING_WRITTEN)
    elif facts.delete_copies and facts.stored_folders and not facts.no_other_device:
        notices.append(_data_stays(facts))
    if facts.delete_copies and facts.lacks_own_backups:
        notices.append(COPIES_ELSEWHERE)
    return tuple(notices)


def _data_stays(facts: DisableFacts) -> Notice:
    return Notice(
        "other-devices",
        "The backups of this device are removed, but their encrypted data stays, because another"
        " device may use it for a backup that has not arrived yet. If no other device uses this"
        f" storage, delete these folders there: {', '.join(facts.stored_folders)}.",
    )


def _others_stay(facts: DisableFacts) -> Notice:
    own = (
        "Their next backups delete the data of this device, after three days."
        if facts.delete_copies
        else "The backups of this device stay until one of them forgets it."
    )
    return Notice(
        "other-devices",
        f"Other devices have backups here: {', '.join(facts.other_devices)}. Those stay. {own}",
    )
