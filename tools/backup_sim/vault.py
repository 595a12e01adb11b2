"""A vault without nodes or cryptography. It can be silent, refuse tokens, and rename the account.

It keeps the SDK's real state file, because the backup client reads and removes that file.
"""

from __future__ import annotations

import json
import os
import time
from dataclasses import dataclass, field
from typing import TYPE_CHECKING, Any, Final, cast

from quorumvault import RecordStatus, Registered, Vault, errors
from quorumvault._internal import password_bytes
from quorumvault._io.state_file import StateFile
from quorumvault_engines.encoding import b64u_encode

if TYPE_CHECKING:
    from pathlib import Path

ID_BYTES: Final = 32
GUESSES: Final = 10


@dataclass
class Account:
    """What the vault has for the owner's account. A device is named by its profile's folder.

    Attributes:
        record_id: follows from the account's id.
        is_locked: wrong guesses have destroyed the key.
        answers_left: how many more calls the vault answers; None if it has no outage.
        expired: the devices whose token has expired.
        answered_s: when the vault last answered each device.

    """

    key: bytes | None = None
    password: bytes | None = None
    registration_id: bytes | None = None
    record_id: bytes = bytes(ID_BYTES)
    is_locked: bool = False
    answers_left: int | None = None
    expired: set[Path] = field(default_factory=set)
    answered_s: dict[Path, float] = field(default_factory=dict)

    def vault(self, state_file: Path) -> Vault:
        """The vault as one device sees it."""
        return AccountVault(self, state_file)

    def store(self, key: bytes, password: str | bytes) -> bytes:
        """Make a new registration, and return its id."""
        self.key, self.password, self.is_locked = key, password_bytes(password), False
        self.registration_id = os.urandom(ID_BYTES)
        return self.registration_id

    def lose_key(self, *, by_guesses: bool = False) -> None:
        """Destroy the key."""
        self.key = self.password = self.registration_id = None
        self.is_locked = by_guesses

    def change_id(self) -> None:
        """All tokens name another account from now on, which has no key."""
        self.lose_key()
        self.record_id = os.urandom(ID_BYTES)


class AccountVault(Vault):
    """The client of one device. A call takes effect only if it is answered."""

    def __init__(self, account: Account, state_file: Path) -> None:
        self._record = account
        self._device = state_file.parent
        self._state = StateFile(state_file)

    def _call(self) -> dict[str, Any]:
        """Begin a call, and return the saved state."""
        record = self._record
        if record.answers_left == 0:
            raise errors.Unavailable("no node answers", reason="unreachable", charged="no")
        if record.answers_left is not None:
            record.answers_left -= 1
        if self._device in record.expired:
            raise errors.Denied("the token has expired")
        record.answered_s[self._device] = time.time()
        state: dict[str, Any] = json.loads(self._state.read() or '{"format": 1}')
        if state.get("pins", self._pins())["record_id"] != self._pins()["record_id"]:
            raise errors.OtherAccount("the state belongs to another account than the token")
        return state

    def _pins(self) -> dict[str, str]:
        return {"record_id": b64u_encode(self._record.record_id)}

    def _is_mine(self, state: dict[str, Any]) -> bool:
        active = self._record.registration_id
        return active is not None and state.get("registered") == b64u_encode(active)

    def register(
        self,
        password: str | bytes,
        backup_key: bytes | None = None,
        *,
        replace: bool = False,
        if_absent: bool = False,
        allow_weak_password: bool = False,
    ) -> Registered[bytes]:
        """Keep the key. Only `replace` lets it take the place of another one."""
        del allow_weak_password
        state, record, key = self._call(), self._record, backup_key or os.urandom(ID_BYTES)
        is_same = key == record.key and self._is_mine(state) and not if_absent
        if record.registration_id is not None and not (replace or is_same):
            raise errors.AlreadyRegistered(record.registration_id, if_absent=if_absent)
        registration = record.store(key, password)
        saved = {"pins": self._pins(), "registered": b64u_encode(registration)}
        self._state.write(json.dumps(state | saved))
        return Registered(registration, key, confirmed=True, doubts=())

    def resume_registration(self) -> Registered | None:
        """None is ever interrupted."""
        return None

    def abandon_registration(self) -> bool:
        """None is ever interrupted."""
        return False

    def recover(self, password: str | bytes) -> bytes:
        """The key. Wrong guesses are not counted."""
        state, record = self._call(), self._record
        if record.is_locked:
            raise errors.Locked("wrong guesses have destroyed the key")
        if record.key is None:
            raise errors.NotRegistered("the vault keeps no key for this account")
        if password_bytes(password) != record.password:
            raise errors.WrongPassword(GUESSES - 1, verified=True)
        self._state.write(json.dumps(state | {"pins": self._pins()}))
        return record.key

    def status(self, *, timeout_s: float | None = None) -> RecordStatus:
        """What the vault has."""
        del timeout_s
        state, record = self._call(), self._record
        return RecordStatus(
            state="active" if record.key else "locked" if record.is_locked else "none",
            registration_id=record.registration_id,
            pending=None,
            era=0,
            guesses_remaining=GUESSES if record.key else 0 if record.is_locked else None,
            limit=GUESSES,
            receipt=cast("Any", None),
            mine=self._is_mine(state),
            record_id=record.record_id,
        )

    def delete(self, *, only: bytes | None = None, final: bool = False) -> None:
        """Destroy the key."""
        del final
        self._call()
        if only is not None and self._record.registration_id not in {None, only}:
            raise errors.Conflict("another registration is active")
        self._record.lose_key()

    def close(self) -> None:
        """There is no connection."""
