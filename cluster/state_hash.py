"""The hash of a shard's records. Nodes at the same log index must have the same hash (I8).

The hash is the sum mod 2^256 of SHA-256(record_id ‖ canonical value) over all records. A change
costs two hashes, and the order does not matter. It detects faults such as a lost record or a
flipped bit. An attacker who chooses records can make two states collide, so no secret depends on
this hash.
"""

from __future__ import annotations

from typing import Final, NewType

from cluster.types import check
from quorumvault_engines._engines import state_hash_change
from quorumvault_engines.identifiers import ID_BYTES

StateHash = NewType("StateHash", int)

STATE_HASH_BYTES: Final = 32
EMPTY_HASH: Final = StateHash(0)
_MODULUS: Final = 1 << (8 * STATE_HASH_BYTES)


def add(state: StateHash, record_id: bytes, value: bytes) -> StateHash:
    """Return the hash after a new record has been added."""
    return replace(state, record_id, None, value)


def replace(state: StateHash, record_id: bytes, old: bytes | None, new: bytes | None) -> StateHash:
    """Return the hash after a record has changed from `old` to `new`; None means no record."""
    check(len(record_id) == ID_BYTES, "state hash: a record id must have 32 bytes")
    change = int.from_bytes(state_hash_change(record_id, old, new), "big")
    return StateHash((state + change) % _MODULUS)


def combine(state: StateHash, change: StateHash) -> StateHash:
    """Return the hash after several changes to records.

    The hash is a sum, so a caller can collect changes by calling `add` and `replace` on EMPTY_HASH,
    and then pass the result as `change`.
    """
    return StateHash((state + change) % _MODULUS)


def encode_hash(state: StateHash) -> bytes:
    """Return the hash as 32 bytes, big-endian."""
    return state.to_bytes(STATE_HASH_BYTES, "big")


def decode_hash(data: bytes) -> StateHash:
    """Undo `encode_hash`.

    Raises:
        ValueError: not exactly 32 bytes.

    """
    if len(data) != STATE_HASH_BYTES:
        raise ValueError(f"a state hash has {STATE_HASH_BYTES} bytes, not {len(data)}")
    return StateHash(int.from_bytes(data, "big"))
