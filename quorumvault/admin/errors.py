"""The errors of the operator's library.

The class says what kind of failure it is, and the message says in one line what is wrong and what
to do next. `quorumvault/cli/exits.py` has the exit code of each class. Docstrings in this package
do not list these errors under "Raises", because almost every function can raise them.
"""

from __future__ import annotations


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
