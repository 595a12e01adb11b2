"""Reads every object of a backup and reports all damage, with the affected files.

Each object is downloaded and decrypted, and its content must match the chunk_id in its name. The
cache is not used. A damaged object is reported even if another copy keeps its files restorable.
An object that the storage refuses is reported too, but not as damaged.
"""

from __future__ import annotations

from dataclasses import dataclass
from typing import TYPE_CHECKING, Final

from quorumvault.backup.damage_record import forget_mended
from quorumvault.backup.errors import Cancelled, Damaged
from quorumvault.backup.file_list import temporary_lists
from quorumvault.backup.format.entries import File
from quorumvault.backup.format.manifest_v1 import gate_name
from quorumvault.backup.format.objects import chunk_object_bytes
from quorumvault.backup.paths import path_text
from quorumvault.backup.restorer.damage import Losses, check_not_replaced
from quorumvault.backup.small_chunks import for_each_chunk, is_small
from quorumvault.backup.stored import (
    damaged_copies,
    list_in_both_formats,
    parse_chunk_name,
    read_any_copy,
    read_chunk,
    spare_name,
)
from quorumvault.backup.threads import ThreadBuffer
from quorumvault.storage.errors import ObjectRefused
from quorumvault.storage.messages import Message, Remedy

if TYPE_CHECKING:
    from collections.abc import Iterable

    from quorumvault.backup.catalog import Catalog, Known, StoredBackup
    from quorumvault.backup.file_list import FileLists
    from quorumvault.backup.format.entries import Chunk
    from quorumvault.backup.format.keys import Keys
    from quorumvault.backup.options import Controls
    from quorumvault.backup.selector import Selector
    from quorumvault.storage.client import Storage

MAX_NAMED: Final = 1_000  # the most damaged objects or files that an error lists


@dataclass(frozen=True, slots=True)
class Verified:
    """The result of verifying a backup in which no damage was found.

    Attributes:
        generation: the number of the backup.
        bytes: the total size of all files.
        objects: number of its objects, including the manifest and the spare copies.
        stored_bytes: size of these objects.
        strangers: number of objects under this key that no backup needs. They are harmless, and
            later backups delete the unused chunks.
        device: the name of the device that made it.
    """

    generation: int
    files: int
    bytes: int
    objects: int
    stored_bytes: int
    strangers: int = 0
    device: str = ""


def verify(
    storage: Storage, keys: Keys, selector: Selector, known: Known, controls: Controls
) -> Verified:
    """Check every byte of the selected backup, and update `known.damaged`.

    Raises:
        NoBackup, WrongKey, FutureVersion, RolledBack: there is nothing to check.
        Damaged: names all damaged objects and the affected files, at most 1,000 each.
        ObjectRefused: the same for objects that the storage refuses, if none is damaged.
        AnotherWriter: a newer backup replaced this one meanwhile; call again.
        Cancelled: `stop` is set.
        StorageError: the provider refused or failed, so the result is unknown.

    """
    catalog = known.catalog(storage, keys, controls.threads)
    backup = catalog.select(selector, known)
    with temporary_lists(catalog) as lists:
        try:
            chunks = _check_all(catalog, lists, backup, controls)
        except Damaged:
            check_not_replaced(catalog, backup)
            raise
        forget_mended(catalog, lists)
        return Verified(
            generation=backup.generation,
            files=backup.manifest.totals.files,
            bytes=backup.manifest.totals.bytes,
            objects=1 + backup.manifest.has_spares + len(chunks),
            stored_bytes=backup.size + _object_bytes(chunks),
            strangers=_count_strangers(catalog, lists, backup.keys),
            device=catalog.devices()[catalog.series_of(backup)],
        )


def _check_all(
    catalog: Catalog, lists: FileLists, backup: StoredBackup, controls: Controls
) -> set[Chunk]:
    """Check the manifest, the pages, then the chunks of the files; returns pages and chunks."""
    storage, keys, manifest = catalog.storage, backup.keys, backup.manifest
    buffer, losses = ThreadBuffer(), Losses()
    copies = damaged_copies(storage, keys, backup.name, manifest) if manifest.has_spares else ()
    errors = {name: f"{name} is missing or damaged" for name in copies}
    documents = {backup.name, spare_name(backup.name)} if manifest.has_spares else {backup.name}
    refused = {name: error for name, error in storage.refusals.errors.items() if name in documents}
    catalog.damaged -= documents - refused.keys()
    catalog.damaged.update(copies)

    def check(chunk: Chunk) -> None:
        if controls.stop.is_set():
            raise Cancelled("cancelled; the objects that were not read yet may be damaged")
        name = keys.chunk_name(chunk.id, chunk.copy)
        into = None if is_small(chunk.length) else buffer.data
        try:
            content = read_chunk(storage, keys, chunk, into=into, check_id=True)
        except (Damaged, ObjectRefused) as error:
            if isinstance(error, Damaged):
                errors[name] = str(error)
                catalog.damaged.add(name)
            else:
                refused[name] = type(error)(str(error))
            try:
                read_any_copy(storage, keys, chunk, catalog.damaged)
            except (Damaged, ObjectRefused) as lost:
                losses.chunks[chunk] = type(lost)(str(lost))
        else:
            catalog.damaged.discard(name)
            if chunk in pages:
                lists.add(keys, chunk.id, content)
        controls.progress.advance(chunk_object_bytes(chunk.length))

    pages, spares = set(manifest.pages), set(manifest.reserved if manifest.has_spares else ())
    controls.progress.phase("read", _object_bytes(pages))
    for_each_chunk(catalog, pages, check)
    if errors or refused:
        lists.download(backup, partial=True)
    files = (entry for entry in lists.entries(backup, losses.gaps) if isinstance(entry, File))
    chunks = spares.union(chunk for file in files for chunk, _, _ in file.parts if chunk)
    controls.progress.phase("check", _object_bytes(chunks))
    for_each_chunk(catalog, chunks, check)
    if not (errors or refused):
        return chunks | pages
    losses.add_files(lists.entries(backup, losses.gaps))
    raise _failure(backup.generation, len(chunks | pages), errors, refused, losses)


def _failure(
    generation: int,
    total: int,
    errors: dict[str, str],
    refused: dict[str, ObjectRefused],
    losses: Losses,
) -> Damaged | ObjectRefused:
    """Return one error that sums up the damaged and refused objects, and the affected files."""
    named = tuple(map(path_text, sorted(losses.files)[:MAX_NAMED]))
    cost = f"needed for {losses}" if losses else "but other copies keep all files restorable"
    if not errors:
        first = refused[min(refused)]
        text = (
            f"backup {generation} could not be checked completely: the storage refused"
            f" {len(refused):,} of {total:,} objects, {cost}. The first object: {first}"
        )
        return type(first)(text, objects=tuple(sorted(refused)[:MAX_NAMED]), files=named)
    more = f" (and the storage refused {len(refused):,} more)" if refused else ""
    message = Message(
        f"backup {generation} is damaged: {len(errors):,} of {total:,} objects{more}, {cost}. The"
        f" first object: {errors[min(errors)]}. The next backup of this device stores again what it"
        " still has",
        Remedy("create-backup"),
    )
    return Damaged(message, objects=tuple(sorted(errors)[:MAX_NAMED]), files=named)


def _object_bytes(chunks: Iterable[Chunk]) -> int:
    return sum(chunk_object_bytes(chunk.length) for chunk in chunks)


def _count_strangers(catalog: Catalog, lists: FileLists, keys: Keys) -> int:
    """Count the objects in the key's folders that no backup needs, and ignore damage to them."""
    backups = [each for each in catalog.backups if each.keys == keys]
    lists.download_many(backups)
    readable = [*filter(lists.is_readable, backups)]
    chunks = {(chunk.id, chunk.copy) for chunk in lists.chunks(*readable)}
    if readable == catalog.backups and not catalog.unreadable:
        unneeded = set(map(parse_chunk_name, catalog.damaged)) - chunks - {None}
        catalog.damaged -= {name for name in catalog.damaged if parse_chunk_name(name) in unneeded}
    documents = {gate_name(keys), f"{keys.folder}/moved", *(each.name for each in catalog.backups)}
    return sum(
        parse_chunk_name(stored.name) not in chunks
        and stored.name not in documents
        and stored.name.split("/")[1] not in {"removals", "former", "spares", "forgotten"}
        for stored in list_in_both_formats(catalog.storage, keys, "")
    )
