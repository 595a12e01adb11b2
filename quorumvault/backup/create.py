"""Adds a backup to the series of this device, then removes what has expired.

The order keeps the user's data safe, whatever fails or is killed, and whatever other devices do:

1. Upload the chunks that the storage lacks or has named for removal; sync, and read them back.
2. Note the manifest's name in the profile, store the manifest, and read it back.
3. Confirm that no device is about to delete one of its chunks (`archiver.publish`).
4. Only now is the backup complete, and replaces the earlier ones of this device.

The next call finds and reuses the uploaded chunks.
"""

from __future__ import annotations

import threading
import time
from enum import StrEnum
from typing import TYPE_CHECKING, Final

from quorumvault._constants import VERSION
from quorumvault.backup.archiver.exclude import Exclude
from quorumvault.backup.archiver.history import History
from quorumvault.backup.archiver.run import Run
from quorumvault.backup.archiver.scope import Scope
from quorumvault.backup.catalog import IMPLAUSIBLE_GENERATION, Catalog
from quorumvault.backup.file_list import FileLists
from quorumvault.backup.format.documents import Manifest, Seen
from quorumvault.backup.format.entries import Totals
from quorumvault.backup.format.keys import BACKUP_ID_BYTES
from quorumvault.backup.progress import SILENT
from quorumvault.backup.series import MAX_KEEP_DAYS, Series, check_device_name
from quorumvault.backup.threads import default_threads

if TYPE_CHECKING:
    from collections.abc import Sequence
    from pathlib import Path

    from quorumvault.backup.format.keys import Keys
    from quorumvault.backup.progress import Progress
    from quorumvault.backup.results import Made
    from quorumvault.backup.storage import Storage

TOOL: Final = f"quorumvault {VERSION}"


class Check(StrEnum):
    """Which chunks are read back before a backup counts as complete."""

    NEW = "new"
    """Read back chunks that are not yet in a complete backup; check only the size of the rest."""
    ALL = "all"
    """Read back every chunk of the new backup, and reread every file even if it is unchanged."""


def create(
    storage: Storage,
    keys: Keys,
    sources: Sequence[Path],
    *,
    profile: Path,
    device: str | None = None,
    keep_days: int | None = None,
    drop: Sequence[Path] = (),
    exclude: Sequence[str] = (),
    skip_unreadable: bool = False,
    check: Check = Check.NEW,
    known_generation: int = 0,
    last_created_s: int | None = None,
    registration: bytes = b"",
    former: Sequence[Keys] = (),
    key_is_locked: bool = True,
    workers: int | None = None,
    progress: Progress = SILENT,
    stop: threading.Event | None = None,
) -> Made:
    """Make a complete backup of the sources; after an error or a kill, the next call resumes.

    Args:
        storage: where the backup is stored.
        keys: derived from the backup key.
        sources: files and folders.
        profile: the folder of this device's profile, locked by the caller.
        device: the name of this device; defaults to the saved name, else the host name.
        keep_days: how long a replaced backup is kept; defaults to the saved value, else 30.
        drop: files and folders that are no longer carried over.
        exclude: patterns, see `archiver.exclude`.
        skip_unreadable: leave out what can't be read and is in no earlier backup, and only list it
            in `Made.skipped`. Otherwise it fails a first backup, and makes a later one partial.
        check: which chunks are read back.
        known_generation: the newest backup that this device knows of.
        last_created_s: when this device made its last backup; identifies one of format 1.
        registration: the vault's registration that locks the key.
        former: replaced keys to include even if the storage has no link to them.
        key_is_locked: false for a new key that its owner could not recover yet; then nothing under
            former keys is replaced.
        workers: threads that encrypt and upload, each with about 20 MiB of memory.
        progress: receives progress.
        stop: set it to cancel.

    Raises:
        SourceError: a file or folder can't be backed up, or the sources no longer contain any file.
        FutureVersion: the storage holds a backup in a newer format.
        AnotherWriter: another device kept removing chunks of this backup.
        Damaged: chunks or the manifest could not be read back, twice.
        StorageError: the provider refused or failed. If the new backup was already complete, the
            message says so.
        NoSpace, DeviceStateError: the profile can't be written.
        Cancelled: `stop` is set.
        ValueError: `device` or `keep_days` is invalid.

    """
    if keep_days is not None and not 0 <= keep_days <= MAX_KEEP_DAYS:
        raise ValueError(f"backups are kept for 0 to {MAX_KEEP_DAYS:,} days, not {keep_days}")
    device = None if device is None else check_device_name(device)
    workers = default_threads(storage) if workers is None else max(1, workers)
    stop = stop or threading.Event()
    progress.phase("look", None)
    series = Series(profile)
    if keep_days is not None:
        series.state.keep_days = keep_days
    catalog = Catalog(storage, keys, former=former, expected=series.expected, threads=workers)
    lists = FileLists(storage, series.cache, workers)
    history = History(catalog, lists, series, device=device, last_created_s=last_created_s)
    scope = Scope(
        sources,
        history,
        exclude=Exclude(exclude),
        drop=drop,
        forbidden=[profile, *filter(None, [storage.folder])],
        skip_unreadable=skip_unreadable,
        stop=stop,
    )
    template = _new_manifest(history, scope, known_generation, registration)
    return Run(
        scope,
        history,
        template,
        check_all=check is Check.ALL,
        key_is_locked=key_is_locked,
        threads=workers,
        progress=progress,
        stop=stop,
    ).complete()


def _new_manifest(
    history: History, scope: Scope, known_generation: int, registration: bytes
) -> Manifest:
    """The manifest of the next backup, without its files."""
    catalog, state = history.catalog, history.series.state
    generation = max(
        known_generation,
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
        if each.manifest.finished and not each.is_v1 and each.manifest.series != state.id
    }
    return Manifest(
        generation=generation + 1,
        backup_id=bytes(BACKUP_ID_BYTES),
        created_s=max(0, int(time.time())),
        tool=TOOL,
        series=state.id,
        device=state.device,
        registration=registration,
        continues=state.continues,
        finished=True,
        totals=Totals(0, 0, 0),
        sources=scope.covered,
        kept=(),
        seen=tuple(newest.values()),
        pages=(),
        reserved=(),
    )
