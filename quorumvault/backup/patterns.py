r"""Patterns: shell globs that select files and folders of a backup.

- ``*.tmp`` (no slash) matches a file or folder of that name anywhere.
- ``phone/cache/*`` (a slash inside) matches the path in the backup, which begins with the name of
  the source. ``**`` matches any number of folders, including none.
- ``/home/ada/phone/cache`` (a leading slash) matches the full path on this device, and so does
  ``~/phone/cache``. Any other ``~`` is part of a name, as in ``~$*.docx``.
- ``[^a]`` and ``[!a]`` match any character but ``a``, and ``\*`` matches a star.
- A trailing slash matches folders only.
- A name always matches itself, even ``Rome [2024]``, and also as `path_text` prints it
  (``caf\xe9``). Names are compared by `paths.comparable`.
- A pattern matches nothing if it has more or longer names than a path in a backup may have.
"""

from __future__ import annotations

import fnmatch
import glob
import os
import re
from collections import Counter
from typing import TYPE_CHECKING, Final

from quorumvault.backup.errors import SourceRefused
from quorumvault.backup.format.entries import MAX_COMPONENT_BYTES, MAX_DEPTH
from quorumvault.backup.paths import comparable, parse_path_text

if TYPE_CHECKING:
    from collections.abc import Iterable, Iterator, Sequence


class _Name(str):
    """A component of a pattern that has no wildcards, and so needs no regular expression."""

    __slots__ = ()
    match = str.__eq__


_Segment = re.Pattern[str] | _Name | None
MAX_QUOTED: Final = 200  # characters of a pattern in a message
ANY_FOLDERS: Final = None
_SET: Final = re.compile(r"\[[!^]?+.[^]]*\]", re.DOTALL)
_ESCAPED: Final = re.compile(r"\\([^\w\\])")


class Pattern:
    """A parsed glob pattern. `text` is what the user gave, and `reading` one way to read it.

    An empty pattern raises SourceRefused.
    """

    def __init__(self, text: str, reading: str) -> None:
        self.text = text
        self.names = [name for name in reading.split("/") if name not in {"", "."}]
        if len(self.names) > MAX_DEPTH or any(
            len(each) > MAX_COMPONENT_BYTES for each in self.names
        ):
            self.names = ["/"]  # no file has this name
        self.segments = tuple(map(_segment, self.names))
        if not self.segments:
            raise SourceRefused(f"the pattern {text!r} is empty; remove it")
        self.absolute = reading.startswith("/")
        self.anywhere = not self.absolute and len(self.segments) == 1
        self.folders_only = reading.endswith("/")


class Patterns:
    """Matches paths against the glob patterns of one option, such as `exclude`.

    Attributes:
        unmatched: the patterns that have matched nothing so far.

    Raises:
        SourceRefused: a pattern is empty.
    """

    def __init__(self, patterns: Sequence[str] = ()) -> None:
        parsed = [each for text in patterns for each in self._parse(text)]
        # A path must contain each plain name of a pattern, so the rarest one is its index.
        counts = Counter(segment for each in parsed for segment in each.segments)
        self._by_name: dict[str | None, list[Pattern]] = {}
        for each in parsed:
            names = [segment for segment in reversed(each.segments) if isinstance(segment, _Name)]
            rarest = min(names, key=counts.__getitem__, default=None)
            self._by_name.setdefault(rarest, []).append(each)
        self._folder: object = None  # that of the latest path
        self._of_folder: list[Pattern] = []
        self.patterns = tuple(patterns)
        self.unmatched = dict.fromkeys(patterns)

    def matches(self, path: tuple[bytes, ...], parent: bytes = b"", *, folder: bool) -> bool:
        """Whether `path` (in the backup) matches; `parent` is the real folder of its source.

        The folders above are not checked: the caller checks each folder before its contents.
        """
        name, matched = comparable(path[-1]), False
        if (place := (parent, path[0], path[:-1])) != self._folder:
            above = b"/".join((*self._parents(path, parent), *path[:-1])).split(b"/")
            names = {None, *map(comparable, above)}
            self._folder = place
            self._of_folder = [each for key in names for each in self._by_name.get(key, ())]
        for pattern in (*self._of_folder, *self._by_name.get(name, ())):
            last = pattern.segments[-1]
            if (pattern.folders_only and not folder) or (last and not last.match(name)):
                continue
            if pattern.anywhere or self._matches_path(pattern, path, parent):
                self.unmatched.pop(pattern.text, None)
                matched = True
        return matched

    def _parse(self, text: str) -> Iterator[Pattern]:
        reading = text
        if text.startswith("~/"):  # resolve symlinks in the home folder, as for the sources
            home = os.path.realpath(os.path.expanduser("~"))  # noqa: PTH111 - Path.home() may raise
            reading = glob.escape(home) + text[1:]
        yield Pattern(text, reading)

    def _parents(self, _path: tuple[bytes, ...], parent: bytes) -> set[bytes]:
        """Return the full paths by which a pattern may name the parent folder of a source."""
        return {parent}

    def _matches_path(self, pattern: Pattern, path: tuple[bytes, ...], parent: bytes) -> bool:
        above = filter(None, parent.split(b"/")) if pattern.absolute else ()
        return matches_all(pattern.segments, (*above, *path))


def quoted(pattern: str) -> str:
    """Quote a pattern for a message, and shorten it if it is long."""
    if len(pattern) <= MAX_QUOTED:
        return repr(pattern)
    return f"{pattern[:MAX_QUOTED]!r}… ({len(pattern):,} characters)"


def _segment(name: str) -> _Segment:
    if name == "**":
        return ANY_FOLDERS
    if {*"*?]\\"}.isdisjoint(name):
        return _Name(comparable(name))
    forms = [comparable(b"/".join(path)) for path in parse_path_text(name)]
    # A backslash may also be part of the name, with a wildcard after it.
    readings = [(each, escapes) for each in forms for escapes in (True, False)]
    globs = dict.fromkeys(_translate(each, escapes=escapes) for each, escapes in readings)
    return re.compile("|".join([*globs, *(rf"{re.escape(each)}\Z" for each in forms)]))


def _translate(name: str, *, escapes: bool) -> str:
    """The regular expression of a glob; `fnmatch` knows neither ``[^a]`` nor backslashes."""
    if escapes:
        name = _ESCAPED.sub(lambda found: glob.escape(found[1]), name)
    return fnmatch.translate(_SET.sub(lambda found: re.sub(r"^\[\^", "[!", found[0]), name))


def matches_all(segments: tuple[_Segment, ...], names: Iterable[bytes]) -> bool:
    """Whether a pattern's segments match the whole path whose components are `names`.

    Each segment matches one component, except ``**``, which matches any number.
    """
    matched = [True]  # [i]: the first i segments match all names so far
    for segment in segments:
        matched.append(matched[-1] and segment is ANY_FOLDERS)
    for name in map(comparable, names):
        row = [False]
        for index, segment in enumerate(segments):
            if segment is ANY_FOLDERS:
                row.append(row[index] or matched[index + 1])
            else:
                row.append(matched[index] and bool(segment.match(name)))
        matched = row
    return matched[-1]
