"""PRF(k, label, f…) = HMAC-SHA-512(k, enc(label, f…)), and its fixed messages (crypto.md, Keys).

On a node, the HSM computes it. The ceremony, which has the keys in memory, uses `prf`.
"""

from __future__ import annotations

import hmac
from typing import TYPE_CHECKING, Final

from hsm.key_names import held_subsets, oprf_name
from quorumvault_engines._engines import enc_sha256
from quorumvault_engines.encoding import enc, u8

if TYPE_CHECKING:
    from collections.abc import Callable

PRF_BYTES: Final = 64
CHECK_VALUE_BYTES: Final = 8
DERIVED_KEY_BYTES: Final = 32

CHECK_MESSAGE: Final = enc("kcv")
RECORD_KEY_MESSAGE: Final = enc("record-key")
AKE_KEY_MESSAGE: Final = enc("ake-key")
BACKUP_KEY_MESSAGE: Final = enc("backup-key")
STATE_KEY_MESSAGE: Final = enc("state-key")


def prf(key: bytes | bytearray, message: bytes) -> bytes:
    """Compute the PRF (64 bytes) of an encoded message."""
    return hmac.digest(bytes(key), message, "sha512")


def check_value(key: bytes | bytearray) -> bytes:
    """PRF(key, "kcv")[:8]: identifies a key without revealing anything about it."""
    return prf(key, CHECK_MESSAGE)[:CHECK_VALUE_BYTES]


def backup_key(identity: bytes) -> bytes:
    """Derive K_backup, which seals vault backups, from the key `identity` of a seat package."""
    return prf(identity, BACKUP_KEY_MESSAGE)[:DERIVED_KEY_BYTES]


def signing_seed(
    prf_under: Callable[[str, bytes], bytes], seat: int, seats: int, threshold: int
) -> bytes:
    """The Ed25519 seed with which a seat signs its shares (crypto.md, Signed shares).

    The seed depends on all OPRF keys of the seat. Any `threshold - 1` other seats lack one of them.
    `prf_under(name, message)` computes the PRF under the key with that name.
    """
    message = enc("seat-signing", u8(seat))
    names = map(oprf_name, held_subsets(seat, seats, threshold))
    return enc_sha256("seat-signing-seed", [prf_under(name, message) for name in names])


def subset_message(registration_id: bytes) -> bytes:
    """Return the message whose PRF under each `oprf/A` gives the key share of a registration."""
    return enc("oprf-subset", registration_id)
