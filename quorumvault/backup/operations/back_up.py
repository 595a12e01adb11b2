"""Makes a backup under the current key or under a new one, and records it in the profile.

The caller holds the lock of the profile.
"""

from __future__ import annotations

import dataclasses
import logging
from typing import TYPE_CHECKING, Final

from quorumvault.backup.create import DeviceState, make_backup
from quorumvault.backup.errors import KeyReplaced, StorageError
from quorumvault.backup.format.keys import Keys
from quorumvault.backup.key import replaced_keys
from quorumvault.backup.key.changes import FINISH_SWITCH, NewKey, leaves_password, new_key_in_vault
from quorumvault.backup.key.digits import check_digits
from quorumvault.backup.key.former_keys import follow
from quorumvault.backup.key.replaced_keys import IF_STOLEN, TAKE_NEW_KEY
from quorumvault.backup.missing import missing_backups, note_forgotten
from quorumvault.backup.operations.status import status
from quorumvault.backup.results import Notice
from quorumvault.storage.messages import Message, Remedy

if TYPE_CHECKING:
    from quorumvault.backup.key.device_profile import Profile
    from quorumvault.backup.operations.parts import Parts
    from quorumvault.backup.options import Controls, CreateOptions
    from quorumvault.backup.results import Made


log = logging.getLogger("quorumvault.backup")

OLD_KEY_OPENS: Final = Notice(
    "old-backups-stay",
    Message(
        "The backups under the old key stay until they expire, and that key still opens them. If"
        " somebody may know it",
        Remedy("replace-leaked-key", ", make another new key and report the leak"),
        ".",
    ),
)
SPARE_DIGITS_OUTDATED: Final = Notice(
    "spare-digits-outdated",
    Message(
        "Your spare 64 digits are those of the old key, and open no new backup. ",
        Remedy("show-digits", "Write down the digits of the new key."),
    ),
)
KEY_REPLACED: Final = Notice(
    "key-replaced",
    Message(
        "Another device has made a new key. This device still uses the old one; the new one opens"
        " its backups only in a storage that both devices use. ",
        TAKE_NEW_KEY,
        ".",
    ),
)
PASSWORD_CHANGED: Final = Notice(
    "password-changed",
    "The password was changed on another device, or moved to a new vault. It opens the backups of"
    " this device too.",
)
PASSWORD_REMAINS: Final = Notice(
    "password-remains",
    Message(
        "The switch to the 64 digits was interrupted, so assume that the password still works. ",
        FINISH_SWITCH,
        ".",
    ),
)


def under_current_key(parts: Parts, options: CreateOptions, controls: Controls) -> Made:
    """Make a backup; see `Backup.create`."""
    profile = parts.manager.finish_pending(strict=False)
    keys = Keys.of(parts.manager.key(profile))
    if not options.new_disk:
        parts.history.open_for_writing(profile)
    _check_not_leaked(parts.history.learn_moved_and_links(keys))
    try:
        made = _under_key(parts, keys, options, controls)
    except StorageError as error:
        if error.made is not None:
            _note_backup(parts, error.made)
            error.made = dataclasses.replace(error.made, lock=parts.manager.check_lock())
        raise
    if options.new_disk:
        notices = (each for each in made.notices if each.code != "last-backup-missing")
        made = dataclasses.replace(made, notices=tuple(notices))
    # Check again: if the key was reported leaked meanwhile, this backup will be erased.
    _check_not_leaked(parts.history.learn_moved(keys))
    _note_backup(parts, made)
    if (change := new_key_in_vault(profile.change)) is not None:
        # A key change was interrupted, and the vault may hold either the current key or the new
        # one. So both keys need a backup.
        next_keys = Keys.of(parts.manager.next_key(change))
        if not follow(profile.former, next_keys):  # a format 1 client began the change
            parts.manager.link(next_keys, leaked=False)
        parts.history.learn_links(next_keys)
        second = _under_key(parts, next_keys, options, controls)
        parts.manager.update_new_key(
            change, generation=second.generation, created_s=second.created_s
        )
    return _conclude(parts, made)


def _note_backup(parts: Parts, made: Made) -> None:
    parts.manager.update(
        generation=made.generation, last_created_s=made.created_s, **parts.storage.settings()
    )


def under_new_key(
    parts: Parts,
    options: CreateOptions,
    controls: Controls,
    *,
    secret: bytes | None,
    digits: str | None,
    leaked: bool,
    old_digits: str | None,
    no_other_storage: bool,
    replace: bool,
) -> Made:
    """Make a backup under a new key, then protect that key with the password `secret` or digits."""
    if secret is not None and digits is None:
        doubts = _finish_interrupted(parts, secret, leaked=leaked)
        if doubts is not None:
            made = under_current_key(parts, options, controls)
            parts.manager.failed_call.remove()
            former = parts.history.former(parts.device.load())[:1]
            return _of_new_key(parts, made, doubts, old_opens=any(not e.leaked for e in former))
    profile = parts.manager.finish_pending()
    if profile.mode != "off" and (profile.mode == "password") != (secret is not None):
        raise ValueError(f"the key is locked by {profile.mode}, and so must be the new one")
    if (secret is None) == (digits is None):
        raise ValueError("give either a password or the digits")
    old = parts.copies.current_keys(profile)
    _check_old_key(parts, profile, leaked=leaked)
    if secret is not None and not leaked:
        _check_other_storages(parts.manager.key(profile), old_digits, exist=not no_other_storage)
    # Whatever can refuse the new key is asked before it is made, and before anything is uploaded.
    parts.manager.check_can_begin(profile)
    parts.history.open_for_writing(profile)
    if secret is not None:
        parts.manager.check_new_key(profile, leaked=leaked, replace_record=replace)
    change = parts.manager.begin_new_key(profile, leaked=leaked)
    key = parts.manager.next_key(change)
    if digits is not None:
        check_digits(digits, key)
        parts.manager.update_new_key(change, confirmed=True)
    if old is not None:
        parts.manager.link(Keys.of(key), leaked=leaked)
    parts.history.learn_links(Keys.of(key))
    made = _under_key(parts, Keys.of(key), options, controls)
    parts.manager.update(**parts.storage.settings())
    doubts = parts.manager.lock_new_key(
        secret, made.generation, made.created_s, leaked=leaked, replace_record=replace
    )
    old_opens = old is not None and not leaked
    return _conclude(parts, _of_new_key(parts, made, doubts, old_opens=old_opens))


def _finish_interrupted(parts: Parts, secret: bytes, *, leaked: bool) -> tuple[str, ...] | None:
    """Finish an interrupted `new_key`, so that the password protects the key that it made.

    Returns the reasons why the registration is not confirmed, which may be an empty tuple.
    Returns None if a new key must still be made.
    """
    doubts = parts.manager.finish_repeat(NewKey, secret, leaked=leaked)
    change = parts.device.load().change
    if doubts is not None or leaked or not isinstance(change, NewKey) or change.how != "password":
        return doubts
    # A further key would replace one whose digits the user has never seen.
    is_locked = parts.manager.finish_pending().key_id == change.key_id
    return parts.manager.change_password(secret).doubts if is_locked else None


def _check_old_key(parts: Parts, profile: Profile, *, leaked: bool) -> None:
    if leaked or profile.mode == "password":
        # Fail now if the old key is missing. It is needed to tell the other devices about a leak,
        # and a password's owner has no other way to the older backups.
        parts.manager.key(profile)
    if not leaked and (old := parts.copies.current_keys(profile)):
        _check_not_replaced(parts, profile, old)


def _check_other_storages(old_key: bytes, old_digits: str | None, *, exist: bool) -> None:
    """Require the old key's digits if the user has backups in other storages.

    The vault holds only one key, and only this storage gets the old key encrypted under the new
    one. So the other storages open only with the old digits until their next backup.
    """
    if old_digits is not None:
        check_digits(old_digits, old_key)
    elif exist:
        raise ValueError(
            "other disks and storages will open only with the old key's 64 digits until their next"
            " backup: give old_digits, as the user typed them back from show_digits, or"
            " no_other_storage=True if the user has none to keep"
        )


def _of_new_key(parts: Parts, made: Made, doubts: tuple[str, ...], *, old_opens: bool) -> Made:
    """Add to a backup's result the notices about its new key.

    `doubts` are the reasons why that key's registration is not confirmed.
    """
    notices = [*made.notices, *([OLD_KEY_OPENS] if old_opens else [])]
    if status(parts).spare_digits == "outdated":
        notices.append(SPARE_DIGITS_OUTDATED)
    return dataclasses.replace(made, doubts=doubts, notices=tuple(notices))


def _under_key(parts: Parts, keys: Keys, options: CreateOptions, controls: Controls) -> Made:
    """Make one backup under `keys`, which is either the current key or the pending new key.

    The caller has just read from the storage which former keys that key has replaced.
    """
    profile = parts.device.load()
    storage, former = parts.storage.open(), follow(profile.former, keys)
    is_current = keys.key_id.hex() == profile.key_id
    has_password = is_current and profile.mode == "password"
    replaced_keys.store_links(storage, former)
    state = DeviceState(
        folder=parts.device.folder,
        name=parts.device_name,
        known_generation=parts.storage.known_generation(profile),
        last_created_s=profile.last_created_s,
        registration=bytes.fromhex(profile.registration or "") if has_password else b"",
        former=[each.keys for each in former],
        key_is_locked=is_current,
    )
    try:
        made = make_backup(storage, keys, options, state, controls)
    except StorageError as error:
        if not is_current:  # the owner cannot open that backup yet
            error.made = None
        raise
    if not is_current and isinstance(change := profile.change, NewKey) and change.generation:
        # Delete the backup that a format 1 client made when it began this key change. That backup
        # belongs to no series, so it would never expire.
        catalog = parts.copies.catalog(keys)
        attempts = (each for each in catalog.backups if each.is_v1 and each.keys == keys)
        catalog.delete(
            [each.name for each in attempts if each.manifest.created_s == change.created_s]
        )
    return made


def _check_not_leaked(profile: Profile) -> None:
    if profile.moved == "leaked":
        why = (
            "the key has leaked: another device has replaced it and erased all backups under it, so"
            " this device has no backup now. "
        )
        raise KeyReplaced(Message(why, TAKE_NEW_KEY, ", then make one. ", IF_STOLEN))


def _check_not_replaced(parts: Parts, profile: Profile, keys: Keys) -> None:
    """Raise KeyReplaced if another device has replaced the key.

    Making a further new key would leave the devices with different keys.
    """
    moved = replaced_keys.read_moved(parts.storage.open(), keys)
    own = profile.change.key_id if isinstance(profile.change, NewKey) else None
    if profile.moved == "leaked" or (moved is not None and moved.key_id.hex() != own):
        raise KeyReplaced(replaced_keys.REPLACED)


def _conclude(parts: Parts, made: Made) -> Made:
    """Finish a complete backup, and add notices for the user to its result.

    Former keys are marked as replaced in the storage, and the backups under leaked ones are erased.
    The vault is asked whether it still has the current key.
    """
    before, notices = parts.device.load(), [*made.notices]
    try:
        erased = parts.history.retire_former()
    except StorageError as error:
        what = (
            "the new backup is complete and its key is valid, but the folder of a former key could"
            " not be updated or erased: "
        )
        failure = type(error)(Message(what, error, ". The next backup does that"))
        failure.made = dataclasses.replace(made, lock=parts.manager.check_lock())
        raise failure from error
    if erased.objects or (
        before.retiring and any(each.leaked for each in parts.history.former(before)[:1])
    ):
        catalog = parts.copies.catalog(Keys.of(parts.manager.key(before)))
        for each in missing_backups(catalog).values():  # erased just now
            note_forgotten(catalog, each.series)
        held = f" However, {erased.held}." if erased.held else ""
        message = f"Objects erased under the leaked key: {erased.objects:,}.{held}"
        notices.append(Notice("leaked-key-erased", message))
    lock = parts.manager.check_lock()
    if before.moved is not None:
        notices.append(KEY_REPLACED)
    if parts.device.load().registration != before.registration:
        notices.append(PASSWORD_CHANGED)
    if leaves_password(before.change):
        notices.append(PASSWORD_REMAINS)
    # Do not log the paths, because logs often leave the device.
    if made.partial:
        log.warning("backup %d is partial: Made.kept says what was not read", made.generation)
    for notice in {OLD_KEY_OPENS, KEY_REPLACED, PASSWORD_REMAINS}.intersection(notices):
        log.warning("%s", notice.message)
    if lock is not None and lock.safety != "safe":
        log.warning("%s", lock.warning)
    removed = made.removed_objects + erased.objects
    return dataclasses.replace(made, lock=lock, notices=tuple(notices), removed_objects=removed)
