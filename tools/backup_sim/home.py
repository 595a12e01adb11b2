"""What every kind of household has: devices, a provider, a clock, and a log of its nights."""

from __future__ import annotations

import random
from collections import Counter
from typing import TYPE_CHECKING, Final
from unittest.mock import patch

from quorumvault import VaultError
from quorumvault.backup import BackupError
from tools.backup_sim.clock import DAY_S, START_S, Clock
from tools.backup_sim.device import Device
from tools.backup_sim.drive import Drive, Killed

if TYPE_CHECKING:
    from collections.abc import Callable
    from pathlib import Path

WORKERS: Final = 1
"""One thread, so that the requests of a seed come in the same order each time."""


class LostError(Exception):
    """A file or a backup did not come back."""


class Home:
    """The devices of one account.

    Attributes:
        without: nights whose mishap is left out.
        log: what happened.
        commands: how often each command of the owner was completed.

    """

    def __init__(self, root: Path, seed: int, without: frozenset[int] = frozenset()) -> None:
        self.root = root
        self.seed = seed
        self.without = without
        self.clock = Clock()
        self.drive = Drive(self.clock)
        self.devices: list[Device] = []
        self.log: list[str] = []
        self.commands: Counter[str] = Counter()
        self.night = 0

    def say(self, text: str) -> None:
        """Note what happened."""
        self.log.append(f"night {self.night}: {text}")

    def begin_day(self) -> random.Random:
        """Turn the clock to the next day, and return the draws of that day."""
        self.night += 1
        self.clock.now_s = max(self.clock.now_s, START_S + self.night * DAY_S)
        self.drive.drop_traces()
        return random.Random(f"{self.seed}/{self.night}")  # noqa: S311 - a seed reproduces

    def awake(self) -> list[Device]:
        """The devices that make a backup tonight, if nothing stops them."""
        return [
            device
            for device in self.devices
            if not (device.lost or device.running)
            and max(device.asleep_until, device.off_until) <= self.night
        ]

    def add(self, name: str, sources: list[str], keep_days: int) -> Device:
        """Buy a device."""
        device = Device(name, self.root / name, keep_days, sources)
        self.devices.append(device)
        return device

    def write(self, device: Device, path: str) -> None:
        """Give a file a content that no other version has."""
        self.clock.sleep(1)
        text = f"{path} of {device}, night {self.night}, {self.clock.now_s:.0f} s\n"
        device.write(path, text.encode(), self.clock.now_s)

    def attempt(self, action: Callable[[Device], None], device: Device) -> None:
        """Do something that may fail."""
        try:
            with patch.object(self.drive, "nightly", new=False):
                action(device)
        except Killed:
            self.drive.raise_mistake()
            self.say(f"{device}: killed")
        except (BackupError, VaultError) as error:
            self.say(f"{device}: {type(error).__name__}: {error}")
        finally:
            self.drive.undisturbed(device.name)
