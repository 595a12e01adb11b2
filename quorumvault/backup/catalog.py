"""Finds the backups that a key opens, and selects one of them.

A storage provider can hide a new backup, show an old one again, or add objects of its own, and its
listing may be outdated. So names only tell where to look: a manifest counts once it decrypts. A
hidden backup is noticed if this device knows of it, or if a backup of another device has seen it
(docs/protocol/backup-format.md).
"""

from __future__ import annotations

import contextlib
from collections import Counter
from dataclasses import dataclass, field
from typing import TYPE_CHECKING, Final, NoReturn

from msgspec.structs import replace

from quorumvault.backup.errors import (
    Damaged,
    FutureVersion,
    NoBackup,
    NotThere,
    RolledBack,
    WrongKey,
)
from quorumvault.backup.format.documents import FormerKey, Manifest, document_bytes
from quorumvault.backup.format.keys import FORMAT_VERSION, KeyFolder, Keys
from quorumvault.backup.format.manifest_v1 import SERIES_V1, ReaderV1, gate_name
from quorumvault.backup.paths import comparable_device, path_text
from quorumvault.backup.stored import list_names, parse_manifest_name, read_document, spare_name
from quorumvault.backup.threads import MAX_THREADS, default_threads, run_all
from quorumvault.storage.errors import ObjectRefused, raise_damaged
from quorumvault.storage.messages import Message, Remedy

if TYPE_CHECKING:
    from collections.abc import Iterable, Sequence

    from quorumvault.backup.format.documents import Seen
    from quorumvault.backup.format.entries import Chunk
    from quorumvault.backup.selector import Selector
    from quorumvault.storage.client import Storage

IMPLAUSIBLE_GENERATION: Final = 2**62 - 1
"""From this generation on, a manifest that does not decrypt is ignored as forged."""


@dataclass(frozen=True, slots=True)
class StoredBackup:
    """A backup whose manifest decrypts; `size` is that of the manifest and its spare."""

    keys: Keys
    name: str
    size: int
    manifest: Manifest

    @property
    def generation(self) -> int:
        """The number of the backup."""
        return self.manifest.generation

    @property
    def is_v1(self) -> bool:
        """Whether the backup is in version 1 of the backup format."""
        return self.name.startswith(self.keys.folder_v1)


@dataclass(frozen=True, slots=True)
class UnreadableBackup:
    """An object that is named like a manifest, and is refused or does not decrypt."""

    keys: Keys
    name: str
    generation: int
    backup_id: bytes
    error: Damaged | FutureVersion | ObjectRefused

    @property
    def is_refused(self) -> bool:
        """Whether the storage refuses it. It may be intact, and must not be deleted."""
        return isinstance(self.error, ObjectRefused)


@dataclass(frozen=True, slots=True)
class Known:
    """What this device knows of its backups, so that it notices if the storage hides one.

    Attributes:
        series: the series of this device, which is preferred if no device is selected.
        generation: the number of the newest backup that this device knows of.
        manifests: the names of its newest manifests, for `Catalog(expected=…)`.
        damaged: the objects that it has found damaged, for `Catalog(damaged=…)`.
        refused: the objects that the storage refused at the last attempt to read them.
    """

    series: bytes | None = None
    generation: int = 0
    manifests: Sequence[str] = ()
    damaged: set[str] = field(default_factory=set)
    refused: set[str] = field(default_factory=set)

    def catalog(self, storage: Storage, keys: Keys, threads: int | None = None) -> Catalog:
        """Return the catalog of the storage's backups, for an operation that only reads."""
        storage.refusals.begin(self.refused)
        return Catalog(
            storage,
            keys,
            expected=self.manifests,
            threads=threads,
            skip_refused=True,
            damaged=self.damaged,
        )


class Catalog:
    """The backups of all devices, under one key and under the keys that it has replaced.

    The `former` keys are included even if the storage holds no encrypted copy of them. The
    `expected` manifests are asked for by name, even if the listing lacks them. A manifest or former
    key that the storage refuses is an error, unless the caller can do without it and sets
    `skip_refused`.

    Attributes:
        all_keys: `keys`, then the former ones.
        backups: the backups whose manifests decrypt, newest first.
        unreadable: the manifests that cannot be read, newest first.
        unreadable_keys: errors of former keys that can't be read; their backups are not found.
        damaged: receives the name of each damaged object, even if it has an intact copy.
        threads: how many uploads of large chunks run at once on a slow link.
        transfers: the number of threads for large chunks.
        requests: the number of threads for small objects, and for checks that objects exist.

    Raises:
        FutureVersion: the storage has a folder of this key in a newer format.
        StorageError: the provider refused or failed.
    """

    def __init__(
        self,
        storage: Storage,
        keys: Keys,
        *,
        former: Sequence[Keys] = (),
        expected: Iterable[str] = (),
        threads: int | None = None,
        skip_refused: bool = False,
        damaged: set[str] | None = None,
    ) -> None:
        self.storage = storage
        self.keys = keys
        self._expected = tuple(expected)
        self._skip_refused = skip_refused
        self.threads = threads or default_threads(storage)
        self.transfers = threads or max(self.threads, min(MAX_THREADS, storage.parallel_requests))
        self.requests = threads or max(self.threads, storage.parallel_requests)
        # Backups share most pages, so intern them to save memory.
        self._pages: dict[Chunk, Chunk] = {}
        self._continued: dict[bytes, bytes] = {}
        self.backups: list[StoredBackup] = []
        self.unreadable: list[UnreadableBackup] = []
        self.unreadable_keys: list[Damaged | ObjectRefused] = []
        self.damaged = set() if damaged is None else damaged
        self.all_keys = list(dict.fromkeys((keys, *former)))
        given = self.all_keys.copy()
        self.folders, listed = storage.both(
            lambda: list_folders(storage), lambda: self._list(given, "former/")
        )
        check_versions(storage, [each for each in self.folders if each.key_id == keys.key_id.hex()])
        for each in self.all_keys:  # the loop appends to this list
            if each not in given:
                listed |= self._list([each], "former/")
            self._add_former_keys(each, listed)
        self._update({name for name in listed if "/former/" not in name}, self._expected)

    def _list(self, all_keys: Iterable[Keys], *more: str) -> set[str]:
        """List the names of these keys' manifests and their spare copies.

        The objects in the subfolders `more` of each key's folder are listed too.
        """
        prefixes = []
        for keys in all_keys:
            prefixes += [f"{keys.folder}/{folder}" for folder in more]
            prefixes += [f"{folder}/manifests/" for folder in (keys.folder_v1, keys.folder)]
            prefixes.append(f"{keys.folder}/spares/")
        return list_names(self.storage, prefixes)

    def _add_former_keys(self, keys: Keys, listed: Iterable[str]) -> None:
        """Read the older keys that are stored encrypted under `keys`, and add them to `all_keys`.

        They are also requested by name, in case the storage's listing is outdated.
        """
        own = (KeyFolder.parse(name.partition("/")[0]) for name in self._expected)
        unknown = {folder.key_id for folder in (*self.folders, *own) if folder}
        unknown.difference_update(each.key_id.hex() for each in self.all_keys)
        prefix = f"{keys.folder}/former/"
        links = {name for name in listed if name.startswith(prefix)}
        for name in sorted(links.union(prefix + key_id for key_id in unknown)):
            try:
                former = Keys.of(
                    read_document(self.storage, keys, name, FormerKey, self.damaged).key
                )
            except NotThere:
                continue
            except Damaged as error:
                self.unreadable_keys.append(error)
                self.damaged.add(name)
                continue
            except ObjectRefused as error:
                if not self._skip_refused:
                    raise
                self.unreadable_keys.append(error)
                continue
            if former not in self.all_keys:
                self.all_keys.append(former)

    def keys_of(self, name: str) -> Keys | None:
        """The keys whose folder contains the named object."""
        found = (keys for keys in self.all_keys if name.startswith((keys.folder, keys.folder_v1)))
        return next(found, None)

    def refresh(self, expected: Iterable[str] = ()) -> None:
        """List the manifests again, and read the new ones."""
        self._update(self._list(self.all_keys), expected)

    def _update(self, listed: Iterable[str], expected: Iterable[str]) -> None:
        names = {name.replace("/spares/", "/manifests/") for name in listed}
        self._listed = names.difference(map(gate_name, self.all_keys))
        names.update(expected)
        self.backups = [backup for backup in self.backups if backup.name in names]
        self.unreadable = []
        self.read(names)

    def read(self, names: Iterable[str]) -> None:
        """Read the named manifests into the catalog, skipping any that are not stored."""
        new = set(names).difference(
            (each.name for each in self.backups), (each.name for each in self.unreadable)
        )
        run_all(sorted(new), self._read, min(self.requests, len(new)))
        self.backups.sort(key=_age, reverse=True)
        self.unreadable.sort(key=lambda each: (each.generation, each.name), reverse=True)
        self._continued = {each.manifest.continues: each.manifest.series for each in self.backups}

    def _read(self, name: str) -> None:
        keys, parsed = self.keys_of(name), parse_manifest_name(name)
        if keys is None or parsed is None or name == gate_name(keys):
            return
        try:
            with contextlib.suppress(NotThere):  # deleted meanwhile, or the listing is outdated
                self.backups.append(self._open(keys, name, *parsed))
        except ObjectRefused as error:
            if not self._skip_refused:
                raise
            self.unreadable.append(UnreadableBackup(keys, name, *parsed, error))
        except (Damaged, FutureVersion) as error:
            self.damaged.add(name)
            self.unreadable.append(
                UnreadableBackup(keys, name, *parsed, error.with_traceback(None))
            )

    def _open(self, keys: Keys, name: str, generation: int, backup_id: bytes) -> StoredBackup:
        if name.startswith(keys.folder_v1):

            def read_v1() -> Manifest:
                with self.storage.open(name) as source:
                    return ReaderV1(keys, generation, backup_id, source).manifest()

            manifest = self.storage.refusals.attempt(name, read_v1)
            return StoredBackup(keys, name, self.storage.size(name) or 0, manifest)
        manifest = read_document(self.storage, keys, name, Manifest, self.damaged)
        if (manifest.generation, manifest.backup_id) != (generation, backup_id):
            raise_damaged(name, "it is the manifest of another backup")
        pages = tuple(map(self._pages.setdefault, manifest.pages, manifest.pages))
        reserved = tuple(map(self._pages.setdefault, manifest.reserved, manifest.reserved))
        manifest = replace(manifest, pages=pages, reserved=reserved)
        return StoredBackup(
            keys, name, document_bytes(manifest) * (1 + manifest.has_spares), manifest
        )

    def delete(self, names: Sequence[str]) -> None:
        """Delete manifests; their chunks stay until `removal` finds them unused."""
        self.storage.delete([*map(spare_name, names), *names])
        self.storage.sync()
        self.backups = [backup for backup in self.backups if backup.name not in names]
        self.unreadable = [each for each in self.unreadable if each.name not in names]

    # ------------------------------------------------------------ devices

    def series_of(self, backup: StoredBackup) -> bytes:
        """Return the id of the series, that is, of the device, to which a backup belongs.

        A format 1 backup records no series, so it belongs to the series that continues it.
        """
        if backup.is_v1:
            return self._continued.get(backup.manifest.backup_id, SERIES_V1)
        return backup.manifest.series

    def of_series(self, series: bytes) -> list[StoredBackup]:
        """The backups of one device, newest first."""
        return [backup for backup in self.backups if self.series_of(backup) == series]

    def devices(self) -> dict[bytes, str]:
        """A printable, unique name for each series; the one with the newest backup is first."""
        names: dict[bytes, str] = {}
        for backup in self.backups:
            names.setdefault(self.series_of(backup), path_text((backup.manifest.device.encode(),)))
        counts = Counter(map(comparable_device, names.values()))
        return {
            series: name if counts[comparable_device(name)] == 1 else f"{name}-{series.hex()[:6]}"
            for series, name in names.items()
        }

    def find_device(self, name: str) -> bytes:
        """The series of the device with this name; raises NoBackup."""
        devices, wanted = self.devices(), comparable_device(name)
        for series, each in devices.items():
            if comparable_device(each) == wanted:
                return series
        message = (
            f"{self.storage.safe_url} holds no backup of a device {name!r}; its devices are:"
            f" {', '.join(devices.values()) or 'none'}"
        )
        for unread in self.unreadable:
            if unread.is_refused:
                raise type(unread.error)(Message(unread.error, f". It may belong to {name!r}"))
        for seen in self.seen():
            if seen.series not in devices and comparable_device(seen.device) == wanted:
                raise NoBackup(
                    f"{message}. It had backup {seen.generation} of that device: unless that was"
                    " removed on purpose, try again in a few minutes"
                )
        raise NoBackup(message)

    def seen(self) -> list[Seen]:
        """Return what each backup has recorded about the newest backups of other devices."""
        return [seen for backup in self.backups for seen in backup.manifest.seen]

    # ------------------------------------------------------------ selecting

    def require_backups(self) -> None:
        """Raise WrongKey, FutureVersion or NoBackup if there is no manifest at all."""
        if not self.backups and not self.unreadable:
            self._require_former_keys()
            _explain_absence(self.storage, self.folders, self.all_keys)

    def _require_former_keys(self) -> None:
        """Raise if the storage refuses to deliver an older key that the wanted backup may need."""
        for error in self.unreadable_keys:
            if isinstance(error, ObjectRefused):
                raise error

    def select(self, selector: Selector, known: Known) -> StoredBackup:
        """The newest matching backup; finished backups take priority over unfinished ones.

        Raises:
            NoBackup, WrongKey: no backup matches; the message says what the storage holds.
            RolledBack: the storage hides a newer one; only if the newest backup is selected.
            Damaged, FutureVersion: a manifest that may be the wanted one does not decrypt.
            ObjectRefused: the storage refuses such a manifest.

        """
        generation, at_s, device = selector.generation, selector.at_s, selector.device
        if not (self.backups or self.unreadable) and any(map(parse_manifest_name, self._listed)):
            gone = f"{self.storage.safe_url} lists only backups that are gone: its listing"
            if known.generation:
                raise RolledBack(f"{gone} is outdated. Try again in a few minutes")
            raise Damaged(f"{gone} may be outdated. Try again in a few minutes")
        self.require_backups()
        found = self.backups if device is None else self.of_series(self.find_device(device))
        if generation is not None:
            found = [each for each in found if each.generation == generation]
        found = [each for each in found if self.series_of(each) == known.series] or found
        if at_s is not None:
            found = [each for each in found if each.manifest.created_s <= at_s]
            found.sort(key=lambda each: -each.manifest.created_s)  # a clock may have been reset
        if not found:
            self._raise_none(generation, device, at_s)
        backup = next((each for each in found if each.manifest.finished), found[0])
        if selector.is_newest:
            self._check_newest(backup, known.generation)
            if device is None or self.series_of(backup) == known.series:
                self._check_own(backup, known.series, known.generation)
        elif generation is None and at_s is not None:
            self._check_unread(backup, self._first_after(at_s), "the backup of that time")
        return backup

    def _first_after(self, at_s: float) -> int:
        """The lowest number of a backup that was started after that time."""
        later = (each.generation for each in self.backups if each.manifest.created_s > at_s)
        return min(later, default=IMPLAUSIBLE_GENERATION)

    def _raise_none(
        self, generation: int | None, device: str | None, at_s: float | None
    ) -> NoReturn:
        for each in self.unreadable:
            may_be_that_old = at_s is not None and each.generation < self._first_after(at_s)
            if (
                generation == each.generation
                or not self.backups
                or (each.is_refused and may_be_that_old)
            ):
                raise each.error
        self._require_former_keys()
        wanted = generation if at_s is None else "that old"
        whose = "" if device is None else f" of {device}"
        message = f"{self.storage.safe_url} holds no backup {wanted}{whose}"
        raise NoBackup(Message(message, Remedy("list-backups")))

    def _check_unread(self, backup: StoredBackup, below: int, wanted: str) -> None:
        """Raise if a manifest that cannot be read may be the wanted one.

        That is the case if it is newer than `backup`, and its number is less than `below`.
        """
        complete = backup.generation - (not backup.manifest.finished)
        for each in self.unreadable:
            if complete < each.generation < below:
                if isinstance(each.error, FutureVersion):
                    raise each.error
                message = Message(each.error, f". It may be {wanted}")
                if each.is_refused:
                    raise type(each.error)(self._offer(message, backup))
                raise Damaged(self._offer(message, backup), objects=(each.name,))

    def _check_newest(self, backup: StoredBackup, known_generation: int) -> None:
        """Raise if there are signs of a newer backup that is damaged or hidden."""
        self._check_unread(backup, IMPLAUSIBLE_GENERATION, "the newest backup")
        complete = backup.generation - (not backup.manifest.finished)
        series = self.series_of(backup)
        hidden = [
            seen.generation
            for seen in self.seen()
            if seen.series == series and seen.generation > complete
        ]
        if known_generation > self.backups[0].generation:
            hidden.append(known_generation)
        if hidden:
            self._raise_hidden(backup, max(hidden))

    def _check_own(self, backup: StoredBackup, series: bytes | None, known_generation: int) -> None:
        """Raise if this device's newest backup is missing, even if others have newer backups."""
        is_own = self.series_of(backup) == series and backup.manifest.finished
        newest = backup.generation if is_own else 0
        there = {each.name for each in self.backups}
        for name in reversed(self._expected):
            parsed = parse_manifest_name(name) if self.keys_of(name) else None
            # A backup above `known_generation` was made in another storage.
            if parsed and name not in there and newest < parsed[0] <= known_generation:
                for each in self.unreadable:
                    if each.name == name and each.is_refused:
                        raise type(each.error)(self._offer(Message(each.error), backup))
                self._raise_hidden(backup, parsed[0])

    def _raise_hidden(self, backup: StoredBackup, generation: int) -> NoReturn:
        message = (
            f"{self.storage.safe_url} shows backup {backup.generation} as the newest, but backup"
            f" {generation} was made: that is on another disk or was removed, the storage was"
            " rolled back, or its listing is outdated. Try again in a few minutes"
        )
        raise RolledBack(self._offer(message, backup))

    def _offer(self, message: str, backup: StoredBackup) -> Message:
        """Extend an error's message with advice on how to select this older backup instead."""
        devices = self.devices()
        device = None if len(devices) == 1 else devices[self.series_of(backup)]
        fields: dict[str, object] = {"generation": backup.generation, "device": device}
        remedy = Remedy("select-backup", ", select it by its number", fields)
        return Message(message, f"; to use backup {backup.generation}", remedy)


def _age(backup: StoredBackup) -> tuple[int, bool, int, int, str]:
    """The key that sorts backups by age.

    A checkpoint has the same number as the finished backup that follows it, and sorts before it.
    """
    manifest = backup.manifest
    return (
        manifest.generation,
        manifest.finished,
        manifest.created_s,
        manifest.totals.files,
        backup.name,
    )


def list_folders(storage: Storage) -> list[KeyFolder]:
    """The folders of all keys in the storage, in any format version."""
    parsed = map(KeyFolder.parse, storage.folders(KeyFolder.PREFIX))
    return [folder for folder in parsed if folder is not None]


def check_versions(storage: Storage, folders: Iterable[KeyFolder]) -> None:
    """Raise FutureVersion if one of the folders has a newer format."""
    latest = max((folder.version for folder in folders), default=0)
    if latest > FORMAT_VERSION:
        raise FutureVersion(
            f"{storage.safe_url} holds a backup in format {latest}, this version reads format"
            f" {FORMAT_VERSION}: update quorumvault"
        )


def check_level(storage: Storage, folders: Sequence[KeyFolder]) -> None:
    """Raise NoBackup if the folders of the keys are not in the storage, but a level up or down."""
    if not folders and (meant := storage.nearby()):
        raise NoBackup(f"{storage.safe_url} holds no backup, but {meant} does: use that address")


def _explain_absence(storage: Storage, folders: list[KeyFolder], own: list[Keys]) -> NoReturn:
    check_versions(storage, folders)
    if any(
        (parsed := parse_manifest_name(stored.name)) and parsed[0] < IMPLAUSIBLE_GENERATION
        for folder in folders
        if all(folder.key_id != keys.key_id.hex() for keys in own)
        for stored in storage.list(f"{folder.name}/manifests/")
    ):
        raise WrongKey(
            f"{storage.safe_url} holds a backup, but of another key: check that the account,"
            " the digits and the storage belong together. If another device has made a new key,"
            " recover that one. If this storage has had no backup since a new key was made, use the"
            " old key's 64 digits"
        )
    check_level(storage, folders)
    message = f"{storage.safe_url} holds no complete backup: check its address, and that its disk"
    raise NoBackup(Message(f"{message} is connected", Remedy("create-backup")))
