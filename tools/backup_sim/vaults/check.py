"""The invariants, which are checked after every command.

1. If a command exits with 0 and gives no warning, the device's newest backup opens with the current
   password or with confirmed digits.
2. A warning excuses the exit code 0 of a backup that does not open only if the vault has just given
   no answer, and has given one within 30 days.
3. After a leak, the new key is one that was made for a leak.
"""

from __future__ import annotations

import contextlib
import shutil
from functools import partial
from typing import TYPE_CHECKING, Final
from unittest.mock import patch

from quorumvault import VaultError
from quorumvault.backup import BackupError
from tools.backup_sim.clock import DAY_S
from tools.backup_sim.device import Device, read_files
from tools.backup_sim.home import WORKERS, LostError
from tools.backup_sim.locks import type_digits, type_password

if TYPE_CHECKING:
    from collections.abc import Callable

    from quorumvault.backup import Backup
    from tools.backup_sim.vaults.household import Command, Household, Outcome

MAX_SILENCE_S: Final = 30 * DAY_S


def run_checked(home: Household, device: Device, command: Command) -> Outcome:
    """Run a command; raises LostError if it breaks an invariant."""
    began_s = home.clock.now_s
    outcome, facts = home.run(device, command), home.facts
    home.commands[f"{command}{', failed' * outcome.failed}"] += 1
    newest = facts.newest.get(device.name)
    if outcome.failed or newest is None or (newest.key in facts.leaked and not outcome.stored):
        return outcome
    opens = _new_backup_opens if outcome.stored else _opens
    if outcome.warning is None and not opens(home, device):
        raise LostError(f"{command} on {device} gives no warning, but its backup does not open")
    if outcome.warning is not None and outcome.stored:
        silence_s = began_s - facts.account.answered_s.get(device.profile, 0)
        if not (0 <= silence_s < MAX_SILENCE_S or opens(home, device)):
            raise LostError(f"{command} on {device} exits with 0, but its backup does not open")
    if command.options.get("leaked") and newest.key not in facts.made_for_leak:
        raise LostError(f"{command} on {device} has taken a key from before the leak")
    return outcome


def _new_backup_opens(home: Household, device: Device) -> bool:
    """Like `_opens`, but only once for a device as long as no key or secret changes."""
    facts, account = home.facts, home.facts.account
    state = (device.name, home.all_keys(), account.key, account.password, *facts.digits)
    if state not in facts.opened and _opens(home, device):
        facts.opened.add(state)
    return state in facts.opened


def _opens(home: Household, device: Device) -> bool:
    """Whether a new device with a valid token can restore this device's newest backup."""
    facts, newest = home.facts, home.facts.newest[device.name]
    secrets: list[Callable[[Backup], object]] = [type_password]
    secrets += (partial(type_digits, each) for each in reversed(facts.digits))
    for secret in secrets:
        shutil.rmtree(home.root / "check", ignore_errors=True)
        new = Device("check", home.root / "check", 0, [])
        with (
            patch.object(facts.account, "answers_left", None),
            home.open(new, home.storage[device.name]) as backup,
            contextlib.suppress(BackupError, VaultError),
        ):
            secret(backup)
            # A run that was killed may have stored a later backup, and removed the reported one.
            restored = backup.restore(new.folder, device=newest.series, workers=WORKERS)
            if restored.generation >= newest.generation and read_files(new.folder) == device.files:
                return True
    return False
