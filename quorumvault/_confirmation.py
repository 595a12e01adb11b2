"""Lets the backup library and the command line ask `Vault.status` for a second opinion.

The wish travels in the caller's context, so they call only public methods. An app's wrapper around
a real `Vault` passes it on without knowing of it, and a fake in the app's tests ignores it.
"""

from __future__ import annotations

from contextlib import contextmanager
from contextvars import ContextVar
from dataclasses import dataclass
from typing import TYPE_CHECKING, Final

if TYPE_CHECKING:
    from collections.abc import Iterator

WANTED: Final[ContextVar[Confirmation | None]] = ContextVar("confirmation", default=None)


@dataclass(slots=True)
class Confirmation:
    """The wish that a second data center shows the same status.

    Attributes:
        required: the call fails without it. Otherwise the call only warns.
        was_missed: a call has waited for it in vain, so further calls with this wish do not wait.

    """

    required: bool
    was_missed: bool = False

    @contextmanager
    def wanted(self) -> Iterator[None]:
        """Apply this wish to the calls of `status` in the block."""
        token = WANTED.set(self)
        try:
            yield
        finally:
            WANTED.reset(token)
