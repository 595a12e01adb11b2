"""Formats untrusted text, sizes and times for messages, logs and terminals."""

from __future__ import annotations

from datetime import UTC, datetime
from typing import Final

SIZE_UNITS: Final = ("B", "KiB", "MiB", "GiB", "TiB", "PiB")


def printable(text: str, replacement: str = "?") -> str:
    """Replace every character that is not printable, such as a line break or an escape."""
    if text.isprintable():
        return text
    return "".join(each if each.isprintable() else replacement for each in text)


def size(count: float, units: tuple[str, ...] = SIZE_UNITS) -> str:
    """Format a number of bytes, such as `512 B` or `1.5 MiB`."""
    unit = 0
    while count >= 1024 and unit < len(units) - 1:
        count /= 1024
        unit += 1
    return f"{count:.0f} {units[unit]}" if unit == 0 else f"{count:.1f} {units[unit]}"


def timestamp(seconds: float) -> str:
    """Format a Unix time as RFC 3339 in UTC, with milliseconds."""
    return f"{datetime.fromtimestamp(seconds, UTC):%Y-%m-%dT%H:%M:%S.%f}"[:-3] + "Z"
