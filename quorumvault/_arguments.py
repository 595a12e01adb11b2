"""Converts the usual forms of public arguments, and refuses the others before anything is sent.

Each function raises TypeError or ValueError with the argument's name. No message quotes a value,
because a misplaced argument may be a secret (I11).
"""

from __future__ import annotations

import os
from datetime import timedelta
from pathlib import Path
from uuid import UUID


def wrong_type(value: object, name: str, expected: str) -> TypeError:
    """The error for an argument of a type that cannot be used."""
    return TypeError(f"{name} must be {expected}, not {type(value).__name__}")


def path(value: object, name: str) -> Path:
    """A path in which `~` is the home folder.

    Earlier versions made a folder named `~`. If the path exists there, it stays in use.
    """
    if not isinstance(value, str | bytes | os.PathLike):
        raise wrong_type(value, name, "a path")
    written = os.fsdecode(value)
    if not written or "\0" in written or "-----BEGIN" in written:
        raise ValueError(f"{name} must be a path; it is empty, or it is the content of a file")
    return Path(written if os.path.lexists(written) else os.path.expanduser(written))  # noqa: PTH111 - never raises


def text(value: object, name: str) -> str:
    """Text that is not empty."""
    if not isinstance(value, str):
        raise wrong_type(value, name, "text")
    if not value:
        raise ValueError(f"{name} must not be empty")
    return value


def binary(value: object, name: str, expected: str = "bytes") -> bytes:
    """Bytes, also from the buffers that database drivers return."""
    if not isinstance(value, bytes | bytearray | memoryview):
        raise wrong_type(value, name, expected)
    return bytes(value)


def bytes32(value: object, name: str) -> bytes:
    """Exactly 32 bytes."""
    if len(found := binary(value, name, "32 bytes")) != 32:
        raise ValueError(f"{name} must be 32 bytes, not {len(found)}")
    return found


def flag(value: object, name: str) -> bool:
    """A boolean. Text is refused, because "false" would count as true."""
    if value not in (True, False, None):
        raise wrong_type(value, name, "True or False")
    return bool(value)


def seconds(value: object, name: str) -> float:
    """A time limit, from a number of seconds or a timedelta."""
    if isinstance(value, timedelta):
        value = value.total_seconds()
    if not isinstance(value, int | float):
        raise wrong_type(value, name, "a number of seconds")
    if not value > 0:
        raise ValueError(f"{name} must be more than 0 seconds")
    return value


def uuid(value: object, name: str) -> UUID:
    """A UUID, also from its text."""
    try:
        return UUID(str(value).strip())
    except ValueError:
        raise ValueError(f"{name} must be a UUID, as in the connection file") from None
