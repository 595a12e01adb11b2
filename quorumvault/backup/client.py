"""`Backup`: everything that an app needs for its users' backups.

    with Backup("s3://bucket/alice", Path("profile"), vault=open_vault) as backup:
        print(backup.enable_with_password("cobalt ferry underneath nine").warning)
        backup.create([Path("Messages"), Path("Photos")])

This module has the calls that read backups; the other `client_*` modules have the rest.
`AsyncBackup` (client_async.py) has the same methods for an event loop.
"""

from __future__ import annotations

import dataclasses
from pathlib import Path
from typing import TYPE_CHECKING, TypedDict

from quorumvault.backup import show
from quorumvault.backup.client_create import CreateClient
from quorumvault.backup.client_devices import DevicesClient
from quorumvault.backup.client_key import TAKE_NEW_KEY, KeyClient
from quorumvault.backup.client_recovery import RecoveryClient
from quorumvault.backup.key import replaced_keys
from quorumvault.backup.progress import SILENT
from quorumvault.backup.restore import restore
from quorumvault.backup.results import Notice
from quorumvault.backup.series import Series
from quorumvault.backup.verify import verify

if TYPE_CHECKING:
    import builtins
    import threading
    from collections.abc import Iterator, Sequence
    from datetime import datetime
    from os import PathLike

    from quorumvault.backup.key.device_profile import Profile
    from quorumvault.backup.progress import Progress
    from quorumvault.backup.restore import Restored
    from quorumvault.backup.show import Item, Summary
    from quorumvault.backup.verify import Verified


class _Selectors(TypedDict):
    generation: int | None
    at_s: float | None
    device: str | None
    own_series: bytes
    known_generation: int
    expected: Sequence[str]


class Backup(KeyClient, RecoveryClient, CreateClient, DevicesClient):
    """The backups of one device.

    Safe to use from several threads, but only one call at a time may change something; another one
    raises InUse. After an error or a kill at any moment, call again: the interrupted change is
    finished first. No password or guess is ever repeated automatically.

    Args:
        storage: an fsspec URL or a path; None for the one in the profile.
        device: the folder of the profile, created if necessary (mode 0700). Don't back it up, and
            don't copy it to another device.
        vault: makes the account's `Vault` with the given path as its state file. Called when the
            vault is first needed, which is never if digits lock the key.
        key_store: where the key is stored; default: files in `device`.
        storage_options: JSON-compatible options for fsspec; None for those in the profile.
        device_name: the name that `list` shows; defaults to the saved name, else the host name.

    Raises:
        TypeError: the storage options are not JSON-compatible.
        ValueError: the name is empty, too long or not printable.

    """

    def list(self) -> builtins.list[Summary]:
        """The backups of all devices in the storage, newest first.

        Raises:
            NotEnabled, KeyUnknown, NoBackup, WrongKey, FutureVersion, Damaged, StorageError.

        """
        profile, keys = self._current()
        series = Series(self._device.folder)
        return show.summaries(
            self._open(profile), keys, own_series=series.state.id, expected=series.expected
        )

    def files(
        self,
        *,
        generation: int | None = None,
        at: datetime | None = None,
        device: str | None = None,
    ) -> Iterator[Item]:
        """The files and folders in a backup, which is selected as for `restore`.

        Raises:
            RolledBack: the newest backup is older than one that this device knows of.
            NotEnabled, KeyUnknown, NoBackup, WrongKey, FutureVersion, Damaged, StorageError.

        """
        profile, keys = self._current()
        return show.contents(
            self._open(profile),
            keys,
            **self._selectors(profile, generation, at, device),
        )

    def verify(
        self,
        *,
        generation: int | None = None,
        at: datetime | None = None,
        device: str | None = None,
        workers: int | None = None,
        progress: Progress = SILENT,
        stop: threading.Event | None = None,
    ) -> Verified:
        """Read and decrypt every object of a backup, which is selected as for `restore`.

        Raises:
            Damaged: names all damaged objects and the affected files.
            RolledBack: the newest backup is older than one that this device knows of.
            Cancelled, InUse, and as `list`.

        """
        profile, keys = self._current()
        with self._device.locked():
            verified = verify(
                self._open(profile),
                keys,
                **self._selectors(profile, generation, at, device),
                workers=workers,
                progress=progress,
                stop=stop,
            )
            self._remember(profile, verified.generation)
            return verified

    def restore(
        self,
        target: str | PathLike[str],
        *,
        only: Sequence[str] = (),
        missing: bool = False,
        generation: int | None = None,
        at: datetime | None = None,
        device: str | None = None,
        workers: int | None = None,
        progress: Progress = SILENT,
        stop: threading.Event | None = None,
    ) -> Restored:
        """Restore a backup to `target`; existing files are never overwritten.

        Args:
            target: a folder; created if necessary.
            only: files and folders, as `files` returns them; empty for all.
            missing: restore only what the target lacks, instead of refusing existing files.
            generation: the backup with this number; None for the newest.
            at: the last backup started at or before this time; local time if it has no zone.
            device: a device name from `list`. Defaults to this device, or to any device if this one
                has no backup.
            workers: number of threads; None for the default.
            progress: receives progress, from any thread.
            stop: set it to cancel; the same call resumes later.

        Raises:
            TargetError: the files can't be restored there; none was left there.
            RolledBack, Cancelled, InUse, and as `list`.

        """
        profile, keys = self._current()
        with self._device.locked():
            moved = replaced_keys.read_moved(self._open(profile), keys)
            restored = restore(
                self._open(profile),
                keys,
                Path(target),
                only=only,
                missing=missing,
                **self._selectors(profile, generation, at, device),
                workers=workers,
                progress=progress,
                stop=stop,
            )
            self._remember(profile, restored.generation)
        if moved is None:
            return restored
        message = f"A newer key has replaced this one, and may have newer backups. {TAKE_NEW_KEY}."
        notices = (*restored.notices, Notice("key-replaced", message))
        return dataclasses.replace(restored, notices=notices)

    def _selectors(
        self, profile: Profile, generation: int | None, at: datetime | None, device: str | None
    ) -> _Selectors:
        if generation is not None and at is not None:
            raise ValueError("give either the number of a backup or a time")
        series = Series(self._device.folder)
        return _Selectors(
            generation=generation,
            at_s=None if at is None else at.timestamp(),
            device=device,
            own_series=series.state.id,
            known_generation=self._known_generation(profile),
            expected=series.expected,
        )
