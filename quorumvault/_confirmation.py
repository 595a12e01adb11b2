"""Lets the backup library and the command line ask `Vault.status` for a second opinion.

The wish travels in the caller's context, so they call only public methods. An app's wrapper around
a real `Vault` passes it on without knowing of it, and a fake in the app's tests ignores it. A
wrapper may call the `Vault` in another thread, which has another context. So the wish is also noted
under the account's state file.
"""

from __future__ import annotations

from contextlib import contextmanager
from contextvars import ContextVar
from dataclasses import dataclass
from typing import TYPE_CHECKING, Final

if TYPE_CHECKING:
    from collections.abc import Iterator
    from pathlib import Path

WANTED: Final[ContextVar[Confirmation | None]] = ContextVar("confirmation", default=None)
_by_state_file: Final[dict[Path | None, Confirmation]] = {}


def wanted_for(state_file: Path | None) -> Confirmation | None:
    """The wish that applies to a call of `status` with this state file, whose path is absolute."""
    return WANTED.get() or _by_state_file.get(state_file)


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

    @contextmanager
    def wanted(self, state_file: Path | None = None) -> Iterator[None]:
        """Apply this wish to the calls of `status` in the block, and to all with `state_file`."""
        path, token = state_file and state_file.absolute(), WANTED.set(self)
        if path:
            _by_state_file[path] = self
        try:
            yield
        finally:
            _by_state_file.pop(path, None)
            WANTED.reset(token)
