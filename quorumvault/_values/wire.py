"""Decodes the answers of nodes: messages of the API, and problems."""

from __future__ import annotations

import re
from typing import Final, TypeVar

from msgspec import Struct

from quorumvault.errors import Charged, Tampered
from quorumvault_engines.api import Code, decode

_LINE_TOO_LONG: Final = re.compile(rb"Got more than (\d{1,9}) bytes")
"""Matches the start of the error with which a node's HTTP parser refuses a line that is too long.

The rest of that error quotes the token, and must not be shown.
"""

T = TypeVar("T")


class ProblemAnswer(Struct, frozen=True):
    """The fields of application/problem+json that the client uses."""

    code: str = ""
    detail: str = ""
    charged: Charged = "unknown"
    overloaded: bool = False


def decode_answer(kind: type[T], text: bytes, who: str) -> T:
    """Decode the body of a success.

    Raises:
        Tampered: the answer is not what the API promises.

    """
    try:
        return decode(kind, text)
    except ValueError as error:
        raise Tampered(f"{who} gave a malformed answer ({error})", charged="unknown") from error


def decode_problem(text: bytes) -> ProblemAnswer:
    """The body of an error; an unreadable one (a proxy's page) is a problem without a code."""
    try:
        return decode(ProblemAnswer, text)
    except ValueError:
        if found := _LINE_TOO_LONG.match(text):
            detail = f"the token or the URL is over the {int(found[1])} bytes of an HTTP line"
            return ProblemAnswer(Code.TOO_LARGE, detail, "no")
        return ProblemAnswer()
