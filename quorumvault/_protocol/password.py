"""Turns a typed password into the bytes that OPAQUE gets (docs/protocol/client.md, Passwords).

Keyboards encode the same letters differently, so text is prepared by the OpaqueString profile of
RFC 8265. The profile applies only to text of Unicode 14.0, which every supported runtime normalises
alike. Earlier clients sent other bytes for some texts; `other_form` finds their keys.
"""

from __future__ import annotations

import functools
import re
import unicodedata
from dataclasses import dataclass, field
from types import SimpleNamespace
from typing import Any, Final

from quorumvault import _arguments
from quorumvault._protocol.unicode_14 import UNASSIGNED

MAX_PASSWORD_BYTES: Final = 4096


@dataclass(frozen=True, slots=True)
class Guess:
    """A typed password in its forms."""

    password: bytes = field(repr=False)
    other_form: bytes | None = field(default=None, repr=False)
    has_short_limit: bool = False
    """The call's time limit is below `recovery.SHORT_LIMIT_S`."""
    other_is_nfd_guess: bool = False


def password_bytes(password: str | bytes) -> bytes:
    """The bytes to register, and to try first; `bytes` and text that the profile refuses stay.

    Raises:
        TypeError: it is neither text nor bytes.
        ValueError: it is empty, too long or not Unicode; the error does not contain it.

    """
    typed = _as_typed(password)
    if not isinstance(password, str) or password.isascii() or _unassigned().search(password):
        return typed
    return _prepared(password) or typed


def other_form(password: str | bytes, *, nfd_guess: bool = True) -> bytes | None:
    """The bytes that another client most likely registered, if they differ.

    Version 0.1.0 registered text as it was typed, perhaps in NFD. Later versions prepared all text
    that their runtime knew. Text that is newer than Unicode 14.0 is registered as typed today too,
    so its NFD is tried even without `nfd_guess`.
    """
    first = password_bytes(password)
    if not isinstance(password, str) or password.isascii():
        return None
    if (prepared := _prepared(password)) is None:
        return None
    forms = [password.encode(), prepared]
    if nfd_guess or _unassigned().search(password):
        forms.append(unicodedata.normalize("NFD", password).encode())
    return next((each for each in forms if each != first and len(each) <= MAX_PASSWORD_BYTES), None)


@functools.cache
def _unassigned() -> re.Pattern[str]:
    """Matches a code point that Unicode 14.0 does not have."""
    ranges = re.findall(r"([0-9A-F]{4,6})\.\.([0-9A-F]{4,6})", UNASSIGNED)
    return re.compile(f"[{''.join(f'{chr(int(a, 16))}-{chr(int(b, 16))}' for a, b in ranges)}]")


def _prepared(password: str) -> bytes | None:
    """The result of the profile, for which all code points after Unicode 14.0 count as symbols."""
    from precis_i18n import get_profile  # noqa: PLC0415 - few passwords need its tables

    def category(letter: str) -> str:
        return "So" if _unassigned().match(letter) else unicodedata.category(letter)

    tables: Any = SimpleNamespace(**vars(unicodedata) | {"category": category})
    try:
        prepared = get_profile("OpaqueString", unicodedata=tables).enforce(password).encode()
    except UnicodeEncodeError:
        return None
    return prepared if len(prepared) <= MAX_PASSWORD_BYTES else None


def _as_typed(password: str | bytes) -> bytes:
    if isinstance(password, str):
        if any("\ud800" <= letter <= "\udfff" for letter in password):
            raise ValueError("the password contains half a character, which UTF-8 can't encode")
        password = password.encode()
    password = _arguments.binary(password, "the password", "text or bytes")
    if not 1 <= len(password) <= MAX_PASSWORD_BYTES:
        raise ValueError(f"a password has 1-{MAX_PASSWORD_BYTES} bytes")
    return password
