"""Formats untrusted text, sizes and times for messages, logs and terminals."""

from __future__ import annotations

import os
import re
import shlex
from datetime import UTC, datetime
from typing import Final

SIZE_UNITS: Final = ("B", "KiB", "MiB", "GiB", "TiB", "PiB")
TIME_UNITS: Final = ("d", "h", "min", "s")
_UNITS_S: Final = (86_400, 3600, 60, 1)

CONTROLS: Final = re.compile(r"[\x00-\x1f\x7f-\x9f\u2028-\u202e\u2066-\u2069\ud800-\udfff]")
"""Control characters, line separators, direction overrides, and surrogates for invalid bytes.

Unlike `printable`, this spares the special spaces and the joiners that ordinary writing needs.
"""


def printable(text: str, replacement: str = "?") -> str:
    """Replace every character that is not printable, such as a line break or an escape."""
    if text.isprintable():
        return text
    return "".join(each if each.isprintable() else replacement for each in text)


def shell_word(value: str | os.PathLike[str]) -> str:
    """Quote a name or path for a command that the user may paste into a shell.

    A path never looks like an option. Characters that a message would lose, such as a line break or
    a second space, are written in the `$'…'` form of bash, zsh and POSIX.1-2024.
    """
    text = os.fspath(value)
    if not isinstance(value, str) and text.startswith("-"):
        text = f"./{text}"
    if text.isprintable() and "  " not in text:
        return shlex.quote(text)
    plain = set(range(ord("("), ord("~"))) - {ord("\\")}
    return "$'" + "".join(chr(b) if b in plain else f"\\{b:03o}" for b in os.fsencode(text)) + "'"


def size(count: float, units: tuple[str, ...] = SIZE_UNITS) -> str:
    """Format a number of bytes, such as `512 B` or `1.5 MiB`."""
    unit = 0
    while count >= 1024 and unit < len(units) - 1:
        count /= 1024
        unit += 1
    return f"{count:.0f} {units[unit]}" if unit == 0 else f"{count:.1f} {units[unit]}"


def period(seconds: int) -> str:
    """Format a positive number of seconds in the largest unit that is exact, such as `24 h`."""
    unit = next(each for each in (1, 2, 3) if seconds % _UNITS_S[each] == 0)
    return f"{seconds // _UNITS_S[unit]} {TIME_UNITS[unit]}"


def duration(seconds: float, units: tuple[str, ...] = TIME_UNITS) -> str:
    """Round a length of time to the largest unit that fits twice, such as `90 min` or `4 h`."""
    unit = next((each for each in (0, 1, 2) if abs(seconds) >= 2 * _UNITS_S[each]), 3)
    return f"{round(seconds / _UNITS_S[unit]):,} {units[unit]}"


def timestamp(seconds: float) -> str:
    """Format a Unix time as RFC 3339 in UTC, with milliseconds."""
    return f"{datetime.fromtimestamp(seconds, UTC):%Y-%m-%dT%H:%M:%S.%f}"[:-3] + "Z"
