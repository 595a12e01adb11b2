"""What a device remembers of damage in the storage: `damage.json` in its profile.

A verification can find all of it again, so a record that can't be read counts as empty.
"""

from __future__ import annotations

import contextlib
from typing import TYPE_CHECKING, Final

import msgspec

from quorumvault import _files
from quorumvault.backup.errors import Damaged, StorageError
from quorumvault.backup.stored import damaged_copies, read_chunk, spare_name

if TYPE_CHECKING:
    from collections.abc import Iterator
    from pathlib import Path

    from quorumvault.backup.catalog import Catalog
    from quorumvault.backup.file_list import FileLists

DAMAGE_FILE: Final = "damage.json"
MAX_FILE_BYTES: Final = 256 * 1_048_576  # the names of about 4 TB of chunks
RECHECK_BYTES: Final = 64 * 1_048_576
"""The most that a command downloads only to update the record."""


class DamageRecord(msgspec.Struct):
    """What this device remembers about damaged or refused objects in the storage."""

    found: set[str] = set()  # the names of damaged objects that were not replaced yet
    avoided: set[str] = set()  # the names of damaged chunks, which no new backup may use
    refused: set[str] = set()  # the names of objects that the storage refused at the last attempt
    restores: set[str] = set()  # the restores that left files out, and that the same call continues


def load_damage(profile: Path) -> DamageRecord:
    """Read which stored objects this device has found damaged, from its profile folder.

    The result is empty if the file is missing or unreadable.
    """
    try:
        text = _files.read_file(profile / DAMAGE_FILE, MAX_FILE_BYTES)
        return msgspec.json.decode(text or b"{}", type=DamageRecord)
    except (OSError, ValueError):
        return DamageRecord()


@contextlib.contextmanager
def recording_damage(profile: Path) -> Iterator[DamageRecord]:
    """Yield the device's record of damaged objects, and save any changes to it afterwards.

    They are saved even after an error. The caller must lock the profile.
    """
    record = load_damage(profile)
    try:
        yield record
    finally:
        if record != load_damage(profile):
            with contextlib.suppress(OSError):  # a full disk must not hide the call's result
                _files.replace_file(profile / DAMAGE_FILE, msgspec.json.encode(record))


def forget_mended(catalog: Catalog, lists: FileLists) -> None:
    """Read the objects that are recorded as damaged again, and forget those that are now intact.

    An object can be missing only for a while, as in a folder that is being synchronised. The check
    stops at the first chunk that is still damaged.
    """
    storage, damaged, left = catalog.storage, catalog.damaged, RECHECK_BYTES
    with contextlib.suppress(Damaged, StorageError):
        for backup in catalog.backups:
            keys, copies = backup.keys, {backup.name, spare_name(backup.name)}
            if damaged & copies and backup.manifest.has_spares:
                still = damaged_copies(storage, keys, backup.name, backup.manifest)
                damaged -= copies.difference(still, storage.refusals.errors)
            for chunk in sorted(lists.chunks(backup)) if damaged else ():
                if (name := keys.chunk_name(chunk.id, chunk.copy)) in damaged:
                    if (left := left - chunk.length) < 0:
                        return
                    read_chunk(storage, keys, chunk, check_id=True)
                    damaged.discard(name)
