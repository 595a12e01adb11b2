"""Reads and writes single objects in a storage, and recognises their names.

A *document* is a manifest, a removal list or a note about a key. Losing a page, a manifest or a
note about a key would affect many files. So each of these objects has a *spare*: the same bytes
under a second name.

A function with the argument `damaged` adds the name of each damaged object to that set, and removes
the name of each intact one. An object that the storage refuses counts as neither.
"""

from __future__ import annotations

import contextlib
import itertools
import re
from typing import TYPE_CHECKING, Final, TypeAlias

from quorumvault.backup.errors import Damaged, FutureVersion, NotThere
from quorumvault.backup.format.documents import (
    MAX_DOCUMENT_BYTES,
    Registration,
    RemovalList,
    open_document,
    seal_document,
)
from quorumvault.backup.format.entries import Chunk
from quorumvault.backup.format.keys import MAX_GENERATION
from quorumvault.backup.format.objects import chunk_object_bytes, open_chunk
from quorumvault.storage.errors import ObjectRefused

if TYPE_CHECKING:
    from collections.abc import Callable, Iterable

    from quorumvault.backup.format.documents import Document
    from quorumvault.backup.format.keys import Keys
    from quorumvault.storage.client import Storage, StoredObject

ChunkName: TypeAlias = tuple[bytes, bytes]
"""The id and the copy of a chunk: the arguments of `Keys.chunk_name`."""

_MANIFEST: Final = re.compile(r"[^/]+/manifests/([0-9a-f]{16})-([0-9a-f]{32})")
_CHUNK: Final = re.compile(r"qv([12])-[^/]+/chunks/([0-9a-f]{2})/(\2[0-9a-f]{62})(-[0-9a-f]{16})?")


def parse_manifest_name(name: str) -> tuple[int, bytes] | None:
    """Return the generation and the backup id in a manifest's name; None for any other name."""
    match = _MANIFEST.fullmatch(name)
    if match is None or not 1 <= int(match[1], 16) <= MAX_GENERATION:
        return None
    return int(match[1], 16), bytes.fromhex(match[2])


def parse_chunk_name(name: str) -> ChunkName | None:
    """The id and the copy in a chunk's name; None for any other name."""
    match = _CHUNK.fullmatch(name)
    if match is None or (match[1] == "1") != (match[4] is None):
        return None
    return bytes.fromhex(match[3]), bytes.fromhex((match[4] or "")[1:])


def spare_name(name: str) -> str:
    """Return the name of the second copy of a manifest or of a note about a key."""
    return f"{name.partition('/')[0]}/spares/{name.rpartition('/')[2]}"


def spare_page(page: Chunk) -> Chunk:
    """The spare copy of a page. It has the same id, and all bits of its `copy` field inverted."""
    return Chunk(page.id, bytes(byte ^ 0xFF for byte in page.copy), page.length)


def list_names(storage: Storage, prefixes: Iterable[str]) -> set[str]:
    """The names that begin with one of the prefixes, which are listed at the same time."""
    listings = storage.map(lambda prefix: [each.name for each in storage.list(prefix)], prefixes)
    return set().union(*listings)


def list_in_both_formats(storage: Storage, keys: Keys, prefix: str) -> Iterable[StoredObject]:
    """List this prefix in the key's folders of format 1 and 2, as `Storage.list_readable` does."""
    prefixes = (f"{folder}/{prefix}" for folder in (keys.folder_v1, keys.folder))
    return itertools.chain(*storage.map(storage.list_readable, prefixes))


def list_chunks(storage: Storage, keys: Keys) -> dict[ChunkName, int]:
    """The object size of each listed chunk of a key; -1 if the listing has no sizes."""
    return {
        name: stored.size
        for stored in list_in_both_formats(storage, keys, "chunks/")
        if (name := parse_chunk_name(stored.name))
    }


def has_chunk(storage: Storage, keys: Keys, chunk: Chunk) -> bool:
    """Whether the chunk is stored with the right size; asks by name, as listings may lag."""
    return storage.size(keys.chunk_name(chunk.id, chunk.copy)) == chunk_object_bytes(chunk.length)


def is_gone(storage: Storage, name: str) -> bool:
    """Whether the object is known not to exist."""
    try:
        return storage.size(name) is None
    except ObjectRefused:
        return False


def read_chunk(
    storage: Storage,
    keys: Keys,
    chunk: Chunk,
    *,
    into: bytearray | None = None,
    check_id: bool = False,
) -> memoryview:
    """The content of a stored chunk, valid until the next use of `into`; see `open_chunk`.

    Raises:
        Damaged: it is missing, truncated or changed.
        StorageError: the provider refused or failed.

    """
    name = keys.chunk_name(chunk.id, chunk.copy)
    try:
        obj = storage.get(name, chunk_object_bytes(chunk.length))
        return open_chunk(keys, chunk, obj, check_id=check_id, into=into)
    except NotThere as error:
        raise Damaged(f"{name} is missing in the storage", objects=(name,)) from error
    except FutureVersion as error:
        # This cannot be a newer backup: the manifest that names the chunk has our version.
        raise Damaged(f"{name} has another version than its backup", objects=(name,)) from error


def read_any_copy(
    storage: Storage, keys: Keys, chunk: Chunk, damaged: set[str], *, into: bytearray | None = None
) -> memoryview:
    """Like `read_chunk`, but falls back to other stored copies of a damaged or refused chunk."""
    wanted = keys.chunk_name(chunk.id, chunk.copy)
    try:
        content = read_chunk(storage, keys, chunk, into=into, check_id=wanted in damaged)
    except (Damaged, ObjectRefused) as error:
        if isinstance(error, Damaged):
            damaged.add(wanted)
        for stored in storage.list_readable(keys.chunk_name(chunk.id, b"\0").rpartition("-")[0]):
            if (name := parse_chunk_name(stored.name)) and name[1] != chunk.copy:
                try:
                    return read_chunk(storage, keys, Chunk(*name, chunk.length), into=into)
                except Damaged:
                    damaged.add(stored.name)
                except ObjectRefused:
                    if isinstance(error, Damaged):
                        raise  # the content is not known to be lost
        raise
    damaged.discard(wanted)
    return content


def read_document(
    storage: Storage, keys: Keys, name: str, kind: type[Document], damaged: set[str] | None = None
) -> Document:
    """Read and decrypt a manifest, removal list or note about a key, or else its spare copy.

    Raises:
        ObjectRefused: no copy opens, and the storage refuses one of them.
        NotThere, Damaged, FutureVersion: the error of the first copy.
    """
    damaged = set() if damaged is None else damaged
    try:
        document = open_document(keys, name, storage.get(name, MAX_DOCUMENT_BYTES), kind)
    except (NotThere, Damaged, FutureVersion, ObjectRefused) as error:
        if (spare := _read_copy(storage, keys, name, spare_name(name), kind)) is None:
            raise
        if not isinstance(error, ObjectRefused):
            damaged.add(name)
        return spare
    damaged.discard(name)
    return document


def read_rare_document(storage: Storage, keys: Keys, name: str, kind: type[Document]) -> Document:
    """Read a small object that is usually missing, requesting both its copies at once.

    This saves a round trip. The result and the errors are those of `read_document`.
    """

    def read(copy: str) -> Document | Exception:
        try:
            return open_document(keys, name, storage.get(copy, MAX_DOCUMENT_BYTES), kind)
        except (NotThere, Damaged, FutureVersion, ObjectRefused) as error:
            return error

    original, spare = storage.map(read, _copies(name, kind))
    if not isinstance(original, Exception):
        return original
    if not isinstance(spare, Exception):
        return spare
    raise spare if isinstance(spare, ObjectRefused) else original


def damaged_copies(storage: Storage, keys: Keys, name: str, document: Document) -> list[str]:
    """Return the names of the missing or damaged copies of a manifest or other small object.

    A copy is damaged unless it decrypts to `document`. One that the storage refuses is left out.
    """
    kind = type(document)
    copies: list[str] = _copies(name, kind)

    def is_damaged(copy: str) -> bool:
        try:
            return _read_copy(storage, keys, name, copy, kind) != document
        except ObjectRefused:
            return False

    return [*itertools.compress(copies, storage.map(is_damaged, copies))]


def write_document(
    storage: Storage,
    keys: Keys,
    name: str,
    document: Document,
    *,
    repair: bool = False,
    before_reading: Callable[[], None] = lambda: None,
) -> bytes:
    """Store a manifest or other small object durably, with its spare copy, and read it back.

    Returns the encrypted bytes. With `repair`, only the missing or damaged copies are stored.
    `before_reading` is called each time that they have been stored.

    Raises:
        Damaged: it could not be read back, twice.
        StorageError: the provider refused or failed.
    """
    obj = seal_document(keys, name, document)
    kind = type(document)
    copies = damaged_copies(storage, keys, name, document) if repair else _copies(name, kind)
    left = copies

    def read(copy: str) -> Document | None:
        return _read_copy(storage, keys, name, copy, kind)

    for _ in range(2):
        if left:
            for copy in copies:  # in this order (backup-format.md, Spares)
                storage.put(copy, obj)
            storage.sync()
            before_reading()
            found = storage.map(read, copies)
            left = [copy for copy, each in zip(copies, found, strict=True) if each != document]
    if left:
        raise Damaged(
            f"{left[0]} was stored twice, but is missing or damaged when it is read back."
            f" Check the storage {storage.safe_url}, then try again",
            objects=tuple(left),
        )
    return obj


def _copies(name: str, kind: type[Document]) -> list[str]:
    return [name] if kind in {RemovalList, Registration} else [name, spare_name(name)]


def _read_copy(
    storage: Storage, keys: Keys, name: str, copy: str, kind: type[Document]
) -> Document | None:
    with contextlib.suppress(NotThere, Damaged, FutureVersion):
        return open_document(keys, name, storage.get(copy, MAX_DOCUMENT_BYTES), kind)
    return None
