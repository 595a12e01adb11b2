"""The exclude patterns of a new backup, which may also name the folders above a source.

A pattern matches however the user spells the path of the source:

- A full path may lead through symlinks, or be spelled like the path that was given as the source.
- A relative path that begins with the name of the source starts there, as in a restore. Any other
  relative path may start at any depth of the source.
- A relative path may start above the source if it has the source's name in it. So ``ada/Docs/x``
  matches in ``/home/ada/Docs``, but ``tmp/**`` does not exclude all of ``/tmp/Docs``.
"""

from __future__ import annotations

import glob
import os
from typing import TYPE_CHECKING

from quorumvault.backup.archiver.sources import locate
from quorumvault.backup.paths import comparable
from quorumvault.backup.patterns import ANY_FOLDERS, Pattern, Patterns, matches_all

if TYPE_CHECKING:
    import pathlib
    from collections.abc import Iterator, Sequence

    from quorumvault.backup.format.entries import EntryPath


class Exclusions(Patterns):
    """The exclude patterns of a backup. `paths` are its sources, as the user spelled them."""

    def __init__(self, patterns: Sequence[str] = (), paths: Sequence[pathlib.Path] = ()) -> None:
        super().__init__(patterns)
        self._typed_parents = {
            locate(path).name: os.fsencode(os.path.abspath(path.parent))  # noqa: PTH100 - keeps links
            for path in paths
            if path.name not in {"", ".."}
        }

    def _parse(self, text: str) -> Iterator[Pattern]:
        for pattern in super()._parse(text):
            yield pattern
            end = "/" * pattern.folders_only
            if pattern.absolute and (real := _without_links(pattern.names)):
                yield Pattern(text, real + end)
            elif not pattern.absolute and ".." in pattern.names:
                names = [each for each in os.path.normpath(text).split("/") if each != ".."]
                if len(names) > 1:  # a single name would match everywhere
                    yield Pattern(text, "/".join(names) + end)

    def _parents(self, path: EntryPath, parent: bytes) -> set[bytes]:
        return {parent, self._typed_parents.get(path[0], parent)}

    def _matches_path(self, pattern: Pattern, path: EntryPath, parent: bytes) -> bool:
        parents = self._parents(path, parent)
        full_paths = ((*filter(None, each.split(b"/")), *path) for each in parents)
        if pattern.absolute:
            return any(matches_all(pattern.segments, each) for each in full_paths)
        source, first = comparable(path[0]), pattern.segments[0]
        at_any_depth = (ANY_FOLDERS, *pattern.segments)
        starts_at_source = first is ANY_FOLDERS or first.match(source)
        if matches_all(pattern.segments if starts_at_source else at_any_depth, path):
            return True
        names_source = source in map(comparable, pattern.names[1:])
        return names_source and any(matches_all(at_any_depth, each) for each in full_paths)


def _without_links(names: Sequence[str]) -> str | None:
    """Resolve the symlinks in the existing folders of an absolute pattern.

    Returns None if that does not change the pattern.
    """
    for count in range(len(names) - 1, 0, -1):
        folder = "/" + "/".join(names[:count])
        if os.path.isdir(folder):  # noqa: PTH112 - Path.is_dir may raise
            real = os.path.realpath(folder)
            return None if real == folder else "/".join((glob.escape(real), *names[count:]))
    return None
