"""What a device knows of its backups and its key."""

from __future__ import annotations

from dataclasses import dataclass
from typing import TYPE_CHECKING, Literal

from quorumvault.backup.damage_record import load_damage
from quorumvault.backup.format.keys import Keys
from quorumvault.backup.key import replaced_keys
from quorumvault.backup.key.changes import Disable, Enable, NewKey, describe, is_replacing_key
from quorumvault.backup.key.lock_state import ASK_TIMEOUT_S, describe_lock
from quorumvault.backup.series import KEEP_DAYS, Series
from quorumvault.storage.messages import Advising
from quorumvault.storage.time_limits import run_within
from quorumvault.storage.urls import parse_url

if TYPE_CHECKING:
    from quorumvault.backup.key.changes import Mode
    from quorumvault.backup.key.device_profile import Profile
    from quorumvault.backup.key.lock_state import KeyLock
    from quorumvault.backup.operations.parts import Parts


@dataclass(frozen=True, slots=True)
class Status(Advising):
    """What this device knows of its backups.

    Attributes:
        mode: "password", "digits", or "off" if there is no key.
        generation: the number of this device's last backup. If it has made none, the number of the
            newest backup that it has read, or 0.
        last_created_s: when this device made that backup (Unix time); None if another device made
            it.
        key_present: whether the key store has the key. If not, recover the key.
        unfinished: a sentence about an interrupted change and its next step; None if there is none.
        storage: the URL without credentials; None if unknown.
        lock: the state of the key in the vault; None if no password protects the key.
        disabling: whether `disable` was interrupted. Call `disable` again to finish, or call
            `abandon` to keep backups on.
        device: the name of this device in the storage; None before its first backup.
        keep_days: how many days a backup is kept after a newer one has replaced it.
        key_replaced: whether another device has made a new key, which this device must recover.
        spare_digits: whether the digits that `show_digits` returned still belong to the key; None
            if `show_digits` was never called, or no password protects the key.
        damaged_objects: how many objects were found damaged, and are not replaced yet.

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
    damaged_objects: int = 0


def status(
    parts: Parts, *, ask_vault: bool = False, ask_storage: bool | Literal["briefly"] = False
) -> Status:
    """Collect the status from the profile; see `Backup.status`."""
    profile = parts.device.load()
    change = profile.change
    key = parts.key_store.load("current")
    key_ids = {profile.key_id}
    if isinstance(change, Enable | NewKey) and is_replacing_key(change):
        key_ids.add(change.key_id)
    url, options = parts.storage.location(profile)
    series = Series(parts.device.folder).state
    replaced = profile.moved is not None
    if ask_storage == "briefly":
        replaced = parts.copies.is_replaced(profile)
    elif ask_storage and key is not None and not replaced:
        replaced = replaced_keys.read_moved(parts.storage.open(), Keys.of(key)) is not None
    spare: Literal["valid", "outdated"] | None = None
    if profile.mode == "password" and profile.spare_key_id is not None:
        spare = "valid" if profile.spare_key_id == profile.key_id and not replaced else "outdated"
    return Status(
        mode=profile.mode,
        generation=profile.generation,
        last_created_s=profile.last_created_s,
        key_present=key is not None and Keys.of(key).key_id.hex() in key_ids,
        unfinished=describe(change),
        storage=None if url is None else parse_url(url, options).safe_url,
        lock=_lock(parts, profile, ask=ask_vault, briefly=ask_storage == "briefly"),
        disabling=isinstance(change, Disable),
        device=series.device or None,
        keep_days=series.keep_days,
        key_replaced=replaced,
        spare_digits=spare,
        damaged_objects=len(load_damage(parts.device.folder).found),
    )


def _lock(parts: Parts, profile: Profile, *, ask: bool, briefly: bool) -> KeyLock | None:
    """Return whether the vault still has the key, from its saved answer unless `ask` is set.

    If another device has changed the record, asking also reads the storage. With `briefly`, one
    time limit covers both.
    """
    state = parts.manager.lock_state
    if not (ask and briefly):
        return state(profile, ask=ask)
    try:
        return run_within(2 * ASK_TIMEOUT_S, lambda: state(profile, ask=True))
    except TimeoutError:
        why = "it or the storage did not answer in time"
        return describe_lock(why, profile.vault_answer, asked=True)
