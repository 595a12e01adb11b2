"""Works out what one backup covers: its sources, those of earlier backups, and the exclusions."""

from __future__ import annotations

import contextlib
import os
import pathlib
from typing import TYPE_CHECKING

from quorumvault._constants import VERSION
from quorumvault.backup.archiver.exclusions import Exclusions
from quorumvault.backup.archiver.left_out import Kind, LeftOut
from quorumvault.backup.archiver.problems import Problems
from quorumvault.backup.archiver.snapshots import Snapshots
from quorumvault.backup.archiver.sources import check_moved, is_inside, locate, resolve_sources
from quorumvault.backup.archiver.walk import Walk
from quorumvault.backup.format.entries import Folder, database_of
from quorumvault.backup.paths import comparable, parse_path_text

if TYPE_CHECKING:
    import threading
    from collections.abc import Iterator, Mapping

    from quorumvault.backup.archiver.history import BackupHistory
    from quorumvault.backup.archiver.problems import Problem
    from quorumvault.backup.archiver.sources import Source
    from quorumvault.backup.archiver.spool import Spool
    from quorumvault.backup.format.entries import EntryPath
    from quorumvault.backup.options import CreateOptions


class Scope:
    """The sources of one backup.

    `own` holds the folders of the backup itself: its profile, and its storage if that is a folder.

    Attributes:
        sources: the sources to walk.
        locations: the full path of each source, by its name; only the name if that is unknown.
        not_named: sources of earlier backups that were not named this time, and are carried over.
        carried: how many files the last backup carried over, by path; 0 if that is unknown.
        unknown_drops: paths of `drop` that are in no source.
        is_new_version: another version made the last backup, and may have reported less.

    Raises:
        SourceError: as `resolve_sources` and `check_moved`.
    """

    def __init__(
        self,
        options: CreateOptions,
        history: BackupHistory,
        *,
        own: Mapping[pathlib.Path, Kind],
        spool: Spool,
        stop: threading.Event,
    ) -> None:
        self.options = options
        paths, drop = [*map(pathlib.Path, options.paths)], [*map(pathlib.Path, options.drop)]
        self.exclude = Exclusions(options.exclude, paths)
        self.snapshots = Snapshots(spool, stop)
        self._stop = stop
        self._mount_points: set[EntryPath] = set()
        carried = dict(history.series.state.carried)
        kept = () if history.last is None else history.last.manifest.kept
        self.carried = {each.path: carried.get(each.path, 0) for each in kept}
        self._unplugged = 0
        earlier = {path.rpartition(b"/")[2]: path for path in history.sources}
        may_be_missing = {*history.sources, *(locate(path).path for path in drop)}
        sources = resolve_sources(paths, forbidden=own, earlier=may_be_missing)
        self.left_out = LeftOut(sources, own)
        named = {source.name: source.path for source in sources}
        self.locations = earlier | named
        places = {*earlier.items(), *named.items()}
        found = {path: [*_on_device(path, places)] or self._as_listed(path) for path in drop}
        self.unknown_drops = [path for path in drop if not found[path]]
        self._dropped = [tuple(map(comparable, each)) for paths in found.values() for each in paths]
        # Drop earlier sources that are now backed up as part of a parent folder.
        self._taken_over = [
            name
            for name, path in earlier.items()
            for above in sources
            if name not in named
            and is_inside(path, above.path)
            and self._takes_over(above, path, history)
        ]
        for source in sources:
            location = earlier.get(source.name, source.name)  # format 1 has only the name
            moved = location not in {source.path, source.name} and not source.optional
            if moved and history.last is not None and not self.is_dropped((source.name,)):
                check_moved(source, location, history.lists.entries(history.last))
        self.is_new_version = bool(history.last and VERSION not in history.last.manifest.tool)
        self.sources = [
            each
            for each in sources
            if not self.is_dropped((each.name,)) or os.path.lexists(each.path)
        ]
        self.problems = Problems(
            self.locations, first=not history.has_backups, skip=options.skip_unreadable
        )
        self.not_named: dict[EntryPath, Problem] = {
            (name,): self.problems.lost((name,), "not-named")
            for name in earlier
            if name not in named and not self.is_dropped((name,))
        }

    @property
    def covered(self) -> tuple[bytes, ...]:
        """The full paths of the named and carried-over sources, for `Manifest.sources`."""
        names = [source.name for source in self.sources if not source.optional]
        return tuple(
            self.locations[name] for name in sorted(names + [path[0] for path in self.not_named])
        )

    @property
    def given_up(self) -> int:
        """How many databases and unplugged disks this backup has so far failed to read."""
        return len(self.problems.databases) + self._unplugged

    @contextlib.contextmanager
    def walk(self) -> Iterator[Walk]:
        """Walk the sources, then report the disks that were unplugged since the first walk."""
        with Walk(
            self.sources,
            exclude=self.exclude,
            left_out=self.left_out,
            problems=self.problems,
            stop=self._stop,
        ) as walk:
            yield walk
            self._mount_points |= walk.mount_points
            for path in sorted(self._mount_points, reverse=True):
                if not walk.is_mount_point(path):
                    self._mount_points.remove(path)
                    self.problems.missing(path)
                    self._unplugged += 1

    def is_dropped(self, path: EntryPath) -> bool:
        """Whether the last backup's files at this path should no longer be carried over.

        That is so if the user has asked for it, or if another source now covers them.
        """
        return path[0] in self._taken_over or any(
            tuple(map(comparable, path[: len(dropped)])) == dropped for dropped in self._dropped
        )

    def leads_outside(self, link: EntryPath) -> bool:
        """Whether the target of a symlink is in no source."""
        try:
            target = os.path.realpath(b"/".join((self.locations[link[0]], *link[1:])))
        except OSError:  # the backup is complete, and this decides only about a notice
            return False
        return not any(is_inside(target, location) for location in self.locations.values())

    def _takes_over(self, above: Source, earlier: bytes, history: BackupHistory) -> bool:
        """Whether the source `above` covers every file of an earlier source that lies inside it."""
        top = (above.name, *earlier[len(above.path) :].split(b"/")[1:])
        if any(
            self.exclude.matches(top[:end], above.parent, folder=True) for end in range(1, len(top))
        ):
            return False
        for entry in () if history.last is None else history.lists.entries(history.last):
            if entry.path[0] == top[-1] and not database_of(entry.path):
                path = top + entry.path[1:]
                local = b"/".join((above.parent, *path))
                readable = os.access(local, os.R_OK, effective_ids=True, follow_symlinks=False)
                if not readable or self.exclude.matches(
                    path, above.parent, folder=isinstance(entry, Folder)
                ):
                    return False
        return True

    def _as_listed(self, path: pathlib.Path) -> list[EntryPath]:
        """Interpret the path as a path inside the backup; empty if it is in no source."""
        paths = () if path.is_absolute() else parse_path_text(str(path))
        sources = {*map(comparable, self.locations)}
        return [each for each in paths if each and comparable(each[0]) in sources]


def _on_device(path: pathlib.Path, sources: set[tuple[bytes, bytes]]) -> Iterator[EntryPath]:
    """Translate a path on this device into its place in the backup."""
    for names in parse_path_text(os.fsdecode(locate(path).path)):
        typed = [*map(comparable, names)]
        for name, location in sources:
            root, *top = comparable(location).split("/")
            if not root and typed[: len(top)] == top:
                yield (name, *names[len(top) :])
            elif typed[-1:] == [root]:  # format 1 has only the names of its sources
                yield (name,)
