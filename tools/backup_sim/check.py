"""The check: a new device gets the owner's secret, and must restore every file."""

from __future__ import annotations

import shutil
from typing import TYPE_CHECKING
from unittest.mock import patch

from quorumvault import VaultError
from quorumvault.backup import BackupError
from tools.backup_sim.device import Device, read_files
from tools.backup_sim.home import WORKERS, LostError

if TYPE_CHECKING:
    from collections.abc import Callable

    from quorumvault.backup import Backup
    from tools.backup_sim.expected import Version
    from tools.backup_sim.household import Household


def check(home: Household) -> None:
    """Restore one backup after the other until every expected version was seen.

    Raises:
        LostError: one is in no backup.

    """
    for device in home.devices:
        home.expected.night(
            home.night, device.name, owned=device.files, readable={}, keep_days=device.keep_days
        )
    owned = home.expected.last_owned
    missing = sorted(owned, key=owned.__getitem__)
    with patch.multiple(home.drive, unreachable=False, late_s=0.0):
        for recover in home.lock.recoveries():
            missing = missing and _not_restored(home, recover, missing)
    if not missing:
        return
    version = missing[0]
    since = home.expected.last_owned[version]
    raise LostError(
        f"{len(missing)} of {len(home.expected.last_owned)} files are lost; the first one is"
        f" {version.path} of {version.device}, which its owner had until night {since}"
    )


def _not_restored(
    home: Household, recover: Callable[[Backup], object], missing: list[Version]
) -> list[Version]:
    """Those versions that no backup under one key brings back."""
    device = Device("check", home.root / "check", 0, [])
    shutil.rmtree(device.root, ignore_errors=True)
    with home.open(device) as backup:
        try:
            recover(backup)
            left = {summary.backup_id: summary for summary in reversed(backup.list())}
        except (BackupError, VaultError) as error:
            home.say(f"{device}: {type(error).__name__}: {error}")
            return missing
        while missing and left:
            hints = (home.hints.get(version.content, b"") for version in missing)
            summary = left.pop(next((each for each in hints if each in left), [*left][-1]))
            target = device.root / summary.backup_id.hex()
            try:
                backup.restore(
                    target, generation=summary.generation, device=summary.device, workers=WORKERS
                )
            except BackupError as error:
                home.say(f"backup {summary.generation}: {type(error).__name__}: {error}")
                continue
            files = read_files(target)
            missing = [each for each in missing if files.get(each.path) != each.content]
    return missing
