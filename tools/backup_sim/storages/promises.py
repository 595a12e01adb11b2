"""The reference model: which backups must open.

The invariant: a backup that a command has reported as complete opens with the current password or
with digits that its owner has confirmed, until its owner has explicitly given it up or it has
expired.

An owner can give up two things: the backups themselves, or the ability to recover some keys with
the password. If a command later reports a complete backup under such a key, the password must
recover that key again.
"""

from __future__ import annotations

from dataclasses import dataclass
from typing import TYPE_CHECKING

from quorumvault.backup.key.digits import read_digits

if TYPE_CHECKING:
    from collections.abc import Callable, Iterable, Mapping


@dataclass
class Promise:
    """A backup that a command has reported as complete.

    Attributes:
        device: the device that will expire it; None once backups were turned off there.
        series: the name of that device in the storage.
        expires: the first night on which it may be removed; None while it is the newest there.

    """

    backup_id: bytes
    night: int
    storage: str
    key: bytes
    device: str | None
    series: str
    files: Mapping[str, bytes]
    expires: int | None = None

    def __str__(self) -> str:
        return f"the backup that {self.series} made in {self.storage} on night {self.night}"


class Promises:
    """All promises, and what the owner has said.

    Attributes:
        digits: those that the owner has typed back, by their key, newest last.

    """

    def __init__(self) -> None:
        self.digits: dict[bytes, str] = {}
        self._made: list[Promise] = []
        self._leaked: set[bytes] = set()
        self._without_password: set[tuple[str, bytes]] = set()

    def due(self, night: int) -> list[Promise]:
        """The backups that must open on this night."""
        return [
            each
            for each in self._made
            if (each.expires is None or night < each.expires) and not self.is_given_up(each)
        ]

    def is_given_up(self, promise: Promise) -> bool:
        """Whether the owner has given up every way to the key of this backup."""
        if promise.key in self._leaked:
            return True
        has_no_password = (promise.storage, promise.key) in self._without_password
        return has_no_password and promise.key not in self.digits

    def add(self, promise: Promise) -> None:
        """A command has reported a complete backup."""
        self._made.append(promise)
        self._without_password.discard((promise.storage, promise.key))

    def replace(self, device: str, storage: str, expires: int) -> None:
        """A device has stored a backup, which replaces its earlier ones in that storage only."""
        for each in self._made:
            if (each.device, each.storage, each.expires) == (device, storage, None):
                each.expires = expires

    def turn_off(self, device: str) -> None:
        """A device forgets its backups, so its later ones replace none of them."""
        for each in self._made:
            if each.device == device:
                each.device = None

    def confirm(self, digits: str) -> str:
        """The owner writes digits down, and types them back."""
        self.digits[read_digits(digits)] = digits
        return digits

    def give_up_backups(self, storage: str | None, chosen: Callable[[Promise], bool]) -> None:
        """The owner has some backups in one storage deleted."""
        self._made = [each for each in self._made if each.storage != storage or not chosen(each)]

    def give_up_password(self, storages: Iterable[str], keys: set[bytes]) -> None:
        """No password needs to open the backups under these keys in these storages."""
        self._without_password.update((storage, key) for storage in storages for key in keys)

    def renew_password(self, key: bytes) -> None:
        """The password must open the backups under this key again, in every storage."""
        self._without_password = {each for each in self._without_password if each[1] != key}

    def give_up_keys(self, keys: set[bytes]) -> None:
        """The owner has reported a leak, which erases the backups under these keys everywhere."""
        self._leaked |= keys
