"""Identifiers and signed messages (client.md, The cryptography).

Every user of an identifier computes it from its inputs and never trusts a received one. All ids
have 32 bytes; `cluster_id` is a UUID and is used as its 16 bytes.
"""

from __future__ import annotations

from typing import TYPE_CHECKING, Final

from quorumvault_engines._engines import enc_sha256, hmac_sha256
from quorumvault_engines.encoding import enc, u64

if TYPE_CHECKING:
    from collections.abc import Container
    from uuid import UUID

ID_BYTES: Final = 32
KE1_BYTES: Final = 96
KE2_BYTES: Final = 320
RESPONSE_BYTES: Final = 64
RECORD_BYTES: Final = 192
SIGNATURE_BYTES: Final = 64
PROOF_BOX_BYTES: Final = 61
MAX_WRAPPED_KEY_BYTES: Final = 1024
PROBE_ISSUER: Final = "quorumvault-probe"
PROBE_CLAIM: Final = "quorumvault_probe"


def record_id(record_key: bytes, cluster_id: UUID, iss: str, sub: str) -> bytes:
    """HMAC-SHA-256(K_record, …), so that the id does not tell the account's name."""
    message = enc("record-id", cluster_id.bytes, iss.encode(), sub.encode())
    return hmac_sha256(record_key, message)


def account_key(record_key: bytes, cluster_id: UUID, tenant: str) -> bytes:
    """Return the key of a tenant's account hashes; the tenant may know it."""
    return hmac_sha256(record_key, enc("account-key", cluster_id.bytes, tenant.encode()))


def account_hash(key: bytes, sub: str) -> bytes:
    """Return the 16 bytes that stand for an account in events."""
    return hmac_sha256(key, sub.encode())[:16]


def is_probe(tenant: str, sub: str, claims: Container[str]) -> bool:
    """Whether a token belongs to the probe, which tests logins from outside.

    The probe of the demo and of the Compose stack has no tenant of its own, so it is recognized by
    a claim. A name would not be enough: an app's users may choose their names, but not their
    claims.
    """
    is_demos = tenant == "demo" and sub.startswith("probe-") and PROBE_CLAIM in claims
    return tenant == PROBE_ISSUER or is_demos


def is_test_account(tenant: str, sub: str) -> bool:
    """Whether an account seems to belong to the probe or a load test, by its tenant or name.

    Deletions of such accounts raise no alert. A user who chooses such a name only keeps their own
    account out of the counts.
    """
    return tenant == PROBE_ISSUER or sub.startswith(("probe-", "load-", "drill-", "bench-"))


def shard_of(record: bytes, shards: int) -> int:
    """Return the Raft group of a record."""
    return int.from_bytes(record[:8], "big") % shards


def registration_id(record: bytes, era: int, request: bytes, proof_key: bytes) -> bytes:
    """Identify a registration by its record, birth era, blinded request and proof key."""
    return enc_sha256("registration-id", (record, u64(era), request, proof_key))


def attempt_id(record: bytes, ke1: bytes) -> bytes:
    """Identify a guess by its record and KE1, the client's first OPAQUE message (96 bytes)."""
    return enc_sha256("attempt-id", (record, ke1))


def pins_digest(cluster_id: UUID, suite: str, ksf: str, opaque_public_key: bytes) -> bytes:
    """Hash the vault id, cipher suite, key stretching function and key that a client expects.

    A node compares this digest with its own before it performs a request.
    """
    return enc_sha256("pins", (cluster_id.bytes, suite.encode(), ksf.encode(), opaque_public_key))


def content(registration: bytes, record: bytes, proof_box: bytes, wrapped_key: bytes) -> bytes:
    """The hash of a registration that a client compares at three data centers."""
    return enc_sha256("content", (registration, record, proof_box, wrapped_key))


def activation_message(cluster_id: UUID, registration: bytes) -> bytes:
    """Return the message that a client signs with its proof key to activate a registration."""
    return enc("activate", cluster_id.bytes, registration)


def prove_message(cluster_id: UUID, registration: bytes, era: int, attempt: bytes) -> bytes:
    """Return the message that a client signs to prove that an attempt had the right password."""
    return enc("prove", cluster_id.bytes, registration, u64(era), attempt)
