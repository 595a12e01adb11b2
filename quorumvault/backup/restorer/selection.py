"""Selects what to restore: everything, or the files and folders that the user names."""

from __future__ import annotations

import difflib
from typing import TYPE_CHECKING, Final

from quorumvault.backup.errors import NotInBackup
from quorumvault.backup.format.entries import File, Folder, logs_of
from quorumvault.backup.messages import Message, Remedy
from quorumvault.backup.paths import parse_path_text, path_text
from quorumvault.backup.restorer.databases import may_be_database

if TYPE_CHECKING:
    from collections.abc import Iterable, Sequence

    from quorumvault.backup.format.entries import Entry, Path

MAX_SUGGESTIONS: Final = 3  # similar paths to suggest for an unknown name
MIN_SIMILARITY: Final = 0.6


class Selection:
    """The paths to restore; also records which of them the backup contains."""

    def __init__(self, only: Sequence[str]) -> None:
        """Select everything, or `only` these paths (as `show.contents` returns them).

        Raises:
            NotInBackup: one of them is not a path.

        """
        self._requested = [(text, parse_path_text(text)) for text in only]
        for text, paths in self._requested:
            if not all(paths):
                raise NotInBackup(f"{text!r} is not the path of a file or folder in a backup")
        self._selected = {path for _, paths in self._requested for path in paths}
        self._parents = {path[:length] for path in self._selected for length in range(1, len(path))}
        self._lengths = sorted({len(path) for path in self._selected})
        self._found: set[Path] = set()
        # The logs of the selected databases. A database always sorts before its logs.
        self._logs: set[Path] = set()

    @property
    def paths(self) -> tuple[Path, ...]:
        """The selected paths, sorted; empty if everything is selected."""
        return tuple(sorted(self._selected))

    def includes(self, entry: Entry) -> bool:
        """Whether it is selected, a folder above a selected path, or a selected database's log."""
        if not self._requested:
            return True
        path = entry.path
        if path in self._selected:
            self._found.add(path)
            if isinstance(entry, File) and may_be_database(entry.size):
                self._logs.update(logs_of(path))
            return True
        if isinstance(entry, File) and path in self._logs:
            return True
        if isinstance(entry, Folder) and path in self._parents:
            return True
        return any(
            path[:length] in self._selected for length in self._lengths if length < len(path)
        )

    def missing(self) -> list[str]:
        """The requested texts whose paths were not in any entry so far."""
        return [text for text, paths in self._requested if self._found.isdisjoint(paths)]

    def missing_error(self, entries: Iterable[Entry]) -> NotInBackup:
        """The error for missing paths; suggests similar ones from the backup."""
        missing = self.missing()
        similar = _similar(missing[0], entries)
        more = f" (and {len(missing) - 1} more)" if len(missing) > 1 else ""
        hint = f"; similar names: {', '.join(similar)}" if similar else ""
        message = f"the backup contains no file or folder {missing[0]}{more}{hint}"
        return NotInBackup(Message(message, Remedy("list-files")))


def _similar(wanted: str, entries: Iterable[Entry]) -> list[str]:
    """The most similar paths; those with the same last component come first."""
    last = wanted.rstrip("/").rpartition("/")[2]
    best: list[tuple[float, str]] = []
    matcher = difflib.SequenceMatcher(autojunk=False)
    matcher.set_seq2(wanted)
    for entry in entries:
        path = path_text(entry.path)
        matcher.set_seq1(path)
        if path.rpartition("/")[2].casefold() == last.casefold():
            score = 1.0
        elif matcher.real_quick_ratio() < MIN_SIMILARITY or matcher.quick_ratio() < MIN_SIMILARITY:
            continue
        else:
            score = matcher.ratio()
        if score >= MIN_SIMILARITY:
            best = sorted([*best, (-score, path)])[:MAX_SUGGESTIONS]
    return [path for _, path in best]
