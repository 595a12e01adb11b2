"""The devices of one account and one storage, and what their owner does with the backups."""

from __future__ import annotations

import shutil
from functools import partial
from pathlib import Path
from typing import TYPE_CHECKING, Final
from unittest.mock import patch

from quorumvault import VaultError
from quorumvault.backup import Backup, BackupError, SourceError
from quorumvault.backup.key.key_store import FileKeyStore
from tools.backup_sim.drive import URL, Killed
from tools.backup_sim.expected import Expected
from tools.backup_sim.home import WORKERS, Home, LostError
from tools.backup_sim.locks import Paper, Password

if TYPE_CHECKING:
    import random
    from collections.abc import Callable

    from tools.backup_sim.device import Device
    from tools.backup_sim.locks import Lock

LATE_S: Final = 23 * 3_600.0
"""Less than half of the three days after which unused objects may be removed."""
COPY_NIGHTS: Final = 10
"""Nights between two copies of the storage, which its owner may put back."""
NOTICE_NIGHTS: Final = 7
"""The owner reads what the app says once a week."""


class Household(Home):
    """All devices, their owner, and the provider.

    Attributes:
        lock: digits in every second seed, otherwise a password.
        troubles: states of the drive, each with the night on which it ends.
        hints: the id of the last backup that should have read a content; the check tries it first.

    """

    def __init__(self, root: Path, seed: int, without: frozenset[int] = frozenset()) -> None:
        super().__init__(root, seed, without)
        self.expected = Expected()
        self.lock: Lock = Paper() if seed % 2 else Password()
        self.troubles: dict[str, int] = {}
        self.hints: dict[bytes, bytes] = {}
        self._rolled_back: dict[bytes, int] = {}
        self._keys: set[bytes] = set()
        self._leaked: set[bytes] = set()
        """The keys that an interrupted `new-key --leaked` has replaced. Other devices may not have
        been told, and the owner gives up their backups."""
        self._copy_storage()

    def trouble(self, kind: str, nights: int) -> None:
        """Let the provider be away, full or late for some nights."""
        self.say(f"the provider is {kind} for {nights} nights")
        self.troubles[kind] = self.night + nights
        self._set_drive()

    def _set_drive(self) -> None:
        self.troubles = {kind: end for kind, end in self.troubles.items() if self.night < end}
        self.drive.unreachable = "away" in self.troubles
        self.drive.full = "full" in self.troubles
        self.drive.late_s = LATE_S if "late" in self.troubles else 0.0

    # ------------------------------------------------------------ nights

    def next_night(self, day: Callable[[Household, random.Random], None]) -> None:
        """Let the events of `day` happen, then back up all devices that are awake."""
        draws = self._next_day()
        day(self, draws)
        self._back_up_all(draws)
        if self.night % COPY_NIGHTS == 0:
            self._copy_storage()

    def quiet_night(self) -> None:
        """All mishaps are over, and every device that is awake makes a backup."""
        self.troubles.clear()
        for device in self.awake():
            device.hidden = dict.fromkeys(device.hidden, 0)
        self._back_up_all(self._next_day())

    def _next_day(self) -> random.Random:
        draws = self.begin_day()
        self._set_drive()
        self._settle(draws)
        return draws

    def _back_up_all(self, draws: random.Random) -> None:
        tonight = self.night
        for device in draws.sample(self.devices, len(self.devices)):
            if device in self.awake() and self.night == tonight:
                self.back_up(device)
                self.clock.sleep(draws.randrange(3_600))

    def _settle(self, draws: random.Random) -> None:
        for device in self.awake():
            device.show(self.night)
            device.unnamed = set()
            device.unreadable = set()
            if device.is_off:
                self.attempt(self.turn_on, device)
            if device.unfinished is not None and draws.random() < 0.5:
                self.attempt(partial(self._until_done, device.unfinished), device)

    def _copy_storage(self) -> None:
        self._copy = self.drive.copy(), dict(self.expected.last_owned), self.night

    def put_back_storage(self) -> None:
        """The owner returns the storage to an older copy."""
        objects, expected, copy_night = self._copy
        before = self.drive.backup_ids()
        self.drive.restore(objects)
        self._rolled_back |= dict.fromkeys(before - self.drive.backup_ids(), copy_night)
        self.expected.roll_back(expected)
        self.say("the storage returns to an older state")

    # ------------------------------------------------------------ devices

    def open(self, device: Device) -> Backup:
        """Start the app on a device."""
        return Backup(
            URL,
            device.profile,
            vault=self.lock.vault,
            storage_options={"device": device.name},
            device_name=device.name,
        )

    # ------------------------------------------------------------ the key

    def turn_on(self, device: Device) -> None:
        """Recover the key on a device."""
        with self.open(device) as backup:
            device.key = self.lock.turn_on(backup)
        device.is_off = False

    def new_key(self, device: Device, *, leaked: bool) -> None:
        """Replace the key of a device."""
        readable, old = device.readable(), self._key_of(device)
        untold = set(self._keys)
        if leaked:
            self.expected.last_owned.clear()
        try:
            with self.clock.wrong_by(device.clock_error_s), self.open(device) as backup:
                device.key = self.lock.new_key(
                    backup,
                    [device.folder / name for name in device.sources],
                    device.key,
                    workers=WORKERS,
                    leaked=leaked,
                )
            untold.clear()  # The storage now tells every device to take the new key.
            self._expect(device, readable)
        finally:  # A call that failed or was killed may have replaced the key too.
            if self._key_of(device) != old:
                self._copy_storage()  # Nobody could open an older copy with the new key.
                if leaked:
                    self._leaked |= untold
        self.commands["new-key --leaked" if leaked else "new-key"] += 1

    def _key_of(self, device: Device) -> bytes | None:
        if (key := FileKeyStore(device.profile).load("current")) is not None:
            self._keys.add(key)
        return key

    # ------------------------------------------------------------ the nightly backup

    def back_up(self, device: Device) -> None:
        """Make the nightly backup; after an error, try what owners try."""
        readable, skip = device.readable(), False
        for remedy in (self._wait, self.turn_on, self._reinstall, None, None):
            try:
                backup_id = self._create_as_advised(device, skip=skip)
                if backup_id in self._rolled_back and backup_id not in self.drive.backup_ids():
                    self._expect_older_state(device, copy_night=self._rolled_back[backup_id])
                    readable = {}
                break
            except Killed:
                self.drive.raise_mistake()
                self.say(f"{device}: the backup was killed")
                readable = {}
                break
            except (BackupError, VaultError) as error:
                self.say(f"{device}: {type(error).__name__}: {error}")
                if self.drive.unreachable or self.drive.full:
                    readable = {}
                    break
                if isinstance(error, SourceError) and device.unfinished is not None:
                    self.attempt(partial(self._until_done, device.unfinished), device)
                elif isinstance(error, SourceError):  # a first backup wants all that is named
                    if skip or not readable:
                        break
                    skip, device.unnamed = True, device.unnamed.union(device.hidden)
                elif remedy is not None:
                    self.attempt(remedy, device)
        self.drive.undisturbed(device.name)
        self._expect(device, readable)

    def _expect_older_state(self, device: Device, copy_night: int) -> None:
        """A rollback removed the backup of a run that went on (backup-format.md, Open risks)."""
        self.say(f"{device}: the older state lacks its new backup")
        if self.night - copy_night >= device.keep_days:  # all its backups there may have expired
            self.expected.forget(device.name)

    def _expect(self, device: Device, readable: dict[str, bytes]) -> None:
        self.expected.night(
            self.night,
            device.name,
            owned=device.files,
            readable={} if self._key_of(device) in self._leaked else readable,
            keep_days=device.keep_days,
        )

    def _create_as_advised(self, device: Device, *, skip: bool) -> bytes:
        """Make a backup. If a source has the name of an earlier one, replace that one."""
        replacing: list[Path] = []
        while True:
            try:
                return self._create(device, skip=skip, replacing=replacing)
            except SourceError as error:
                advice = [each for each in error.remedies if each.code == "new-source"]
                if not advice or (path := Path(str(advice[0].fields["path"]))) in replacing:
                    raise
                self.say(f"{device}: {error}")
                replacing.append(path)

    def _create(self, device: Device, *, skip: bool, replacing: list[Path]) -> bytes:
        """Make a backup, and return its id."""
        named = [device.folder / name for name in device.sources if name not in device.unnamed]
        with (
            self.clock.wrong_by(device.clock_error_s),
            device.closed(),
            patch.object(device, "running", new=True),
            patch.object(self.drive, "nightly", new=True),
            self.open(device) as backup,
        ):
            made = backup.create(
                named,
                skip_unreadable=skip,
                workers=WORKERS,
                keep_days=device.keep_days,
                drop=[*replacing, *(device.folder / name for name in device.dropped)],
            )
        self.hints.update(dict.fromkeys(device.readable().values(), made.backup_id))
        if device.series[-1:] != [made.device]:
            self.say(f"{device}: its backups are named {made.device}")
            device.series.append(made.device)
            device.in_series = set()
        device.in_series.update(device.readable().values())
        told = any(notice.code == "key-replaced" for notice in made.notices)
        if told and self.night % NOTICE_NIGHTS == 0:
            self.say(f"{device}: gets the new key")
            self.attempt(self.turn_on, device)
        return made.backup_id

    def _wait(self, device: Device) -> None:
        del device
        self.clock.sleep(3_600)

    def _reinstall(self, device: Device) -> None:
        """Remove the app with its profile, and set it up again."""
        self.say(f"{device}: the app is installed again")
        shutil.rmtree(device.profile)
        self.turn_on(device)

    # ------------------------------------------------------------ restores

    def restore(self, target: str, only: list[str], device: Device) -> None:
        """Restore some files to a folder of a device."""

        def run(device: Device) -> None:
            with self.open(device) as backup:
                backup.restore(device.folder / target, only=only, workers=WORKERS)
            device.look()

        self._until_done(run, device)

    def move_in(self, old: Device, only: list[str], new: Device) -> None:
        """Restore the newest backup of a device, or some of its sources, to a new one.

        Raises:
            LostError: something that its owner still had is missing.

        """

        def run(new: Device) -> None:
            with self.open(new) as backup:
                name = [old.name, *old.series][-1]
                backup.restore(new.folder, only=only, device=name, workers=WORKERS)
            new.look()

        self._until_done(run, new)
        for _, path, content in self.expected.of(old.name):
            # `check` looks for what only an earlier series of that device has.
            wanted = content in old.in_series and (not only or path.partition("/")[0] in only)
            if wanted and old.files.get(path) == content != new.files.get(path):
                raise LostError(f"{path} is not in the newest backup of {old}")

    def _until_done(self, action: Callable[[Device], None], device: Device) -> None:
        """Do something; if it is interrupted, the owner finishes it on another day."""
        device.unfinished = action
        action(device)
        device.unfinished = None

    # ------------------------------------------------------------ removals

    def forget(self, other: Device, device: Device) -> None:
        """Remove the backups of another device."""
        self.say(f"{device}: forgets {other}")
        self.expected.forget(other.name)
        with self.open(device) as backup:
            backup.forget(other.name)
        self.commands["forget"] += 1

    def disable(self, device: Device, *, delete_copies: bool) -> None:
        """Turn backups off on a device."""
        if delete_copies:
            self.expected.forget(device.name)
        device.is_off = True
        with self.open(device) as backup:
            # The client must spare the devices that the storage shows, whatever the owner says.
            # A leaked key is deleted only if the owner gives it up.
            backup.disable(delete_copies=delete_copies, no_other_device=True, give_up_key=True)
        self.commands["disable --delete-copies" if delete_copies else "disable"] += 1
