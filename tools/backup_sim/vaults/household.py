"""The commands of an owner who cannot rely on the vault, and what each of them says."""

from __future__ import annotations

import contextlib
import copy
import shutil
import tempfile
from dataclasses import dataclass, field
from pathlib import Path
from typing import TYPE_CHECKING, Any

from quorumvault import VaultError
from quorumvault.backup import Backup, BackupError, Made
from quorumvault.backup.key.key_store import FileKeyStore
from quorumvault_cli.backup.last_run import key_failure
from quorumvault_cli.backup.output import lock_text
from tools.backup_sim.drive import URL, Killed
from tools.backup_sim.home import WORKERS, Home
from tools.backup_sim.locks import PASSWORD
from tools.backup_sim.vault import Account

if TYPE_CHECKING:
    from collections.abc import Callable, Iterator

    from quorumvault.backup import KeyLock
    from quorumvault.storage.messages import Remedy
    from tools.backup_sim.device import Device


@dataclass(frozen=True, slots=True)
class Outcome:
    """What a command has told the owner.

    Attributes:
        failed: its exit code is not 0.
        warning: its error, or what it says about the safety of the key.
        remedies: the steps that it advises, in the order of its message.
        stored: it has stored a backup.

    """

    failed: bool = False
    warning: str | None = None
    remedies: tuple[Remedy, ...] = ()
    stored: bool = False


@dataclass(frozen=True, slots=True)
class Newest:
    """The last backup that a device has reported; `series` is its name in the storage."""

    series: str
    generation: int
    key: bytes


@dataclass
class Facts:
    """All that commands change, apart from the storages and the profiles.

    Attributes:
        digits: those that the owner has typed back, oldest first.
        newest: by the name of the device.
        leaked: the keys that existed when the owner reported a leak. Their backups are given up.
        made_for_leak: the keys that such a report has made.
        opened: the states of all keys and secrets in which a new backup has been restored.

    """

    account: Account = field(default_factory=Account)
    digits: list[str] = field(default_factory=list)
    newest: dict[str, Newest] = field(default_factory=dict)
    leaked: set[bytes] = field(default_factory=set)
    made_for_leak: set[bytes] = field(default_factory=set)
    opened: set[object] = field(default_factory=set)


class Household(Home):
    """Devices that share an account.

    Attributes:
        storage: the name of the storage of each device, by the device's name.
        tried: the states whose way out has been checked.

    """

    def __init__(self, root: Path, seed: int, without: frozenset[int] = frozenset()) -> None:
        super().__init__(root, seed, without)
        self.facts = Facts()
        self.storage: dict[str, str] = {}
        self.tried: set[object] = set()

    def open(self, device: Device, storage: str | None = None) -> Backup:
        """Start the app on a device, by default with the storage that it uses."""
        return Backup(
            f"{URL}/{storage or self.storage[device.name]}",
            device.profile,
            vault=self.facts.account.vault,
            storage_options={"device": device.name},
            device_name=device.name,
        )

    def keys_of(self, device: Device) -> list[bytes]:
        """The current key of a device, and then its unfinished one."""
        store = FileKeyStore(device.profile)
        return [key for key in (store.load("current"), store.load("next")) if key]

    def all_keys(self) -> tuple[bytes, ...]:
        """The keys of all devices."""
        return tuple(key for device in self.devices for key in self.keys_of(device))

    def is_new_state(self, *state: object) -> bool:
        """Note a state whose way out is about to be checked; returns whether it is a new one."""
        is_new = state not in self.tried
        self.tried.add(state)
        return is_new

    @contextlib.contextmanager
    def trial(self) -> Iterator[None]:
        """Take back all that the devices do in this block. After an error, the log stays."""
        facts, objects, now_s = copy.deepcopy(self.facts), self.drive.copy(), self.clock.now_s
        saved, lines = Path(tempfile.mkdtemp(dir=self.root)), len(self.log)
        for device in self.devices:
            shutil.copytree(device.profile, saved / device.name)
        yield
        for device in self.devices:
            shutil.rmtree(device.profile)
            (saved / device.name).rename(device.profile)
        self.facts, self.clock.now_s = facts, now_s
        self.drive.restore(objects)
        del self.log[lines:]

    def run(self, device: Device, command: Command) -> Outcome:
        """Run a command. The command line's own rules give the exit code and the warning."""
        try:
            with self.open(device) as backup:
                outcome = command.call(Session(self, device, backup), **command.options)
        except Killed:
            self.drive.raise_mistake()
            outcome = Outcome(failed=True, warning="killed")
        except (BackupError, VaultError) as error:
            remedies = getattr(error, "remedies", ())
            outcome = Outcome(True, f"{type(error).__name__}: {error}", remedies)
        finally:
            self.drive.undisturbed(device.name)
        result = "fails" if outcome.failed else "exits with 0"
        self.say(f"{device}: {command} {result}. {outcome.warning or ''}".strip())
        return outcome


class Command:
    """A method of `Session` with its options."""

    def __init__(self, call: Callable[..., Outcome], **options: object) -> None:
        self.call = call
        self.options = options

    def __str__(self) -> str:
        flags = (f"--{name}" for name, value in self.options.items() if value)
        return " ".join((self.call.__name__, *flags)).replace("_", "-")


@dataclass(frozen=True, slots=True)
class Session:
    """The commands on one device. The owner has one password, and keeps all confirmed digits."""

    home: Household
    device: Device
    backup: Backup

    def _confirm(self, digits: str) -> str:
        if digits not in self.home.facts.digits:
            self.home.facts.digits.append(digits)
        return digits

    def _store(self, make: Callable[..., Made], **options: Any) -> Outcome:
        made = make([self.device.folder / "documents"], workers=WORKERS, **options)
        key = self.home.keys_of(self.device)[0]
        self.home.facts.newest[self.device.name] = Newest(made.device, made.generation, key)
        # The other notices appear when all is well too, so they excuse nothing.
        notices = [each for each in made.notices if each.code == "key-replaced"]
        said = _about(made.lock)
        return Outcome(
            failed=key_failure(made) is not None,
            warning=said.warning or next((each.message for each in notices), None),
            remedies=(*(one for each in notices for one in each.remedies), *said.remedies),
            stored=True,
        )

    def create(self) -> Outcome:
        """Make a backup."""
        return self._store(self.backup.create, keep_days=self.device.keep_days)

    def status(self) -> Outcome:
        """Ask whether all is well."""
        return _about(self.backup.status(ask_vault=True, ask_storage=True).lock)

    def enable(self, *, key: bool) -> Outcome:
        """Make a first key; `key` chooses digits."""
        if key:
            self.backup.enable_with_digits(self._confirm(self.backup.make_digits()))
        else:
            self.backup.enable_with_password(PASSWORD, check_strength=False)
        return Outcome()

    def start_again(self) -> Outcome:
        """Turn backups on with digits in a new profile, which takes the place of the device's."""
        shutil.rmtree(self.device.profile)
        self.home.facts.newest.pop(self.device.name, None)
        return self.home.run(self.device, Command(Session.enable, key=True))

    def recover(self, *, link_keys: bool = False) -> Outcome:
        """Type the password."""
        return _about(self.backup.recover_with_password(PASSWORD, link_keys=link_keys).lock)

    def recover_with_digits(self) -> Outcome:
        """Type all digits, the newest first, until the client accepts some."""
        for digits in reversed(self.home.facts.digits):
            with contextlib.suppress(BackupError):
                return _about(self.backup.recover_with_digits(digits).lock)
        return Outcome(failed=True, warning="no digits were accepted")

    def change_password(self, *, replace: bool = False, new_account: bool = False) -> Outcome:
        """Register the key again. Other devices cannot tell that the password is the same."""
        self.backup.change_password(
            PASSWORD, check_strength=False, replace=replace, new_account=new_account
        )
        return Outcome()

    def switch_to_password(self) -> Outcome:
        """Store the key in the vault."""
        self.backup.switch_to_password(PASSWORD, check_strength=False)
        return Outcome()

    def switch_to_digits(self) -> Outcome:
        """Write the digits down, and delete the vault's key."""
        self.backup.confirm_digits(self._confirm(self.backup.switch_to_digits()))
        return Outcome()

    def new_key(self, *, leaked: bool = False, replace: bool = False) -> Outcome:
        """Replace the key."""
        facts, make = self.home.facts, self.backup.new_key
        existing = set(self.home.all_keys())
        if leaked:
            facts.leaked |= existing
        try:
            if self.backup.status().mode == "digits":
                digits = self._confirm(self.backup.make_digits(leaked=leaked))
                return self._store(make, digits=digits, leaked=leaked)
            return self._store(
                make,
                password=PASSWORD,
                check_strength=False,
                no_other_storage=True,
                leaked=leaked,
                replace=replace,
            )
        finally:
            if leaked:
                facts.made_for_leak |= set(self.home.keys_of(self.device)) - existing

    def abandon(self) -> Outcome:
        """Give an unfinished change up."""
        self.backup.abandon()
        return Outcome(warning="the change is given up, which says nothing about the key")

    def disable(self, *, give_up_key: bool = False) -> Outcome:
        """Turn backups off, and keep the copies."""
        if give_up_key:
            self.home.facts.newest.pop(self.device.name, None)
        self.backup.disable(delete_copies=False, give_up_key=give_up_key)
        return Outcome()


def _about(lock: KeyLock | None) -> Outcome:
    return Outcome() if lock is None else Outcome(warning=lock_text(lock), remedies=lock.remedies)
