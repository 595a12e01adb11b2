"""Writes and reads the encrypted file that holds the records of one shard in a backup (I11)."""

from __future__ import annotations

import hashlib
import io
from typing import TYPE_CHECKING, Annotated, Final

from msgspec import Meta, Struct

from cluster.limits import MAX_SNAPSHOT_BYTES
from cluster.schema import record_prefix
from cluster.snapshots.snapshot_file import ID_BYTES, LENGTH_BYTES, group_row
from cluster.vault_backup.document import BackupDamagedError, Number
from quorumvault_engines._engines import Pairs
from quorumvault_engines.encoding import enc, u32
from quorumvault_engines.stream import SEGMENT_BYTES, Opener, Sealer, sealed_length

if TYPE_CHECKING:
    from collections.abc import Generator, Iterable, Iterator

    from cluster.ports import Store
    from cluster.types import ShardId

MAX_FILE_BYTES: Final = sealed_length(MAX_SNAPSHOT_BYTES)
HEAD_BYTES: Final = SEGMENT_BYTES + 1
"""The shortest prefix of a longer file that can be decrypted on its own. It holds about 1,500
records."""

Hex32 = Annotated[str, Meta(pattern=r"\A[0-9a-f]{64}\Z")]


class ShardFile(Struct, frozen=True, forbid_unknown_fields=True, kw_only=True):
    """The description of one shard's file in `backup.json`.

    `size` and `sha256` are those of the sealed file.
    """

    shard: Number
    index: Number
    records: Number
    state_hash: Hex32
    size: Annotated[int, Meta(ge=0, le=MAX_FILE_BYTES)]
    sha256: Hex32


def seal_shard(
    store: Store, key: bytes, backup_id: str, shard: ShardId
) -> Generator[bytes | ShardFile, None, None]:
    """Yield the sealed file in pieces, some of which are empty, followed by its `ShardFile`.

    One read transaction stays open meanwhile, so use and close the generator on one thread.

    Raises:
        BackupDamagedError: the store lacks records.
        StoreDamagedError: a stored value is corrupt.

    """
    sealer = Sealer(key, _associated(backup_id, shard))
    digest, size, records = hashlib.sha256(), 0, 0
    with store.reading() as view:
        row = group_row(view, shard)
        for chunk in view.packed("records", record_prefix(shard, row.slot)):
            piece = sealer.feed(chunk)
            digest.update(piece)
            size += len(piece)
            records += len(Pairs(chunk))
            yield piece
    if records != row.records:
        raise BackupDamagedError(f"shard {shard}: {records} records, {row.records} expected")
    piece = sealer.finish()
    digest.update(piece)
    yield piece
    yield ShardFile(
        shard=shard,
        index=row.applied,
        records=records,
        state_hash=row.hash.hex(),
        size=size + len(piece),
        sha256=digest.hexdigest(),
    )


def checked(backup_id: str, file: ShardFile, pieces: Iterable[bytes]) -> Iterator[bytes]:
    """Yield the pieces, then raise BackupDamagedError if the file's size or hash is wrong."""
    digest, size = hashlib.sha256(), 0
    for piece in pieces:
        size += len(piece)
        if size > file.size:
            break
        digest.update(piece)
        yield piece
    if (size, digest.hexdigest()) != (file.size, file.sha256):
        raise _damaged(backup_id, file, "is truncated" if size < file.size else "is damaged")


def open_shard(key: bytes, backup_id: str, file: ShardFile, pieces: Iterable[bytes]) -> Pairs:
    """The records of a sealed file; raises BackupDamagedError."""
    opener = Opener(key, _associated(backup_id, file.shard))
    # This buffer is never copied: it has room for all records, and `getvalue` hands it over.
    plain = io.BytesIO(bytes(file.size))
    try:
        for piece in checked(backup_id, file, pieces):
            plain.write(opener.feed(piece))
        plain.write(opener.finish())
        plain.truncate()
    except ValueError as error:
        raise _damaged(backup_id, file, "is damaged") from error
    try:
        pairs = Pairs(plain.getvalue())
    except ValueError as error:
        raise _damaged(backup_id, file, "has a record that is truncated or out of order") from error
    if (len(pairs), pairs.hash().hex()) != (file.records, file.state_hash):
        raise _damaged(backup_id, file, "does not have the records that backup.json counts")
    return pairs


def open_head(
    key: bytes, backup_id: str, file: ShardFile, head: bytes
) -> list[tuple[bytes, bytes]]:
    """Decrypt the first HEAD_BYTES of a shard's file, and return its (record id, value) pairs.

    Raises BackupDamagedError.
    """
    opener = Opener(key, _associated(backup_id, file.shard))
    try:
        return list(_whole_pairs(opener.feed(head) or opener.finish()))
    except ValueError as error:
        raise _damaged(backup_id, file, "is damaged") from error


def _whole_pairs(plain: bytes) -> Iterator[tuple[bytes, bytes]]:
    at = 0
    while True:
        start = at + ID_BYTES + LENGTH_BYTES
        end = start + int.from_bytes(plain[at + ID_BYTES : start], "big")
        if end > len(plain):
            return
        yield plain[at : at + ID_BYTES], plain[start:end]
        at = end


def _associated(backup_id: str, shard: int) -> bytes:
    return enc("backup-shard", backup_id.encode(), u32(shard))


def _damaged(backup_id: str, file: ShardFile, how: str) -> BackupDamagedError:
    return BackupDamagedError(f"shard {file.shard} of backup {backup_id} {how}")
