"""The calls of `Backup` that make a backup: under the current key, or under a new one."""

from __future__ import annotations

import dataclasses
from pathlib import Path
from typing import TYPE_CHECKING, Final, TypedDict

from quorumvault.backup.client_key import TAKE_NEW_KEY, check_digits, password_bytes
from quorumvault.backup.client_profile import ProfileClient, log
from quorumvault.backup.create import Check, create
from quorumvault.backup.errors import KeyReplaced, StorageError
from quorumvault.backup.format.keys import Keys
from quorumvault.backup.key import replaced_keys
from quorumvault.backup.key.changes import NewKey, new_key_in_vault
from quorumvault.backup.key.former_keys import follow
from quorumvault.backup.progress import SILENT
from quorumvault.backup.results import Notice

if TYPE_CHECKING:
    import threading
    from collections.abc import Sequence
    from os import PathLike

    from quorumvault.backup.key.device_profile import Profile
    from quorumvault.backup.progress import Progress
    from quorumvault.backup.results import Made


OLD_KEY_OPENS: Final = Notice(
    "old-backups-stay",
    "The backups under the old key stay until they expire, and that key still opens them. If"
    " somebody may know it: `quorumvault backup new-key --leaked`.",
)
SPARE_DIGITS_OUTDATED: Final = Notice(
    "spare-digits-outdated",
    "Your spare 64 digits are those of the old key, and open no new backup."
    " `quorumvault backup show-digits` shows the new ones.",
)
KEY_REPLACED: Final = Notice(
    "key-replaced",
    "Another device has made a new key. This device still uses the old one; the new one opens its"
    f" backups too. {TAKE_NEW_KEY}.",
)
PASSWORD_CHANGED: Final = Notice(
    "password-changed",
    "The password was changed on another device, or moved to a new vault. It opens the backups of"
    " this device too.",
)


class _Options(TypedDict, total=False):
    keep_days: int | None
    drop: Sequence[Path]
    exclude: Sequence[str]
    skip_unreadable: bool
    check: Check
    workers: int | None
    progress: Progress
    stop: threading.Event | None


class CreateClient(ProfileClient):
    """See `quorumvault.backup.Backup`."""

    def create(
        self,
        paths: Sequence[str | PathLike[str]],
        *,
        exclude: Sequence[str] = (),
        skip_unreadable: bool = False,
        keep_days: int | None = None,
        drop: Sequence[str | PathLike[str]] = (),
        new_disk: bool = False,
        check: Check = Check.NEW,
        workers: int | None = None,
        progress: Progress = SILENT,
        stop: threading.Event | None = None,
    ) -> Made:
        """Back up these files and folders; then remove this device's backups that have expired.

        What can't be read stays as the last backup had it: see `Made.partial` and `Made.kept`. A
        partial backup is also logged as a warning, to the logger `quorumvault.backup`.

        Data that the storage already has is not uploaded again, so a call after an interruption
        resumes. While it is unknown whether the vault has accepted a new key, both keys get a
        backup; the result is that of the current key.

        If a password locks the key, the vault is then asked whether it still has it: see
        `Made.lock`. That costs no guess, and takes at most 5 s if the vault is unreachable.

        Args:
            paths: files and folders, at least one.
            exclude: glob patterns of files and folders to leave out.
            skip_unreadable: leave out files that can't be read and are in no earlier backup, and
                list them in `Made.skipped`.
            keep_days: how long a replaced backup is kept; defaults to the saved value, else 30.
            drop: files and folders of earlier backups that are no longer carried over.
            new_disk: write to a folder that lacks the earlier backups, such as a second stick.
            check: what is read back from the storage before the backup counts as complete.
            workers: number of threads; None for the default.
            progress: receives progress, from any thread.
            stop: set it to cancel; then the call raises Cancelled.

        Raises:
            KeyReplaced: another device has replaced the key because it leaked.
            NotEnabled, KeyUnknown, AnotherWriter, SourceError, StorageError, Damaged,
            Cancelled, InUse, DeviceStateError: the previous backup is still complete.

        """
        options = _Options(
            keep_days=keep_days,
            drop=[Path(path) for path in drop],
            exclude=exclude,
            skip_unreadable=skip_unreadable,
            check=check,
            workers=workers,
            progress=progress,
            stop=stop,
        )
        with self._device.locked():
            profile = self._key_manager.finish_pending(strict=False)
            keys = Keys.of(self._key_manager.key(profile))
            if not new_disk:
                self._open_to_write(profile)
            self._check_not_leaked(keys)
            made = self._create(keys, paths, options)
            if new_disk:
                notices = (each for each in made.notices if each.code != "last-backup-missing")
                made = dataclasses.replace(made, notices=tuple(notices))
            # Check again: if the key was reported leaked meanwhile, this backup will be erased.
            self._check_not_leaked(keys)
            self._key_manager.update(
                generation=made.generation, last_created_s=made.created_s, **self._settings()
            )
            if (change := new_key_in_vault(profile.change)) is not None:
                next_keys = Keys.of(self._key_manager.next_key(change))
                if not follow(profile.former, next_keys):  # a format 1 client began the change
                    self._key_manager.link(next_keys, leaked=False)
                second = self._create(next_keys, paths, options)
                self._key_manager.update_new_key(
                    change, generation=second.generation, created_s=second.created_s
                )
            return self._conclude(made)

    def new_key(
        self,
        paths: Sequence[str | PathLike[str]],
        *,
        password: str | bytes | None = None,
        digits: str | None = None,
        leaked: bool = False,
        check_strength: bool = True,
        hints: Sequence[str] = (),
        exclude: Sequence[str] = (),
        skip_unreadable: bool = False,
        workers: int | None = None,
        progress: Progress = SILENT,
        stop: threading.Event | None = None,
    ) -> Made:
        """Make a backup under a new key; then that key replaces the old one and its lock.

        The new key opens the older backups too, which expire as usual; until then the old key still
        opens them. Other devices go on, and are told to recover the new key. The old lock is valid
        until the new backup is complete. After an interruption, the same call resumes.

        Args:
            paths: files and folders, at least one.
            password: locks the new key, if a password locks the current one; may be the same.
            digits: those of `make_digits`, typed back, if digits lock the current key.
            leaked: somebody may know the old key: erase the backups of all devices under it and
                under its former keys. Other devices stop until they have the new key.
            check_strength: as in `enable_with_password`.
            hints: as in `enable_with_password`.
            exclude: as in `create`, like all arguments below.
            skip_unreadable: leave out files that can't be read.
            workers: number of threads.
            progress: receives progress.
            stop: set it to cancel.

        Raises:
            ValueError: a password was given where digits lock the key, or the other way round.
            KeyReplaced: another device has made a new key already.
            MistypedDigits, WeakPassword, VaultError, and as `create`.

        """
        secret = None
        if password is not None:
            secret = password_bytes(password, hints, check_strength=check_strength)
        with self._device.locked():
            profile = self._key_manager.finish_pending()
            if profile.mode != "off" and (profile.mode == "password") != (secret is not None):
                raise ValueError(f"the key is locked by {profile.mode}, and so must be the new one")
            if (secret is None) == (digits is None):
                raise ValueError("give either a password or the digits")
            old = self._copies.held_keys().get(str(profile.key_id))
            if old is not None and not leaked:
                self._check_not_replaced(profile, old)
            elif leaked:
                # The old key is needed to write the note for the other devices.
                self._key_manager.key(profile)
            change = self._key_manager.begin_new_key(profile)
            key = self._key_manager.next_key(change)
            if digits is not None:
                check_digits(digits, key)
                self._key_manager.update_new_key(change, confirmed=True)
            self._open_to_write(profile)
            if old is not None:
                self._key_manager.link(Keys.of(key), leaked=leaked)
            options = _Options(
                exclude=exclude,
                skip_unreadable=skip_unreadable,
                workers=workers,
                progress=progress,
                stop=stop,
            )
            made = self._create(Keys.of(key), paths, options)
            self._key_manager.update(**self._settings())
            doubts = self._key_manager.lock_new_key(secret, made.generation, made.created_s)
            notices = [*made.notices, *([] if leaked or old is None else [OLD_KEY_OPENS])]
            if self.status().spare_digits == "outdated":
                notices.append(SPARE_DIGITS_OUTDATED)
            return self._conclude(dataclasses.replace(made, doubts=doubts, notices=tuple(notices)))

    def _create(self, keys: Keys, paths: Sequence[str | PathLike[str]], options: _Options) -> Made:
        """Make one backup under the current key or the next one."""
        profile = self._learn_links(keys)
        storage, former = self._open(profile), follow(profile.former, keys)
        is_current = keys.key_id.hex() == profile.key_id
        has_password = is_current and profile.mode == "password"
        replaced_keys.store_links(storage, former)
        made = create(
            storage,
            keys,
            [Path(path) for path in paths],
            profile=self._device.folder,
            device=self._device_name,
            known_generation=self._known_generation(profile),
            last_created_s=profile.last_created_s,
            registration=bytes.fromhex(profile.registration or "") if has_password else b"",
            former=[each.keys for each in former],
            key_is_locked=is_current,
            **options,
        )
        if not is_current and isinstance(change := profile.change, NewKey) and change.generation:
            # An unfinished backup of format 1 belongs to no series, so it would never expire.
            catalog = self._copies.catalog(keys)
            attempts = (each for each in catalog.backups if each.is_v1 and each.keys == keys)
            catalog.delete(
                [each.name for each in attempts if each.manifest.created_s == change.created_s]
            )
        return made

    def _check_not_leaked(self, keys: Keys) -> None:
        if self._learn_moved(keys).moved == "leaked":
            raise KeyReplaced(
                "the key has leaked: another device has replaced it and erased all backups under"
                f" it, so this device has no backup now. {TAKE_NEW_KEY}, then make one"
            )

    def _check_not_replaced(self, profile: Profile, keys: Keys) -> None:
        """Refuse a second successor to one key: it would split the devices of the account."""
        moved = replaced_keys.read_moved(self._open(profile), keys)
        own = profile.change.key_id if isinstance(profile.change, NewKey) else None
        if profile.moved == "leaked" or (moved is not None and moved.key_id.hex() != own):
            raise KeyReplaced(f"another device has made a new key already. {TAKE_NEW_KEY}")

    def _conclude(self, made: Made) -> Made:
        """After a complete backup: retire former keys, ask the vault, and tell the user."""
        before, notices = self._device.load(), [*made.notices]
        try:
            erased = self._retire_keys()
        except StorageError as error:
            raise type(error)(
                "the new backup is complete and its key is valid, but the folder of a former key"
                f" could not be updated or erased: {error}. The next backup does that"
            ) from error
        if erased.objects or (
            before.retiring and any(each.leaked for each in self._former(before)[:1])
        ):
            held = f" However, {erased.held}." if erased.held else ""
            message = f"Objects erased under the leaked key: {erased.objects:,}.{held}"
            notices.append(Notice("leaked-key-erased", message))
        lock = self._key_manager.check_lock()
        if before.moved is not None:
            notices.append(KEY_REPLACED)
        if self._device.load().registration != before.registration:
            notices.append(PASSWORD_CHANGED)
        # Do not log the paths, because logs often leave the device.
        if made.partial:
            log.warning("backup %d is partial: Made.kept says what was not read", made.generation)
        for notice in {OLD_KEY_OPENS, KEY_REPLACED}.intersection(notices):
            log.warning("%s", notice.message)
        removed = made.removed_objects + erased.objects
        return dataclasses.replace(made, lock=lock, notices=tuple(notices), removed_objects=removed)
