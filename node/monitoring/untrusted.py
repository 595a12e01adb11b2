"""Decodes the answers of other nodes, whose data centers may be compromised.

Types are strict, numbers are what JavaScript can hold, texts are cut to one short line, and the
number of values is limited. Unknown fields are ignored and fields that an older version does not
send have a default, because during an upgrade nodes of two versions read each other's status.
"""

from __future__ import annotations

from typing import TYPE_CHECKING, Final, TypeVar

import msgspec

from quorumvault_engines.text import printable

if TYPE_CHECKING:
    from collections.abc import Mapping

T = TypeVar("T")

MAX_TEXT: Final = 256
"""Characters in a text; the longest text of an honest node is the subject of a certificate."""
MAX_ITEMS: Final = 512
"""Items in one list or object; there are at most 256 shards."""
MAX_DEPTH: Final = 8
"""Levels of nesting; an honest report has five."""
MAX_VALUES: Final = 1 << 14
"""Values in one answer; a report of 256 shards has 8,000. A megabyte of small values would block
the event loop for longer than heartbeats may be delayed."""
MAX_NUMBER: Final = 2**53
"""JavaScript rounds larger integers, and the JSON encoder refuses more than 64 bits."""


class Unintelligible(Exception):  # noqa: N818 - it says what the answer is
    """The answer is malformed; the message is one line and quotes none of it."""


def convert(plain: object, kind: type[T]) -> T:
    """Convert decoded JSON to a struct of this kind, and cut its texts.

    Raises:
        Unintelligible: the answer has another shape or too many values.

    """
    try:
        return msgspec.convert(_Sanitizer().clean(plain, 0), kind, str_keys=True)
    except msgspec.ValidationError as error:
        # "Expected `int`, got `str` - at `$.groups[0].term`": the path may contain keys of the
        # answer, so it is cut off.
        what = str(error).partition(" - at ")[0]
        raise Unintelligible(f"malformed answer: {cut(what)}") from None


def decode(data: bytes, kind: type[T]) -> T:
    """Decode JSON to a struct of this kind, and cut its texts.

    Raises:
        Unintelligible: the answer is not JSON, has another shape or too many values.

    """
    try:
        plain = msgspec.json.decode(data)
    except (msgspec.MsgspecError, UnicodeDecodeError, RecursionError):
        raise Unintelligible("malformed answer: not JSON") from None
    return convert(plain, kind)


def cut(text: str, most: int = MAX_TEXT) -> str:
    """The text as one printable line of at most `most` characters."""
    line = printable(text[: most + 1], " ")
    return line if len(line) <= most else line[: most - 1] + "…"


class _Sanitizer:
    """Cuts the texts of one answer and enforces the limits."""

    def __init__(self) -> None:
        self._values = 0

    def clean(self, value: object, depth: int) -> object:
        self._values += 1
        if self._values > MAX_VALUES:
            raise Unintelligible(f"malformed answer: over {MAX_VALUES} values")
        if depth > MAX_DEPTH:
            raise Unintelligible("malformed answer: nested too deep")
        if isinstance(value, str):
            return cut(value)
        if isinstance(value, dict):
            return self._clean_object(value, depth)
        if isinstance(value, list):
            if len(value) > MAX_ITEMS:
                raise Unintelligible(f"malformed answer: a list of over {MAX_ITEMS}")
            return [self.clean(each, depth + 1) for each in value]
        if isinstance(value, int | float) and not abs(value) <= MAX_NUMBER:  # nor is NaN
            raise Unintelligible("malformed answer: a number out of range")
        return value

    def _clean_object(self, value: Mapping[object, object], depth: int) -> dict[object, object]:
        if len(value) > MAX_ITEMS:
            raise Unintelligible(f"malformed answer: an object of over {MAX_ITEMS}")
        return {
            cut(key) if isinstance(key, str) else key: self.clean(each, depth + 1)
            for key, each in value.items()
        }
