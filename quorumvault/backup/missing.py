"""Distinguishes backups that have vanished from the storage from those removed on purpose.

Each manifest names the newest backup of every other series (`seen`). While one of those is missing,
nobody knows which chunks it needs. So whoever removes a series leaves an empty object as a note. It
needs no seal: a provider that could forge it could also delete the chunks.
"""

from __future__ import annotations

from typing import TYPE_CHECKING

from quorumvault.backup.errors import RolledBack
from quorumvault.backup.paths import comparable_device, path_text
from quorumvault.backup.stored import list_names, parse_manifest_name
from quorumvault.storage.messages import Message, Remedy

if TYPE_CHECKING:
    from quorumvault.backup.catalog import Catalog
    from quorumvault.backup.format.documents import Seen
    from quorumvault.backup.series import Series


def missing_backups(catalog: Catalog) -> dict[str, Seen]:
    """Return the backups that have vanished from the storage, by the name of their device.

    Such a backup is named in another device's manifest as the newest of its series, but is neither
    stored nor marked as removed on purpose.
    """
    seen = {each.series: each for each in sorted(catalog.seen(), key=lambda each: each.generation)}
    for backup in catalog.backups:
        if (each := seen.get(backup.manifest.series)) and each.generation <= backup.generation:
            del seen[each.series]
    folders = [f"{keys.folder}/forgotten/" for keys in catalog.all_keys if seen]
    notes = [name.partition("/forgotten/")[2] for name in list_names(catalog.storage, folders)]
    devices = catalog.devices()
    missing: dict[str, Seen] = {}
    for series, each in seen.items():
        least = _note(series, each.generation)
        if not any(note.startswith(series.hex()) and note >= least for note in notes):
            name = path_text((each.device.encode(),))
            if comparable_device(name) in map(comparable_device, (*devices.values(), *missing)):
                name = f"{name}-{series.hex()[:6]}"
            missing[devices.get(series, name)] = each
    return missing


def require_all_backups(catalog: Catalog, own: Series) -> None:
    """Raise RolledBack if a backup has vanished, unless this device itself took it back.

    A device that takes a backup back normally stores a note that says so, but a full storage may
    have had no room for it.
    """
    withdrawn = {parsed[0] for parsed in map(parse_manifest_name, own.unconfirmed) if parsed}
    for name, each in missing_backups(catalog).items():
        if each.series == own.state.id and each.generation in withdrawn:
            continue
        message = (
            f"{catalog.storage.safe_url} no longer shows backup {each.generation} of {name}. Check"
            " the provider's trash, and that the folder is fully synchronised. If that device is"
            " gone for good"
        )
        remedy = Remedy("forget-device", ", forget it", {"device": name})
        raise RolledBack(Message(message, remedy))


def note_forgotten(catalog: Catalog, series: bytes) -> None:
    """Store a note that the existing backups of a series are being removed on purpose.

    Call this before deleting them.
    """
    generations = [each.generation for each in catalog.of_series(series)]
    generations += (each.generation for each in catalog.seen() if each.series == series)
    note = _note(series, max(generations, default=0))
    catalog.storage.put(f"{catalog.keys.folder}/forgotten/{note}", b"")
    catalog.storage.sync()


def _note(series: bytes, generation: int) -> str:
    return f"{series.hex()}-{generation:016x}"
