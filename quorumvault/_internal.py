"""What the backup client, the probe and the chaos tools use of the SDK beyond its public names.

They import nothing else from `_protocol` and `_io`, so the SDK's insides can change behind this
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
from quorumvault._protocol.core import password_forms, python_errors
from quorumvault._protocol.record import was_used
from quorumvault._protocol.wire import decode_problem
from quorumvault_engines._engines import core_disown_others, core_summarize_state
from quorumvault_engines.api import Bytes32, decode

if TYPE_CHECKING:
    from collections.abc import Sequence
    from contextlib import AbstractContextManager
    from pathlib import Path
    from uuid import UUID

    from quorumvault._io.transport import Transport
    from quorumvault._protocol.nodes import Endpoint

__all__ = [
    "LAPSE_AFTER_S",
    "UNCONFIRMED_DELETION",
    "Confirmation",
    "NoAnswer",
    "Request",
    "SavedState",
    "decode_problem",
    "log",
    "open_transport",
    "password_bytes",
    "proxy_for",
    "send_single",
    "was_used",
]

LAPSE_AFTER_S: Final = 86_400
"""After such a pause, the core no longer takes a call for the app's repeat of the last one."""
UNCONFIRMED_DELETION: Final = (
    "No second data center has confirmed the deletion. Delete again to be sure"
)
"""The core's warning."""


@dataclass(slots=True)
class Confirmation:
    """The wish that a second data center shows the same status.

    Attributes:
        required: the call fails without it. Otherwise the call only warns.
        was_missed: a call has waited for it in vain, so further calls with this wish do not wait
            if they see the device's own registration.

    """

    required: bool
    was_missed: bool = False


def password_bytes(password: str | bytes) -> bytes:
    """The bytes that the SDK registers for a password; raises TypeError or ValueError."""
    return password_forms(password)[0]


def open_transport(
    endpoints: Sequence[Endpoint], authority: Path | str, cluster_id: UUID | None
) -> Transport:
    """The SDK's connections to the nodes, for `send_single`."""
    from quorumvault._io.transport import Transport  # noqa: PLC0415 - it loads aiohttp

    return Transport(endpoints, authority, cluster_id)


def proxy_for(url: str) -> str | None:
    """The proxy through which the SDK reaches this URL."""
    from quorumvault._io import proxy  # noqa: PLC0415 - it loads aiohttp

    return proxy.proxy_for(url)


class _Summary(msgspec.Struct, frozen=True):
    """What a state says about one vault (clients/core/src/saved.rs)."""

    registration_id: Bytes32 | None = None
    has_attempt: bool = False
    has_record: bool = False
    unconfirmed: bool = False
    unconfirmed_source: Bytes32 | None = None


class SavedState:
    """The SDK's state file, between its calls. Every method may raise StateFileError."""

    def __init__(self, path: Path) -> None:
        self._file = StateFile(path)

    def locked(self) -> AbstractContextManager[None]:
        """Keep the SDK's calls out."""
        return self._file.locked()

    def open_registration(self) -> bytes | None:
        """The id of the interrupted registration at the current vault."""
        return self._vaults()[0].registration_id

    def has_open_registration(self) -> bool:
        """Whether a registration is unfinished, in either vault."""
        return any(each.registration_id for each in self._vaults())

    def has_open_attempt(self) -> bool:
        """Whether a guess is unfinished, in either vault."""
        return any(each.has_attempt for each in self._vaults())

    def has_only_looked(self) -> bool:
        """Whether no key was registered or opened with this state, and no guess is open."""
        return not any(each.has_record or each.has_attempt for each in self._vaults())

    def is_unconfirmed(self) -> bool:
        """Whether too few data centers have confirmed the active registration."""
        return self._vaults()[0].unconfirmed

    def unconfirmed_sources(self, key: bytes, *, with_previous: bool) -> list[bytes]:
        """The registrations that have released this key, perhaps on the word of one node."""
        vaults = self._vaults(key)[: 2 if with_previous else 1]
        return [bytes(each.unconfirmed_source) for each in vaults if each.unconfirmed_source]

    def disown_others(self, registration_id: bytes) -> None:
        """Let no other registration count as `mine`."""
        with self.locked(), python_errors(self._file.name):
            text = self._file.read()
            if text is not None and (changed := core_disown_others(text, registration_id)):
                self._file.write(changed)

    def _vaults(self, key: bytes = b"") -> list[_Summary]:
        if (text := self._file.read()) is None:
            return [_Summary()]
        with python_errors(self._file.name):
            return decode(list[_Summary], core_summarize_state(text, key).encode())
