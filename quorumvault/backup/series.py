"""What a device remembers of its own series of backups: `series.json` in its profile.

A backup is *confirmed*, and so complete, once the device has checked that no other device will
delete its chunks. A device removes only the manifests recorded here. It measures their age on its
own clock, which advances with the system clock, but by at most two days per step and never
backwards. So a wrong date makes a backup expire at most two days early.
"""

from __future__ import annotations

import contextlib
import itertools
import os
import platform
import shutil
import time
from typing import TYPE_CHECKING, Final

import msgspec
from msgspec import Struct, field

from quorumvault import _files
from quorumvault.backup.catalog import StoredBackup
from quorumvault.backup.check_log import CHECK_LOG_PREFIX
from quorumvault.backup.damage_record import DAMAGE_FILE
from quorumvault.backup.errors import Damaged, DeviceStateError
from quorumvault.backup.format.documents import Id, Manifest, open_document
from quorumvault.backup.paths import comparable_device
from quorumvault.backup.stored import parse_manifest_name
from quorumvault_engines import durable_file

if TYPE_CHECKING:
    from collections.abc import Collection
    from pathlib import Path

    from quorumvault.backup.catalog import Catalog

FORMAT: Final = 1
DAY_S: Final = 86_400
MAX_STEP_S: Final = 2 * DAY_S
KEEP_DAYS: Final = 30
MAX_KEEP_DAYS: Final = 36_500
MAX_DEVICE_CHARACTERS: Final = 64
MAX_FILE_BYTES: Final = 64 * 1_048_576
ASKED_BY_NAME: Final = 8
"""How many of this device's newest manifests are asked for by name, as listings may lag."""
MAX_ELSEWHERE: Final = 5_000
"""The most manifests to remember that are missing here but may be on another disk."""
FORGET_REMOVAL_S: Final = 90 * DAY_S


class _OwnBackup(Struct, forbid_unknown_fields=True):
    confirmed: bool = False
    replaced_s: float | None = None  # when it was replaced, by `Series.now_s`


class _State(Struct, forbid_unknown_fields=True):
    format: int = FORMAT
    id: Id = field(default_factory=lambda: os.urandom(16))
    device: str = ""
    wanted_device: str = ""  # the requested name; `device` adds a number if it was taken
    host: str = ""
    inode: int = 0  # the inode of the profile's folder
    keep_days: int = KEEP_DAYS
    continues: bytes = b""
    completed: int = 0
    clock_s: float = 0.0
    # How far the system's clock went back. It must catch up first, so that jumping back and forth
    # gains no time.
    set_back_s: float = 0.0
    system_clock_s: float | None = None
    sources: tuple[bytes, ...] = ()
    # The paths that the last backup carried over, each with its number of files.
    carried: tuple[tuple[tuple[bytes, ...], int], ...] = ()
    # The exclude patterns of the last backup, and a mark for what it left out without a pattern.
    patterns: tuple[bytes, ...] = ()
    backups: dict[str, _OwnBackup] = {}  # keyed by manifest name, oldest first
    removals: dict[str, float] = {}  # when each removal list was first seen
    last: tuple[str, bytes] | None = None  # name and object of the last confirmed manifest


class _Version(Struct):
    format: int


def check_device_name(name: str) -> str:
    """The name without white space at its ends; raises ValueError."""
    name = name.strip()
    if not 1 <= len(name) <= MAX_DEVICE_CHARACTERS or not name.isprintable() or "\\" in name:
        raise ValueError(
            f"the name of a device has 1 to {MAX_DEVICE_CHARACTERS} printable characters, and no"
            " backslash"
        )
    return name


def erase_series(profile: Path) -> None:
    """Delete this device's record of its backups, and its caches; it then starts a new series."""
    shutil.rmtree(profile / "cache", ignore_errors=True)
    try:
        for path in (profile / DAMAGE_FILE, *profile.glob(f"{CHECK_LOG_PREFIX}*")):
            path.unlink(missing_ok=True)
        durable_file.remove_file(profile / "series.json")
    except OSError as error:
        raise DeviceStateError(f"cannot remove {error.filename}: {error.strerror}") from error


class Series:
    """A device's record of its own backups, kept in the folder `profile`.

    Lock the profile before you change the record.

    Raises:
        DeviceStateError: the file is damaged or from a newer version, or the disk refused.

    """

    def __init__(self, profile: Path) -> None:
        self.profile = profile
        self.cache = profile / "cache"
        self._path = profile / "series.json"
        self.state = self._load()

    def _load(self) -> _State:
        try:
            text = _files.read_file(self._path, MAX_FILE_BYTES)
            if text is None:
                return _State()
            if msgspec.json.decode(text, type=_Version).format == FORMAT:
                return msgspec.json.decode(text, type=_State)
        except OSError as error:
            raise DeviceStateError(f"cannot read {self._path}: {error.strerror}") from error
        except ValueError as error:
            raise DeviceStateError(
                f"{self._path} is damaged; remove it. All backups stay, and this device goes on"
                " under a new name"
            ) from error
        raise DeviceStateError(f"{self._path} has a newer format: update quorumvault")

    @property
    def is_saved(self) -> bool:
        """Whether this device has ever stored or removed a manifest under its key."""
        return self._path.exists()

    def save(self) -> None:
        """Write the series; it is durable on return."""
        try:
            self.profile.mkdir(mode=0o700, parents=True, exist_ok=True)
            _files.replace_file(self._path, msgspec.json.encode(self.state))
        except OSError as error:
            raise DeviceStateError(f"cannot write {self._path}: {error.strerror}") from error

    def now_s(self) -> float:
        """Advance and return the device's own clock for expiry, which resists wrong dates."""
        state, system_s = self.state, time.time()
        if state.system_clock_s is not None:
            step_s = min(system_s - state.system_clock_s, MAX_STEP_S) - state.set_back_s
            state.clock_s += max(step_s, 0)
            state.set_back_s = min(max(-step_s, 0), MAX_STEP_S)
        state.system_clock_s = system_s
        return state.clock_s

    # ------------------------------------------------------------ own backups

    @property
    def expected(self) -> list[str]:
        """The names of this device's newest complete backups, to ask for even if not listed."""
        return [name for name, own in self.state.backups.items() if own.confirmed][-ASKED_BY_NAME:]

    @property
    def unconfirmed(self) -> list[str]:
        """The names of this device's manifests that do not count as complete backups.

        They belong to checkpoints, to backups that were taken back and to failed runs. The storage
        may not have them.
        """
        return [name for name, own in self.state.backups.items() if not own.confirmed]

    @property
    def generation(self) -> int:
        """The highest generation that this device has used."""
        parsed = filter(None, map(parse_manifest_name, self.state.backups))
        return max((generation for generation, _ in parsed), default=0)

    def own(self, catalog: Catalog) -> list[StoredBackup]:
        """The backups in the storage that this profile wrote, newest first."""
        return [backup for backup in catalog.backups if backup.name in self.state.backups]

    def last_stored(self, catalog: Catalog) -> StoredBackup | None:
        """Return this device's newest complete backup that is in the storage."""
        own = self.own(catalog)
        return next((each for each in own if self.state.backups[each.name].confirmed), None)

    def last_made(self, catalog: Catalog) -> StoredBackup | None:
        """Return this device's last complete backup, from the profile's copy of its manifest.

        The storage may not have that backup.
        """
        if self.state.last is not None and (keys := catalog.keys_of(self.state.last[0])):
            name, obj = self.state.last
            with contextlib.suppress(Damaged):
                return StoredBackup(keys, name, len(obj), open_document(keys, name, obj, Manifest))
        return None

    def adopt_v1(self, catalog: Catalog, created_s: int | None) -> None:
        """Add to this series the format 1 backup that this device made at `created_s`."""
        if self.state.completed:
            return
        for backup in catalog.backups:
            if backup.is_v1 and backup.manifest.created_s == created_s:
                self.state.backups.setdefault(backup.name, _OwnBackup(confirmed=True))
                self.state.continues = backup.manifest.backup_id
                return

    def is_copy(self, catalog: Catalog, wanted: str | None) -> bool:
        """Whether the series belongs to another profile, of which this one is a copy.

        It is a copy if another profile has continued the series, or if both the folder and the
        device's name have changed. A change of only one means a new disk or a new name.
        """
        state = self.state
        renamed = wanted != state.wanted_device if wanted else _host_name() != state.host
        if state.inode and renamed and state.inode != self._inode():
            return True
        generation = self.generation
        return any(
            backup.name not in self.state.backups and backup.generation >= generation
            for backup in catalog.of_series(self.state.id)
        )

    def _inode(self) -> int:
        try:
            return self.profile.stat().st_ino
        except OSError:
            return 0

    def fork(self) -> None:
        """Start a new series, and leave the existing backups to the original profile."""
        state = self.state
        state.id, state.device, state.continues, state.backups = os.urandom(16), "", b"", {}
        if state.wanted_device == state.host:
            state.wanted_device = ""

    def choose_name(self, catalog: Catalog, wanted: str | None) -> None:
        """Give the device a name that no other one has; the default is its host name."""
        state = self.state
        state.host, state.inode = _host_name(), self._inode()
        wanted = wanted or state.wanted_device or state.host
        if state.device and wanted == state.wanted_device:
            return
        others = (name for each, name in catalog.devices().items() if each != state.id)
        taken = {*map(comparable_device, others)}
        names = itertools.chain([wanted], (f"{wanted}-{number}" for number in itertools.count(2)))
        state.device = next(name for name in names if comparable_device(name) not in taken)
        state.wanted_device = wanted

    def announce(self, name: str) -> None:
        """Record a manifest's name in the profile, before the manifest is stored."""
        self.state.backups[name] = _OwnBackup()
        self.save()

    def confirm(self, backup: StoredBackup, obj: bytes, replaced: Collection[str]) -> None:
        """Record a backup as complete, and start the retention period of those in `replaced`."""
        state, now_s = self.state, self.now_s()
        elsewhere = [name for name in state.backups if name not in replaced]
        for name in elsewhere[:-MAX_ELSEWHERE]:
            del state.backups[name]
        # Restart the retention of the newest one: a rollback may have removed the backups that
        # replaced it.
        stored = [name for name, own in state.backups.items() if name in replaced and own.confirmed]
        for name, own in state.backups.items():
            if name in replaced and (own.replaced_s is None or name in stored[-1:]):
                own.replaced_s = now_s
        state.backups[backup.name] = _OwnBackup(confirmed=True)
        state.last, state.sources = (backup.name, obj), backup.manifest.sources
        state.inode = self._inode()  # a first backup creates the folder
        state.completed += 1
        self.save()

    def withdraw(self, names: Collection[str]) -> None:
        """Take these backups back, so that the storage is no longer expected to have them.

        Their numbers stay known, so that none is used again.
        """
        for name in names:
            self.state.backups[name].confirmed = False
        if self.state.last is not None and self.state.last[0] in names:
            self.state.last = None
        self.save()

    def expired(self) -> set[str]:
        """The manifests that were replaced at least `keep_days` ago."""
        until_s = self.now_s() - self.state.keep_days * DAY_S
        return {
            name
            for name, own in self.state.backups.items()
            if own.replaced_s is not None and own.replaced_s <= until_s
        }

    def delete(self, catalog: Catalog, names: Collection[str]) -> None:
        """Delete manifests of this device from the storage, then from the series."""
        if names:
            catalog.delete(sorted(names))
            for name in names:
                self.state.backups.pop(name, None)
            self.save()

    # ------------------------------------------------------------ removal lists

    def removal_ages(self, names: Collection[str]) -> dict[str, float]:
        """For how many seconds this device has known each of these stored removal lists."""
        now_s = self.now_s()
        self.state.removals = dict.fromkeys(names, now_s) | {
            name: seen_s
            for name, seen_s in self.state.removals.items()
            if name in names or now_s - seen_s < FORGET_REMOVAL_S
        }
        return {name: now_s - self.state.removals[name] for name in names}


def _host_name() -> str:
    try:
        return check_device_name(platform.node().partition(".")[0])
    except ValueError:
        return "device"
