"""The errors of the operator's library.

The class says what kind of failure it is, and the message says in one line what is wrong and what
to do next. `quorumvault_cli/exits.py` has the exit code of each class. Docstrings in this package
do not list these errors under "Raises", because almost every function can raise them.
"""

from __future__ import annotations

from contextlib import contextmanager
from typing import TYPE_CHECKING

if TYPE_CHECKING:
    from collections.abc import Iterator, Mapping


class AdminError(Exception):
    """An operation failed. This class itself is raised only if no subclass fits."""


class InvalidInputError(AdminError):
    """An argument or a file is wrong, so repeating the operation unchanged cannot help."""


class UnreachableError(AdminError):
    """A node, a machine or a storage cannot be reached."""


class DegradedError(AdminError):
    """The vault or its stored data is not healthy enough for the operation."""


class NoQuorumError(AdminError):
    """Too few nodes work for the operation."""


class DeniedError(AdminError):
    """A certificate, a token or another credential was refused."""


class NotFoundError(AdminError):
    """The node, backup or other thing that was named does not exist."""


class ConflictError(AdminError):
    """The operation contradicts the present state, or would overwrite something."""


class IncompleteError(AdminError):
    """Only a part of the operation was done."""


class TimedOutError(AdminError):
    """The operation did not finish in time."""


class CancelledError(AdminError):
    """The caller stopped the operation, or declined to confirm it."""


@contextmanager
def translating(kinds: Mapping[type[Exception], type[AdminError]]) -> Iterator[None]:
    """Raise the errors of other packages as errors of this library, with the same message.

    An error is looked up in `kinds` by its class, or else by its nearest base class.
    """
    try:
        yield
    except tuple(kinds) as error:
        kind = next(kinds[each] for each in type(error).__mro__ if each in kinds)
        raise kind(str(error)) from error
