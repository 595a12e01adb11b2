"""Checks the files and folders to back up, before any of them is read.

A source keeps its own name in the backup, so two sources of the same name can't both be in it. No
source may be in the storage folder, which would contain itself, or in the device's profile, which
holds the key.
"""

from __future__ import annotations

import contextlib
import filecmp
import glob
import itertools
import os
import stat
from dataclasses import dataclass
from typing import TYPE_CHECKING, Final

from quorumvault.backup.errors import SourceRefused, SourceUnreadable
from quorumvault.backup.format.entries import DATABASE_LOGS, Entry, File
from quorumvault.backup.paths import path_text
from quorumvault.storage.messages import Message, Remedy

if TYPE_CHECKING:
    from collections.abc import Collection, Iterable, Iterator, Sequence
    from pathlib import Path

SNAPSHOT_FILES: Final = 10
"""A vanished source with fewer files than this may have been a snapshot in a temporary folder."""


@dataclass(frozen=True, slots=True)
class Source:
    """A file or folder to back up: its real parent folder, and its name there.

    Attributes:
        optional: this is a possible database log of another source, and need not exist.

    """

    parent: bytes
    name: bytes
    optional: bool = False

    @property
    def path(self) -> bytes:
        """The full path on this device."""
        return os.path.join(self.parent, self.name)  # noqa: PTH118 - bytes


def local_text(path: bytes) -> str:
    """A path on this device as printable text."""
    return path_text(tuple(path.split(b"/")))


def exclude_remedy(*paths: str) -> Remedy:
    """Return the advice, for an error or a warning, to exclude exactly these paths.

    The paths are given as `local_text` writes them.
    """
    patterns = (glob.escape(path).replace("$", "[$]") for path in paths)  # not a variable
    return Remedy("exclude", "", {"patterns": tuple(patterns)})


def drop_remedy(path: str) -> Remedy:
    """Return the advice, for an error or a warning, to stop carrying over this path."""
    return Remedy("drop", " by dropping it from the backup", {"path": path})


def resolve_sources(
    paths: Sequence[Path],
    *,
    forbidden: Iterable[Path] = (),
    earlier: Collection[bytes] = (),
) -> list[Source]:
    """Resolve and check the sources; returns them sorted by name, without duplicates.

    ``.``, ``..``, trailing slashes and symlinks in the parent folders are resolved; the source
    itself may not be a symlink, unless it is an earlier one.

    Args:
        paths: as the user named them.
        forbidden: folders that must not be in the backup; they need not exist.
        earlier: the sources of the last backup, by path or only by name; these may be missing.

    Raises:
        SourceRefused: no source, a symlink, two of the same name, one inside another, or one in
            a forbidden folder.
        SourceUnreadable: it does not exist, or can't be accessed.

    """
    if not paths:
        raise SourceRefused("nothing to back up: name at least one file or folder")
    sources = sorted(
        {_resolve(path, earlier) for path in paths}, key=lambda source: (source.name, source.parent)
    )
    for first, second in itertools.pairwise(sources):
        if first.name == second.name:
            raise SourceRefused(
                f"{local_text(first.path)} and {local_text(second.path)} have the same name and"
                " can't both be in the backup; name a folder that contains both, or rename one"
            )
    for inner, outer in itertools.permutations((source.path for source in sources), 2):
        if is_inside(inner, outer):
            why = f"{local_text(inner)} is in {local_text(outer)} already"
            raise SourceRefused(f"{why}; name only one of them")
    for folder, source in itertools.product(forbidden, sources):
        if is_inside(source.path, real := os.fsencode(os.path.realpath(folder))):
            raise SourceRefused(
                f"{local_text(source.path)} is in {local_text(real)}, which can't be backed up;"
                " name other files"
            )
    named = {source.name for source in sources}
    sources += [
        Source(source.parent, source.name + suffix, optional=True)
        for source in sources
        for suffix in DATABASE_LOGS
        if source.name + suffix not in named and os.path.isfile(source.path)  # noqa: PTH113 - bytes
    ]
    return sorted(sources, key=lambda source: source.name)


def check_moved(source: Source, earlier: bytes, entries: Iterable[Entry]) -> None:
    """Refuse a source that has the name of the `earlier` source, but lacks most of its files."""
    files = present = same = 0
    for entry in entries:
        if entry.path[0] == source.name and isinstance(entry, File):
            files += 1
            here, there = (b"/".join((top, *entry.path[1:])) for top in (source.path, earlier))
            with contextlib.suppress(OSError):
                if os.lstat(here).st_size == entry.size:
                    same += not os.path.lexists(there) or filecmp.cmp(here, there)
                present += 1
    was_snapshot = files < SNAPSHOT_FILES and not os.path.lexists(earlier)
    if 2 * (present if was_snapshot else same) < files:
        new, old = local_text(source.path), local_text(earlier)
        why = (
            f"{new} has the same name as the earlier source {old}, but other files."
            " To keep both, name a folder above it or rename it. To replace the earlier one"
        )
        raise SourceRefused(Message(why, Remedy("new-source", "", {"path": new})))


def locate(path: Path) -> Source:
    """Resolve the parent folder of a path, which need not exist."""
    raw = os.fsencode(path)
    if path.name in {"", ".."}:  # pathlib has removed "." and trailing slashes
        raw = os.path.realpath(raw)
    above, name = os.path.split(raw)
    return Source(os.path.realpath(above or b"."), name)


def _resolve(path: Path, earlier: Collection[bytes]) -> Source:
    raw, source = os.fsencode(path), locate(path)
    try:
        status = os.lstat(raw)
    except OSError as error:
        if source.path in earlier or source.name in earlier:
            return source
        if isinstance(error, FileNotFoundError):
            raise SourceUnreadable(f"{local_text(raw)} does not exist; check the path") from error
        raise SourceUnreadable(f"cannot read {local_text(raw)}: {error.strerror}") from error
    if not source.name:
        raise SourceRefused("the root folder has no name; name the folders in it instead")
    if stat.S_ISLNK(status.st_mode) and source.path not in earlier:
        raise SourceRefused(f"{local_text(raw)} is a symlink; name its target instead")
    return source


def is_inside(inner: bytes, outer: bytes) -> bool:
    """Whether a path on this device is `outer` or lies below it."""
    return inner == outer or inner.startswith(outer.rstrip(b"/") + b"/")


def places_in(sources: Iterable[Source], place: bytes) -> Iterator[tuple[bytes, ...]]:
    """The path in the backup of a real path on this device, if a source contains it."""
    for source in sources:
        if is_inside(place, source.path):
            yield (source.name, *place[len(source.path) :].split(b"/")[1:])
