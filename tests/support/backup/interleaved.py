"""Runs the backups of several devices in turns, one storage request at a time, in virtual time.

A file is named after its content, and is a chunk of its own. After every delete and every
confirmation, all confirmed backups that are still there must have all their chunks.
"""

from __future__ import annotations

import contextlib
import math
import shutil
import threading
from collections.abc import Iterator
from pathlib import Path
from unittest.mock import patch

from quorumvault.backup.archiver import chunker
from quorumvault.backup.catalog import Catalog
from quorumvault.backup.errors import NotThere, StorageFull
from quorumvault.backup.file_list import FileLists
from quorumvault.backup.format.entries import File
from quorumvault.backup.format.keys import Keys
from quorumvault.backup.results import Made
from quorumvault.backup.series import Series
from quorumvault.backup.stored import read_chunk, spare_name
from quorumvault.storage.client import Storage, StoredObject
from quorumvault.storage.refusals import Refusals
from tests.support.backup.calls import create
from tools.backup_sim.clock import DAY_S, Clock
from tools.backup_sim.drive import Killed
from tools.backup_sim.repeatable import repeatable

KEY = bytes(range(32))
KEYS = Keys.of(KEY)


class Provider:
    """A storage in memory, whose listings show each change only after `late_days()`."""

    def __init__(self, clock: Clock) -> None:
        self.clock = clock
        self.objects: dict[str, bytes] = {}
        # Each object's size, and the times from and until which listings show it.
        self.listed: dict[str, tuple[int, float, float]] = {}
        self.confirmed: dict[str, set[str]] = {}  # the chunks that each manifest needs
        self.late_days = lambda: 0.0
        self.quota = math.inf
        self.deleted: list[str] = []

    def names(self, kind: str) -> list[str]:
        return sorted(name for name in self.objects if f"/{kind}/" in name)

    def used_bytes(self) -> int:
        return sum(map(len, self.objects.values()))

    def has(self, content: str) -> bool:
        return any(KEYS.chunk_id(content.encode()).hex() in name for name in self.objects)

    def put(self, name: str, data: bytes) -> None:
        if self.used_bytes() + len(data) > self.quota:
            raise StorageFull("quota exceeded")
        self.objects[name] = data
        self.listed[name] = len(data), self._shown_s(), math.inf

    def delete(self, name: str) -> None:
        if self.objects.pop(name, None) is not None:
            self.listed[name] = *self.listed[name][:2], self._shown_s()
            self.deleted.append(name)
            self.confirmed.pop(name, None)
            self.check()

    def lose(self, manifest: str) -> None:
        """Delete a manifest and its spare copy."""
        self.delete(spare_name(manifest))
        self.delete(manifest)

    def check(self) -> None:
        for manifest, chunks in self.confirmed.items():
            assert chunks <= self.objects.keys(), f"data lost: {manifest} lacks a chunk"

    def _shown_s(self) -> float:
        return self.clock.now_s + self.late_days() * DAY_S


class Connection(Storage):
    """A device's connection to the provider. It calls `before(operation, name)` at each request."""

    def __init__(self, provider: Provider, before=lambda *_: None) -> None:
        self.safe_url, self.folder, self.parallel_requests = "memory", None, 1
        self._provider, self._before = provider, before
        self.refusals = Refusals(self.get, lambda *_: iter(()))

    def list(self, prefix):
        for half in (0, 1):  # other devices may change the storage in the middle of a listing
            self._before("list", prefix)
            yield from [
                StoredObject(name, size)
                for name, (size, from_s, until_s) in self._provider.listed.items()
                if from_s <= self._provider.clock.now_s < until_s
                and name.startswith(prefix)
                and ord(name[-1]) % 2 == half
            ]

    def folders(self, start=""):
        return sorted({each.name.partition("/")[0] for each in self.list(start)})

    def put(self, name, data):
        self._before("put", name)
        self._provider.put(name, bytes(data))

    def get(self, name, limit):
        if self.size(name) is None:
            raise NotThere(name)
        return self._provider.objects[name]

    def size(self, name):
        self._before("get", name)
        return len(self._provider.objects[name]) if name in self._provider.objects else None

    def delete(self, names):
        for name in names:
            self._before("delete", name)
            self._provider.delete(name)

    def remove_partial(self, prefix=""):
        return 0

    def sync(self):
        pass


class Running:
    """One call of `create`, which runs only while the test waits for it."""

    def __init__(self, device: Device, options: dict) -> None:
        self._device, self._provider = device, device.home.provider
        self._go, self._stopped = threading.Semaphore(0), threading.Semaphore(0)
        self._error: BaseException | None = None
        self._killed = self.ended = False
        threading.Thread(target=self._run, args=(options,), daemon=True).start()

    def _run(self, options: dict) -> None:
        self._go.acquire()
        try:
            storage = Connection(self._provider, self._request)
            self.made = create(storage, progress=self, threads=1, **options)
        except BaseException as error:  # noqa: BLE001 - `resume` raises it
            self._error = error
        self.ended = True
        self._stopped.release()

    def _request(self, operation: str, name: str) -> None:
        if not self._killed and self._stops_at(operation, name):
            self._stopped.release()
            self._go.acquire()
        if self._killed:
            raise Killed

    def phase(self, name: str, total: int | None) -> None:
        if name != "clean":
            return
        series, storage = Series(self._device.profile), Connection(self._provider)
        backup = series.last_made(Catalog(storage, self._device.keys))
        if backup.name in self._provider.objects:
            self._provider.confirmed[backup.name] = {
                backup.keys.chunk_name(chunk.id, chunk.copy)
                for chunk in FileLists(storage, series.cache, 1).chunks(backup)
            }
            self._provider.check()

    def advance(self, count: int) -> None:
        pass

    def resume(self, stops_at) -> None:
        self._stops_at = stops_at
        self._go.release()
        self._stopped.acquire()
        if self._error is not None and not isinstance(self._error, Killed):
            raise self._error

    def pause_before(self, operation: str, kind: str) -> Running:
        """Run, and pause before the next request of this operation on this kind of object."""
        self.resume(lambda each, name: each == operation and f"/{kind}/" in name)
        assert not self.ended
        return self

    def finish(self) -> Made:
        self.resume(lambda *_: False)
        return self.made

    def kill(self) -> None:
        if not self.ended:
            self._killed = True
            with patch.object(Series, "save"):  # a killed process runs no `finally`
                self.resume(None)


class Device:
    """A device that backs up the two source folders `files` and `stick`."""

    def __init__(self, home: ThreeDevices, name: str) -> None:
        self.home, self.name, self.keys = home, name, KEYS
        self.root = home.root / name
        self.profile = self.root / "profile"

    def start(self, files: str, stick: str = "", **options) -> Running:
        """Begin a backup. Each word in `files` and `stick` becomes a file in that source folder."""
        for source, words in (("files", files.split()), ("stick", stick.split())):
            folder = self.root / source
            folder.mkdir(parents=True, exist_ok=True)
            for word in {path.name for path in folder.iterdir()} ^ set(words):
                if word in words:
                    (folder / word).write_text(word)
                else:
                    (folder / word).unlink()
        usual = {
            "keys": self.keys,
            "sources": [self.root / "files", self.root / "stick"],
            "profile": self.profile,
            "device": self.name,
            "keep_days": 0,
        }
        self.home.runs.append(Running(self, usual | options))
        return self.home.runs[-1]

    def back_up(self, files: str, stick: str = "", **options) -> Made:
        return self.start(files, stick, **options).finish()

    def nights(self, count: int, files: str, **options) -> None:
        """Make `count` backups, and let a day pass after each."""
        for _ in range(count):
            self.back_up(files, **options)
            self.home.wait(1)


class ThreeDevices:
    """Three devices and their provider."""

    def __init__(self, root: Path) -> None:
        self.root = root
        self.clock = Clock()
        self.provider = Provider(self.clock)
        self.runs: list[Running] = []
        self.phone, self.laptop, self.tablet = (
            Device(self, name) for name in ("phone", "laptop", "tablet")
        )

    def wait(self, days: float) -> None:
        self.clock.sleep(days * DAY_S)

    def catalog(self, keys: Keys = KEYS) -> Catalog:
        """Return a catalog of what is really stored, without the delay of listings."""
        return Catalog(Connection(self.provider), keys, expected=self.provider.names("manifests"))

    def forget(self, device: Device) -> None:
        catalog = self.catalog()
        catalog.delete([each.name for each in catalog.of_series(Series(device.profile).state.id)])

    def contents(self, device: str, keys: Keys = KEYS) -> list[str]:
        """Return the file contents of each backup of a device as one string, newest first."""
        catalog, cache = self.catalog(keys), self.root / "cache"
        shutil.rmtree(cache, ignore_errors=True)
        return [
            b" ".join(
                read_chunk(catalog.storage, backup.keys, entry.parts[0][0])
                for entry in FileLists(catalog.storage, cache, 1).entries(backup)
                if isinstance(entry, File)
            ).decode()
            for backup in catalog.of_series(catalog.find_device(device))
        ]


@contextlib.contextmanager
def new_home(root: Path, seed: int = 0) -> Iterator[ThreeDevices]:
    home = ThreeDevices(root)
    with home.clock.virtual(), repeatable(seed), patch.object(chunker, "SMALL_BYTES", 0):
        try:
            yield home
        finally:
            for run in home.runs:
                run.kill()
