"""Finds the pages that list some paths, without reading the others.

Paths ascend through the pages, so the first and the last path of one page tell on which side of it
another path lies. Each round reads as many pages as the storage takes at once, spread evenly over
those that are still in question. With sixteen, three rounds find a path among 4,000 pages.
"""

from __future__ import annotations

import functools
from typing import TYPE_CHECKING

from quorumvault.backup.format.pages import outer_paths
from quorumvault.backup.threads import run_all
from quorumvault.storage.errors import raise_damaged

if TYPE_CHECKING:
    from collections.abc import Callable, Collection

    from quorumvault.backup.catalog import StoredBackup
    from quorumvault.backup.file_list import FileLists
    from quorumvault.backup.format.entries import Chunk, EntryPath
    from quorumvault.backup.restorer.spans import Span


def find_pages(
    lists: FileLists, backup: StoredBackup, spans: Collection[Span], at_once: int
) -> set[Chunk]:
    """Return the pages that list the entries in these ranges of paths.

    A large file's entry may continue over several pages, which are all included. The function
    raises the errors of `FileLists`.
    """
    pages = backup.manifest.pages
    known: dict[int, tuple[EntryPath, EntryPath] | None] = {}

    def read(number: int) -> None:
        try:
            known[number] = outer_paths(lists.body(backup.keys, pages[number]))
        except ValueError as error:
            raise_damaged(backup.name, str(error))

    @functools.cache
    def around(path: EntryPath) -> range:
        """The pages that may have a part of this path's entry, as far as is known."""
        outer = [(number, span) for number, span in known.items() if span]
        start = max((number for number, (first, _) in outer if first <= path), default=0)
        end = min((number for number, (_, last) in outer if last > path), default=len(pages) - 1)
        return range(start, end + 1)

    while True:
        around.cache_clear()
        spans = _narrowed(spans, around)
        ranges = {around(path) for span in spans for path in (span.first, span.last)}
        unread = {tuple(number for number in each if number not in known) for each in ranges} - {()}
        if not unread:
            found = (pages[around(first).start : around(last).stop] for first, last, _ in spans)
            return set().union(*found)
        share = max(1, at_once // len(unread))
        asked = {
            numbers[len(numbers) * step // (share + 1)]
            for numbers in unread
            for step in range(1, share + 1)
        }
        run_all(sorted(asked), read, min(at_once, len(asked)))


def _narrowed(spans: Collection[Span], around: Callable[[EntryPath], range]) -> set[Span]:
    """Narrow the ranges whose ends are known to lie in different pages, as far as possible."""
    waiting, narrow = {*spans}, set()
    while waiting:
        span = waiting.pop()
        if span.rest and around(span.first) != around(span.last):
            waiting.update(span.narrowed())
        else:
            narrow.add(span)
    return narrow
