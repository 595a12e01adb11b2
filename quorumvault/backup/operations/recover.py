"""Recovers the key on a new device, or on a device whose key was lost or replaced.

The caller holds the lock of the profile.
"""

from __future__ import annotations

import contextlib
from functools import partial
from typing import TYPE_CHECKING, Final

from quorumvault.backup import catalog
from quorumvault.backup.catalog import list_folders
from quorumvault.backup.errors import (
    AlreadyEnabled,
    KeyReplaced,
    NoBackup,
    StorageUnreachable,
    WrongKey,
)
from quorumvault.backup.format.keys import FORMAT_VERSION, Keys, key_id_of
from quorumvault.backup.key import replaced_keys
from quorumvault.backup.key.changes import NewKey
from quorumvault.backup.key.digits import locate, read_digits
from quorumvault.backup.key.former_keys import follow, make_link
from quorumvault.backup.key.key_store import KEY_BYTES
from quorumvault.backup.key.lock_state import ASK_TIMEOUT_S
from quorumvault.backup.key.steps import REPLACE_KEY
from quorumvault.backup.key.verifier import make_verifier
from quorumvault.errors import VaultError
from quorumvault.storage.messages import Message, Remedy

if TYPE_CHECKING:
    from collections.abc import Callable

    from quorumvault.backup.key.changes import Mode
    from quorumvault.backup.key.device_profile import Profile
    from quorumvault.backup.operations.parts import Parts
    from quorumvault.storage.client import Storage

LINK_KEYS: Final = Remedy("link-keys", "link the two keys")
OTHER_KEY: Final = (
    "this device has backups under another key, and perhaps the only copy of that key"
)
DISK_AWAY: Final = (
    "the vault has another key than this device, and the storage has no backups under either key:"
    " connect their disk. If they are gone for good, recover with the address of a new storage, or"
    " first make a backup in this one on the other device"
)
OR_REPLACE: Final = Message(
    ". To destroy what the vault holds, and store this device's key there, ", REPLACE_KEY
)
EARLIER_KEY: Final = Message(
    "the vault has an earlier key than this device, so no password opens the newer backups. To"
    " store this device's key there, ",
    REPLACE_KEY,
)
RESTORED_KEY: Final = Message(
    "the vault was restored, so its key may be older than this device's, and may have leaked. If"
    " another device has the newest key, change the password there, and then recover here again."
    " If this device has it, ",
    REPLACE_KEY,
)


def with_password(parts: Parts, password: str | bytes, secret: bytes, *, link_keys: bool) -> None:
    """Recover the key from the vault; `secret` is the encoded `password`."""
    profile = parts.manager.finish_pending()
    if profile.mode == "digits" and not _needs_key(parts, profile):
        raise AlreadyEnabled("digits lock the key on this device: it has no password")
    list_folders(parts.storage.open())  # Fail before using a guess if the storage is down.
    vault = parts.vault.open()
    record = vault.status()
    key = vault.recover(password)
    source = parts.vault.source_of(key, record)
    if record.move == "due":
        with contextlib.suppress(VaultError):  # a failure here must not lose the key
            moved = vault.status(timeout_s=ASK_TIMEOUT_S)
            source = moved.registration_id if moved.moved_from == source else source
    if len(key) != KEY_BYTES:
        why = "what the vault holds for this account is not a backup key"
        raise WrongKey(Message(why, OR_REPLACE if profile.mode == "password" else ""))
    registration = source.hex() if source else None
    link = partial(_link, parts, profile, is_agreed=link_keys, is_restored=record.restored)
    _adopt(parts, profile, key, "password", registration, link)
    parts.manager.update(verifier=make_verifier(key, secret, registration))
    if registration and record.move in {"due", "unfinished"}:  # a move makes a new registration
        parts.copies.note_registration(parts.device.load(), Keys.of(key), registration)


def with_digits(parts: Parts, text: str) -> None:
    """Recover the key from its 64 digits."""
    profile = parts.manager.finish_pending(strict=False)  # digits must work without the vault
    if profile.mode == "password" and not _needs_key(parts, profile):
        raise AlreadyEnabled("a password locks the key on this device: switch instead")
    key = _locate(parts.storage.open(), text)
    if profile.mode == "password" and profile.key_id == key_id_of(key).hex():
        # These are the spare digits, so the password still protects the key.
        parts.key_store.save("current", key)
        parts.history.learn_moved(Keys.of(key))
    else:
        _adopt(parts, profile, key, "digits", None)


def _locate(storage: Storage, text: str) -> bytes:
    """Return the key that the digits in `text` encode; the storage must have a folder for it."""
    folders = list_folders(storage)
    key_ids = {folder.key_id for folder in folders if folder.version <= FORMAT_VERSION}
    if not key_ids:
        catalog.check_versions(storage, folders)
        catalog.check_level(storage, folders)
        raise NoBackup(f"{storage.safe_url} holds no backup: check the address of the storage")
    result = locate(text, lambda key: key_id_of(key).hex() in key_ids)
    if isinstance(result, bytes):
        return result
    if not result.positions:
        read_digits(text)  # raises if these are not 64 digits
        raise WrongKey(
            f"no backup in {storage.safe_url} has these digits, or similar ones: check them,"
            " and the address of the storage"
        )
    raise result


def _needs_key(parts: Parts, profile: Profile) -> bool:
    """Whether this device has lost its key, or another device has replaced that key."""
    keys = parts.copies.current_keys(profile)
    return keys is None or parts.history.learn_moved(keys).moved is not None


def _adopt(
    parts: Parts,
    profile: Profile,
    key: bytes,
    mode: Mode,
    registration: str | None,
    link: Callable[[Keys], None] | None = None,
) -> None:
    """Find the backups of a recovered key, and make that key the current one on this device."""
    keys, storage = Keys.of(key), parts.storage.open()
    same = profile.key_id == keys.key_id.hex()
    moved = replaced_keys.read_moved(storage, keys)
    former = next((each for each in parts.history.former(profile) if each.keys == keys), None)
    both_have_password = profile.mode == mode == "password"
    if former and both_have_password:
        raise (KeyReplaced if former.leaked else AlreadyEnabled)(EARLIER_KEY)
    if (
        (moved and moved.leaked)
        or (former and former.leaked)
        or (same and profile.moved == "leaked")
    ):
        raise KeyReplaced(
            "this key has leaked, and a new one has replaced it: use the new password or digits"
        )
    continues = same or _follows(parts, keys)
    is_linking = not continues and _has_needed_key(parts, profile, keys)
    if is_linking:
        # A key that was itself replaced must not come to open its successor.
        if moved is not None or link is None or not both_have_password:
            why = (
                f"{OTHER_KEY}: recover with another profile, or disable backups here first if you"
                " don't need those backups"
            )
            raise AlreadyEnabled(Message(why, OR_REPLACE if both_have_password else ""))
        link(keys)
        continues = True
    found = parts.copies.catalog(keys, skip_refused=True)
    if not is_linking:
        with contextlib.suppress(NoBackup):  # a device may be lost before it makes its first backup
            found.require_backups()
    if not same and mode == "password":
        parts.vault.disown_others(registration)
    generation = max((each.generation for each in found.backups), default=0)
    known = parts.storage.known_generation(profile)
    created_s = profile.last_created_s if continues and known else None
    if same:
        generation = max(generation, known) if created_s is None else known
    elif created_s is not None:
        generation = min(generation, known)  # the backups under a leaked key are gone
    parts.manager.adopt(
        key,
        mode,
        registration=registration,
        generation=generation,
        last_created_s=created_s,
        moved=None if moved is None else "replaced",
        **parts.storage.settings(),
    )


def _follows(parts: Parts, keys: Keys) -> bool:
    """Whether `keys` has replaced this device's key.

    If so, the old key is saved encrypted under the new one.
    """
    profile = parts.history.learn_links(keys)
    former = [each.keys for each in follow(profile.former, keys)]
    if any(each.key_id.hex() == profile.key_id for each in former):
        return True
    current = parts.copies.current_keys(profile)
    moved = None if current is None else replaced_keys.read_moved(parts.storage.open(), current)
    if moved is None:
        return False
    # A leaked key has no link in the storage, so the keys in between may be unknown.
    if moved.leaked or any(each.key_id == moved.key_id for each in (keys, *former)):
        parts.manager.link(keys, leaked=moved.leaked)
        return True
    return False


def _has_needed_key(parts: Parts, profile: Profile, keys: Keys) -> bool:
    """Whether `keys` would overwrite a key that backups need, in this storage or in another.

    This device may have the only copy of that key, if another device has replaced it in the
    vault. A key in digits mode may be overwritten, because the user has written it down.
    """
    if profile.mode == "digits":
        return False
    current = parts.manager.stored_keys()
    if current is None or current.key_id == keys.key_id:
        return False
    if isinstance(profile.change, NewKey) and profile.change.key_id == keys.key_id.hex():
        return False  # the user has already decided to replace the current key with this one
    if profile.last_created_s is not None:
        return True
    found = parts.copies.catalog(current)
    return bool(found.backups or found.unreadable)


def _link(
    parts: Parts, profile: Profile, keys: Keys, *, is_agreed: bool, is_restored: bool
) -> None:
    """Record that `keys` has replaced this device's key, so that it opens the older backups too.

    Only the user can know whether that is true, so the call fails unless `is_agreed` is set.
    """
    if is_restored:
        raise AlreadyEnabled(RESTORED_KEY)
    try:
        storage = parts.history.open_for_writing(profile, keys)
    except StorageUnreachable as error:  # Its advice would make a backup under the old key.
        raise StorageUnreachable(DISK_AWAY) from error
    if not is_agreed:
        message = Message(
            f"{OTHER_KEY}. If the vault's key is a newer one from another device, ",
            LINK_KEYS,
            ", so that the new one opens these backups too. Otherwise recover with another profile",
        )
        raise AlreadyEnabled(message)
    leaked = profile.moved == "leaked"
    link = make_link(parts.manager.key(profile), keys, leaked=leaked)
    former = follow((*profile.former, link), keys)
    # Once the profile has the link, a repeated call no longer gets here, so the storage is first.
    replaced_keys.store_links(storage, former)
    parts.manager.link(keys, leaked=leaked)
