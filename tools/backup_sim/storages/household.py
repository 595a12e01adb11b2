"""The commands of an owner with several storages, and what each one promises or gives up.

The owner confirms digits or gives something up only if the client asks, or on purpose.
"""

from __future__ import annotations

from functools import partial
from typing import TYPE_CHECKING, Final
from unittest.mock import patch

from quorumvault import NotRegistered
from quorumvault.backup import (
    AlreadyEnabled,
    Backup,
    KeyReplaced,
    NoBackup,
    StorageUnreachable,
    WrongKey,
)
from quorumvault.backup.key.key_store import FileKeyStore
from tools.backup_sim.drive import Killed
from tools.backup_sim.home import WORKERS, Home
from tools.backup_sim.locks import PASSWORD, Password, type_digits, type_password
from tools.backup_sim.storages.places import CLOUD, STORAGES, Places
from tools.backup_sim.storages.promises import Promise, Promises

if TYPE_CHECKING:
    from collections.abc import Callable
    from pathlib import Path

    from quorumvault.backup import Made
    from tools.backup_sim.device import Device

KEY_LOST: Final = frozenset({"gone", "exhausted"})
"""The answers after which only a new registration helps."""


class Household(Home):
    """Devices that share an account, but not always a storage.

    Attributes:
        record: what the vault has for the account.
        place: where each device makes its backups, by its name.
        keys: all that a device has made.

    """

    def __init__(self, root: Path, seed: int, without: frozenset[int] = frozenset()) -> None:
        super().__init__(root, seed, without)
        self.places = Places(root / "storages")
        self.promises = Promises()
        self.record = Password()
        self.place: dict[str, str] = {}
        self.keys: set[bytes] = set()

    def open(self, device: Device, storage: str | None = None) -> Backup:
        """Start the app on a device, by default with the storage that it uses."""
        name = storage or self.place[device.name]
        return Backup(
            self.places.url(name),
            device.profile,
            vault=self.record.vault,
            storage_options={"device": device.name} if name == CLOUD else {},
            device_name=device.name,
        )

    def storage_of(self, device: Device) -> str | None:
        """The storage that a device reaches now."""
        return self.places.storage_at(self.place[device.name])

    def secrets(self) -> list[Callable[[Backup], object]]:
        """What the owner can type: the password, and then all digits, the newest first."""
        digits = reversed(self.promises.digits.values())
        return [type_password, *(partial(type_digits, each) for each in digits)]

    def _key_of(self, device: Device) -> bytes:
        key = FileKeyStore(device.profile).load("current") or b""
        self.keys.add(key)
        return key

    # ------------------------------------------------------------ backups

    def back_up(self, device: Device, *, heeds_warnings: bool = True) -> None:
        """Make the nightly backup. The owner acts on a lost key, but not on every warning."""
        try:
            made = self._create(device)
        except KeyReplaced:
            self.recover(device)
            made = self._create(device)
        replaced = any(notice.code == "key-replaced" for notice in made.notices)
        at_risk = made.lock is not None and made.lock.safety == "at-risk"
        is_lost = at_risk and made.lock is not None and made.lock.code in KEY_LOST
        if is_lost and not replaced:
            self.say(f"{device}: is told that the vault has lost its key")
            self.change_password(device)
        elif is_lost or (heeds_warnings and (replaced or at_risk)):
            self.recover(device)

    def _create(self, device: Device) -> Made:
        with patch.object(self.drive, "nightly", new=True), self.open(device) as backup:
            create = partial(backup.create, keep_days=device.keep_days)
            try:
                return self._store(device, create)
            except StorageUnreachable:
                if self.storage_of(device) in {CLOUD, None}:
                    raise
                self.say(f"{device}: confirms that {self.storage_of(device)} is new")
                return self._store(device, partial(create, new_disk=True))

    def _store(self, device: Device, make: Callable[..., Made]) -> Made:
        """Call `create` or `new_key`, and note what its result promises."""
        storage = str(self.storage_of(device))
        replace = partial(self.promises.replace, device.name, storage)
        try:
            made = make([device.folder / name for name in device.sources], workers=WORKERS)
        except Killed:  # its backup may be stored
            replace(self.night + device.keep_days)
            raise
        replace(self.night + device.keep_days)
        key, lock = self._key_of(device), made.lock
        if lock is not None and lock.code == "unknown":
            raise AssertionError(f"this vault always answers, but the client reports {lock}")
        if lock is not None and lock.safety == "at-risk":
            self.commands["create, exit code 9"] += 1
            return made
        promise = Promise(
            made.backup_id, self.night, storage, key, device.name, made.device, dict(device.files)
        )
        self.promises.add(promise)
        self.commands[f"create{', key given up' * self.promises.is_given_up(promise)}"] += 1
        return made

    def forget(self, series: str, device: Device) -> None:
        """Remove the backups of another device from the storage that this one reaches."""
        self.promises.give_up_backups(self.storage_of(device), lambda each: each.series == series)
        with self.open(device) as backup:
            backup.forget(series)
        self.commands["forget"] += 1

    # ------------------------------------------------------------ getting a key

    def enable(self, device: Device, *, digits: bool) -> None:
        """Make a key; the owner never lets it replace one in the vault."""
        with self.open(device) as backup:
            if digits:
                backup.enable_with_digits(self.promises.confirm(backup.make_digits()))
            else:
                backup.enable_with_password(PASSWORD, check_strength=False)
        self._key_of(device)
        self.commands["enable"] += 1

    def recover(self, device: Device) -> None:
        """Type one secret after the other until the client accepts one."""
        self.say(f"{device}: recovers the key in {self.storage_of(device)}")
        with self.open(device) as backup:
            for secret in self.secrets():
                try:
                    linked = secret(backup)
                except (NotRegistered, NoBackup, WrongKey, KeyReplaced, AlreadyEnabled):
                    continue
                self.commands["recover --link-keys" if linked else "recover"] += 1
                return
        raise WrongKey("neither the password nor any digits were accepted")

    def turn_on(self, device: Device) -> None:
        """Recover a key, or else make one. The owner of every eighth household prefers digits."""
        try:
            self.recover(device)
        except WrongKey:
            self.enable(device, digits=self.seed % 8 == 0 or self.record.key is not None)
        device.is_off = False

    # ------------------------------------------------------------ changing it

    def change_password(self, device: Device) -> None:
        """Register the key again. Other devices cannot tell that the password is the same."""
        self.say(f"{device}: changes the password")
        with self.open(device) as backup:
            backup.change_password(PASSWORD, check_strength=False)
        self.commands["change-password"] += 1

    def switch(self, device: Device) -> None:
        """Change from the password to digits, or back."""
        with self.open(device) as backup:
            if backup.status().mode == "password":
                self.say(f"{device}: switches to digits")
                backup.confirm_digits(self.promises.confirm(backup.switch_to_digits()))
            else:
                self.say(f"{device}: switches to the password")
                backup.switch_to_password(PASSWORD, check_strength=False)
        self.commands["switch"] += 1

    def new_key(self, device: Device, *, leaked: bool, keeps_others: bool) -> None:
        """Replace the key; `keeps_others` is the answer if the client asks about other storages."""
        old, here, option = self._key_of(device), self.storage_of(device), " --leaked" * leaked
        earlier = set(self.keys)
        self.say(f"{device}: new-key{option} in {here}")
        with self.open(device) as backup:
            make = partial(backup.new_key, leaked=leaked, check_strength=False)
            if backup.status().mode == "digits":
                make = partial(make, digits=self.promises.confirm(backup.make_digits()))
            else:
                make = partial(make, password=PASSWORD)
            try:
                try:
                    self._store(device, make)
                except ValueError:  # the client wants an answer
                    if keeps_others:
                        option = " --old-digits-file"
                        make = partial(make, old_digits=self.promises.confirm(backup.show_digits()))
                    else:
                        option, make = " --no-other-storage", partial(make, no_other_storage=True)
                    self.say(f"{device}: answers with{option}")
                    self._store(device, make)
            finally:  # a call that failed or was killed may have replaced the key too
                if self._key_of(device) != old and leaked:
                    self.promises.give_up_keys(earlier)
                elif self._key_of(device) != old and option == " --no-other-storage":
                    self.promises.give_up_password(set(STORAGES) - {here}, earlier)
        self.commands[f"new-key{option}"] += 1

    def disable(self, device: Device, *, delete_copies: bool, delete_vault_key: bool) -> None:
        """Turn backups off on a device."""
        command = f"disable{' --delete-vault-key' * delete_vault_key}"
        here = self.storage_of(device)
        self.say(f"{device}: {command}{' --delete-copies' * delete_copies} in {here}")
        if delete_copies:
            self.promises.give_up_backups(here, lambda each: each.device == device.name)
        if delete_vault_key:
            self.promises.give_up_password(STORAGES, self.keys)
        with self.open(device) as backup:
            before, key = backup.status(ask_vault=True), self._key_of(device)
            disable = partial(
                backup.disable,
                delete_copies=delete_copies,
                delete_vault_key=delete_vault_key,
                no_other_device=True,  # the client must spare those that the storage shows
            )
            try:
                disable()
            except AlreadyEnabled:
                self.say(f"{device}: is told that it has the last copy of its key")
                is_lost = before.lock and before.lock.code in KEY_LOST
                (self.change_password if is_lost else self.recover)(device)
                disable()
        if key and before.lock and before.lock.code in KEY_LOST and not delete_vault_key:
            self.promises.renew_password(key)  # the owner did not give up this last copy
        self.promises.turn_off(device.name)
        device.is_off = True
        self.commands[command] += 1

    def lose_record(self) -> None:
        """The vault destroys the key. No client can prevent that, but it must report it."""
        self.say("the vault loses the record")
        self.record.lose_key()
        self.promises.give_up_password(STORAGES, self.keys)
