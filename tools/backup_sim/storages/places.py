"""Where backups are: at a provider, in folders, and on two disks that take turns at one path."""

from __future__ import annotations

from typing import TYPE_CHECKING, Final

from tools.backup_sim.drive import URL

if TYPE_CHECKING:
    from pathlib import Path

CLOUD: Final = "the cloud"
MOUNT: Final = "the connected disk"
DISKS: Final = ("disk 1", "disk 2")
FOLDERS: Final = ("the shared folder", "the spare folder")
PLACES: Final = (CLOUD, MOUNT, *FOLDERS)
"""What a device can be told to use."""
STORAGES: Final = (CLOUD, *DISKS, *FOLDERS)
"""What can hold backups."""


class Places:
    """The disks and folders are real ones, because the client treats those differently.

    Attributes:
        connected: the disk that is at the mount point; the others are away.

    """

    def __init__(self, root: Path) -> None:
        self._root = root
        self.connected: str | None = None
        for name in (*DISKS, *FOLDERS):
            (root / name / "backups").mkdir(parents=True)
        self.connect(DISKS[0])

    def connect(self, disk: str | None) -> None:
        """Take the connected disk away, and connect this one."""
        if self.connected is not None:
            (self._root / MOUNT).rename(self._root / self.connected)
        if disk is not None:
            (self._root / disk).rename(self._root / MOUNT)
        self.connected = disk

    def storage_at(self, place: str) -> str | None:
        """The storage that a device finds at this place; None if no disk is connected."""
        return self.connected if place == MOUNT else place

    def url(self, name: str) -> str:
        """The address of a place, or of a storage wherever it is now."""
        if name == CLOUD:
            return URL
        return str(self._root / (MOUNT if name == self.connected else name) / "backups")
