"""Reads the entries of a backup, in either format, through a cache of encrypted pages.

A device keeps the cache in its profile, so that it downloads no page twice. Files there are not
synced: one that does not decrypt is downloaded again.
"""

from __future__ import annotations

import contextlib
import os
import tempfile
from pathlib import Path
from typing import TYPE_CHECKING

from quorumvault import _files
from quorumvault.backup.errors import Damaged, FutureVersion, NoSpace, NotThere
from quorumvault.backup.format.manifest_v1 import ReaderV1
from quorumvault.backup.format.objects import chunk_object_bytes, open_chunk, seal_chunk
from quorumvault.backup.format.pages import (
    Gap,
    PlacedFile,
    page_body,
    page_chunks,
    placed_files,
    read_intact_pages,
    read_pages,
)
from quorumvault.backup.stored import read_any_copy
from quorumvault.backup.threads import run_all
from quorumvault.storage.errors import ObjectRefused, raise_damaged
from quorumvault.storage.progress import SILENT

if TYPE_CHECKING:
    from collections.abc import Container, Iterable, Iterator

    from quorumvault.backup.catalog import Catalog, StoredBackup
    from quorumvault.backup.format.entries import Chunk, Entry
    from quorumvault.backup.format.keys import Keys, Octets
    from quorumvault.storage.client import Storage
    from quorumvault.storage.progress import Progress


class FileLists:
    """Reads the list of files of any backup in a storage, and caches its pages in `folder`.

    Attributes:
        lost: the pages that a partial download lacked, each with its error.

    Raises:
        Damaged: a page is missing or damaged, or the entries break a rule.
        ObjectRefused: the storage refuses a page.
        NoSpace: the cache can't be written.
        StorageError: the provider refused or failed.
    """

    def __init__(
        self, storage: Storage, folder: Path, threads: int, damaged: set[str] | None = None
    ) -> None:
        self._storage = storage
        self._folder = folder
        self._threads = threads
        self._damaged = set() if damaged is None else damaged  # see `Catalog.damaged`
        self.lost: dict[Chunk, Damaged | ObjectRefused] = {}
        self._chunks: dict[Chunk, tuple[Chunk, ...]] = {}  # the chunks that each page refers to
        self._copied: set[str] = set()  # names of the format 1 manifests in the cache

    def entries(self, backup: StoredBackup, gaps: set[Gap] | None = None) -> Iterator[Entry]:
        """Yield the backup's files, folders and symlinks, sorted by path.

        If `gaps` is given, pages that could not be downloaded are skipped, and the ranges of paths
        that they listed are added to it.
        """
        manifest = backup.manifest
        if backup.is_v1:
            with self._copy_v1(backup).open("rb") as file:
                yield from ReaderV1(
                    backup.keys, manifest.generation, manifest.backup_id, file
                ).entries()
            return
        try:
            keys, pages = backup.keys, manifest.pages
            if gaps is None or self.lost.keys().isdisjoint(pages):
                yield from read_pages((self.body(keys, page) for page in pages), manifest.totals)
            else:
                bodies = (None if page in self.lost else self.body(keys, page) for page in pages)
                yield from read_intact_pages(bodies, gaps)
        except ValueError as error:
            raise_damaged(backup.name, str(error))

    def entries_in(self, backup: StoredBackup, pages: Container[Chunk]) -> Iterator[Entry]:
        """Yield the entries of some pages, which are checked as if the other pages were lost."""
        keys = backup.keys
        bodies = (
            self.body(keys, each) if each in pages else None for each in backup.manifest.pages
        )
        try:
            yield from read_intact_pages(bodies, set())
        except ValueError as error:
            raise_damaged(backup.name, str(error))

    def placed_files(self, backup: StoredBackup | None) -> Iterator[PlacedFile]:
        """Yield each file that lies in a single chunk, with that chunk and its offset there.

        The files are sorted by path. The iteration ends at the first malformed page.
        """
        if backup is None:
            return
        with contextlib.suppress(ValueError):
            for page in backup.manifest.pages:
                yield from placed_files(self.body(backup.keys, page))

    def download(
        self,
        backup: StoredBackup,
        progress: Progress = SILENT,
        *,
        partial: bool = False,
        only: Container[Chunk] | None = None,
    ) -> None:
        """Download the backup's pages, or those in `only`, into the cache.

        Progress is reported as the phase "read". With `partial`, a damaged or refused page is
        recorded in `lost` instead of raising an error.
        """

        def read(page: Chunk) -> None:
            try:
                self._chunks[page] = page_chunks(self.body(backup.keys, page))
            except ValueError as error:
                raise_damaged(backup.keys.chunk_name(page.id, page.copy), str(error))
            except (Damaged, ObjectRefused) as error:
                if not partial:
                    raise
                self.lost[page] = error.with_traceback(None)
            progress.advance(chunk_object_bytes(page.length))

        pages = [page for page in backup.manifest.pages if page not in self._chunks]
        pages = [page for page in pages if only is None or page in only]
        progress.phase("read", sum(chunk_object_bytes(page.length) for page in pages))
        if pages:
            run_all(pages, read, min(self._threads, len(pages)))

    def download_many(self, backups: Iterable[StoredBackup]) -> None:
        """Get the pages of several backups at once. `download` reports the pages that fail."""
        wanted = {
            page.id: (backup.keys, page)
            for backup in backups
            for page in backup.manifest.pages
            if page not in self._chunks
        }

        def read(job: tuple[Keys, Chunk]) -> None:
            keys, page = job
            with contextlib.suppress(ValueError, Damaged, ObjectRefused):
                self._chunks[page] = page_chunks(self.body(keys, page))

        run_all(wanted.values(), read, min(self._threads, len(wanted)))

    def is_readable(self, backup: StoredBackup) -> bool:
        """Whether all pages of the backup are in the cache or in the storage; downloads them."""
        try:
            self.download(backup)
        except (Damaged, ObjectRefused):
            return False
        return True

    def chunks(self, *backups: StoredBackup) -> set[Chunk]:
        """All chunks that the backups need, pages included."""
        pages: set[Chunk] = set()
        for backup in backups:
            self.download(backup)
            pages.update(backup.manifest.pages)
        reserved = (backup.manifest.reserved for backup in backups)
        return pages.union(*reserved, *(self._chunks[page] for page in pages))

    def body(self, keys: Keys, page: Chunk) -> bytes:
        """Return a page's encoded entries, from the cache or else from the storage.

        It raises ValueError if the chunk is not a page.
        """
        try:
            content = open_chunk(keys, page, (self._folder / page.id.hex()).read_bytes())
        except (OSError, Damaged, FutureVersion):
            content = read_any_copy(self._storage, keys, page, self._damaged)
            self.add(keys, page.id, content)
        return page_body(content)

    def add(self, keys: Keys, chunk_id: bytes, content: Octets) -> None:
        """Put a page into the cache."""
        self._write(chunk_id.hex(), [seal_chunk(keys, chunk_id, content)])

    def keep_only(self, backups: Iterable[StoredBackup]) -> None:
        """Remove from the cache what these backups don't need."""
        needed = {page.id.hex() for backup in backups for page in backup.manifest.pages}
        with contextlib.suppress(OSError):
            for path in self._folder.iterdir():
                if path.name not in needed:
                    path.unlink()

    def _copy_v1(self, backup: StoredBackup) -> Path:
        manifest = backup.manifest
        path = self._folder / manifest.backup_id.hex()

        def copy() -> None:
            with self._storage.open(backup.name) as source:
                reader = ReaderV1(backup.keys, manifest.generation, manifest.backup_id, source)
                self._write(path.name, reader.encrypted())

        if backup.name not in self._copied:
            try:
                self._storage.refusals.attempt(backup.name, copy)
            except NotThere:
                raise_damaged(backup.name, "it was deleted while it was read")
            self._copied.add(backup.name)
        return path

    def _write(self, name: str, pieces: Iterable[Octets]) -> None:
        try:
            _files.create_folder(self._folder)
            (self._folder / name).unlink(missing_ok=True)
            with os.fdopen(_files.create_file(self._folder / name), "wb") as file:
                file.writelines(pieces)
        except OSError as error:
            raise _no_space(self._folder, error) from error


def _no_space(folder: Path | str, error: OSError) -> NoSpace:
    return NoSpace(
        f"cannot write the list of files to {folder}: {error.strerror}; free some space there"
    )


@contextlib.contextmanager
def temporary_lists(catalog: Catalog) -> Iterator[FileLists]:
    """File lists with an empty cache, so that every page is read from the storage."""
    try:
        folder = tempfile.TemporaryDirectory(prefix="quorumvault-")
    except OSError as error:
        raise _no_space("the temporary folder (TMPDIR)", error) from error
    with folder as name:
        yield FileLists(catalog.storage, Path(name), catalog.requests, catalog.damaged)
