"""Selects what to restore: everything, or what the user names, less what is excluded."""

from __future__ import annotations

import difflib
import heapq
import os
from typing import TYPE_CHECKING, Final

from quorumvault.backup.errors import NotInBackup
from quorumvault.backup.format.entries import File, Folder, is_within, logs_of
from quorumvault.backup.paths import comparable, parse_path_text, path_text
from quorumvault.backup.patterns import Patterns, quoted
from quorumvault.backup.restorer.databases import may_be_database
from quorumvault.backup.restorer.spans import spans_of
from quorumvault.backup.results import Notice
from quorumvault.storage.messages import Message, Remedy

if TYPE_CHECKING:
    from collections.abc import Iterable, Iterator

    from quorumvault.backup.format.entries import Entry, EntryPath
    from quorumvault.backup.format.pages import Gap
    from quorumvault.backup.options import RestoreOptions
    from quorumvault.backup.restorer.spans import Span

MAX_SUGGESTIONS: Final = 3  # similar paths to suggest for an unknown name
MIN_SIMILARITY: Final = 0.6
MAX_SOUGHT: Final = 128  # with more paths, a search would read most pages anyway


class Selection:
    """The paths to restore; also records which of them the backup contains."""

    def __init__(self, options: RestoreOptions) -> None:
        """Parse the paths to restore and to exclude; raises NotInBackup for an invalid path.

        A path in `options.only` that contains a wildcard also counts as a pattern.
        """
        self._requested = {text: parse_path_text(text) for text in options.only}
        for text, paths in self._requested.items():
            if not all(paths):
                raise NotInBackup(f"{text!r} is not the path of a file or folder in a backup")
        self.paths = tuple(sorted({path for paths in self._requested.values() for path in paths}))
        self.exclude = tuple(sorted(map(os.fsencode, options.exclude)))
        wildcards = set("*?[" if options.patterns else "")
        self._patterns = Patterns([text for text in options.only if wildcards & set(text)])
        self._excluded = Patterns(options.exclude)
        self._found = dict.fromkeys(map(_comparable, self.paths), False)

    def spans(self) -> set[Span] | None:
        """The ranges of paths that hold the selected entries; None if they may be anywhere."""
        if self._patterns.patterns or not 0 < len(self.paths) <= MAX_SOUGHT:
            return None
        return {span for path in self.paths for span in spans_of(path)}

    def is_among(self, entries: Iterable[Entry]) -> bool:
        """Whether these entries, from a search of only some pages, include every requested path."""
        found = self._found.keys() & (_comparable(entry.path) for entry in entries)
        return all(found.intersection(map(_comparable, each)) for each in self._requested.values())

    def select(self, entries: Iterable[Entry]) -> Iterable[Entry]:
        """The selected entries, with the folders above them and the logs of their databases."""
        entries = self._named(entries) if self.paths else entries
        return self._not_excluded(entries) if self.exclude else entries

    def _named(self, entries: Iterable[Entry]) -> Iterator[Entry]:
        above: list[Entry] = []  # folders that wait for a selected entry below them
        selected: EntryPath = (b"",)  # the last selected path that lies in no other one
        logs: set[EntryPath] = set()  # a database always sorts before its logs
        for entry in entries:
            path, is_folder = entry.path, isinstance(entry, Folder)
            while above and not is_within(path, above[-1].path):
                above.pop()
            if is_named := (name := _comparable(path)) in self._found:
                self._found[name] = True
            if self._patterns.matches(path, folder=is_folder) or is_named:
                selected = selected if is_within(path, selected) else path
                if isinstance(entry, File) and may_be_database(entry.size):
                    logs.update(logs_of(path))
            if is_within(path, selected) or (path in logs and not is_folder):
                yield from (*above, entry)
                above.clear()
            elif is_folder:
                above.append(entry)

    def _not_excluded(self, entries: Iterable[Entry]) -> Iterator[Entry]:
        excluded: EntryPath = (b"",)
        for entry in entries:
            if is_within(entry.path, excluded):
                continue
            if self._excluded.matches(entry.path, folder=isinstance(entry, Folder)):
                excluded = entry.path
            else:
                yield entry

    def notices(self) -> Iterator[Notice]:
        """A notice for each exclusion that has matched no entry."""
        for text in self._excluded.unmatched:
            why = f"The pattern {quoted(text)} excluded nothing."
            why += " Patterns match the paths in the backup"
            yield Notice("pattern-unmatched", Message(why, Remedy("list-files")))

    def touches(self, gap: Gap) -> bool:
        """Whether a lost page may have listed something that is selected."""
        inside = any(gap.contains(path) or is_within(gap.after, path) for path in self.paths)
        return inside or not self.paths or bool(self._patterns.patterns)

    def missing(self) -> list[str]:
        """The paths and patterns, as the user gave them, that have matched no entry so far."""
        matched = set(self._patterns.patterns).difference(self._patterns.unmatched)
        return [
            text
            for text, paths in self._requested.items()
            if text not in matched and not any(self._found[_comparable(each)] for each in paths)
        ]

    def missing_error(self, entries: Iterable[Entry]) -> NotInBackup:
        """The error for missing paths; suggests similar ones from the backup."""
        missing = self.missing()
        similar = _similar(missing[0], entries)
        more = f" (and {len(missing) - 1} more)" if len(missing) > 1 else ""
        hint = f"; similar names: {', '.join(similar)}" if similar else ""
        message = f"the backup contains no file or folder {missing[0]}{more}{hint}"
        return NotInBackup(Message(message, Remedy("list-files")))


def _comparable(path: EntryPath) -> str:
    return comparable(b"/".join(path))


def _similar(wanted: str, entries: Iterable[Entry]) -> list[str]:
    """Return the paths in the backup that most resemble `wanted`, to suggest them to the user.

    Those with the same last component come first.
    """
    last = wanted.rstrip("/").rpartition("/")[2]
    matcher = difflib.SequenceMatcher(b=wanted, autojunk=False)

    def score(path: str) -> float:
        if path.rpartition("/")[2].casefold() == last.casefold():
            return 1.0
        matcher.set_seq1(path)
        return matcher.ratio() if matcher.quick_ratio() >= MIN_SIMILARITY else 0.0

    best = heapq.nlargest(MAX_SUGGESTIONS, (path_text(each.path) for each in entries), key=score)
    return [path for path in best if score(path) >= MIN_SIMILARITY]
