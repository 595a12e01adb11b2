"""The reference model: which files a new device must be able to restore.

A version of a file counts from the first night on which a backup of its device could read it. It
stops counting when its owner deleted or changed it more than `--keep` days ago. What the program
said about a backup does not matter.
"""

from __future__ import annotations

from typing import TYPE_CHECKING, NamedTuple

if TYPE_CHECKING:
    from collections.abc import Mapping


class Version(NamedTuple):
    """The content that one file of one device once had."""

    device: str
    path: str
    content: bytes


class Expected:
    """The versions that must come back, each with the last night on which its owner had it."""

    def __init__(self) -> None:
        self.last_owned: dict[Version, int] = {}

    def night(
        self,
        night: int,
        device: str,
        *,
        owned: Mapping[str, bytes],
        readable: Mapping[str, bytes],
        keep_days: int,
    ) -> None:
        """Update the versions of one device.

        Args:
            night: its number.
            device: its name.
            owned: all files that the owner has on this device, by path.
            readable: those that a backup could read tonight; empty if it could not run.
            keep_days: how long replaced backups are kept.

        """
        for path, content in readable.items():
            self.last_owned[Version(device, path, content)] = night
        for version in self.of(device):
            if owned.get(version.path) == version.content:
                self.last_owned[version] = night
            elif night - self.last_owned[version] > keep_days:
                del self.last_owned[version]

    def of(self, device: str) -> list[Version]:
        """The versions of one device."""
        return [version for version in self.last_owned if version.device == device]

    def clock_jumped(self, device: str) -> None:
        """A device counts a jump of its clock as up to two days instead of one."""
        for version in self.of(device):
            self.last_owned[version] -= 1

    def forget(self, device: str) -> None:
        """The owner had all backups of this device removed."""
        for version in self.of(device):
            del self.last_owned[version]

    def roll_back(self, earlier: Mapping[Version, int]) -> None:
        """The owner put back an older copy of the storage, made when `earlier` was expected."""
        for version in self.last_owned.keys() - earlier.keys():
            del self.last_owned[version]
