"""Confirms that no device deletes a chunk of a manifest that has just been stored.

It reads the removal lists first, and then asks the storage for each chunk by name. A device deletes
a removal list only after the chunks in it, so an endangered chunk is either still in a list or
already missing. A chunk that has passed both checks for an earlier manifest is safe as long as that
manifest exists. For such chunks, the last step checks only that the earlier manifest is there.
"""

from __future__ import annotations

import contextlib
from typing import TYPE_CHECKING

from quorumvault.backup.removal import read_removals
from quorumvault.backup.stored import has_chunk
from quorumvault.backup.threads import check_stop, run_all
from quorumvault.storage.errors import ObjectRefused

if TYPE_CHECKING:
    import threading
    from collections.abc import Iterable

    from quorumvault.backup.archiver.chunk_index import ChunkIndex
    from quorumvault.backup.archiver.history import BackupHistory
    from quorumvault.backup.format.entries import Chunk


class Confirmation:
    """Checks that no device will delete the chunks of the newly stored manifest `name`.

    Attributes:
        endangered: the chunks that are gone, or that a device may delete before it sees the
            manifest.
    """

    def __init__(
        self, name: str, history: BackupHistory, index: ChunkIndex, stop: threading.Event
    ) -> None:
        self._name = name
        self._history = history
        self._index = index
        self._storage = index.storage
        self._stop = stop
        self._has_found_any = False
        self.endangered: set[Chunk] = set()

    @property
    def can_be_continued(self) -> bool:
        """Whether a later run can build on this check: some chunks are safe, and none at risk."""
        return self._has_found_any and not self.endangered

    def run(self, chunks: set[Chunk]) -> None:
        """Check the chunks, and store in `endangered` those that are gone or may be deleted.

        It raises StorageError or Cancelled.
        """
        removals = read_removals(self._storage, self._index.keys)
        # Lists never change, and the index has allowed for those that were refused at the start.
        refused = {name for name, listed in removals.items() if listed is None}
        self._require_lists(refused - self._index.removals.keys())
        named = {chunk for listed in removals.values() for chunk in listed or ()}
        self._index.unusable |= named
        self.endangered = {chunk for chunk in chunks if (chunk.id, chunk.copy) in named}
        if self.endangered:
            return
        protected = self._protected(chunks)
        self._request(chunks.difference(*protected.values()))
        for manifest, its_chunks in protected.items():
            if not self._is_there(manifest):
                self._require_lists(name for name in refused if self._index.removals[name] is None)
                self._request(its_chunks)

    def _require_lists(self, refused: Iterable[str]) -> None:
        for name in refused:
            raise self._storage.refusals.errors[name]

    def _protected(self, chunks: set[Chunk]) -> dict[str, set[Chunk]]:
        """Return the chunks that an earlier check found safe, by the manifest that keeps them.

        That manifest belongs to the last backup or to a failed run.
        """
        history, protected = self._history, {}
        if history.standing is not None:
            protected[history.standing.name] = chunks & history.lists.chunks(history.standing)
        left, unconfirmed = chunks.difference(*protected.values()), set(history.series.unconfirmed)
        for name in (each.name for each in history.catalog.backups if each.name in unconfirmed):
            if passed := self._index.checks.passed(name, left):
                protected[name] = passed
                left -= passed
        return protected

    def _request(self, chunks: set[Chunk]) -> None:
        def request(chunk: Chunk) -> None:
            check_stop(self._stop)
            with contextlib.suppress(ObjectRefused):
                if has_chunk(self._storage, self._index.keys, chunk):
                    self._index.checks.add(self._name, chunk)
                    self._has_found_any = True
                    return
            self.endangered.add(chunk)

        run_all(sorted(chunks), request, min(self._history.catalog.requests, len(chunks)))

    def _is_there(self, manifest: str) -> bool:
        try:
            return self._storage.size(manifest) is not None
        except ObjectRefused:
            return False
