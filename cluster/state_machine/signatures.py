"""Cached Ed25519 verification.

The request handler, the record state machine and the ledger each verify the same proof, each with
its own copy of the key, message and signature (I1, I6). The cache key is exactly these bytes, so
only equal questions share an answer.
"""

from __future__ import annotations

from functools import lru_cache
from typing import Final

from quorumvault_engines._engines import ed25519_verify

CACHED: Final = 1024
"""How many results of signature checks are cached, at about 500 bytes each. That is more than the
proofs that are in progress at once."""


@lru_cache(maxsize=CACHED)
def verified(public_key: bytes, message: bytes, signature: bytes) -> bool:
    """Whether the signature is valid (RFC 8032, strict); False also for wrong lengths."""
    return ed25519_verify(public_key, message, signature)
