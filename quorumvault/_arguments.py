"""Converts the usual forms of public arguments, and refuses the others before anything is sent.

Each function raises TypeError or ValueError with the argument's name. No message quotes a value,
because a misplaced argument may be a secret (I11).
"""

from __future__ import annotations

import os
from collections.abc import Callable, Iterable, Mapping
from datetime import UTC, datetime, timedelta
from numbers import Integral
from pathlib import Path
from typing import TypeVar
from uuid import UUID

T = TypeVar("T")


def wrong_type(value: object, name: str, expected: str) -> TypeError:
    """The error for an argument of a type that cannot be used."""
    return TypeError(f"{name} must be {expected}, not {type(value).__name__}")


def path(value: object, name: str) -> Path:
    """Convert an argument to a path, and expand `~` to the home folder.

    Earlier releases created a folder that was literally named `~`. If the unexpanded path exists,
    it therefore stays in use.
    """
    if not isinstance(value, str | bytes | os.PathLike):
        raise wrong_type(value, name, "a path")
    written = os.fsdecode(value)
    if not written or "\0" in written or written.lstrip().startswith("-----BEGIN"):
        raise ValueError(f"{name} must be a path; it is empty, or it is the content of a file")
    return Path(written if os.path.lexists(written) else os.path.expanduser(written))  # noqa: PTH111 - never raises


def folder(value: object, name: str) -> Path:
    """Convert an argument as `path` does, but let an empty string mean the current folder.

    `os.path.dirname` returns an empty string for a file in that folder.
    """
    return path("." if value == "" else value, name)


def several(value: object, name: str, convert: Callable[[object, str], T]) -> tuple[T, ...]:
    """Convert each item of a collection with `convert`.

    None counts as an empty collection. A single value, such as a string, counts as one item.
    """
    if isinstance(value, str | bytes | Mapping) or not isinstance(value, Iterable):
        value = () if value is None else (value,)
    return tuple(convert(each, f"{name}[{number}]") for number, each in enumerate(value))


def whole(value: object, name: str) -> int | None:
    """Check that an argument is a whole number or None, and return it."""
    if not isinstance(value, Integral | None):
        raise wrong_type(value, name, "a whole number")
    return None if value is None else int(value)


def text(value: object, name: str) -> str:
    """Check that an argument is a string or a path, and return it as a string."""
    if isinstance(value, os.PathLike):
        return os.fsdecode(value)
    if not isinstance(value, str):
        raise wrong_type(value, name, "text")
    return value


def binary(value: object, name: str, expected: str = "bytes") -> bytes:
    """Convert an argument to bytes. A buffer, as database drivers return, is accepted too."""
    if not isinstance(value, bytes | bytearray | memoryview):
        raise wrong_type(value, name, expected)
    return bytes(value)


def bytes32(value: object, name: str) -> bytes:
    """Convert an argument to bytes, and check that there are exactly 32."""
    if len(found := binary(value, name, "32 bytes")) != 32:
        raise ValueError(f"{name} must be 32 bytes, not {len(found)}")
    return found


def flag(value: object, name: str) -> bool:
    """Check that an argument is a boolean or None, and return it as a boolean.

    Text is refused, because "false" would count as true.
    """
    if value not in (True, False, None):
        raise wrong_type(value, name, "True or False")
    return bool(value)


def seconds(value: object, name: str) -> float:
    """Convert a time limit, given as a number of seconds or a timedelta, to seconds."""
    if isinstance(value, timedelta):
        value = value.total_seconds()
    if not isinstance(value, int | float):
        raise wrong_type(value, name, "a number of seconds")
    if not value > 0:
        raise ValueError(f"{name} must be more than 0 seconds")
    return value


def moment(value: object, name: str) -> str:
    """Convert a datetime, which must have a time zone, to the vault's format for times."""
    if not isinstance(value, datetime):
        raise wrong_type(value, name, "a datetime")
    if value.utcoffset() is None:
        raise ValueError(f"{name} must have a time zone, such as tzinfo=UTC")
    return value.astimezone(UTC).isoformat(timespec="milliseconds").replace("+00:00", "Z")


def uuid(value: object, name: str) -> UUID:
    """Convert an argument, which is a UUID or its text, to a UUID."""
    try:
        return UUID(str(value).strip())
    except ValueError:
        raise ValueError(f"{name} must be a UUID, as in the connection file") from None
