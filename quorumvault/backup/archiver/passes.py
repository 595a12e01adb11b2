"""Walks the sources, uploads changed files, and writes the list of files; that is one *pass*."""

from __future__ import annotations

import functools
import hashlib
import itertools
import random
from collections import deque
from dataclasses import dataclass
from typing import TYPE_CHECKING, Final

from quorumvault.backup.archiver.carry_over import Comparison
from quorumvault.backup.archiver.chunker import Chunker
from quorumvault.backup.archiver.databases import Databases
from quorumvault.backup.archiver.kept_packs import KeptPacks, Pack
from quorumvault.backup.archiver.upload import Uploads
from quorumvault.backup.errors import Damaged
from quorumvault.backup.format.pages import PageWriter, page_content
from quorumvault.backup.stored import read_any_copy, spare_page
from quorumvault.storage.errors import ObjectRefused

if TYPE_CHECKING:
    from collections.abc import Callable, Iterable, Iterator

    from quorumvault.backup.archiver.chunk_index import ChunkIndex
    from quorumvault.backup.archiver.history import BackupHistory
    from quorumvault.backup.archiver.problems import Problem
    from quorumvault.backup.archiver.schedule import Schedule
    from quorumvault.backup.archiver.scope import Scope
    from quorumvault.backup.catalog import StoredBackup
    from quorumvault.backup.format.entries import Chunk, Entry, EntryPath, File, Totals
    from quorumvault.backup.options import Controls

NEW_PAGES: Final = 8
"""Each backup replaces at least this many pages, to hide from the provider how little changed."""
MAX_SHARED: Final = 16_384
"""The most entries buffered between two readers of a list, which may have millions."""


@dataclass(frozen=True, slots=True)
class PassResult:
    """The list of files from one pass over the sources, and the signs that it may be wrong.

    Attributes:
        folders_changed: a folder changed after it was listed, so a moved file may be missing.
        inconsistent: databases that changed before their logs were read.
    """

    pages: tuple[Chunk, ...]
    totals: Totals
    comparison: Comparison
    folders_changed: bool
    inconsistent: list[EntryPath]


class Passes:
    """Runs each pass of one backup: a walk of the sources that uploads what has changed."""

    def __init__(
        self,
        scope: Scope,
        history: BackupHistory,
        index: ChunkIndex,
        schedule: Schedule,
        controls: Controls,
    ) -> None:
        self._scope = scope
        self._last = history.last
        self._lists = history.lists
        self._damaged = history.catalog.damaged
        self._index = index
        self._schedule = schedule
        self._catalog = history.catalog
        self._controls = controls
        self._pages: dict[bytes, Chunk] = {}  # keyed by the hash of the page body
        # Maps each chunk of the last backup to its new copy, or to None if it is lost.
        self._copies: dict[Chunk, Chunk | None] = {}

    def run(
        self,
        known: StoredBackup | None,
        packs: list[Pack],
        lost: dict[EntryPath, Problem],
        *,
        pads: bool,
        add_moved: bool,
    ) -> PassResult:
        """Walk the sources once, upload what has changed, and list all entries.

        Args:
            known: the result of the previous pass, or else the previous backup.
            packs: the earlier packs to keep.
            lost: folders to carry over.
            pads: whether to pad short packs, which hides the size of a single changed file.
            add_moved: keep the entries of `known` that this pass does not find.
        """
        index = self._index
        self._schedule.start_pass()
        for page in () if known is None else known.manifest.pages:
            self._pages[hashlib.sha256(self._lists.body(index.keys, page)).digest()] = page
        unchanged, last = self._entries(known), self._entries(self._last)
        if known is self._last:
            unchanged, last = read_twice(lambda: self._entries(known))
        with (
            self._scope.walk() as walk,
            Uploads(index, self._catalog, stop=self._controls.stop) as uploads,
        ):
            databases = Databases(walk)
            kept = KeptPacks(
                packs,
                walk,
                index=index,
                uploads=uploads,
                schedule=self._schedule,
                stop=self._controls.stop,
            )
            chunker = Chunker(
                walk,
                unchanged,
                kept=kept.entry if packs else None,
                pads=pads,
                index=index,
                uploads=uploads,
                databases=databases,
                snapshots=self._scope.snapshots,
                schedule=self._schedule,
                controls=self._controls,
            )

            def copy(file: File) -> File | None:
                return index.resolve(file, functools.partial(self._copy, uploads))

            comparison = Comparison(self._scope, walk, lost, copy)
            entries = comparison.merge(chunker, last)
            if add_moved:
                entries = comparison.add_moved(entries, self._entries(known), index.resolve)
            pages, totals = self._write_pages(entries, uploads)
            self._scope.snapshots.wanted.update(databases.inconsistent)
            self._scope.snapshots.check_moment(walk)
            return PassResult(
                pages, totals, comparison, walk.folders_changed(), databases.inconsistent
            )

    def _entries(self, backup: StoredBackup | None) -> Iterator[Entry]:
        return iter(()) if backup is None else self._lists.entries(backup)

    def _copy(self, uploads: Uploads, chunk: Chunk) -> Chunk | None:
        """Return a chunk of the last backup in a form that the new one can use; None if it is lost.

        If necessary, as after a change of key, its content is downloaded and stored again.
        """
        copy = self._copies.get(chunk, chunk)
        if copy is None or self._last is None:
            return None
        if found := self._index.find(copy):
            return found
        try:
            content = read_any_copy(self._index.storage, self._last.keys, chunk, self._damaged)
            copy = uploads.store(content)
        except Damaged:
            copy = None
        except ObjectRefused:
            # The chunk may be intact, so the files in it must not drop out of the backups.
            if self._last.keys != self._index.keys or not self._index.may_keep(chunk):
                raise
            self._index.verified.add(chunk)  # as far as that is possible
            return chunk
        self._copies[chunk] = copy
        return copy

    def _write_pages(
        self, entries: Iterable[Entry], uploads: Uploads
    ) -> tuple[tuple[Chunk, ...], Totals]:
        index = self._index
        pages: list[Chunk] = []

        def upload(body: bytes) -> Chunk:
            content = page_content(body)
            page_id = index.keys.chunk_id(content)
            self._lists.add(index.keys, page_id, content)
            return uploads.submit_page(page_id, content)

        def store(body: bytes) -> None:
            same = self._pages.get(hashlib.sha256(body).digest())
            if same and index.is_usable(same) and index.is_usable(spare_page(same)):
                pages.append(same)
            else:
                pages.append(upload(body))

        writer = PageWriter(index.keys, store)
        for entry in entries:
            writer.add(entry)
        totals = writer.finish()
        old = [(number, page) for number, page in enumerate(pages) if page not in index.uploaded]
        random.SystemRandom().shuffle(old)
        for number, page in old[: max(0, NEW_PAGES - len(pages) + len(old))]:
            pages[number] = upload(self._lists.body(index.keys, page))
        uploads.wait_for_pages()
        return tuple(pages), totals


def read_twice(read: Callable[[], Iterator[Entry]]) -> tuple[Iterator[Entry], Iterator[Entry]]:
    """Return two iterators over the same entries, which decode each entry only once.

    If one iterator falls far behind the other, it reads the list again by itself.
    """
    shared = read()
    recent: deque[Entry] = deque(maxlen=MAX_SHARED)
    decoded = 0

    def reader() -> Iterator[Entry]:
        nonlocal decoded
        position = 0
        while decoded - position <= MAX_SHARED:
            if position == decoded:
                if (entry := next(shared, None)) is None:
                    return
                recent.append(entry)
                decoded += 1
            yield recent[position - decoded]
            position += 1
        yield from itertools.islice(read(), position, None)

    return reader(), reader()
