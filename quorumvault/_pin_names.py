"""Finds misspelt pins in a connection file, which clients would skip like any unknown field.

A pin is a field that identifies the vault, such as its id or one of its public keys.
"""

from __future__ import annotations

import re
from typing import TYPE_CHECKING, Final

if TYPE_CHECKING:
    from collections.abc import Mapping

OPTIONAL_FIELDS: Final = ("signing_keys", "opaque_public_key", "nfd_guess")
"""The fields in which a misspelling would go unnoticed.

The other pins are required, so a file that misspells one of them is refused.
"""
MAX_TYPO_LETTERS: Final = 2
MIN_SHARED_LETTERS: Final = 8


def misspelt(fields: Mapping[str, object]) -> dict[str, str]:
    """Map each missing optional field to a field of the entry that has nearly the same name."""
    given = sorted(name for name, value in fields.items() if value is not None)
    missing = [name for name in OPTIONAL_FIELDS if name not in given]
    return {meant: name for meant in missing for name in given if _is_near(name, meant)}


def _is_near(name: str, meant: str) -> bool:
    """Whether `name` looks like a misspelling of `meant`.

    The two may differ in case, in punctuation, and in one typo or one omitted part.
    """
    letters = (re.sub("[^A-Za-z0-9]", "", each).lower() for each in (name, meant))
    short, long = sorted(letters, key=len)
    ends = _shared_start(short, long) + _shared_start(short[::-1], long[::-1])
    shared = min(ends, len(short))
    return len(long) - shared <= MAX_TYPO_LETTERS or shared == len(short) >= MIN_SHARED_LETTERS


def _shared_start(short: str, long: str) -> int:
    return next((n for n, letter in enumerate(short) if letter != long[n]), len(short))
