"""How the owner can get the key back: digits on paper, or a password and the vault."""

from __future__ import annotations

import json
import os
from functools import partial
from typing import TYPE_CHECKING, Any, Protocol, cast

from quorumvault import AlreadyRegistered, NotRegistered, RecordStatus, Registered, Vault
from quorumvault._io.state_file import StateFile
from quorumvault.backup import AlreadyEnabled, NoBackup, WrongKey
from quorumvault_engines.encoding import b64u_encode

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


class Password:
    """The owner remembers one password; the vault has one record for the account."""

    def __init__(self) -> None:
        self.key: bytes | None = None
        self.registration_id: bytes | None = None

    def vault(self, state_file: Path) -> Vault:
        """The vault as one device sees it."""
        return AccountVault(self, state_file)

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


class AccountVault(Vault):
    """A vault that always answers, without nodes or cryptography."""

    def __init__(self, record: Password, state_file: Path) -> None:
        self._record = record
        self._state = StateFile(state_file)

    def register(
        self,
        password: str | bytes,
        backup_key: bytes | None = None,
        *,
        replace: bool = False,
        if_absent: bool = False,
        allow_weak_password: bool = False,
    ) -> Registered[bytes]:
        """Keep the key, in place of any other unless `if_absent` forbids that."""
        del password, replace, allow_weak_password
        record = self._record
        if if_absent and record.registration_id is not None:
            raise AlreadyRegistered(record.registration_id, if_absent=True)
        record.key, record.registration_id = backup_key or os.urandom(32), os.urandom(32)
        registered = b64u_encode(record.registration_id)
        self._state.write(json.dumps({"format": 1, "registered": registered}))
        return Registered(record.registration_id, record.key, confirmed=True, doubts=())

    def resume_registration(self) -> Registered | None:
        """None is ever interrupted."""
        return None

    def abandon_registration(self) -> bool:
        """None is ever interrupted."""
        return False

    def recover(self, password: str | bytes) -> bytes:
        """The key."""
        del password
        if self._record.key is None:
            raise NotRegistered("the vault keeps no key for this account")
        return self._record.key

    def status(self, *, timeout_s: float | None = None) -> RecordStatus:
        """What the vault has."""
        del timeout_s
        active = self._record.registration_id
        registered = json.loads(self._state.read() or "{}").get("registered")
        return RecordStatus(
            state="none" if active is None else "active",
            registration_id=active,
            pending=None,
            era=0,
            guesses_remaining=None if active is None else 10,
            limit=10,
            receipt=cast("Any", None),
            mine=active is not None and registered == b64u_encode(active),
        )

    def delete(self, *, only: bytes | None = None) -> None:
        """Destroy the key."""
        if only in {None, self._record.registration_id}:
            self._record.key = self._record.registration_id = None

    def close(self) -> None:
        """There is no connection."""
