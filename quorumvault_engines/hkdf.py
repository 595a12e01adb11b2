"""HKDF (RFC 5869) for code that may run in an application's daemon threads.

The HKDF of `cryptography` runs Python code from Rust. If Python 3.13 or earlier ends a daemon
thread there at exit, the process aborts.
"""

from __future__ import annotations

import hmac
from typing import Literal


def derive_key(
    digest: Literal["sha256", "sha512"],
    secret: bytes | bytearray | memoryview,
    *,
    salt: bytes,
    info: bytes,
    length: int,
) -> bytes:
    """Return `length` bytes, which must not exceed the size of the digest."""
    block = hmac.digest(hmac.digest(salt, secret, digest), bytes(info) + b"\x01", digest)
    if length > len(block):
        raise ValueError(f"{digest} gives at most {len(block)} bytes, not {length}")
    return block[:length]
