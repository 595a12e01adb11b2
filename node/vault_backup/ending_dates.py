"""Remembers by which log index each record was locked or deleted (vault-backup.md).

Such a lock or deletion is an *ending*, and its *date* is a log index. A record does not say when it
ended. So after a start or a snapshot, the journal of endings would report all endings of a shard to
the backup service again. A file for each shard prevents that. It has blocks of entries, each with
an index by which they had ended.

The file can only give an ending an earlier date, and a MAC covers that date. So if a block is
missing or damaged, its entries are reported again and none is lost (I3).
"""

from __future__ import annotations

import asyncio
import hmac
import io
import struct
from contextlib import suppress
from typing import TYPE_CHECKING, Final

from cluster.state_machine.endings import split
from quorumvault_engines.encoding import enc, u64

if TYPE_CHECKING:
    from collections.abc import Iterator
    from pathlib import Path
    from uuid import UUID

    from cluster.state_machine.endings import Block, Journal

HEAD: Final = struct.Struct(">QI32s")
"""Precedes the entries of a block: its index, their length, and the MAC."""


class EndingDates:
    """The files of one worker's shards. Errors of the disk are ignored: they have their alerts."""

    def __init__(self, folder: Path, backup_key: bytes, life_id: UUID) -> None:
        self._folder = folder
        self._key = hmac.digest(backup_key, enc("ending-dates", life_id.bytes), "sha256")
        self._saved: dict[int, int] = {}
        """For each shard, the index up to which its file has the journal's endings."""
        self._updating = asyncio.Lock()
        """The lock for `update`. Without it, one call could read a file while another rewrites it,
        and the dates in the file would be lost."""

    async def update(self, shard: int, journal: Journal) -> None:
        """Synchronize a shard's journal of locks and deletions with the file of their log indexes.

        Newly loaded entries get their indexes from the file, and later entries are added to it.
        """
        async with self._updating:
            while self._saved.get(shard, -1) < (loaded_at := journal.loaded_at):
                blocks = await asyncio.to_thread(self._dated, shard, journal.loaded)
                if journal.loaded_at == loaded_at:  # Otherwise a snapshot was installed meanwhile.
                    journal.loaded, self._saved[shard] = blocks, loaded_at
            if entries := journal.since(self._saved[shard]):
                index = journal.last_index
                await asyncio.to_thread(self._write, shard, "ab", [(index, entries)])
                self._saved[shard] = index

    def _dated(self, shard: int, loaded: list[Block]) -> list[Block]:
        """Give each loaded ending its earliest known log index, and rewrite the shard's file.

        Returns the endings in blocks, each with its index.
        """
        undated, blocks = {each for _, entries in loaded for each in split(entries)}, []
        for index, entries in sorted([*self._read(shard), *loaded]):
            if known := undated.intersection(split(entries)):
                undated -= known
                blocks.append((index, b"".join(known)))
        self._write(shard, "wb", blocks)
        return blocks

    def _read(self, shard: int) -> Iterator[Block]:
        with suppress(OSError), io.BytesIO((self._folder / str(shard)).read_bytes()) as file:
            while len(head := file.read(HEAD.size)) == HEAD.size:
                index, length, _ = HEAD.unpack(head)
                if hmac.compare_digest(head, self._head(index, entries := file.read(length))):
                    yield index, entries

    def _write(self, shard: int, mode: str, blocks: list[Block]) -> None:
        with suppress(OSError):
            self._folder.mkdir(mode=0o700, exist_ok=True)
            with (self._folder / str(shard)).open(mode) as file:
                file.writelines(self._head(index, entries) + entries for index, entries in blocks)

    def _head(self, index: int, entries: bytes) -> bytes:
        mac = hmac.digest(self._key, u64(index) + entries, "sha256")
        return HEAD.pack(index, len(entries), mac)
