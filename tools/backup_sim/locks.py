"""How the owner can get the key back: digits on paper, or a password and the vault."""

from __future__ import annotations

from functools import partial
from typing import TYPE_CHECKING, Any, Protocol

from quorumvault import NotRegistered, Vault
from quorumvault.backup import AlreadyEnabled, NoBackup, WrongKey
from tools.backup_sim.vault import Account

if TYPE_CHECKING:
    from collections.abc import Callable, Iterator, Sequence
    from pathlib import Path

    from quorumvault.backup import Backup

PASSWORD = "cobalt ferry underneath nine"  # noqa: S105 - protects generated files


class Lock(Protocol):
    """What the owner knows."""

    def vault(self, state_file: Path) -> Vault:
        """The account's vault, as `Backup` wants it."""
        ...

    def turn_on(self, backup: Backup) -> str:
        """Recover the key of the account, or make the first one; returns a name for the key."""
        ...

    def new_key(self, backup: Backup, paths: Sequence[Path], replaced: str, **options: Any) -> str:
        """Replace the key of a device."""
        ...

    def recoveries(self) -> Iterator[Callable[[Backup], object]]:
        """Each way in which a new device can get a key."""
        ...


class Paper:
    """The owner writes down the 64 digits of each key, and throws them away when it is replaced."""

    def __init__(self) -> None:
        self.digits: list[str] = []
        """Newest last."""

    def vault(self, state_file: Path) -> Vault:
        """Digits need none."""
        raise AssertionError(f"{state_file}: with digits, no vault is asked")

    def turn_on(self, backup: Backup) -> str:
        """Type the digits; make new ones if they open nothing."""
        for digits in reversed(self.digits):
            try:
                backup.recover_with_digits(digits)
            except (WrongKey, NoBackup):
                continue
            return digits
        digits = backup.make_digits()
        backup.enable_with_digits(digits)
        self.digits.append(digits)
        return digits

    def new_key(self, backup: Backup, paths: Sequence[Path], replaced: str, **options: Any) -> str:
        """Write the new digits down, then make the key."""
        digits = backup.make_digits()
        if digits not in self.digits:
            self.digits.append(digits)
        backup.new_key(paths, digits=digits, **options)
        self.digits = [paper for paper in self.digits if paper != replaced]
        return digits

    def recoveries(self) -> Iterator[Callable[[Backup], object]]:
        """All digits that were kept."""
        for digits in reversed(self.digits):
            yield partial(type_digits, digits)


def type_digits(digits: str, backup: Backup) -> None:
    """Recover the key from its digits."""
    backup.recover_with_digits(digits)


def type_password(backup: Backup) -> bool:
    """Recover the key from the vault; True if the client asked to link it with the device's key."""
    try:
        backup.recover_with_password(PASSWORD)
    except AlreadyEnabled as error:
        if all(remedy.code != "link-keys" for remedy in error.remedies):
            raise
        backup.recover_with_password(PASSWORD, link_keys=True)
        return True
    return False


class Password(Account):
    """The owner remembers one password; the vault has one record for the account."""

    def turn_on(self, backup: Backup) -> str:
        """Recover the key; make the first one if the vault has none."""
        try:
            type_password(backup)
        except NotRegistered:
            backup.enable_with_password(PASSWORD, check_strength=False)
        return ""

    def new_key(self, backup: Backup, paths: Sequence[Path], replaced: str, **options: Any) -> str:
        """Make a new key under the same password."""
        backup.new_key(
            paths, password=PASSWORD, no_other_storage=True, check_strength=False, **options
        )
        return replaced

    def recoveries(self) -> Iterator[Callable[[Backup], object]]:
        """The password is the only way."""
        yield type_password
