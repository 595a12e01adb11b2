"""Decides which stored copy of each chunk a new backup uses."""

from __future__ import annotations

import os
import threading
from typing import TYPE_CHECKING

from msgspec.structs import replace

from quorumvault.backup.format.entries import Chunk
from quorumvault.backup.format.keys import COPY_BYTES
from quorumvault.backup.format.objects import chunk_object_bytes
from quorumvault.backup.removal import read_removals
from quorumvault.backup.stored import has_chunk, list_chunks
from quorumvault.storage.errors import ObjectRefused

if TYPE_CHECKING:
    from collections.abc import Callable, Iterable

    from quorumvault.backup.check_log import CheckLog
    from quorumvault.backup.format.entries import File, Part
    from quorumvault.backup.format.keys import Keys
    from quorumvault.backup.stored import ChunkName
    from quorumvault.storage.client import Storage


class ChunkIndex:
    """Tracks the stored chunks of one key during one backup. It is thread-safe.

    Args:
        storage: holds the chunks.
        keys: the keys from which chunk names are derived.
        named: chunks that stored backups need, preferred copies first. Other format 1 chunks are
            not reused, because format 1 clients delete them without a removal list.
        checks: the log of chunks that earlier runs have checked; this run adds to it.

    Attributes:
        listed: object sizes, from the listing.
        removals: the removal lists at the start of the backup, as `read_removals` returns them.
        unusable: copies that are damaged, missing or about to be removed.
        refused: copies that the storage refuses. They are used only if there is no other way.
        only: if set, these are the only previously stored copies that the backup may use.
        chosen: the copy of each chunk that was asked for, by id.
        uploaded: new copies.
        verified: copies that need not be read back.
    """

    def __init__(
        self, storage: Storage, keys: Keys, named: Iterable[Chunk], checks: CheckLog
    ) -> None:
        self.storage = storage
        self.keys = keys
        self.checks = checks
        # Their order does not matter: either may be outdated, and the confirmation asks again.
        self.listed, self.removals = storage.both(
            lambda: list_chunks(storage, keys), lambda: read_removals(storage, keys)
        )
        self.unusable = {chunk for chunks in self.removals.values() for chunk in chunks or ()}
        self.refused: set[ChunkName] = set()
        self.chosen: dict[bytes, Chunk] = {}
        self.uploaded: set[Chunk] = set()
        self.uploaded_bytes = 0
        self.verified: set[Chunk] = set()
        self._lock = threading.Lock()
        self.only: set[ChunkName] | None = None
        self._copies: dict[bytes, list[bytes]] = {}
        for chunk in named:
            self._copies.setdefault(chunk.id, []).append(chunk.copy)
        for chunk_id, copy in self.listed:
            if copy:
                self._copies.setdefault(chunk_id, []).append(copy)

    def knows(self, chunk: Chunk) -> bool:
        """Whether the storage lists a chunk with this content, or a stored backup refers to one.

        That copy is not necessarily usable.
        """
        return chunk.id in self._copies

    def find(self, wanted: Chunk) -> Chunk | None:
        """Choose the stored copy of a chunk that this backup uses; None if no copy is usable."""
        chunk = self.usable_copy(wanted)
        return chunk and self.chosen.setdefault(chunk.id, chunk)

    def usable_copy(self, wanted: Chunk) -> Chunk | None:
        """Return a usable stored copy of the chunk, or None, without recording it as chosen."""
        if chosen := self.chosen.get(wanted.id):
            return chosen
        for copy in self._copies.get(wanted.id, ()):
            chunk = Chunk(wanted.id, copy, wanted.length)
            if self.is_usable(chunk):
                return chunk
            if (chunk.id, copy) not in self.refused:
                self.unusable.add((chunk.id, copy))
        return None

    def is_usable(self, chunk: Chunk) -> bool:
        """Whether a new backup may use this very copy."""
        name = (chunk.id, chunk.copy)
        if name in self.unusable or name in self.refused:
            return False
        try:
            return chunk in self.uploaded or (self._is_allowed(name) and self.is_stored(chunk))
        except ObjectRefused:
            self.refused.add(name)
            return False

    def may_keep(self, chunk: Chunk) -> bool:
        """Whether a new backup may keep referring to a chunk that the storage refuses to deliver.

        This matters for carried-over files, whose content cannot be uploaded again.
        """
        name = (chunk.id, chunk.copy)
        return name not in self.unusable and self._is_allowed(name)

    def _is_allowed(self, name: ChunkName) -> bool:
        return self.only is None or name in self.only

    def is_stored(self, chunk: Chunk) -> bool:
        """Whether the storage has the chunk; one that its listing lacks is requested by name."""
        size = self.listed.get((chunk.id, chunk.copy))
        return size == chunk_object_bytes(chunk.length) or has_chunk(self.storage, self.keys, chunk)

    def claim(self, chunk_id: bytes, length: int) -> tuple[Chunk, bool]:
        """Choose a stored or new copy of a chunk; also return whether the caller must upload it."""
        new = Chunk(chunk_id, os.urandom(COPY_BYTES), length)
        chunk = self.find(new) or self.chosen.setdefault(chunk_id, new)
        return chunk, chunk is new

    def add_upload(self, chunk: Chunk) -> None:
        """Record that this backup uploads this copy of a chunk, and count its bytes."""
        with self._lock:
            self.uploaded.add(chunk)
            self._copies.setdefault(chunk.id, [])
            self.uploaded_bytes += chunk_object_bytes(chunk.length)

    def reject(self, chunks: Iterable[Chunk]) -> None:
        """Stop using these copies of chunks.

        A copy that the storage has merely refused to deliver is not marked as unusable, because it
        may be intact. See `may_keep`.
        """
        for chunk in chunks:
            if chunk in self.verified or (chunk.id, chunk.copy) not in self.refused:
                self.unusable.add((chunk.id, chunk.copy))
            self.chosen.pop(chunk.id, None)

    def resolve(
        self, file: File, find: Callable[[Chunk], Chunk | None] | None = None
    ) -> File | None:
        """Return the file's entry with each chunk replaced by a usable stored copy.

        Returns None if `find` has no copy of one of the chunks.
        """
        parts: list[Part] = []
        for chunk, offset, length in file.parts:
            copy = chunk and (find or self.find)(chunk)
            if chunk and not copy:
                return None
            parts.append((copy, offset, length))
        return replace(file, parts=tuple(parts))
