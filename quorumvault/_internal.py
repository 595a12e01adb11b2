"""What the backup client, the probe and the chaos tools use of the SDK beyond its public names.

They import nothing else from `_values` and `_io`, so the SDK's insides can change behind this
module. Importing it loads no HTTP client.
"""

from __future__ import annotations

from dataclasses import dataclass
from typing import TYPE_CHECKING, Final

import msgspec

from quorumvault._io.messages import NoAnswer, Request
from quorumvault._io.single_request import send_single
from quorumvault._io.state_file import StateFile
from quorumvault._log import log
from quorumvault._values.core import is_weak_password, password_forms, python_errors
from quorumvault._values.record import was_used
from quorumvault._values.wire import decode_problem
from quorumvault_engines._engines import core_disown_others, core_summarize_state
from quorumvault_engines.api import Bytes32, decode
from quorumvault_engines.identifiers import PROBE_CLAIM

if TYPE_CHECKING:
    from collections.abc import Sequence
    from contextlib import AbstractContextManager
    from pathlib import Path
    from uuid import UUID

    from quorumvault._io.transport import Transport
    from quorumvault._values.nodes import Endpoint
    from quorumvault.connection import ConnectionFile

__all__ = [
    "LAPSE_AFTER_S",
    "Confirmation",
    "NoAnswer",
    "Request",
    "SavedState",
    "decode_problem",
    "is_weak_password",
    "log",
    "open_transport",
    "password_bytes",
    "probe_token",
    "proxy_for",
    "send_single",
    "was_used",
]

LAPSE_AFTER_S: Final = 86_400
"""After a pause of this length, the core treats a call as a new one, and no longer as the app's
retry of the previous call."""


@dataclass(slots=True)
class Confirmation:
    """Asks that a second data center confirm the account's status.

    Attributes:
        required: whether the call fails without the confirmation. Otherwise it only warns.
        was_missed: whether a call has waited for the confirmation in vain. Later calls with this
            object then do not wait for it, if the status shows the device's own registration.

    """

    required: bool
    was_missed: bool = False


def password_bytes(password: str | bytes) -> bytes:
    """The bytes that the SDK registers for a password; raises TypeError or ValueError."""
    return password_forms(password)[0]


def open_transport(
    endpoints: Sequence[Endpoint], authority: Path | str, cluster_id: UUID | None
) -> Transport:
    """Create the SDK's HTTPS client for these nodes, to be passed to `send_single`."""
    from quorumvault._io.transport import Transport  # noqa: PLC0415 - it loads aiohttp

    return Transport(endpoints, authority, cluster_id)


def proxy_for(url: str) -> str | None:
    """The proxy through which the SDK reaches this URL."""
    from quorumvault._io import proxy  # noqa: PLC0415 - it loads aiohttp

    return proxy.proxy_for(url)


class _Summary(msgspec.Struct, frozen=True):
    """What the state file holds for one vault, as the Rust client core summarises it.

    See clients/core/src/saved.rs.
    """

    registration_id: Bytes32 | None = None
    has_attempt: bool = False
    has_record: bool = False
    unconfirmed: bool = False
    unconfirmed_source: Bytes32 | None = None


class SavedState:
    """Gives access to the SDK's state file while no call of the SDK is using it.

    Every method may raise StateFileError.
    """

    def __init__(self, path: Path) -> None:
        self._file = StateFile(path)

    def locked(self) -> AbstractContextManager[None]:
        """Return a context manager that locks the state file, so that no SDK call can use it."""
        return self._file.locked()

    def open_registration(self) -> bytes | None:
        """The id of the interrupted registration at the current vault."""
        return self._vaults()[0].registration_id

    def has_open_registration(self) -> bool:
        """Whether a registration is unfinished, in the current or the previous vault."""
        return any(each.registration_id for each in self._vaults())

    def has_open_attempt(self) -> bool:
        """Whether a guess is unfinished, in either vault."""
        return any(each.has_attempt for each in self._vaults())

    def has_only_looked(self) -> bool:
        """Whether this state has never registered or recovered a key, and has no open guess."""
        return not any(each.has_record or each.has_attempt for each in self._vaults())

    def is_unconfirmed(self) -> bool:
        """Whether too few data centers have confirmed the active registration."""
        return self._vaults()[0].unconfirmed

    def unconfirmed_sources(self, key: bytes, *, with_previous: bool) -> list[bytes]:
        """Return the ids of the registrations from which this key was recovered.

        A registration is left out once two data centers have shown it, so each of these may rest on
        the word of a single node.
        """
        vaults = self._vaults(key)[: 2 if with_previous else 1]
        return [bytes(each.unconfirmed_source) for each in vaults if each.unconfirmed_source]

    def disown_others(self, registration_id: bytes) -> None:
        """Make the state file treat only this registration as the device's own.

        This decides the field `RecordStatus.mine`.
        """
        with self.locked(), python_errors(self._file.name):
            text = self._file.read()
            if text is not None and (changed := core_disown_others(text, registration_id)):
                self._file.write(changed)

    def _vaults(self, key: bytes = b"") -> list[_Summary]:
        if (text := self._file.read()) is None:
            return [_Summary()]
        with python_errors(self._file.name):
            return decode(list[_Summary], core_summarize_state(text, key).encode())


def probe_token(file: ConnectionFile, account: str) -> str:
    """Sign a token with the claim that marks its requests as those of the monitoring probe."""
    return file._token(account, {PROBE_CLAIM: True})  # noqa: SLF001 - no app needs this claim
