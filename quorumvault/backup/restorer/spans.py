"""The ranges of paths in which a typed path may be stored.

Unicode can spell one name in many ways, and the spellings do not sort next to one another. A name
of twenty Korean syllables has billions, so they are not listed. A range stands for all spellings
with one beginning, and the search narrows only those ranges that reach over several pages.
"""

from __future__ import annotations

import contextlib
import functools
import itertools
import os
import re
import unicodedata
from typing import TYPE_CHECKING, Final, NamedTuple

from quorumvault.backup.format.entries import MAX_COMPONENT_BYTES, logs_of

if TYPE_CHECKING:
    from collections.abc import Iterator

    from quorumvault.backup.format.entries import EntryPath

_ONE_SPELLING: Final = re.compile(r"(?:(?![K;`])[\0-\x7f](?![^\0-\x7f]))*")
"""ASCII that no accent follows. Three of its characters have a twin, such as the kelvin sign."""
_DECOMPOSABLE_END: Final = 0x30000  # no later character has a decomposition
_LAST_NAME: Final = b"\xff" * MAX_COMPONENT_BYTES


class Span(NamedTuple):
    """All paths from `first` to `last`, both included.

    Attributes:
        rest: the decomposed text that follows `first` in the sought path; "" if the range cannot
            be narrowed.
    """

    first: EntryPath
    last: EntryPath
    rest: str = ""

    def narrowed(self) -> Iterator[Span]:
        """The ranges within this one, for each way to spell the next character."""
        for character, rest in _beginnings(self.rest):
            with contextlib.suppress(UnicodeEncodeError):  # the locale's encoding lacks it
                yield from _spans(b"/".join(self.first) + os.fsencode(character), rest)


def spans_of(path: EntryPath) -> Iterator[Span]:
    """The ranges that hold a path in any spelling, with its contents, logs and parent folders."""
    return _spans(b"", unicodedata.normalize("NFD", os.fsdecode(b"/".join(path))))


def _spans(start: bytes, text: str) -> Iterator[Span]:
    rest = _ONE_SPELLING.sub("", text, count=1)
    path = tuple((start + os.fsencode(text.removesuffix(rest))).split(b"/"))
    above = (path[:length] for length in range(1, len(path)))
    yield from (Span(each, each) for each in (*above, *(() if rest else logs_of(path))))
    yield Span(path, (*path[:-1], path[-1] + (_LAST_NAME if rest else b"\0")), rest)


def _beginnings(text: str) -> Iterator[tuple[str, str]]:
    """Each character with which a spelling of a decomposed text can begin, and what follows it."""
    present = set(text)
    # Accents of different classes may come in any order.
    for first in {text[0], *itertools.takewhile(unicodedata.combining, text)}:
        for character, parts in ((first, first), *_decompositions().get(first, ())):
            if not present.issuperset(parts):
                continue
            rest = text
            for part in parts:
                rest = rest.replace(part, "", 1)
            if unicodedata.normalize("NFD", character + rest) == text:
                yield character, rest


@functools.cache
def _decompositions() -> dict[str, list[tuple[str, str]]]:
    """Each character that has a decomposition, and that decomposition, by its first part."""
    table: dict[str, list[tuple[str, str]]] = {}
    for character in map(chr, range(_DECOMPOSABLE_END)):
        if (parts := unicodedata.normalize("NFD", character)) != character:
            table.setdefault(parts[0], []).append((character, parts))
    return table
