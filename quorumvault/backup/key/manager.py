"""Creates the backup key, protects it with a password or digits, replaces it, and deletes it.

`KeyManager` starts each change that a user asks for; `steps` finishes it, also after a kill.
"""

from __future__ import annotations

import contextlib
import os
from dataclasses import dataclass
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
from quorumvault.backup.key.former_keys import follow, make_link
from quorumvault.backup.key.key_store import KEY_BYTES
from quorumvault.backup.key.lock_state import (
    OTHER_REGISTRATION,
    Reply,
    ask_vault,
    describe_lock,
    held_now,
)
from quorumvault.backup.key.replaced_keys import REPLACED, START_AGAIN
from quorumvault.backup.key.steps import KeySteps, folders_to_delete
from quorumvault.errors import Tampered
from quorumvault.storage.messages import Message, Remedy

if TYPE_CHECKING:
    from quorumvault import RecordStatus
    from quorumvault.backup.format.documents import Manifest
    from quorumvault.backup.key.changes import Change, Mode
    from quorumvault.backup.key.device_profile import Profile
    from quorumvault.backup.key.lock_state import KeyLock, Owner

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

_IF_VAULT_IS_GONE: Final = Message(
    ". If the vault is gone for good, turn backups off and keep the copies",
    Remedy("keep-copies"),
    ". Then recover the key with the digits",
)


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
    """Starts the changes to one profile's backup key that the user asks for.

    The caller must lock the profile during every call.
    """

    def enable_password(
        self, password: bytes, *, replace_record: bool, **settings: object
    ) -> Secured:
        """Make a key and protect it with a password."""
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

    def make_digits(self, *, leaked: bool, **settings: object) -> bytes:
        """Make a key and return it, to be shown as digits; the current key stays valid."""
        profile = self.finish_pending()
        if profile.mode == "password":
            raise AlreadyEnabled("backups are on, locked by password: switch to digits instead")
        change = profile.change
        self._check_no_deletion_waits(profile)
        # An unfinished key is returned again, because the user may have written its digits down.
        if profile.mode != "off":
            is_repeat = isinstance(change, NewKey) and self._has_next(change)
            has_key = self._copies.current_keys(profile) is not None
            key = self.next_key(self._begin_new_key(profile, leaked=leaked))
            if is_repeat and self._was_made_for_leak(key) is None and has_key:
                self.link(Keys.of(key), leaked=False)  # a leak may have happened since it was made
            return key
        if isinstance(change, Enable) and self._has_next(change):
            return self.next_key(change)
        profile = self._forget_next_key(profile)
        self._check_no_unknown_key(profile)
        profile = self._save(profile, **settings)
        change = Enable(self._make_next(), "digits")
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

    def change_password(
        self, password: bytes, *, replace_record: bool = False, new_account: bool = False
    ) -> Secured:
        """Protect the current key with a new password, whether it now has a password or digits."""
        if new_account:
            self._vault.leave_other_account()
        if secured := self._repeat(ChangePassword, password):
            return secured
        profile = self.finish_pending()
        self._check_no_other_change(profile)
        self._valid_key(profile)
        before = self.active_registration(profile, replace_record=replace_record)
        doubts = self.register(profile, ChangePassword(before), password)
        return Secured("password", WARNING["password"], doubts)

    def switch_to_digits(self) -> bytes:
        """Begin the switch from a password to digits, and return the key to show as digits."""
        profile = self._finish_unless_switching()
        if profile.mode == "digits" and not leaves_password(profile.change):
            raise AlreadyEnabled("the key is locked by digits already")
        if not self._may_finish_with_digits(profile):
            self._check_no_other_change(profile)
        key = self._key_for_digits(profile)
        self._save(profile, change=profile.change or SwitchToDigits())
        return key

    def confirm_digits(self, typed: str) -> Secured:
        """Delete the vault's record, if the user has typed back the digits that were shown."""
        profile = self._finish_unless_switching()
        if not (
            isinstance(profile.change, SwitchToDigits) or self._may_finish_with_digits(profile)
        ):
            raise NotEnabled("the digits were not shown: switch to digits first")
        check_digits(typed, self._key_for_digits(profile))
        if isinstance(profile.change, NewKey):
            self._vault.disown_others(None)  # the former key's password must not count as ours
            change = replace(profile.change, how="digits", confirmed=True, asking=False)
            if not change.generation and (made := self._backup_of_new_key(profile, change)):
                # The call that made this backup was killed before it could record it.
                change = replace(change, generation=made.generation, created_s=made.created_s)
            self._complete(self._save(profile, change=change), None)
            profile = self._device.load()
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
        """Return the current key, whose digits the user keeps in case the password is lost.

        The profile records that the digits were shown.
        """
        profile = self.finish_pending(strict=False)
        key = self._valid_key(profile)
        self.update(spare_key_id=profile.key_id)
        return key

    def check_password(self, secret: bytes) -> bool:
        """Test a password against its hash in the profile, which need not be locked."""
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

    def check_new_key(self, profile: Profile, *, leaked: bool, replace_record: bool) -> str | None:
        """Check that a new key may replace the vault's registration, and return the latter's id."""
        text = "repeat this and confirm the replacement"
        way_out = Remedy("replace-with-new-key", text, {"leaked": leaked})
        return self.active_registration(profile, replace_record=replace_record, way_out=way_out)

    def check_can_begin(self, profile: Profile) -> None:
        """Refuse a new key if backups are off, or a deletion is unfinished."""
        self._check_no_deletion_waits(profile)
        if profile.mode == "off":
            raise NotEnabled("backups are off on this device: enable them first")

    def begin_new_key(self, profile: Profile, *, leaked: bool) -> NewKey:
        """Begin or continue the replacement of the key, and return that unfinished change.

        If digits protect the key, `make_digits` must already have begun the change.
        """
        change = profile.change
        if profile.mode == "password":
            return self._begin_new_key(profile, leaked=leaked)
        if not isinstance(change, NewKey) or not self._has_next(change):
            self._forget_next_key(profile)
            raise NotEnabled("make the new digits first, and show them")
        for_leak = self._was_made_for_leak(self.next_key(change))
        if leaked and not for_leak and (for_leak is False or change.confirmed):
            message = Message(
                "these digits were made before the leak was reported, so they may have leaked"
                " too. ",
                Remedy("make-new-digits", "Make new digits for the leak"),
            )
            raise AlreadyEnabled(message)
        return change

    def _begin_new_key(self, profile: Profile, *, leaked: bool) -> NewKey:
        """Make a new key, or return the unfinished change of an earlier call.

        A leaked copy of the profile contains the unfinished key too. So with `leaked`, an
        unfinished key is reused only if it was itself made because of a leak. Any other unfinished
        key counts as leaked, and the backups under it will be erased.
        """
        change, exposed = profile.change, []
        if isinstance(change, NewKey) and self._has_next(change):
            unfinished = self.next_key(change)
            if not leaked or self._was_made_for_leak(unfinished):
                return change
            exposed.append(unfinished)
        if leaked:
            exposed.insert(0, self.key(profile))
        profile = self._forget_next_key(profile)
        change = NewKey(self._make_next(), "password" if profile.mode == "password" else "digits")
        links = (make_link(each, Keys.of(self.next_key(change)), leaked=True) for each in exposed)
        self._save(profile, change=change, former=(*profile.former, *links))
        return change

    def _was_made_for_leak(self, key: bytes) -> bool | None:
        """Whether this new key was made because the current key leaked.

        Returns None if the current key is not yet saved encrypted under the new one.
        """
        former = follow(self._device.load().former, Keys.of(key))
        return former[0].leaked if former else None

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
        """Update fields of the unfinished change of key, and save it in the profile."""
        profile, change = self._device.load(), replace(change, **changes)
        disable = profile.change if isinstance(profile.change, Disable) else None
        self._save(profile, change=replace(disable, former=change) if disable else change)

    def lock_new_key(
        self,
        password: bytes | None,
        generation: int,
        created_s: int,
        *,
        leaked: bool,
        replace_record: bool,
    ) -> tuple[str, ...]:
        """Protect the new key, which now has a complete backup, and make it the current key.

        Returns the reasons why its registration is not confirmed, if there are any.
        """
        profile = self._device.load()
        if not isinstance(profile.change, NewKey):
            raise DeviceStateError("the profile does not name the new key; call again")
        change = replace(profile.change, generation=generation, created_s=created_s)
        profile = self._save(profile, change=change)
        if password is not None:
            before = self.check_new_key(profile, leaked=leaked, replace_record=replace_record)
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
            return self._save(profile, mode="password", vault_answer=held_now(), change=None)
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
        """Record in the profile that backups are being turned off, and return that change.

        If both the backups and the vault's record are to be deleted, the vault is asked now. So an
        unreachable vault makes the call fail before any backup is deleted.
        """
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
        """Return whether the vault still has the key; None if no password protects the key.

        With `ask` the vault is asked, for a few seconds at most; otherwise its last answer is used.
        The profile need not be locked.
        """
        if profile.mode != "password":
            return None
        reply = self._ask(profile)[0] if ask else None
        return describe_lock(reply, profile.vault_answer, asked=ask)

    def check_lock(self) -> KeyLock | None:
        """Ask the vault whether it still has the key, and save its answer in the profile.

        Returns None if no password protects the key.
        """
        profile = self._device.load()
        if profile.mode != "password":
            return None
        reply, registration = self._ask(profile)
        if isinstance(reply, Reply):
            with contextlib.suppress(DeviceStateError):  # the next backup asks again
                self._save(profile, vault_answer=reply.to_save(), registration=registration)
        return describe_lock(reply, profile.vault_answer, asked=True)

    def _ask(self, profile: Profile) -> tuple[Reply | str | None, str | None]:
        """Ask the vault whether it still has our key.

        Returns its reply, and the id of the newest registration that is known to hold the key. The
        reply is an error message if the request failed, and None if there is no vault.
        """
        registration = profile.registration

        def owner_of(status: RecordStatus) -> Owner:
            nonlocal registration
            owner = self._owner_of(profile, status)
            if owner == "ours" and not status.mine and status.registration_id is not None:
                registration = status.registration_id.hex()
            return owner

        reply = ask_vault(self._vault, owner_of, profile.registration)
        return reply, registration

    # ------------------------------------------------------------ helpers

    def _finish_unless_switching(self) -> Profile:
        """Finish any interrupted change except a switch to digits, and return the profile.

        A repeated switch to digits must succeed even if nothing is left to delete. An interrupted
        registration is allowed to stay unfinished, because the vault may be gone for good. The
        switch deals with it when it deletes the record.
        """
        profile = self._device.load()
        if isinstance(profile.change, SwitchToDigits):
            return profile
        return self.finish_pending(strict=not _waits_for_vault(profile))

    def _may_finish_with_digits(self, profile: Profile) -> bool:
        """Whether the user may switch to digits although a change is unfinished.

        That is allowed only if the change can be neither finished nor given up without the vault.
        It is not allowed for a new key that can be given up, because the password for the current
        key would still work after the switch.
        """
        change, last = profile.change, profile.vault_answer
        if profile.mode != "password" or not isinstance(change, NewKey) or needs_vault(change):
            return _waits_for_vault(profile)
        changed = last is not None and last.answer in OTHER_REGISTRATION
        return (
            self._backup_of_new_key(profile, change) is not None
            and not self._copies.can_abandon(profile, change, vault_changed=changed)
            and not isinstance(self._ask(profile)[0], Reply)
        )

    def _backup_of_new_key(self, profile: Profile, change: NewKey) -> Manifest | None:
        """The new key's newest complete backup, if that key was made to replace the current one.

        An unfinished key from before a recovery cannot decrypt the recovered key, and may have
        leaked.
        """
        keys = self._copies.held_keys().get(change.key_id)
        former = follow(profile.former, keys) if keys else []
        if keys and any(each.keys.key_id.hex() == profile.key_id for each in former):
            return self._copies.newest_complete(keys)
        return None

    def _key_for_digits(self, profile: Profile) -> bytes:
        """Return the key whose digits to show: the unfinished new key if any, else the current one.

        Such a new key already has a complete backup, and the current key may have leaked.
        """
        key = self._valid_key(profile)
        return self.next_key(profile.change) if isinstance(profile.change, NewKey) else key

    def _repeat(self, kind: type[Change], password: bytes) -> Secured | None:
        """If this call repeats a failed one, finish that call's registration; else return None."""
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
        """Generate a key, save it in the key store's slot `next`, and return its id."""
        key = os.urandom(KEY_BYTES)
        self._store.save("next", key)
        return Keys.of(key).key_id.hex()

    def _has_next(self, change: Enable | NewKey) -> bool:
        key = self._store.load("next")
        return key is not None and Keys.of(key).key_id.hex() == change.key_id

    def _forget_next_key(self, profile: Profile) -> Profile:
        """Drop an unfinished change whose key is lost, or must not be used."""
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
        """Refuse a new key while the deletion of the vault's record is unfinished.

        The profile holds only one unfinished change, so a new key would make it forget the
        deletion.
        """
        if isinstance(profile.change, Disable):
            raise _unfinished(profile)
        if leaves_password(profile.change):
            raise _unfinished(profile, _IF_VAULT_IS_GONE)

    @staticmethod
    def _check_no_other_change(profile: Profile) -> None:
        if isinstance(profile.change, NewKey):
            raise _unfinished(profile, Message(". If neither is possible, ", START_AGAIN))
        if not isinstance(profile.change, SwitchToDigits | None):
            raise _unfinished(profile)


def _waits_for_vault(profile: Profile) -> bool:
    """Whether a password protects the key, and the outcome of a new registration is unknown."""
    change = profile.change
    is_registering = isinstance(change, ChangePassword | NewKey) and needs_vault(change)
    return is_registering and profile.mode == "password"


def _unfinished(profile: Profile, advice: str = "") -> AlreadyEnabled:
    what = describe(profile.change) or ""
    return AlreadyEnabled(Message(what, "; finish or abandon that first", advice))
