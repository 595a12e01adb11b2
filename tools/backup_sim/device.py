"""A device: the owner's files on a real disk, the app's profile, and what is wrong today."""

from __future__ import annotations

import contextlib
import errno
import os
import shutil
from dataclasses import dataclass, field
from pathlib import Path
from typing import TYPE_CHECKING
from unittest.mock import patch

if TYPE_CHECKING:
    from collections.abc import Callable, Iterator


@dataclass
class Device:
    """One device.

    Attributes:
        name: unique.
        root: contains the files and the profile.
        keep_days: of its backups.
        sources: folders that the nightly backup names.
        files: what the owner has on it, by path; paths begin with the source.
        dropped: former sources.
        hidden: sources that can't be seen, each with the night on which it returns.
        unnamed: sources that the owner does not name tonight.
        unreadable: files and folders that can't be opened tonight.
        clock_error_s: by how much its clock is wrong.
        asleep_until: the night on which it wakes up.
        off_until: backups are off until this night.
        is_off: the app has no key.
        running: its backup is under way.
        lost: it never wakes up.
        key: names the key that it uses.
        series: the names that its backups have had in the storage; the last one is current.
        in_series: the contents that backups under the current name could read.
        unfinished: a restore that was cut off.

    """

    name: str
    root: Path
    keep_days: int
    sources: list[str]
    files: dict[str, bytes] = field(default_factory=dict)
    dropped: list[str] = field(default_factory=list)
    hidden: dict[str, int] = field(default_factory=dict)
    unnamed: set[str] = field(default_factory=set)
    unreadable: set[str] = field(default_factory=set)
    clock_error_s: float = 0.0
    asleep_until: int = 0
    off_until: int = 0
    is_off: bool = False
    running: bool = False
    lost: bool = False
    key: str = ""
    series: list[str] = field(default_factory=list)
    in_series: set[bytes] = field(default_factory=set)
    unfinished: Callable[[Device], None] | None = None

    def __post_init__(self) -> None:
        self.folder = self.root / "files"
        self.profile = self.root / "profile"
        for source in self.sources:
            (self.folder / source).mkdir(parents=True)

    def __str__(self) -> str:
        return self.name

    # ------------------------------------------------------------ the owner's files

    def write(self, path: str, content: bytes, now_s: float) -> None:
        """Create or change a file."""
        file = self.folder / path
        file.parent.mkdir(parents=True, exist_ok=True)
        file.write_bytes(content)
        os.utime(file, (now_s, now_s))
        self.files[path] = content

    def delete(self, path: str) -> None:
        """Delete a file."""
        (self.folder / path).unlink()
        del self.files[path]

    def look(self) -> None:
        """Add what a restore brought."""
        self.files |= read_files(self.folder)

    def rename(self, source: str, new: str) -> None:
        """Give a source another name, and tell the app."""
        (self.folder / source).rename(self.folder / new)
        self.sources = [new if name == source else name for name in self.sources]
        self.dropped.append(source)
        self.files = {
            f"{new}{path[len(source) :]}" if path.startswith(f"{source}/") else path: content
            for path, content in self.files.items()
        }

    def visible(self) -> list[str]:
        """The paths of all files that the owner can reach today."""
        return sorted(path for path in self.files if path.partition("/")[0] not in self.hidden)

    def readable(self) -> dict[str, bytes]:
        """The files that a backup can read tonight."""
        return {
            path: self.files[path]
            for path in self.visible()
            if path.partition("/")[0] not in self.unnamed
            and not any(f"{path}/".startswith(f"{closed}/") for closed in self.unreadable)
        }

    # ------------------------------------------------------------ what goes wrong

    def hide(self, source: str, until: int, *, empty: bool) -> None:
        """Take a source away, as a stick; `empty` leaves its mount point."""
        self.hidden[source] = until
        (self.folder / source).rename(self.root / source)
        if empty:
            (self.folder / source).mkdir()

    def show(self, night: int) -> None:
        """Bring back the sources whose night has come."""
        for source in [name for name, until in self.hidden.items() if until <= night]:
            del self.hidden[source]
            shutil.rmtree(self.folder / source, ignore_errors=True)
            (self.root / source).rename(self.folder / source)

    @contextlib.contextmanager
    def closed(self) -> Iterator[None]:
        """Let the system refuse to open what is unreadable; modes would not stop root."""
        if not self.unreadable:
            yield
            return
        refused = {_identity((self.folder / path).stat()) for path in self.unreadable}
        real = os.open

        def refusing(
            path: str | bytes, flags: int, mode: int = 0o777, *, dir_fd: int | None = None
        ) -> int:
            with contextlib.suppress(FileNotFoundError):
                if _identity(os.stat(path, dir_fd=dir_fd, follow_symlinks=False)) in refused:
                    raise PermissionError(errno.EACCES, "Permission denied", path)
            return real(path, flags, mode, dir_fd=dir_fd)

        with patch.object(os, "open", refusing):
            yield


def _identity(status: os.stat_result) -> tuple[int, int]:
    return status.st_dev, status.st_ino


def read_files(folder: Path) -> dict[str, bytes]:
    """All files below a folder, by path, but for those of an unfinished restore."""
    found = {}
    for parent, folders, names in os.walk(folder):
        folders[:] = [name for name in folders if not name.startswith(".")]
        for name in names:
            path = Path(parent, name)
            found[str(path.relative_to(folder))] = path.read_bytes()
    return found
