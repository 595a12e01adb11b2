"""Makes the backup key, locks it by a password or by its digits, replaces it, and deletes it.

`KeyManager` starts each change that a user asks for; `steps` finishes it, also after a kill.
"""

from __future__ import annotations

import contextlib
import os
from dataclasses import dataclass
from functools import partial
from typing import TYPE_CHECKING, Final

from msgspec.structs import replace

from quorumvault.backup.errors import (
    AlreadyEnabled,
    DeviceStateError,
    KeyReplaced,
    KeyUnknown,
    NotEnabled,
    NoVerifier,
)
from quorumvault.backup.format.keys import Keys
from quorumvault.backup.key.changes import (
    ChangePassword,
    Disable,
    Enable,
    NewKey,
    SwitchToDigits,
    describe,
    folder_of,
    folders_of,
    leaves_password,
    may_be_in_vault,
    needs_vault,
)
from quorumvault.backup.key.digits import check_digits
from quorumvault.backup.key.former_keys import make_link
from quorumvault.backup.key.key_store import KEY_BYTES
from quorumvault.backup.key.lock_state import (
    OTHER_REGISTRATION,
    LastAnswer,
    ask_vault,
    describe_lock,
    held_now,
)
from quorumvault.backup.key.replaced_keys import REPLACED
from quorumvault.backup.key.steps import KeySteps, folders_to_delete
from quorumvault.errors import Tampered
from quorumvault.storage.messages import Message, Remedy

if TYPE_CHECKING:
    from quorumvault import RecordStatus
    from quorumvault.backup.key.changes import Change, Mode
    from quorumvault.backup.key.device_profile import Profile
    from quorumvault.backup.key.lock_state import KeyLock

WARNING: Final[dict[Mode, str]] = {
    "off": "Backups are off: files that are only on this device are lost with it.",
    "password": (
        "If you lose this device and forget the password, you have lost the backup: nobody can"
        " open it then, neither the storage provider nor the vault's operator. Too many wrong"
        " guesses (10 unless the vault's operator chose another limit) destroy the key for ever."
    ),
    "digits": (
        "If you lose this device and the 64 digits, you have lost the backup: nobody can open it"
        " then, neither the storage provider nor the vault's operator."
    ),
}
"""The warning for the user, by mode."""


@dataclass(frozen=True, slots=True)
class Secured:
    """How the key is protected now.

    Attributes:
        mode: by password or by digits.
        warning: tells the user that losing both device and password (or digits) loses the backup.
        doubts: sentences that say why the registration is not confirmed. To confirm it, recover the
            key once on this device, when all data centers are back.
        others: True if this device uses digits, but another device has stored a key (perhaps the
            same one) in the vault. That registration's password still works.

    """

    mode: Mode
    warning: str
    doubts: tuple[str, ...] = ()
    others: bool = False


class KeyManager(KeySteps):
    """The key of one profile; the caller must lock the profile during every call."""

    def enable_password(
        self, password: bytes, *, replace_record: bool, **settings: object
    ) -> Secured:
        """Make a key and lock it by a password."""
        if secured := self._repeat(Enable, password):
            return secured
        pending = self._device.load().change
        profile = self.finish_pending()
        if profile.mode == "password" and isinstance(pending, Enable):
            # `finish_pending` has just completed an interrupted call, with the password that was
            # typed then. Replace that password with the one typed now.
            return self.change_password(password)
        if profile.mode != "off":
            raise AlreadyEnabled(
                f"backups are on already, locked by {profile.mode}: change or switch the lock, or"
                " disable them first"
            )
        self._check_no_deletion_waits(profile)
        self._check_no_unknown_key(profile)
        before = self.active_registration(profile, replace_record=replace_record)
        profile = self._save(profile, **settings, change=None)
        change = Enable(self._make_next(), "password", before=before)
        doubts = self.register(profile, change, password)
        return Secured("password", WARNING["password"], doubts)

    def make_digits(self, **settings: object) -> bytes:
        """Make a key and return it, to be shown as digits; the current key stays valid."""
        profile = self.finish_pending()
        if profile.mode == "password":
            raise AlreadyEnabled("backups are on, locked by password: switch to digits instead")
        change = profile.change
        self._check_no_deletion_waits(profile)
        if isinstance(change, Enable | NewKey) and self._has_next(change):
            return self.next_key(change)  # the user may have written these digits down already
        profile = self._forget_lost_key(profile)
        if profile.mode == "off":
            self._check_no_unknown_key(profile)
            profile = self._save(profile, **settings)
            change = Enable(self._make_next(), "digits")
        else:
            change = NewKey(self._make_next(), "digits")
        self._save(profile, change=change)
        return self.next_key(change)

    def confirm_new_digits(self, typed: str) -> Secured:
        """Turn backups on, if the user has typed back the digits of the first key."""
        profile = self.finish_pending()
        if profile.mode != "off":
            raise AlreadyEnabled("backups are on already")
        if not isinstance(profile.change, Enable):
            raise NotEnabled("no digits were made yet: make and show them first")
        check_digits(typed, self.next_key(profile.change))
        self._complete(profile, None)
        return Secured("digits", WARNING["digits"])

    def change_password(self, password: bytes, *, replace_record: bool = False) -> Secured:
        """Lock the current key by a new password, whatever locks it now."""
        if secured := self._repeat(ChangePassword, password):
            return secured
        profile = self.finish_pending()
        self._check_no_other_change(profile)
        self._valid_key(profile)
        before = self.active_registration(profile, replace_record=replace_record)
        doubts = self.register(profile, ChangePassword(before), password)
        return Secured("password", WARNING["password"], doubts)

    def switch_to_digits(self) -> bytes:
        """The current key, to be shown as digits."""
        profile = self._finish_unless_switching()
        if profile.mode == "digits" and not leaves_password(profile.change):
            raise AlreadyEnabled("the key is locked by digits already")
        self._check_no_other_change(profile)
        key = self._valid_key(profile)
        self._save(profile, change=profile.change or SwitchToDigits())
        return key

    def confirm_digits(self, typed: str) -> Secured:
        """Delete the vault's record, if the user has typed back the digits of the current key."""
        profile = self._finish_unless_switching()
        if not isinstance(profile.change, SwitchToDigits):
            raise NotEnabled("the digits were not shown: switch to digits first")
        check_digits(typed, self._valid_key(profile))
        profile = self._save(
            profile,
            mode="digits",
            verifier=None,
            change=SwitchToDigits(confirmed=True),
        )
        self.failed_call.remove()
        record = self._delete_record(profile.registration)
        self._save(profile, registration=None, vault_answer=None, change=None)
        return Secured("digits", WARNING["digits"], others=record == "others")

    def spare_key(self) -> bytes:
        """The current key, to be shown as spare digits; the profile records that it was shown."""
        profile = self.finish_pending(strict=False)
        key = self._valid_key(profile)
        self.update(spare_key_id=profile.key_id)
        return key

    def check_password(self, secret: bytes) -> bool:
        """Test a password against the profile's verifier; this call needs no lock."""
        profile = self._device.load()
        key, verifier = self.key(profile), profile.verifier
        if profile.mode != "password":
            raise NotEnabled("the key is locked by digits: it has no password")
        last = profile.vault_answer
        changed = (last and last.answer in OTHER_REGISTRATION) or self._copies.is_replaced(profile)
        if verifier is None:
            why = "this device has nothing to test the password against yet"
        elif profile.change is not None and needs_vault(profile.change):
            why = "a change of the key or its password was interrupted"
        elif changed or verifier.registration != profile.registration:
            why = "the password or the key was changed since the password was last used here"
        else:
            return verifier.accepts(key, secret)
        remedy = Remedy("test-password", "Recovering the key")
        how = " tests it at the vault, where a wrong one costs a guess; after that it can be tested"
        raise NoVerifier(Message(f"{why}. ", remedy, f"{how} here"))

    def begin_new_key(self, profile: Profile) -> NewKey:
        """Make a new key, or return the unfinished change of an earlier call."""
        change = profile.change
        self._check_no_deletion_waits(profile)
        if isinstance(change, NewKey) and self._has_next(change):
            return change
        profile = self._forget_lost_key(profile)
        if profile.mode == "off":
            raise NotEnabled("backups are off on this device: enable them first")
        if profile.mode == "digits":
            raise NotEnabled("make the new digits first, and show them")
        change = NewKey(self._make_next(), "password")
        self._save(profile, change=change)
        return change

    def link(self, successor: Keys, *, leaked: bool) -> None:
        """Seal the current key under the one that is about to replace it; raises KeyUnknown."""
        profile = self._device.load()
        link = make_link(self.key(profile), successor, leaked=leaked)
        others = [each for each in profile.former if each.name != link.name]
        is_pending = isinstance(profile.change, NewKey) and (
            profile.change.key_id == successor.key_id.hex()
        )
        if is_pending and not leaked:
            # A call that failed under an earlier key must not make this one erase backups.
            others = [one for one in others if not (one.leaked and one.is_under(successor.folder))]
        self._save(profile, former=(*others, link))

    def update_new_key(self, change: NewKey, **changes: object) -> None:
        """Save progress of the new key."""
        profile, change = self._device.load(), replace(change, **changes)
        disable = profile.change if isinstance(profile.change, Disable) else None
        self._save(profile, change=replace(disable, former=change) if disable else change)

    def lock_new_key(
        self, password: bytes | None, generation: int, created_s: int
    ) -> tuple[str, ...]:
        """Lock the new key, which has a complete backup now; then it replaces the current one."""
        profile = self._device.load()
        if not isinstance(profile.change, NewKey):
            raise DeviceStateError("the profile does not name the new key; call again")
        change = replace(profile.change, generation=generation, created_s=created_s)
        profile = self._save(profile, change=change)
        if password is not None:
            before = self.active_registration(profile, replace_record=False)
            return self.register(profile, replace(change, asking=True, before=before), password)
        self._complete(profile, None)
        return ()

    def abandon(self) -> Profile:
        """Give up a change that needs the user or can't be finished; returns the profile.

        Raises:
            VaultError: the vault could not be asked whether the change is complete already, or it
                is, and can't be undone.

        """
        try:
            profile = self.finish_pending()
        except (Tampered, KeyUnknown):
            change = self._device.load().change
            if isinstance(change, NewKey) and change.how == "password":
                active = self._vault.confirmed_status(required=True).registration_id
                if (active and active.hex()) != change.before:
                    raise  # the vault no longer has the current key, so the new key must stay
            if self._vault.has_pending_registration():
                self._vault.open().abandon_registration()
            self._undo(self._device.load())
            profile = self._device.load()
        change = profile.change
        if isinstance(change, Disable):
            return self._keep_backups(profile, change)
        if leaves_password(change):
            return self._keep_password(profile)
        if isinstance(change, NewKey) and change.key_id != profile.key_id:
            lock = self.lock_state(profile, ask=True)
            changed = lock is not None and lock.code in OTHER_REGISTRATION
            self._copies.abandon(profile, change, vault_changed=changed)
            links = (each for each in profile.former if not each.is_under(folder_of(change.key_id)))
            profile = replace(profile, former=tuple(links))
        profile = self._save(profile, change=None)
        self._store.erase("next")
        return profile

    def _keep_password(self, profile: Profile) -> Profile:
        """Undo an interrupted switch to digits, unless the vault no longer has the key."""
        status = self._vault.confirmed_status(required=False)
        if status.state == "active" and self._is_ours(profile, status):
            return self._save(profile, mode="password", vault_answer=None, change=None)
        return self._save(profile, registration=None, vault_answer=None, change=None)

    def _keep_backups(self, profile: Profile, change: Disable) -> Profile:
        """Undo an interrupted `disable`, which is possible while the key is on the device."""
        if profile.mode != "off":
            self.key(profile)
        return self._save(profile, change=change.former)

    def plan_disable(self, profile: Profile, *, delete_copies: bool, keeps_record: bool) -> Disable:
        """Work out what disabling backups must delete, without changing anything."""
        change = profile.change
        if isinstance(change, Disable):
            return replace(change, delete_copies=delete_copies, keeps_record=keeps_record)
        if profile.mode == "off" and change is None:
            raise NotEnabled("backups are off on this device already")
        next_id = change.key_id if isinstance(change, Enable | NewKey) else None
        key_ids = [key_id for key_id in (profile.key_id, next_id) if key_id is not None]
        folders = (*map(folder_of, key_ids), *profile.old_folders)
        in_vault = profile.mode == "password" or may_be_in_vault(change)
        return Disable(delete_copies, folders, in_vault, profile.registration, change, keeps_record)

    def begin_disable(self, change: Disable) -> Disable:
        """Save the change; if a needed vault is unreachable, fail before any backup is deleted."""
        profile = self._save(self._device.load(), change=change)
        if change.vault and change.delete_copies and not change.keeps_record:
            status = self._vault.confirmed_status(required=False)
            if status.registration_id is not None and self._is_ours(profile, status):
                change = replace(change, registration=status.registration_id.hex())
                # Save the id now, because the backup that names it is about to be deleted.
                self._save(profile, change=change)
        return change

    def adopt(
        self, key: bytes, mode: Mode, *, registration: str | None, **settings: object
    ) -> None:
        """Make a recovered key the current one."""
        profile = self._device.load()
        # Save the key first: after a kill before the profile is saved, only the recovery is
        # repeated.
        self._store.save("current", key)
        key_id = Keys.of(key).key_id.hex()
        change = profile.change
        is_next = isinstance(change, NewKey) and change.key_id == key_id
        folders = folders_to_delete(profile, key_id) if is_next else profile.old_folders
        pending: Change | None = change if isinstance(change, NewKey) and not is_next else None
        answer = None if registration is None else held_now()
        if leaves_password(change) and mode == "digits" and key_id == profile.key_id:
            pending, registration = SwitchToDigits(confirmed=True), profile.registration
        self._save(
            profile,
            **settings,
            mode=mode,
            key_id=key_id,
            registration=registration,
            vault_answer=answer,
            change=pending,
            old_folders=tuple(folder for folder in folders if folder not in folders_of(key_id)),
        )
        if pending is None:
            self._store.erase("next")

    # ------------------------------------------------------------ the vault's record

    def lock_state(self, profile: Profile, *, ask: bool) -> KeyLock | None:
        """Whether the vault has the key under its password; None if no password locks the key.

        With `ask` the vault is asked, for a few seconds at most; otherwise its last answer is used.
        The profile need not be locked.
        """
        if profile.mode != "password":
            return None
        is_ours = partial(self._is_ours, profile)
        answer = ask_vault(self._vault, is_ours, profile.registration) if ask else None
        return describe_lock(answer, profile.vault_answer)

    def check_lock(self) -> KeyLock | None:
        """Ask the vault as `lock_state` does, and save its answer and its registration id."""
        profile = self._device.load()
        if profile.mode != "password":
            return None
        registration = profile.registration

        def is_ours(status: RecordStatus) -> bool:
            nonlocal registration
            ours = self._is_ours(profile, status)
            if ours and not status.mine and status.registration_id is not None:
                registration = status.registration_id.hex()
            return ours

        answer = ask_vault(self._vault, is_ours, profile.registration)
        if isinstance(answer, LastAnswer):
            with contextlib.suppress(DeviceStateError):  # the next backup asks again
                self._save(profile, vault_answer=answer, registration=registration)
        return describe_lock(answer, profile.vault_answer)

    # ------------------------------------------------------------ helpers

    def _finish_unless_switching(self) -> Profile:
        """A repeated switch to digits must succeed even if nothing is left to delete."""
        profile = self._device.load()
        return profile if isinstance(profile.change, SwitchToDigits) else self.finish_pending()

    def _repeat(self, kind: type[Change], password: bytes) -> Secured | None:
        """The result of the failed call that this one repeats; None if it repeats none."""
        doubts = self.finish_repeat(kind, password)
        if doubts is None:
            return None
        self.failed_call.remove()
        return Secured("password", WARNING["password"], doubts)

    def _valid_key(self, profile: Profile) -> bytes:
        """The current key; raises KeyReplaced if another device has made a newer one."""
        key = self.key(profile)
        if self._copies.is_replaced(profile):
            raise KeyReplaced(REPLACED)
        return key

    def _make_next(self) -> str:
        """Save a new key in slot `next`; returns its id."""
        key = os.urandom(KEY_BYTES)
        self._store.save("next", key)
        return Keys.of(key).key_id.hex()

    def _has_next(self, change: Enable | NewKey) -> bool:
        key = self._store.load("next")
        return key is not None and Keys.of(key).key_id.hex() == change.key_id

    def _forget_lost_key(self, profile: Profile) -> Profile:
        """Drop an unfinished change whose key is no longer in the key store."""
        change = profile.change
        if not isinstance(change, Enable | NewKey):
            return profile
        folders = profile.old_folders
        if isinstance(change, NewKey) and change.key_id != profile.key_id:
            folders = (*folders, *folders_of(change.key_id))
        return self._save(profile, change=None, old_folders=folders)

    def _check_no_unknown_key(self, profile: Profile) -> None:
        """Refuse to overwrite a key that has no profile: it may be the only key to a backup."""
        if profile.change is None and self._store.load("current") is not None:
            raise DeviceStateError(
                "the key store holds a key, but its profile is gone: recover with the password or"
                " the digits, or empty the key store first"
            )

    @staticmethod
    def _check_no_deletion_waits(profile: Profile) -> None:
        """The profile holds one change, so a new key would make it forget the vault's record."""
        if isinstance(profile.change, Disable) or leaves_password(profile.change):
            raise _unfinished(profile)

    @staticmethod
    def _check_no_other_change(profile: Profile) -> None:
        if not isinstance(profile.change, SwitchToDigits | None):
            raise _unfinished(profile)


def _unfinished(profile: Profile) -> AlreadyEnabled:
    return AlreadyEnabled(Message(describe(profile.change) or "", "; finish or abandon that first"))
