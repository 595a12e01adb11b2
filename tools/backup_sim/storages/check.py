"""The check: a new device gets one storage and the owner's secrets, and must open its backups."""

from __future__ import annotations

import shutil
from typing import TYPE_CHECKING
from unittest.mock import patch

from quorumvault import VaultError
from quorumvault.backup import BackupError
from tools.backup_sim.device import Device, read_files
from tools.backup_sim.home import WORKERS, LostError
from tools.backup_sim.storages.places import STORAGES

if TYPE_CHECKING:
    from collections.abc import Callable

    from quorumvault.backup import Backup
    from tools.backup_sim.storages.household import Household
    from tools.backup_sim.storages.promises import Promise


def check(home: Household, *, restores: bool = True) -> None:
    """Open every backup that is due, also on a disk that is away.

    Without `restores`, it is enough that the manifest opens, which is much faster.

    Raises:
        LostError: one does not open.

    """
    due = home.promises.due(home.night)
    with patch.object(home.drive, "unreachable", new=False):
        for storage in STORAGES:
            closed = [each for each in due if each.storage == storage]
            for secret in home.secrets():
                closed = closed and _not_opened(home, secret, closed, restores=restores)
            if closed:
                raise LostError(f"neither the password nor confirmed digits open {closed[0]}")


def _not_opened(
    home: Household, recover: Callable[[Backup], object], closed: list[Promise], *, restores: bool
) -> list[Promise]:
    """Those backups of one storage that one secret does not open."""
    device = Device("check", home.root / "check", 0, [])
    shutil.rmtree(device.root, ignore_errors=True)
    with home.open(device, closed[0].storage) as backup:
        try:
            recover(backup)
            listed = {summary.backup_id: summary for summary in backup.list()}
        except (BackupError, VaultError):
            return closed
        for promise in (each for each in closed if restores and each.backup_id in listed):
            found, target = listed[promise.backup_id], device.root / promise.backup_id.hex()
            try:
                backup.restore(
                    target, generation=found.generation, device=found.device, workers=WORKERS
                )
            except BackupError as error:
                raise LostError(f"{promise} cannot be restored: {error}") from error
            if read_files(target) != promise.files:
                raise LostError(f"{promise} has other files than the device had")
    return [each for each in closed if each.backup_id not in listed]
