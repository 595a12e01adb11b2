"""Encodes *documents*: the manifests, removal lists and notes about keys in a key's folder.

    object = "QVB" ‖ u8 2 ‖ u8 kind ‖ stream of u32be length ‖ msgpack ‖ zeros up to the padded size

Each is bound to its name, so a storage provider can't exchange one for another (backup-format.md).
"""

from __future__ import annotations

from typing import TYPE_CHECKING, Annotated, ClassVar, Final, TypeAlias, TypeVar

import msgspec
from msgspec import Meta

from quorumvault.backup.errors import SourceRefused
from quorumvault.backup.format.entries import (
    Chunk,
    ChunkId,
    Count,
    EntryPath,
    Location,
    Record,
    Totals,
    check_copy,
    check_path,
    decode,
)
from quorumvault.backup.format.keys import BACKUP_ID_BYTES, BACKUP_KEY_BYTES, FORMAT_VERSION
from quorumvault.backup.format.objects import MAGIC, PREAMBLE_BYTES, check_preamble, padded
from quorumvault.storage.errors import raise_damaged
from quorumvault_engines.encoding import enc, u32
from quorumvault_engines.stream import open_into, opened_length, seal_into, sealed_length

if TYPE_CHECKING:
    from quorumvault.backup.format.keys import Keys

MAX_DOCUMENT_BYTES: Final = 16 * 1_048_576
"""The size limit of a stored document; the manifest of 50 million files fits."""

Id: TypeAlias = Annotated[bytes, Meta(min_length=16, max_length=16)]
Text: TypeAlias = Annotated[str, Meta(max_length=128)]


class KeptPath(Record, frozen=True):
    """A path that could not be read, so that its files were taken over from an older backup."""

    path: EntryPath
    generation: Count
    created_s: Count

    def __post_init__(self) -> None:
        check_path(self.path)


class Seen(Record, frozen=True):
    """Records another device's newest backup, so that a provider cannot hide it unnoticed."""

    series: Id
    device: Text
    generation: Count


class Manifest(Record, frozen=True):
    """Describes one backup: who made it and when, and where its list of files is.

    Attributes:
        generation, backup_id: the backup's number and id, which are also in the manifest's name.
        created_s: when it was started (Unix time), by the clock of its device.
        tool: name and version of the program that wrote it.
        series: identifies the backups of one device.
        device: the name of that device.
        registration: the vault's registration that holds the key; empty if there is none.
        continues: the backup_id of the device's last backup in format 1; empty if there is none.
        finished: false for a checkpoint of a long backup, which lacks files.
        sources: the full paths of the top-level entries on the device.
        pages: the chunks that list the entries, in order.
        reserved: chunks that count as used although no page names them: the spares of the pages,
            and in a checkpoint the chunks of unfinished files.
    """

    KIND: ClassVar[int] = 2

    generation: Count
    backup_id: Id
    created_s: Count
    tool: Text
    series: Id
    device: Text
    registration: Annotated[bytes, Meta(max_length=32)]
    continues: bytes
    finished: bool
    totals: Totals
    sources: tuple[Location, ...]
    kept: tuple[KeptPath, ...]
    seen: tuple[Seen, ...]
    pages: tuple[Chunk, ...]
    reserved: tuple[Chunk, ...]

    def __post_init__(self) -> None:
        if len(self.continues) not in {0, BACKUP_ID_BYTES}:
            raise ValueError("`continues` is no backup_id")
        if any(b"\0" in source for source in self.sources):
            raise ValueError("a source with a zero byte")

    @property
    def has_spares(self) -> bool:
        """Whether the manifest and its pages have spare copies. Release 0.2.0 stored none."""
        return self.finished and bool(self.pages and self.reserved)


class RemovalList(Record, frozen=True):
    """A list of chunks that are marked for removal, each as (id, copy).

    No new backup may use them, and they are deleted some days later.
    """

    KIND: ClassVar[int] = 3

    chunks: tuple[tuple[ChunkId, bytes], ...]

    def __post_init__(self) -> None:
        for _, copy in self.chunks:
            check_copy(copy)


class FormerKey(Record, frozen=True):
    """An older backup key, sealed under a newer one so that it opens the older backups too."""

    KIND: ClassVar[int] = 4

    key: Annotated[bytes, Meta(min_length=BACKUP_KEY_BYTES, max_length=BACKUP_KEY_BYTES)]

    def __repr__(self) -> str:
        return "FormerKey(…)"


class Moved(Record, frozen=True):
    """A note in a key's folder: the key `key_id` has replaced this folder's key.

    If `leaked` is set, the replaced key must no longer be used.
    """

    KIND: ClassVar[int] = 5

    key_id: Id
    leaked: bool


class Registration(Record, frozen=True):
    """A note in a key's folder: this registration in the vault holds the key `key_id`.

    That is either this folder's key, or a newer key that can decrypt it.
    """

    KIND: ClassVar[int] = 6

    registration: Annotated[bytes, Meta(min_length=32, max_length=32)]
    key_id: Id


Document = TypeVar("Document", Manifest, RemovalList, FormerKey, Moved, Registration)


def seal_document(keys: Keys, name: str, document: Document) -> bytes:
    """Encrypt a manifest, removal list or note about a key, to be stored under `name`.

    The name is relative to the storage's URL.

    The document is checked first, because a stored manifest that does not open would stop the
    removal of chunks on all devices.

    Raises:
        SourceRefused: it is too large for readers.
        ValueError: a reader would refuse one of its fields.
    """
    data = msgspec.msgpack.encode(document)
    decode(msgspec.msgpack.Decoder(type(document)), data)
    size = padded(4 + len(data))
    if PREAMBLE_BYTES + sealed_length(size) > MAX_DOCUMENT_BYTES:
        raise SourceRefused(
            f"{name} would have more than {MAX_DOCUMENT_BYTES:,} bytes: the backup has too many"
            " files or sources. Divide them among several profiles"
        )
    sealed = bytearray(sealed_length(size))
    parts = (u32(len(data)), data, bytes(size - 4 - len(data)))
    seal_into(keys.manifest_key, _aad(name), parts, sealed)
    return _preamble(document.KIND) + sealed


def document_bytes(document: Document) -> int:
    """Return the stored size of a manifest, removal list or note about a key."""
    return PREAMBLE_BYTES + sealed_length(padded(4 + len(msgspec.msgpack.encode(document))))


def open_document(keys: Keys, name: str, obj: bytes, kind: type[Document]) -> Document:
    """Decrypt and decode a stored manifest, removal list or note about a key.

    Raises:
        Damaged: it is not the object that was stored under this name, or breaks a rule.
        FutureVersion: a newer version of the format.
    """
    try:
        plain = bytearray(opened_length(len(obj) - PREAMBLE_BYTES))
        open_into(keys.manifest_key, _aad(name), memoryview(obj)[PREAMBLE_BYTES:], plain)
    except ValueError as error:
        check_preamble(name, _preamble(kind.KIND), obj)  # a later version is sealed differently
        raise_damaged(name, str(error))
    if not obj.startswith(_preamble(kind.KIND)):
        raise_damaged(name, "its first five bytes were changed")
    end = 4 + int.from_bytes(plain[:4], "big")
    if len(plain) != padded(end) or plain[end:] != bytes(len(plain) - end):
        raise_damaged(name, "its padding is wrong")
    try:
        return decode(msgspec.msgpack.Decoder(kind), plain[4:end])
    except ValueError as error:
        raise_damaged(name, str(error))


def _preamble(kind: int) -> bytes:
    return MAGIC + bytes((FORMAT_VERSION, kind))


def _aad(name: str) -> bytes:
    return enc("backup-document", name.encode())
