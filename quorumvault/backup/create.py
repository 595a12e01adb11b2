"""Adds a backup to the series of this device, then removes what has expired.

The order keeps the user's data safe, whatever fails or is killed, and whatever other devices do:

1. Upload the chunks that the storage lacks or has named for removal; sync, and read them back.
2. Record the manifest's name in the profile, and store the manifest.
3. Confirm that no device is about to delete one of its chunks, and then read the manifest back
   (`archiver.publish`).
4. Only now is the backup complete, and replaces the earlier ones of this device.

The next call finds and reuses the uploaded chunks, and repeats no check of one (`check_log`).
"""

from __future__ import annotations

import contextlib
import time
from dataclasses import dataclass
from typing import TYPE_CHECKING, Final

from quorumvault._constants import VERSION
from quorumvault.backup.archiver.history import BackupHistory, read_history
from quorumvault.backup.archiver.run import Run
from quorumvault.backup.archiver.scope import Scope
from quorumvault.backup.archiver.spool import Spool
from quorumvault.backup.catalog import IMPLAUSIBLE_GENERATION, Catalog
from quorumvault.backup.check_log import CheckLog
from quorumvault.backup.damage_record import recording_damage
from quorumvault.backup.file_list import FileLists
from quorumvault.backup.format.documents import Manifest, Seen
from quorumvault.backup.format.entries import Totals
from quorumvault.backup.format.keys import BACKUP_ID_BYTES
from quorumvault.backup.missing import missing_backups
from quorumvault.backup.series import MAX_KEEP_DAYS, Series

if TYPE_CHECKING:
    from collections.abc import Sequence
    from pathlib import Path

    from quorumvault.backup.archiver.left_out import Kind
    from quorumvault.backup.format.keys import Keys
    from quorumvault.backup.options import Controls, CreateOptions
    from quorumvault.backup.results import Made
    from quorumvault.storage.client import Storage

TOOL: Final = f"quorumvault {VERSION}"


@dataclass(frozen=True, slots=True)
class DeviceState:
    """What a new backup needs to know from the profile of this device.

    Attributes:
        folder: the folder of the profile, locked by the caller.
        name: the name of this device; defaults to the saved name, else the host name.
        known_generation: the number of the newest backup that this device knows of.
        last_created_s: when this device made its last backup; identifies one of format 1.
        registration: the vault's registration that holds the key.
        former: replaced keys to include even if the storage holds no encrypted copy of them.
        key_is_locked: false for a new key that its owner could not recover yet. A backup under
            such a key does not replace the backups under former keys.
    """

    folder: Path
    name: str | None = None
    known_generation: int = 0
    last_created_s: int | None = None
    registration: bytes = b""
    former: Sequence[Keys] = ()
    key_is_locked: bool = True


def make_backup(
    storage: Storage, keys: Keys, options: CreateOptions, device: DeviceState, controls: Controls
) -> Made:
    """Make a complete backup; after an error or a kill, the next call resumes.

    Each thread needs about 20 MiB of memory.

    Raises:
        SourceError: a file or folder can't be backed up, or the sources no longer contain any file.
        FutureVersion: the storage holds a backup in a newer format.
        AnotherWriter: another device kept removing chunks of this backup.
        Damaged: chunks or the manifest could not be read back, twice.
        StorageError: the provider refused or failed. If the new backup was already complete, the
            message says so.
        NoSpace, DeviceStateError: the profile can't be written.
        Cancelled: `stop` is set.
        ValueError: `keep_days` is invalid.

    """
    keep_days = options.keep_days
    if keep_days is not None and not 0 <= keep_days <= MAX_KEEP_DAYS:
        raise ValueError(f"backups are kept for 0 to {MAX_KEEP_DAYS:,} days, not {keep_days}")
    threads = None if controls.threads is None else max(1, controls.threads)
    controls.progress.phase("look", None)
    series = Series(device.folder)
    if keep_days is not None:
        series.state.keep_days = keep_days
    spool = Spool(device.folder, storage.folder)
    checks = CheckLog(device.folder, storage.safe_url, keys)
    with (
        recording_damage(device.folder) as damage,
        contextlib.closing(spool),
        contextlib.closing(checks),
    ):
        storage.refusals.begin(damage.refused)
        catalog = Catalog(
            storage,
            keys,
            former=device.former,
            expected=series.expected,
            threads=threads,
            skip_refused=True,
        )
        catalog.damaged |= damage.found
        lists = FileLists(storage, series.cache, catalog.requests, catalog.damaged)
        history = read_history(
            catalog, lists, series, damage, device=device.name, last_created_s=device.last_created_s
        )
        own: dict[Path, Kind] = {device.folder: "profile"}
        if storage.folder is not None:
            own[storage.folder] = "storage"
        scope = Scope(options, history, own=own, spool=spool, stop=controls.stop)
        template = _new_manifest(history, scope, device)
        return Run(
            scope, history, template, controls, checks=checks, key_is_locked=device.key_is_locked
        ).complete()


def _new_manifest(history: BackupHistory, scope: Scope, device: DeviceState) -> Manifest:
    """The manifest of the next backup, without its files."""
    catalog, state = history.catalog, history.series.state
    generation = max(
        device.known_generation,
        history.series.generation,
        *(each.generation for each in catalog.backups),
        *(
            each.generation
            for each in catalog.unreadable
            if each.generation < IMPLAUSIBLE_GENERATION
        ),
    )
    newest = {
        each.manifest.series: Seen(each.manifest.series, each.manifest.device, each.generation)
        for each in reversed(catalog.backups)
        if each.manifest.finished and not each.is_v1
    }
    # Missing backups stay named, or they would be forgotten when older backups expire.
    newest |= {each.series: each for each in missing_backups(catalog).values()}
    newest.pop(state.id, None)
    return Manifest(
        generation=generation + 1,
        backup_id=bytes(BACKUP_ID_BYTES),
        created_s=max(0, int(time.time())),
        tool=TOOL,
        series=state.id,
        device=state.device,
        registration=device.registration,
        continues=state.continues,
        finished=True,
        totals=Totals(0, 0, 0),
        sources=scope.covered,
        kept=(),
        seen=tuple(newest.values()),
        pages=(),
        reserved=(),
    )
