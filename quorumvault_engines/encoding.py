"""The injective encoding of everything that is signed, hashed or MACed (crypto.md, Encoding).

``enc(label, f1 … fn) = u8(len label) ‖ label ‖ u8(n) ‖ (u32be(len fi) ‖ fi)…``, where every label
is ASCII and has the prefix ``quorumvault/v1/``.
"""

from __future__ import annotations

import binascii

from quorumvault_engines import _engines

_TO_URL = bytes.maketrans(b"+/", b"-_")
_FROM_URL = bytes.maketrans(b"-_", b"+/")


def enc(label: str, *fields: bytes) -> bytes:
    """Encode `fields` under `label` (given without the prefix; at most 240 ASCII bytes).

    Raises:
        ValueError: the label is not ASCII or too long, or there are more than 255 fields.

    """
    return _engines.enc(label, fields)


def u8(value: int) -> bytes:
    """Encode one byte; raises OverflowError outside 0…255."""
    return value.to_bytes(1, "big")


def u16(value: int) -> bytes:
    """Encode two bytes, big-endian; raises OverflowError."""
    return value.to_bytes(2, "big")


def u32(value: int) -> bytes:
    """Encode four bytes, big-endian; raises OverflowError."""
    return value.to_bytes(4, "big")


def u64(value: int) -> bytes:
    """Encode eight bytes, big-endian; raises OverflowError."""
    return value.to_bytes(8, "big")


def b64u_encode(data: bytes) -> str:
    """Encode as base64url without padding (RFC 4648 section 5)."""
    return binascii.b2a_base64(data).translate(_TO_URL, b"=\n").decode("ascii")


def b64u_decode(text: str, length: int | None = None) -> bytes:
    """Decode canonical base64url: no padding, no other characters, no spare bits.

    Args:
        text: untrusted input.
        length: the required number of decoded bytes, or None for any.

    Raises:
        ValueError: the text is not valid; the message does not quote it.

    """
    if length is not None and len(text) != (length * 8 + 5) // 6:
        raise ValueError(f"must be {length} bytes as base64url without padding")
    try:
        raw = text.encode("ascii")
        padded = raw.translate(_FROM_URL) + b"=" * (-len(raw) % 4)
        data = binascii.a2b_base64(padded, strict_mode=True)
    except (UnicodeEncodeError, binascii.Error) as error:
        raise ValueError("must be base64url without padding") from error
    if b64u_encode(data) != text:
        raise ValueError("must be canonical base64url: no padding, no spare bits")
    return data
