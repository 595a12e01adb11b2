"""Reads the files of a SoftHSM token, only to tell a whole one from one that was cut short.

The format is that of SoftHSM's ObjectFile.cpp, File.cpp and OSAttributes.h: a generation, and then
the name, the kind and the value of each attribute.
"""

from __future__ import annotations

from typing import Final

from pkcs11.constants import TokenFlag

IDENTITY: Final = slice(8, 104)
"""The label and the serial number in a token's header."""
_NUMBER_BYTES: Final = 8
_FIXED_BYTES: Final = {1: 1, 2: _NUMBER_BYTES}
"""The size of a boolean and of a number, by their kinds. Other values begin with a count."""
_MECHANISM_SET: Final = 5
"""The kind of value that is a set of mechanisms. Its length field counts numbers, whereas that of
other kinds counts bytes."""
_LABEL, _SERIAL, _FLAGS, _SO_PIN, _USER_PIN = range(0x8000_5349, 0x8000_534E)


def attributes(data: bytes) -> dict[int, bytes]:
    """Parse a SoftHSM object file into its attributes; return none if it ends within one."""
    found: dict[int, bytes] = {}
    at = _NUMBER_BYTES

    def take(count: int) -> bytes:
        nonlocal at
        at += count
        return data[at - count : at]

    while at < len(data):
        name, kind = (int.from_bytes(take(_NUMBER_BYTES)) for _ in range(2))
        unit = _NUMBER_BYTES if kind == _MECHANISM_SET else 1
        found[name] = take(_FIXED_BYTES.get(kind) or unit * int.from_bytes(take(_NUMBER_BYTES)))
    return found if at == len(data) else {}


def label_of_whole(header: bytes) -> str | None:
    """Return the token's label from its header file, or None if that file is incomplete."""
    values, needed = attributes(header), {_LABEL, _SERIAL, _FLAGS, _SO_PIN}
    if int.from_bytes(values.get(_FLAGS, b"")) & TokenFlag.USER_PIN_INITIALIZED:
        needed.add(_USER_PIN)
    if not needed <= values.keys():
        return None
    return values[_LABEL].rstrip(b" \0").decode(errors="replace")
