"""Converts the usual forms of public arguments, and refuses the others before anything is sent.

Each function raises TypeError or ValueError with the argument's name. No message quotes a value,
because a misplaced argument may be a secret (I11).
"""

from __future__ import annotations

import os
from collections.abc import Callable, Iterable, Mapping
from datetime import timedelta
from numbers import Integral
from pathlib import Path
from typing import TypeVar
from uuid import UUID

T = TypeVar("T")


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
    if not written or "\0" in written or written.lstrip().startswith("-----BEGIN"):
        raise ValueError(f"{name} must be a path; it is empty, or it is the content of a file")
    return Path(written if os.path.lexists(written) else os.path.expanduser(written))  # noqa: PTH111 - never raises


def folder(value: object, name: str) -> Path:
    """As `path`. Empty text is the current folder, as `os.path.dirname` gives it."""
    return path("." if value == "" else value, name)


def several(value: object, name: str, convert: Callable[[object, str], T]) -> tuple[T, ...]:
    """The items of a collection; None has none, and a single text is one item, not its letters."""
    if isinstance(value, str | bytes | Mapping) or not isinstance(value, Iterable):
        value = () if value is None else (value,)
    return tuple(convert(each, f"{name}[{number}]") for number, each in enumerate(value))


def whole(value: object, name: str) -> int | None:
    """A whole number, or None."""
    if not isinstance(value, Integral | None):
        raise wrong_type(value, name, "a whole number")
    return None if value is None else int(value)


def text(value: object, name: str) -> str:
    """Text, or the text of a path."""
    if isinstance(value, os.PathLike):
        return os.fsdecode(value)
    if not isinstance(value, str):
        raise wrong_type(value, name, "text")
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
