"""The durable steps of every change to the backup key, and how they are finished after a kill.

The order of the steps makes a kill harmless at any moment (ADR 14):

1. A new key is saved in slot `next` before anything else knows it.
2. The profile names the change before the vault is asked.
3. The profile names the result before slot `current` is replaced; all later steps are local.
4. What the old backup needs (vault record, key) is replaced last, once the new one is complete.

`finish_pending` continues or undoes an unfinished change. It lets the SDK repeat an interrupted
registration with the same bytes, and asks the vault for its status, which costs no guess. It never
has a password, so it never guesses one or starts a registration (I6). It deletes no active key in
the vault, because the change may be years old, and the password in use on another device. It only
makes a deletion final that the user has asked for, if the vault has no active key.
"""

from __future__ import annotations

import contextlib
from typing import TYPE_CHECKING, Final, Literal, TypeAlias

from msgspec.structs import replace

from quorumvault.backup.errors import AlreadyEnabled, DeviceStateError, KeyUnknown, NotEnabled
from quorumvault.backup.format.keys import KeyFolder, Keys
from quorumvault.backup.key.changes import (
    ChangePassword,
    Disable,
    Enable,
    NewKey,
    SwitchToDigits,
    describe,
    folder_of,
    leaves_password,
    needs_user,
    needs_vault,
    tag_of,
)
from quorumvault.backup.key.device_profile import Profile
from quorumvault.backup.key.failed_call import FailedCall, FailedCallFile
from quorumvault.backup.key.former_keys import follow
from quorumvault.backup.key.lock_state import ASK_TIMEOUT_S, held_now
from quorumvault.backup.key.verifier import make_verifier
from quorumvault.backup.series import erase_series
from quorumvault.errors import AlreadyRegistered, Conflict, Superseded, Tampered, VaultError
from quorumvault.storage.messages import Message, Remedy

if TYPE_CHECKING:
    from quorumvault import RecordStatus, Registered
    from quorumvault.backup.key.changes import Change
    from quorumvault.backup.key.copies import Copies
    from quorumvault.backup.key.device_profile import DeviceProfile
    from quorumvault.backup.key.key_store import KeyStore, Slot
    from quorumvault.backup.key.lazy_vault import LazyVault
    from quorumvault.backup.key.lock_state import Owner

RecordOutcome: TypeAlias = Literal["deleted", "none", "others", "kept"]
"""The vault's record was deleted, did not exist, holds another device's key, or was left alone."""

REPLACE_KEY: Final = Remedy("replace-vault-key", "change the password and confirm the replacement")


class KeySteps:
    """Carries out the durable steps of a change to the key, and finishes interrupted changes.

    The caller locks the profile during every call.
    """

    def __init__(
        self, device: DeviceProfile, store: KeyStore, vault: LazyVault, copies: Copies
    ) -> None:
        self._device = device
        self._store = store
        self._vault = vault
        self._copies = copies
        self.failed_call = FailedCallFile(device.folder)

    # ------------------------------------------------------------ keys

    def key(self, profile: Profile) -> bytes:
        """The current key.

        Raises:
            NotEnabled: backups are off.
            KeyUnknown: the key store has no key, or another profile's.

        """
        if profile.mode == "off":
            pending = describe(profile.change)
            hint = Message(" (", pending, ")") if pending else ""
            raise NotEnabled(
                Message("backups are off on this device", hint, ": enable them, or recover a key")
            )
        if isinstance(profile.change, Disable) and self._store.load("current") is None:
            raise KeyUnknown(
                "turning backups off was interrupted, and the key is no longer on this device: turn"
                " them off again to finish that, or recover the key if you still can"
            )
        return self._load("current", profile.key_id)

    def next_key(self, change: Enable | NewKey) -> bytes:
        """Return the new key of an unfinished change; raises KeyUnknown if it is lost."""
        return self._load("next", change.key_id)

    def stored_keys(self) -> Keys | None:
        """Derive the keys from the key store's current key, even if the profile lacks its id."""
        try:
            key = self._store.load("current")
        except DeviceStateError:  # it contains no valid key
            return None
        return None if key is None else Keys.of(key)

    def _load(self, slot: Slot, key_id: str | None) -> bytes:
        key = self._store.load(slot)
        if key is None or Keys.of(key).key_id.hex() != key_id:
            what = "no key" if key is None else "the key of another profile"
            raise KeyUnknown(
                f"the key store of this device has {what}: recover the key with the password or the"
                " digits"
            )
        return key

    # ------------------------------------------------------------ after an interruption

    def finish_pending(self, *, strict: bool = True) -> Profile:
        """Finish an unfinished change, unless it needs the user; returns the profile.

        Unless `strict` is set, errors of the vault are ignored while the current key is usable.

        Raises:
            VaultError: the vault refused or could not be reached.
            ValueError: the change needs a vault, and there is none.

        """
        profile = self._device.load()
        change = profile.change
        if change is None:
            self._store.erase("next")  # a call was killed before it saved its change
            return profile
        if isinstance(change, Disable) and profile.mode == "off":
            is_done = change.cleared or change.keeps_record or not change.vault
            if is_done or self._finish_deletion(change.registration):
                self.erase_device()  # this loses nothing, so the user need not confirm it
            return self._device.load()
        if change == SwitchToDigits(confirmed=True) and (
            self._finish_deletion(profile.registration)
            if strict
            else self._has_deletion_succeeded(profile)
        ):
            return self._save(profile, registration=None, vault_answer=None, change=None)
        if needs_user(change):
            return profile
        may_wait = not strict and profile.mode != "off"
        if may_wait and needs_vault(change) and not self._vault.configured:
            return profile
        try:
            self._continue(profile, change)
        except VaultError:
            if not may_wait:
                raise
        return self._device.load()

    def _is_vault_empty(self) -> bool:
        """Whether the vault is known to have nothing left to delete."""
        with contextlib.suppress(Exception):  # the app's functions open the vault and make tokens
            return (
                self._vault.configured
                and not self._vault.has_pending_registration()
                and self._vault.open().status(timeout_s=ASK_TIMEOUT_S).registration_id is None
                and self._vault.confirmed_status(required=False).registration_id is None
            )
        return False

    def _finish_deletion(self, registration: str | None) -> bool:
        """If the vault has no active key, erase any deleted key that could still be brought back.

        Returns whether nothing is left in the vault.
        """
        with contextlib.suppress(Exception):  # the app's functions open the vault and make tokens
            if self._is_vault_empty():
                self._erase_hidden(registration)
                return True
        return False

    def _has_deletion_succeeded(self, profile: Profile) -> bool:
        """Check during a backup whether an interrupted deletion in the vault has succeeded.

        The vault is asked only while the outcome is unknown. A backup may run unattended, so that
        nobody would read a warning. Therefore two data centers must confirm the deletion.
        """
        vault = self._vault
        with contextlib.suppress(Exception):  # the app's functions open the vault and make tokens
            if profile.vault_answer or not vault.configured or vault.has_pending_registration():
                return False
            if vault.open().status(timeout_s=ASK_TIMEOUT_S).registration_id is None:
                confirmed = vault.try_confirming(required=True, timeout_s=ASK_TIMEOUT_S)
                if confirmed and confirmed.registration_id is None:
                    self._erase_hidden(profile.registration)
                    return True
            self.update(vault_answer=held_now())
        return False

    def _continue(self, profile: Profile, change: Change) -> None:
        match change:
            case Enable() | NewKey() if not needs_vault(change):
                self._complete(profile, change.registered)
            case Enable() | ChangePassword() | NewKey():
                registration = self._resume_registration(change.before)
                if registration is None:
                    self._undo(profile)
                else:
                    self._complete(profile, registration)

    def _resume_registration(self, before: str | None) -> str | None:
        """Resume an interrupted registration, and return its id if it is active now, else None."""
        vault = self._vault.open()
        try:
            done = vault.resume_registration()
        except (Superseded, Conflict):  # another one replaced it
            done = None
        if done is not None:
            return done.registration_id.hex()
        status = self._status_for_change(required=False)
        active = _hex(status.registration_id)
        # A restore may have brought back an earlier registration of this device.
        return active if status.mine and active != before and not status.restored else None

    def _status_for_change(self, *, required: bool) -> RecordStatus:
        """Return the status of the vault's record, and ask a second data center to confirm it.

        If the vault has no key, the SDK stops counting any earlier registration as this device's
        own. Undoing a deletion can bring such a registration back, and it may hold a different key
        than ours.
        """
        status = self._vault.confirmed_status(required=required)
        if status.registration_id is None:
            self._vault.disown_others(None)
        return status

    # ------------------------------------------------------------ registering with the vault

    def active_registration(
        self, profile: Profile, *, replace_record: bool, way_out: Remedy = REPLACE_KEY
    ) -> str | None:
        """Check that the vault's active registration may be replaced, and return its id, if any.

        `way_out` tells the user how to repeat the call with `replace_record`.

        Raises:
            AlreadyEnabled: the vault holds another device's key, and `replace_record` is not set.
            VaultError: see quorumvault.errors.

        """
        # Resolve any pending registration that a lost profile left behind.
        if self._vault.has_pending_registration():
            self._resume_registration(None)
        status = self._status_for_change(required=True)
        if not replace_record:
            self._check_owner(profile, status, way_out)
        return _hex(status.registration_id)

    def register(
        self, profile: Profile, change: Enable | ChangePassword | NewKey, password: bytes
    ) -> tuple[str, ...]:
        """Register the key under a password, and finish the change.

        Returns the reasons why the registration is not confirmed, if there are any.

        `change.before` must be the result of `active_registration`, which checks whose key this
        replaces.

        Raises:
            VaultError: see quorumvault.errors.
            ValueError: the password has an invalid length.
        """
        key = self.key(profile) if isinstance(change, ChangePassword) else self.next_key(change)
        profile = self._save(profile, change=change)
        self.failed_call.remove()
        try:
            done = self._register(password, key, change)
        except (VaultError, ValueError):
            if pending := self._vault.state().open_registration():
                verifier = make_verifier(key, password, pending.hex())
                key_id = Keys.of(key).key_id.hex()
                self.failed_call.save(FailedCall(tag_of(type(change)), key_id, verifier))
            else:  # the vault stored nothing
                self._undo(profile)
            raise
        self._complete(profile, done.registration_id.hex())
        self.update(verifier=make_verifier(key, password, done.registration_id.hex()))
        return done.doubts

    def _register(
        self, password: bytes, key: bytes, change: Enable | ChangePassword | NewKey
    ) -> Registered:
        vault = self._vault
        if change.before is None:
            return vault.register(password, key, if_absent=True)
        if isinstance(change, ChangePassword):
            # Another device may have registered since two data centers have shown `before`.
            try:
                return vault.register(password, key)
            except AlreadyRegistered as error:
                if _hex(error.registration_id) != change.before:
                    raise
        return vault.register(password, key, replace=True)

    def finish_repeat(
        self, kind: type[Change], password: bytes, *, leaked: bool = False
    ) -> tuple[str, ...] | None:
        """If this call repeats a failed one, finish the registration that the failed call began.

        Returns the reasons why the registration is not confirmed, which may be an empty tuple.
        Returns None if the call is not a repetition. The caller removes `failed_call` once it has
        its result.

        Raises:
            Superseded: that registration is of no use any more, and only the user may make another.
        """
        failed = self.failed_call.load()
        if failed is None or failed.change != tag_of(kind):
            return None
        if not self._is_repeat(failed, password, leaked=leaked):
            return None
        self.failed_call.save(failed)
        profile = self.finish_pending()
        status = self._vault.confirmed_status(required=True)
        ids = {failed.verifier.registration, profile.registration, _hex(status.registration_id)}
        if status.state != "active" or len(ids) > 1:
            self.failed_call.remove()
            raise Superseded(
                "the account has changed since setting this password was interrupted; type the"
                " password again to set it"
            )
        self.update(verifier=failed.verifier)
        doubt = "too few data centers took part in the interrupted registration"
        return (doubt,) if self._vault.state().is_unconfirmed() else ()

    def _is_repeat(self, failed: FailedCall, password: bytes, *, leaked: bool) -> bool:
        profile = self._device.load()
        if isinstance(profile.change, Disable):
            return False
        if failed.key_id not in self._copies.held_keys():
            # An undone enabling has lost its key, without which no password can be told apart.
            return profile.mode == "off"
        key = self._load("current" if profile.key_id == failed.key_id else "next", failed.key_id)
        was_leaked = any(each.leaked for each in follow(profile.former, Keys.of(key))[:1])
        return failed.verifier.accepts(key, password) and (was_leaked or not leaked)

    def _owner_of(
        self, profile: Profile, status: RecordStatus, *, or_former: bool = False
    ) -> Owner:
        """Whose key the vault's registration holds, whichever device made it."""
        if status.registration_id is None:
            return "unknown"
        if _is_known(profile, status):
            return "ours"
        return self._copies.owner_of(profile, status.registration_id, or_former=or_former)

    def _is_ours(self, profile: Profile, status: RecordStatus, *, or_former: bool = False) -> bool:
        return self._owner_of(profile, status, or_former=or_former) == "ours"

    def _check_owner(self, profile: Profile, status: RecordStatus, way_out: Remedy) -> None:
        """Refuse to replace a key in the vault that may be the only key to a backup."""
        if status.state not in {"active", "exhausted"}:
            return
        if profile.mode != "password" and not leaves_password(profile.change):
            raise AlreadyEnabled(
                "the vault already holds a key for this account, and a new registration would"
                " destroy it: recover it with its password to make backups with it, or confirm that"
                " it may be replaced"
            )
        # A former key may be replaced too, because the current key can decrypt it.
        if not self._is_ours(profile, status, or_former=True):
            if status.restored:
                message = Message(
                    "the vault was restored, and has a key that this device does not recognise. If"
                    " another device has set the newest password or key, recover with that"
                    " password. Otherwise ",
                    way_out,
                    ", which destroys the key in the vault",
                )
                raise AlreadyEnabled(message)
            message = Message(
                "another device has changed the key or its password in the vault. ",
                Remedy("recover-new-key", "Recover the key"),
                " with the current password, and then try again. If you do not know that"
                " password, ",
                way_out,
                ", which destroys the key in the vault",
            )
            raise AlreadyEnabled(message)

    # ------------------------------------------------------------ last steps

    def _complete(self, profile: Profile, registration: str | None) -> None:
        """Update the key store and the profile, now that a password or digits protect the key."""
        change = profile.change
        answer = None if registration is None else held_now()
        locked: dict[str, object] = {
            "registration": registration,
            "vault_answer": answer,
            "change": None,
        }
        if isinstance(change, ChangePassword):
            if registration and (keys := self._copies.current_keys(profile)):
                self._copies.note_registration(profile, keys, registration)
            self._save(profile, mode="password", **locked)
            return
        if not isinstance(change, Enable | NewKey):
            raise DeviceStateError("the profile names no change that could be completed")
        if change.registered != registration:
            change = replace(change, registered=registration)
            profile = self._save(profile, change=change, vault_answer=answer)
        elif registration:  # The vault answered an interrupted call, perhaps months ago.
            locked["vault_answer"] = profile.vault_answer
        # The remaining steps are safe to repeat after a kill.
        key = self.next_key(change)
        self._store.save("current", key)
        if isinstance(change, NewKey):
            if registration:
                self._copies.note_registration(profile, Keys.of(key), registration)
            if profile.mode == "password" and change.how == "digits":
                locked["change"] = SwitchToDigits(confirmed=True)  # the record is still to delete
            generation, created_s = change.generation, change.created_s
            old_folders = folders_to_delete(profile, change.key_id)
        else:
            generation, created_s, old_folders = 0, None, profile.old_folders
        self._save(
            profile,
            mode=change.how,
            key_id=change.key_id,
            generation=generation,
            last_created_s=created_s,
            old_folders=old_folders,
            retiring=isinstance(change, NewKey),
            moved=None,
            **locked,
        )
        self._store.erase("next")

    def _undo(self, profile: Profile) -> None:
        """Return to the state before the change, because its registration will never be active."""
        change = profile.change
        if isinstance(change, NewKey):  # keep the key, which may have a backup already
            self._save(profile, change=replace(change, asking=False, before=None))
        elif profile.mode == "digits" and profile.registration:  # it was never deleted
            self._save(profile, change=SwitchToDigits(confirmed=True))
        else:
            self._save(profile, change=None)
            self._store.erase("next")

    def _delete_record(self, registration: str | None) -> RecordOutcome:
        """Delete the key in the vault for good if it is this device's.

        Returns "deleted", "none" if the vault has no key, or "others" if the key is not ours.
        """
        vault = self._vault.open()
        if self._vault.has_pending_registration():  # it could become active after the deletion
            try:
                vault.resume_registration()
            except (Superseded, Conflict, Tampered):
                vault.abandon_registration()
        status = self._vault.confirmed_status(required=False)
        profile = self._device.load()
        if profile.mode == "digits" and profile.vault_answer:  # it may be untrue from here on
            profile = self._save(profile, vault_answer=None)
        if status.state == "none":
            with contextlib.suppress(Conflict):
                self._erase_hidden(registration)
        if status.registration_id is None:
            return "none"
        profile = replace(profile, registration=registration)
        if not self._is_ours(profile, status):
            return "others"
        self._vault.erase(status.registration_id, is_active=True)
        return "deleted"

    def _erase_hidden(self, registration: str | None) -> None:
        """Erase for good a key whose earlier deletion can perhaps still be undone.

        The request names one registration, or else an id that no registration has. So it cannot
        delete a registration that another device makes meanwhile. In that case the call raises
        Conflict, and the new registration has already destroyed the deleted key.
        """
        self._vault.erase(bytes.fromhex(registration or "") or bytes(32), is_active=False)

    def end_disable(self, change: Disable) -> RecordOutcome:
        """Delete the vault's record if the user has asked for that, and then this device's key."""
        self.update(change=change)
        record: RecordOutcome = "none"
        if change.vault and not change.keeps_record:
            record = self._delete_record(change.registration)
        elif change.vault and not self._is_vault_empty():
            record = "kept"
        self.update(change=replace(change, cleared=True))
        self.erase_device()
        return record

    def erase_device(self) -> None:
        """Delete the keys, and all that the profile knows."""
        self._store.erase("current")
        self._store.erase("next")
        self.failed_call.remove()
        erase_series(self._device.folder)
        self._device.save(Profile())

    def update(self, **changes: object) -> None:
        """Change fields of the saved profile."""
        self._save(self._device.load(), **changes)

    def _save(self, profile: Profile, **changes: object) -> Profile:
        changed = replace(profile, **changes)
        self._device.save(changed)
        return changed


def folders_to_delete(profile: Profile, new_key_id: str) -> tuple[str, ...]:
    """The folders to delete once the new key has replaced the current one.

    A change begun by a format 1 client has not saved the old key under the new one, so the old
    backup is deleted.
    """
    linked = any(link.is_under(folder_of(new_key_id)) for link in profile.former)
    if linked or profile.key_id in {None, new_key_id}:
        return profile.old_folders
    return (*profile.old_folders, KeyFolder(str(profile.key_id), 1).name)


def _is_known(profile: Profile, status: RecordStatus) -> bool:
    """Whether this device has made, recovered or moved the vault's registration."""
    known = {each.hex() for each in (status.registration_id, status.moved_from) if each}
    return status.mine or profile.registration in known


def _hex(value: bytes | None) -> str | None:
    return None if value is None else value.hex()
