"""`Backup`: everything that an app needs for its users' backups.

It builds its parts, turns arguments into values (`options`), and hands each call to the key manager
or to a function in `operations`. `AsyncBackup` has the same methods for an event loop.
"""

from __future__ import annotations

import functools
import sys
import threading
from datetime import datetime
from typing import TYPE_CHECKING, Literal, Self, TypeVar

from quorumvault import _arguments, _platform
from quorumvault._internal import password_bytes
from quorumvault._platform import refused_by_host
from quorumvault._tracebacks import decorate_methods, methods_hide_secrets
from quorumvault.backup.errors import AlreadyEnabled, BackupError, NotEnabled
from quorumvault.backup.key.copies import Copies
from quorumvault.backup.key.device_profile import DeviceProfile
from quorumvault.backup.key.digits import show_digits
from quorumvault.backup.key.history import KeyHistory
from quorumvault.backup.key.key_store import FileKeyStore
from quorumvault.backup.key.lazy_vault import AccountChanged, LazyVault
from quorumvault.backup.key.manager import KeyManager
from quorumvault.backup.key.profile_storage import ProfileStorage
from quorumvault.backup.key.strength import require
from quorumvault.backup.operations import back_up, devices, disable, forget, read, recover
from quorumvault.backup.operations.parts import Parts
from quorumvault.backup.operations.status import status
from quorumvault.backup.options import Check, Controls, CreateOptions, RestoreOptions
from quorumvault.backup.selector import Selector
from quorumvault.backup.series import check_device_name
from quorumvault.errors import OtherAccount
from quorumvault.storage.progress import SILENT

if TYPE_CHECKING:
    import builtins
    from collections.abc import Callable, Iterator, Mapping, Sequence
    from os import PathLike

    from quorumvault.backup.key.key_store import KeyStore
    from quorumvault.backup.key.lazy_vault import VaultMaker
    from quorumvault.backup.key.manager import Secured
    from quorumvault.backup.operations.devices import Device
    from quorumvault.backup.operations.disable import Disabled
    from quorumvault.backup.operations.forget import Freed
    from quorumvault.backup.operations.status import Status
    from quorumvault.backup.restore import Restored
    from quorumvault.backup.results import Made, Notice
    from quorumvault.backup.show import Item, Summary
    from quorumvault.backup.verify import Verified
    from quorumvault.storage.progress import Progress

T = TypeVar("T")


def _methods_explain_errors(kind: type[T]) -> type[T]:
    """Wrap every method of the class, so that errors that any call can meet get clear messages.

    These errors are a token for another account, and a failure to start a thread. A call during the
    interpreter's shutdown is refused, because it would hang.
    """

    def decorate(method: Callable[..., object]) -> Callable[..., object]:
        @functools.wraps(method)
        def call(*arguments: object, **options: object) -> object:
            if sys.is_finalizing():
                if method.__name__ == "close":  # the system is about to close the connections
                    return None
                raise BackupError(refused_by_host(RuntimeError("interpreter shutdown")))
            try:
                return method(*arguments, **options)
            except OtherAccount as error:
                raise AccountChanged(error) from error
            except RuntimeError as error:
                if "new thread" not in str(error):  # Python has no class for this error
                    raise
                raise BackupError(refused_by_host(error)) from error

        return call

    return decorate_methods(kind, decorate)


@methods_hide_secrets
@_methods_explain_errors
class Backup:
    """The backups of one device.

    The backup key is either stored in the vault under a password, or written down by the user as 64
    digits. After an error or a crash, repeat the call: it first finishes the interrupted change.
    The client never repeats a password guess by itself.

    You may use the object from several threads, but only one call at a time may change something. A
    second such call raises `InUse`.

    The following errors are not repeated under each method. Any call can raise `DeviceStateError`.
    A call that needs the key can raise `NotEnabled` or `KeyUnknown`. A call that uses the storage
    can raise `StorageError`, `Damaged` or `FutureVersion`, and one that contacts the vault can
    raise `VaultError`.

    Args:
        storage: a storage URL or a path; None uses the saved value.
        device: the folder for this device's settings and state, called its profile. It is created
            with mode 0700. Do not back it up or copy it to another device.
        vault: a function that takes the path of a state file and returns the account's `Vault`. It
            is called only when the vault is needed. A fake needs only the public methods, and must
            not call `Vault.__init__`. To wrap a real `Vault`, subclass it or pass on its private
            methods too. Otherwise the wrapper's `status` alone decides whether a key is replaced
            or deleted, without a second data center.
        key_store: where the key is stored; default: files in `device`.
        storage_options: JSON-compatible options of the storage; None uses the saved ones.
        device_name: the name that `list` shows; defaults to the saved name, else the host name.

    Raises:
        BackupError: the system is Windows, where file backups are not supported.

    """

    def __init__(
        self,
        storage: str | PathLike[str] | None,
        device: str | PathLike[str],
        *,
        vault: VaultMaker | None = None,
        key_store: KeyStore | None = None,
        storage_options: Mapping[str, object] | None = None,
        device_name: str | None = None,
    ) -> None:
        if not _platform.HAS_DIR_FD:
            raise BackupError(
                "file backups work on Linux and macOS only. On Windows, keep the key with Vault,"
                " and encrypt single files with quorumvault.file_encryption"
            )
        name = (
            None
            if device_name is None
            else check_device_name(_arguments.text(device_name, "device_name"))
        )
        if vault is not None and not callable(vault):
            raise _arguments.wrong_type(vault, "vault", "a function from a state file to a Vault")
        storage = None if storage is None else _arguments.text(storage, "storage")
        profile = DeviceProfile(_arguments.folder(device, "device"))
        place = ProfileStorage(profile, storage, storage_options)
        store = FileKeyStore(profile.folder) if key_store is None else key_store
        lazy_vault = LazyVault(vault, profile.vault_file, profile.forget_unused_vault)
        copies = Copies(profile, store, place)
        manager = KeyManager(profile, store, lazy_vault, copies)
        history = KeyHistory(profile, place, copies, manager)
        self._parts = Parts(profile, store, lazy_vault, place, copies, manager, history, name)

    def __enter__(self) -> Self:
        return self

    def __exit__(self, *_: object) -> None:
        self.close()

    def close(self) -> None:
        """Close the connections. Calling it twice is harmless."""
        self._parts.vault.close()
        self._parts.storage.close()

    def status(
        self, *, ask_vault: bool = False, ask_storage: bool | Literal["briefly"] = False
    ) -> Status:
        """Return what this device knows about its backups.

        Args:
            ask_vault: ask the vault whether it still has the key, which costs no guess and takes at
                most 5 s. If another device has changed the record, the storage is read too. Without
                `ask_vault`, `Status.lock` is the vault's last saved answer.
            ask_storage: check whether another device has replaced the key. With "briefly", ignore a
                storage that fails or does not answer within 5 s.

        """
        return status(self._parts, ask_vault=ask_vault, ask_storage=ask_storage)

    def guesses(self) -> int | None:
        """Return the number of guesses left, or None if the vault has no key or digits are used.

        Asking costs no guess.
        """
        if self._parts.device.load().mode == "digits" or not self._parts.vault.configured:
            return None
        return self._parts.vault.open().status().guesses_remaining

    def finish(self) -> Status:
        """Finish an interrupted change, unless it needs the user, as a deletion in the vault does.

        Every call that changes something does this first. An app can also call it at startup.
        """
        parts = self._parts
        with parts.device.locked():
            profile = parts.manager.finish_pending()
            keys = parts.copies.current_keys(profile)
            if (profile.retiring or profile.old_folders) and keys and parts.copies.has_backup(keys):
                parts.history.retire_former()
            parts.manager.failed_call.remove()  # a later call is not a repeat
        return self.status()

    def abandon(self) -> Status:
        """Cancel an unfinished change that waits for the user, and keep the current key.

        You can cancel unconfirmed digits, a new key that has no password or confirmed digits yet,
        and an interrupted `disable`. The call completes any other unfinished change. After
        cancelling `disable`, check in `Status.lock` whether the vault still has the key.

        After an interrupted `confirm_digits`, the device returns to its password if the vault still
        has the key. `Status.mode` shows the result.

        Raises:
            KeyUnknown: the interrupted `disable` has already deleted this device's key.
            DeviceStateError: the change was not cancelled, because its new key may be in use.

        """
        with self._parts.device.locked():
            self._parts.manager.abandon()
        return self.status()

    # ------------------------------------------------------------ the key

    def enable_with_password(
        self,
        password: str | bytes,
        *,
        check_strength: bool = True,
        hints: Sequence[str] = (),
        replace: bool = False,
    ) -> Secured:
        """Make a key, and store it in the vault under the password.

        If you repeat an interrupted call with another password, the later password is the valid
        one.

        Args:
            password: at most 4,096 bytes, as the user typed it.
            check_strength: refuse a password that is easy to guess.
            hints: words that an attacker would try, such as the user's name.
            replace: destroy the key that the vault already holds for the account. Backups under
                that key become unreadable.

        Raises:
            WeakPassword, AlreadyEnabled: nothing was changed.
            VaultError: `status().unfinished` says what remains to be done.

        """
        secret = _new_secret(password, hints, check_strength=check_strength)
        with self._parts.device.locked():
            return self._parts.manager.enable_password(
                secret,
                replace_record=_arguments.flag(replace, "replace"),
                **self._parts.storage.settings(),
            )

    def make_digits(self, *, leaked: bool = False) -> str:
        """Make a key, and return its 64 digits, for the user to write down.

        Have the user type the digits back. Pass that input to `enable_with_digits`, or to `new_key`
        if backups already use digits. Until you do, `make_digits` returns the same digits again.

        Args:
            leaked: the digits are for `new_key(leaked=True)`. Digits from before the leak are then
                not returned again.

        Raises:
            AlreadyEnabled: a password protects the key; use `switch_to_digits`.

        """
        with self._parts.device.locked():
            leaked, settings = _arguments.flag(leaked, "leaked"), self._parts.storage.settings()
            return show_digits(self._parts.manager.make_digits(leaked=leaked, **settings))

    def enable_with_digits(self, typed: str) -> Secured:
        """Turn backups on with the digits of `make_digits`, as the user typed them back.

        Raises:
            MistypedDigits, AlreadyEnabled.
            NotEnabled: `make_digits` was not called.

        """
        with self._parts.device.locked():
            return self._parts.manager.confirm_new_digits(_arguments.text(typed, "typed"))

    def change_password(
        self,
        password: str | bytes,
        *,
        check_strength: bool = True,
        hints: Sequence[str] = (),
        replace: bool = False,
        new_account: bool = False,
    ) -> Secured:
        """Change the password in a single step. The key stays the same, so nothing is uploaded.

        The arguments and errors are those of `enable_with_password`. You need `replace` if the
        vault holds a key that this device does not recognise, for example after a restore of the
        vault.

        Set `new_account` if the user confirms that the account has a new id, after an error or
        warning with the remedy `new-account`. The key is then stored under the token's account,
        even if this device uses digits. The former account's record stays.

        Raises:
            NotEnabled: backups are off, or use digits; see `switch_to_password`.
            KeyReplaced: another device has made a new key; recover that key.

        """
        secret = _new_secret(password, hints, check_strength=check_strength)
        replace = _arguments.flag(replace, "replace")
        new_account = _arguments.flag(new_account, "new_account")
        with self._parts.device.locked():
            if self._parts.device.load().mode == "digits" and not new_account:
                raise NotEnabled("the key is locked by digits: switch to a password instead")
            return self._parts.manager.change_password(
                secret, replace_record=replace, new_account=new_account
            )

    def switch_to_password(
        self,
        password: str | bytes,
        *,
        check_strength: bool = True,
        hints: Sequence[str] = (),
        replace: bool = False,
    ) -> Secured:
        """Store the key in the vault under a password, instead of keeping its 64 digits.

        The digits still open the backup until `new_key` replaces the key. The arguments and errors
        are those of `enable_with_password`.
        """
        secret = _new_secret(password, hints, check_strength=check_strength)
        with self._parts.device.locked():
            if self._parts.device.load().mode == "password":
                raise AlreadyEnabled("a password locks the key already: change it instead")
            return self._parts.manager.change_password(
                secret, replace_record=_arguments.flag(replace, "replace")
            )

    def switch_to_digits(self) -> str:
        """Return the key's 64 digits for the user to write down. Then call `confirm_digits`.

        Raises:
            AlreadyEnabled, KeyReplaced.

        """
        with self._parts.device.locked():
            return show_digits(self._parts.manager.switch_to_digits())

    def confirm_digits(self, typed: str) -> Secured:
        """Check the digits that the user typed back, and delete the vault's key for good.

        Raises:
            MistypedDigits: ask the user again.
            NotEnabled: `switch_to_digits` was not called.
            VaultError: the device now uses digits, but the password may still work. Each backup
                warns of that until you repeat this call or call `abandon`.
        """
        with self._parts.device.locked():
            return self._parts.manager.confirm_digits(_arguments.text(typed, "typed"))

    def show_digits(self) -> str:
        """Return the key's 64 digits, for use if the password is lost. `new_key` changes them."""
        with self._parts.device.locked():
            return show_digits(self._parts.manager.spare_key())

    def check_password(self, password: str | bytes) -> bool:
        """Return whether this is the password that was last used on this device.

        The check is local, so it costs no guess. If another device changes the password, this
        device learns of it at the next `create`.

        Raises:
            NoVerifier: this device has not seen the current password; call `recover_with_password`
                once.
            NotEnabled: no password protects the key.

        """
        return self._parts.manager.check_password(password_bytes(password))

    def recover_with_password(self, password: str | bytes, *, link_keys: bool = False) -> Status:
        """Recover the key from the vault; then `restore` and `create` work on this device.

        Guesses are counted as in `Vault.recover`, which also lists the vault's errors. On a device
        that already has the key, the call tests the password. If another device has replaced the
        key, this device gets the new key and continues its backups.

        Args:
            password: as the user typed it.
            link_keys: take the vault's key even if this storage does not show that it has replaced
                this device's key. The vault's key then opens this device's backups here too. Set it
                only if the user confirms that the vault's key is the newer one, after an error with
                the remedy `link-keys`.

        Raises:
            WrongKey: the password is right, but the storage holds only backups of other keys.
            AlreadyEnabled: this device uses digits, or has backups under a different key.
            KeyReplaced: the recovered key was replaced because it leaked; its backups were erased.

        """
        secret = password_bytes(password)
        link_keys = _arguments.flag(link_keys, "link_keys")
        with self._parts.device.locked():
            recover.with_password(self._parts, password, secret, link_keys=link_keys)
        return self.status()

    def recover_with_digits(self, text: str) -> Status:
        """Recover the key from its 64 digits; then `restore` and `create` work on this device.

        Raises:
            MistypedDigits, NoBackup, WrongKey.
            AlreadyEnabled: this device uses a password, or already has a different key that opens
                backups in the storage.
            KeyReplaced: the recovered key was replaced because it leaked; its backups were erased.

        """
        with self._parts.device.locked():
            recover.with_digits(self._parts, _arguments.text(text, "text"))
        return self.status()

    # ------------------------------------------------------------ backups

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
        require_files: bool = False,
        workers: int | None = None,
        progress: Progress = SILENT,
        stop: threading.Event | None = None,
        on_notice: Callable[[Notice], object] | None = None,
    ) -> Made:
        """Back up these files and folders; then remove this device's backups that have expired.

        If a file cannot be read, its last backed-up version is carried over and listed in
        `Made.kept`. The logger `quorumvault.backup` then gets a warning.

        Data that the storage already has is not uploaded again. If the device does not know yet
        whether the vault accepted a new key, the call backs up under both the current and the new
        key, and returns the current key's result.

        If a password protects the key, the call ends by asking whether the vault still has the key
        (`Made.lock`). Asking costs no guess and takes at most 5 s. Show `lock.warning` to the user,
        and treat the backup as failed if `lock.safety` is "at-risk".

        Args:
            paths: files and folders, at least one.
            exclude: glob patterns of files and folders to leave out. Sockets, named pipes,
                profiles, files with the 64 digits and the storage are always left out.
            skip_unreadable: leave out files that can't be read and are in no earlier backup, and
                list them in `Made.skipped`.
            keep_days: how long to keep a backup after a newer one is made; by default the saved
                value, or 30.
            drop: paths to stop carrying over from earlier backups.
            new_disk: allow a storage that lacks the earlier backups, such as a second USB stick.
            check: which data to verify after the upload.
            require_files: refuse sources without any file. Otherwise they are refused only if the
                last backup had files, so that an app can back up a folder that is still empty.
            workers: the number of threads.
            progress: receives progress, from any thread.
            stop: set this event to cancel the call.
            on_notice: receives each notice about a pattern that matches nothing, before anything is
                uploaded. It may set `stop`. The result has these notices too.

        Raises:
            KeyReplaced: another device has replaced the key because it leaked.
            AnotherWriter, SourceError, Cancelled: the previous backup is still complete.

        """
        options = CreateOptions(
            paths, exclude, skip_unreadable, keep_days, drop, new_disk, check, require_files
        )
        controls = Controls(workers, progress, stop or threading.Event(), on_notice)
        with self._parts.device.locked():
            return back_up.under_current_key(self._parts, options, controls)

    def new_key(
        self,
        paths: Sequence[str | PathLike[str]],
        *,
        password: str | bytes | None = None,
        digits: str | None = None,
        leaked: bool = False,
        old_digits: str | None = None,
        no_other_storage: bool = False,
        replace: bool = False,
        check_strength: bool = True,
        hints: Sequence[str] = (),
        exclude: Sequence[str] = (),
        skip_unreadable: bool = False,
        require_files: bool = False,
        workers: int | None = None,
        progress: Progress = SILENT,
        stop: threading.Event | None = None,
        on_notice: Callable[[Notice], object] | None = None,
    ) -> Made:
        """Make a backup under a new key, which then replaces the old key.

        If a password protects the current key, give `password`, which may be the current password.
        Otherwise give the `digits` from `make_digits`, as the user typed them back. The old
        password or digits stay valid until the new backup is complete.

        In this storage, both the old and the new key open the older backups, which expire as usual.
        Other devices keep backing up, and are told to recover the new key.

        Other disks and storages open only with the old key's digits until their next backup under
        the new key. Tell the user so. With `password`, give `old_digits`, which are the digits from
        `show_digits` as the user typed them back. Or set `no_other_storage`, if the user says that
        there is no such storage to keep. With `leaked` you need neither.

        Set `leaked` if somebody may know the old key. This erases the backups of all devices under
        that key and earlier keys. Other devices then cannot back up until they have the new key.
        An unfinished new key is used only if it was made for a leak, so with digits call
        `make_digits(leaked=True)`.

        The call checks the storage and the vault before it uploads anything. The other arguments
        and errors are those of `create` and `enable_with_password`.

        Raises:
            ValueError: you gave a password where digits are needed, or the reverse; or you gave
                neither `old_digits` nor `no_other_storage` where one is needed.
            KeyReplaced: another device has already made a new key.
            MistypedDigits: ask the user again.

        """
        secret = None
        if password is not None:
            secret = _new_secret(password, hints, check_strength=check_strength)
        options = CreateOptions(paths, exclude, skip_unreadable, require_files=require_files)
        controls = Controls(workers, progress, stop or threading.Event(), on_notice)
        with self._parts.device.locked():
            return back_up.under_new_key(
                self._parts,
                options,
                controls,
                secret=secret,
                digits=digits,
                leaked=_arguments.flag(leaked, "leaked"),
                old_digits=None
                if old_digits is None
                else _arguments.text(old_digits, "old_digits"),
                no_other_storage=_arguments.flag(no_other_storage, "no_other_storage"),
                replace=_arguments.flag(replace, "replace"),
            )

    def list(self) -> builtins.list[Summary]:
        """Return the backups of all devices in the storage, newest first.

        Raises:
            NoBackup, WrongKey.

        """
        return read.list_backups(self._parts)

    def files(
        self,
        *,
        generation: int | None = None,
        at: datetime | None = None,
        device: str | None = None,
    ) -> Iterator[Item]:
        """Return the files and folders in a backup. The arguments are those of `restore`.

        Raises:
            NoBackup, WrongKey, RolledBack.

        """
        return read.list_files(self._parts, _selector(generation, at, device))

    def verify(
        self,
        *,
        generation: int | None = None,
        at: datetime | None = None,
        device: str | None = None,
        workers: int | None = None,
        progress: Progress = SILENT,
        stop: threading.Event | None = None,
    ) -> Verified:
        """Read and decrypt every object of a backup. The arguments are those of `restore`.

        Raises:
            Damaged: the error lists the damaged objects and the affected files.
            NoBackup, WrongKey, RolledBack, Cancelled.

        """
        controls = Controls(workers, progress, stop or threading.Event())
        return read.verify_backup(self._parts, _selector(generation, at, device), controls)

    def restore(
        self,
        target: str | PathLike[str],
        *,
        only: Sequence[str] = (),
        exclude: Sequence[str] = (),
        missing: bool = False,
        partial: bool = False,
        from_older: bool = False,
        generation: int | None = None,
        at: datetime | None = None,
        device: str | None = None,
        workers: int | None = None,
        progress: Progress = SILENT,
        stop: threading.Event | None = None,
    ) -> Restored:
        """Restore a backup to `target`; existing files are never overwritten.

        Args:
            target: a folder; created if necessary.
            only: files and folders, as `files` returns them, or glob patterns; empty for all.
            exclude: glob patterns of files and folders to leave out, as in `create`.
            missing: restore only what the target lacks, instead of refusing existing files.
            partial: restore every file that can be verified, instead of all or none. Check
                `Restored.partial` afterwards. Repeating the call adds files that have become
                readable.
            from_older: like `partial`, but also use older versions of damaged files.
            generation: the backup with this number; None for the newest.
            at: use the last backup started by this time, which is local if it has no time zone.
            device: a device name from `list`. Defaults to this device, or to any device if this one
                has no backup.
            workers: the number of threads.
            progress: receives progress, from any thread.
            stop: set this event to cancel the call. Repeat the call to resume.

        Raises:
            TargetError: the files cannot be written; no restored file was left in `target`.
            Damaged: nothing was restored. With `partial`, this error is raised only if the backup
                cannot be opened at all.
            NoBackup, WrongKey, RolledBack, Cancelled.

        """
        options = RestoreOptions(
            _arguments.folder(target, "target"),
            _arguments.several(only, "only", _arguments.text),
            _arguments.flag(missing, "missing"),
            _selector(generation, at, device),
            _arguments.several(exclude, "exclude", _arguments.text),
            _arguments.flag(partial, "partial") or _arguments.flag(from_older, "from_older"),
            _arguments.flag(from_older, "from_older"),
        )
        controls = Controls(workers, progress, stop or threading.Event())
        return read.restore_backup(self._parts, options, controls)

    # ------------------------------------------------------------ devices

    def devices(self, *, missing: bool = False) -> builtins.list[Device]:
        """Return the devices that have backups, most recent first. Reads less data than `list`.

        With `missing`, the result also includes devices whose backups vanished without a `forget`.
        """
        return devices.list_devices(self._parts, missing=_arguments.flag(missing, "missing"))

    def forget(self, device: str) -> Device:
        """Remove all backups of the device with this name, and return its entry from `devices`.

        A backup made at least three days later frees the space. The device keeps its key and can
        back up again. To prevent that, call `new_key(leaked=True)`.

        Raises:
            NoBackup: there is no such device.
            ValueError: the name is that of this device.

        """
        return devices.forget(self._parts, _arguments.text(device, "device"))

    def forget_backups(self, generations: Sequence[int]) -> builtins.list[int]:
        """Remove this device's backups with these numbers; then call `free_space`.

        If the newest complete backup is among them, later unfinished ones are removed too, because
        they list its files. Returns the numbers of all backups that this call removed.

        Raises:
            NoBackup: this device made no such backup; nothing was removed.

        """
        numbers = _arguments.several(generations, "generations", _arguments.whole)
        return forget.forget_backups(self._parts, [each or 0 for each in numbers])

    def free_space(self, *, now: bool = False) -> Freed:
        """Delete the data that no backup needs, once it has been announced for three days.

        `create` does the same. The call works on a storage that is full.

        Args:
            now: do not wait. This is safe if the storage shows a new object to all devices at once,
                or if no other device uses it. In a synchronised folder or on Google Drive, a backup
                that another device has just made could lose files.

        Raises:
            Damaged, RolledBack: it is unknown what one of the backups needs, so its data stays.

        """
        return forget.free_space(self._parts, now=_arguments.flag(now, "now"))

    def disable(
        self,
        *,
        delete_copies: bool,
        delete_vault_key: bool = False,
        give_up_key: bool = False,
        no_other_device: bool = False,
        stop: threading.Event | None = None,
    ) -> Disabled:
        """Turn backups off, and delete the key from this device.

        By default the vault keeps the key, and `recover_with_password` turns backups on again.
        `Disabled.notices` says what stayed.

        Args:
            delete_copies: also remove this device's backups. Their data stays for other devices,
                unless you set `no_other_device`.
            delete_vault_key: also delete the key from the vault, finally. No password then opens
                any backup of this account, in any storage, so ask the user separately. A key or
                password that another device has set stays, unless this device recognises it.
                A key that was deleted earlier is erased, whichever device has set it.
            give_up_key: delete this device's key even if it may be the last copy. Ask the user
                first. `delete_vault_key` implies this, but needs an answer of the vault.
            no_other_device: the user says that no other device backs up to this storage.
                `delete_copies` then deletes everything under the key, unless the storage shows
                another device. The call checks a remote storage twice, a minute apart.
            stop: set this event to cancel between the two checks.

        Raises:
            NotEnabled: backups are already off.
            AlreadyEnabled: the vault has not confirmed that it has this device's key, so this may
                be the last copy. Nothing was changed.
            VaultError, StorageError, Cancelled: the call did not finish; repeat it, or call
                `abandon`.

        """
        delete_copies = _arguments.flag(delete_copies, "delete_copies")
        delete_vault_key = _arguments.flag(delete_vault_key, "delete_vault_key")
        with self._parts.device.locked(), self._parts.vault.waiting_once():
            disabled = disable.disable(
                self._parts,
                delete_copies=delete_copies,
                delete_vault_key=delete_vault_key,
                give_up_key=_arguments.flag(give_up_key, "give_up_key"),
                no_other_device=_arguments.flag(no_other_device, "no_other_device"),
                stop=stop,
            )
        for notice in disabled.notices:
            back_up.log.warning("%s", notice.message)
        return disabled


def _new_secret(password: str | bytes, hints: Sequence[str], *, check_strength: bool) -> bytes:
    """Check a new password and encode it for the vault; raises ValueError or WeakPassword."""
    secret = password_bytes(password)
    if check_strength:
        require(password if isinstance(password, str) else secret, hints)
    return secret


def _selector(generation: int | None, at: datetime | None, device: str | None) -> Selector:
    if generation is not None and at is not None:
        raise ValueError("give either the number of a backup or a time")
    if not isinstance(at, datetime | None):
        raise _arguments.wrong_type(at, "at", "a datetime")
    device = None if device is None else _arguments.text(device, "device")
    return Selector(
        _arguments.whole(generation, "generation"), None if at is None else at.timestamp(), device
    )
