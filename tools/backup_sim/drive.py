"""A storage provider in memory, reached through fsspec as any other.

It answers questions about one object truthfully, but its listings may be late: they lack objects
that were stored recently, and show removed ones. It can be away or full. At any request a device
can be interrupted: killed, cut off, or put to sleep while other devices go on.
"""

from __future__ import annotations

import io
import zlib
from dataclasses import dataclass, field
from typing import TYPE_CHECKING, BinaryIO, ClassVar, Final

import fsspec
from fsspec import AbstractFileSystem

from tools.backup_sim.clock import DAY_S

if TYPE_CHECKING:
    from collections.abc import Callable

    from tools.backup_sim.clock import Clock

URL: Final = "simdrive://account/backups"
PROTOCOL: Final = "simdrive"


class Killed(BaseException):
    """The app was killed; it makes no request any more."""


@dataclass(frozen=True, slots=True)
class Stored:
    """An object, or its trace in late listings after it was removed."""

    data: bytes
    stored_s: float
    removed_s: float | None = None


@dataclass(slots=True)
class _Interruption:
    requests_left: int
    action: Callable[[], None]


@dataclass
class Drive:
    """The contents and the state of the provider.

    Attributes:
        late_s: how late listings may be.
        unreachable: no request succeeds.
        full: nothing can be stored.
        nightly: the running call is a nightly backup, not a command such as `forget`.
        backups_removed, chunks_removed: objects of earlier nights that such calls removed.

    """

    clock: Clock
    late_s: float = 0.0
    unreachable: bool = False
    full: bool = False
    nightly: bool = False
    backups_removed: int = 0
    chunks_removed: int = 0
    error: BaseException | None = None
    _folders: dict[str, dict[str, Stored]] = field(default_factory=dict)
    _interruptions: dict[str, _Interruption] = field(default_factory=dict)

    current: ClassVar[Drive]

    def __post_init__(self) -> None:
        Drive.current = self

    # ------------------------------------------------------------ what happens to it

    def interrupt(self, device: str, after: int, action: Callable[[], None]) -> None:
        """Do something at a later request of a device, counted from now."""
        self._interruptions[device] = _Interruption(after, action)

    def undisturbed(self, device: str) -> None:
        """Drop an interruption that was not reached."""
        self._interruptions.pop(device, None)

    def raise_mistake(self) -> None:
        """Raise the error that an interruption ended with, if any."""
        if self.error is not None:
            raise self.error

    def copy(self) -> dict[str, dict[str, Stored]]:
        """All contents, for `restore`."""
        return {folder: dict(objects) for folder, objects in self._folders.items()}

    def restore(self, copy: dict[str, dict[str, Stored]]) -> None:
        """Return to older contents."""
        self._folders = {folder: dict(objects) for folder, objects in copy.items()}

    def backup_ids(self) -> set[bytes]:
        """The ids of all backups whose manifest is stored, whatever listings show."""
        return {
            bytes.fromhex(name.rpartition("-")[2])
            for folder, objects in self._folders.items()
            if folder.endswith("/manifests")
            for name, stored in objects.items()
            if stored.removed_s is None
        }

    # ------------------------------------------------------------ requests

    def request(
        self, session: DriveFileSystem, *, writes: bool = False, counts: bool = True
    ) -> None:
        """Begin a request: time passes, and interruptions happen if it `counts`."""
        if session.killed:
            raise Killed
        self.clock.sleep(1)
        interruption = self._interruptions.get(session.device)
        if interruption is not None and counts:
            interruption.requests_left -= 1
            if interruption.requests_left < 0:
                del self._interruptions[session.device]
                self._act(session, interruption.action)
        if self.unreachable:
            raise ConnectionRefusedError(111, "the provider is away")
        if writes and self.full:
            raise OSError(28, "quota exceeded")

    def _act(self, session: DriveFileSystem, action: Callable[[], None]) -> None:
        try:
            action()
        except Killed:
            session.killed = True
            raise
        except BaseException as error:
            self.error = error  # a mistake here must not look like one of the provider
            session.killed = True
            raise Killed from error

    def find(self, path: str) -> Stored:
        """The object; raises FileNotFoundError."""
        folder, _, name = path.rpartition("/")
        found = self._folders.get(folder, {}).get(name)
        if found is None or found.removed_s is not None:
            raise FileNotFoundError(2, "no such object", path)
        return found

    def put(self, path: str, data: bytes) -> None:
        """Store an object."""
        folder, _, name = path.rpartition("/")
        self._folders.setdefault(folder, {})[name] = Stored(data, self.clock.now_s)

    def remove(self, path: str) -> None:
        """Remove an object; raises FileNotFoundError."""
        found, now_s = self.find(path), self.clock.now_s
        folder, _, name = path.rpartition("/")
        self._folders[folder][name] = Stored(found.data, found.stored_s, now_s)
        if self.nightly and now_s - found.stored_s > DAY_S / 2:
            self.backups_removed += "/manifests" in folder
            self.chunks_removed += "/chunks/" in folder

    def remove_folder(self, folder: str) -> None:
        """Remove all objects below a folder, also those that no listing shows yet."""
        for path, objects in self._folders.items():
            if f"{path}/".startswith(f"{folder}/"):
                for name, stored in list(objects.items()):
                    if stored.removed_s is None:
                        self.remove(f"{path}/{name}")

    def drop_traces(self) -> None:
        """Forget removed objects that no listing can show any more."""
        for folder, objects in list(self._folders.items()):
            for name, stored in list(objects.items()):
                if stored.removed_s is not None and self.clock.now_s - stored.removed_s > DAY_S:
                    del objects[name]
            if not objects:
                del self._folders[folder]

    def list(self, folder: str) -> dict[str, int | None]:
        """The names in a folder with their sizes, None for folders; may be late.

        All chunks come in one answer, as from an object store.
        """
        found: dict[str, int | None] = {}
        prefix = f"{folder}/"
        for path, objects in self._folders.items():
            if path != folder and not path.startswith(prefix):
                continue
            for name, stored in filter(self._is_listed, objects.items()):
                below = f"{path}/{name}".removeprefix(prefix)
                if path != folder and not folder.endswith("/chunks"):
                    found[below.partition("/")[0]] = None
                    break
                found[below] = len(stored.data)
        if not found:
            raise FileNotFoundError(2, "no such folder", folder)
        return found

    def _is_listed(self, item: tuple[str, Stored]) -> bool:
        name, stored = item
        late_s = self.late_s and self.late_s * (zlib.crc32(name.encode()) % 97) / 97
        if stored.removed_s is not None:
            return self.clock.now_s - stored.removed_s < late_s
        return self.clock.now_s - stored.stored_s >= late_s


class DriveFileSystem(AbstractFileSystem):
    """The connection of one device to the `Drive`."""

    protocol = PROTOCOL
    cachable = False

    def __init__(self, device: str, **options: object) -> None:
        super().__init__(**options)
        self.device = device
        self.killed = False
        self._drive = Drive.current

    def ls(self, path: str, **_: object) -> list[dict[str, object]]:
        """One folder."""
        self._drive.request(self)
        return [
            {
                "name": f"{path}/{name}",
                "size": size,
                "type": "directory" if size is None else "file",
            }
            for name, size in self._drive.list(path).items()
        ]

    def info(self, path: str, **_: object) -> dict[str, object]:
        """One object, by name."""
        self._drive.request(self)
        return {"name": path, "size": len(self._drive.find(path).data), "type": "file"}

    def open(self, path: str, *_: object, **__: object) -> BinaryIO:
        """Read an object; the many manifests would draw most interruptions to the start."""
        self._drive.request(self, counts="/manifests/" not in path)
        return io.BytesIO(self._drive.find(path).data)

    def pipe_file(self, path: str, value: bytes, **_: object) -> None:
        """Store an object."""
        self._drive.request(self, writes=True)
        self._drive.put(path, bytes(value))

    def mkdir(self, path: str, **_: object) -> None:
        """Folders need not exist."""

    def makedirs(self, path: str, **_: object) -> None:
        """Folders need not exist."""

    def rm_file(self, path: str) -> None:
        """Remove an object."""
        self._drive.request(self)
        self._drive.remove(path)

    def rm(self, path: str, **_: object) -> None:
        """Remove a folder with all that is in it, whatever listings show."""
        self._drive.request(self)
        self._drive.remove_folder(path)


fsspec.register_implementation(PROTOCOL, DriveFileSystem, clobber=True)
