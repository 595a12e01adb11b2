"""Encryption of registrations at rest (crypto.md, Identifiers and blobs; keeps I11).

sealed = 0x01 ‖ u32 number ‖ salt[32] ‖ AES-256-GCM(record[192] ‖ proof_box[61] ‖ u16 len ‖
wrapped_key). Salt, key and nonce are outputs of a PRF under the HSM key `seal/<number>`, so equal
contents have equal sealed bytes on every node. All functions here are pure.
"""

from __future__ import annotations

from dataclasses import dataclass, field
from typing import TYPE_CHECKING, Final

from cryptography.exceptions import InvalidTag
from cryptography.hazmat.primitives.ciphers.aead import AESGCM

from hsm.errors import SealBroken
from quorumvault_engines.encoding import enc, u8, u16, u32
from quorumvault_engines.identifiers import MAX_WRAPPED_KEY_BYTES, PROOF_BOX_BYTES, RECORD_BYTES

if TYPE_CHECKING:
    from collections.abc import Callable

VERSION: Final = 1
SALT_BYTES: Final = 32
TAG_BYTES: Final = 16
HEADER_BYTES: Final = 1 + 4 + SALT_BYTES
FIXED_BYTES: Final = RECORD_BYTES + PROOF_BOX_BYTES + 2
MIN_SEALED_BYTES: Final = HEADER_BYTES + FIXED_BYTES + 1 + TAG_BYTES
MAX_SEALED_BYTES: Final = HEADER_BYTES + FIXED_BYTES + MAX_WRAPPED_KEY_BYTES + TAG_BYTES
_KEY_BYTES: Final = 32
_NONCE_BYTES: Final = 12


@dataclass(frozen=True, slots=True)
class SealedContents:
    """The secret parts of a registration; `repr` omits them."""

    record: bytes = field(repr=False)
    """OPAQUE record, 192 bytes."""
    proof_box: bytes = field(repr=False)
    """The client's encrypted key for signing proofs, 61 bytes."""
    wrapped_key: bytes = field(repr=False)
    """The encrypted backup key, 1 to 1,024 bytes. The node never parses it."""

    def __post_init__(self) -> None:
        if len(self.record) != RECORD_BYTES:
            raise ValueError(f"record: must be {RECORD_BYTES} bytes")
        if len(self.proof_box) != PROOF_BOX_BYTES:
            raise ValueError(f"proof_box: must be {PROOF_BOX_BYTES} bytes")
        if not 1 <= len(self.wrapped_key) <= MAX_WRAPPED_KEY_BYTES:
            raise ValueError(f"wrapped_key: must be 1 to {MAX_WRAPPED_KEY_BYTES} bytes")


def pack(contents: SealedContents) -> bytes:
    """Return the plaintext of sealed bytes."""
    length = u16(len(contents.wrapped_key))
    return contents.record + contents.proof_box + length + contents.wrapped_key


def unpack(plaintext: bytes) -> SealedContents:
    """Undo `pack`; raises SealBroken if the lengths do not match."""
    wrapped_key = plaintext[FIXED_BYTES:]
    length = int.from_bytes(plaintext[FIXED_BYTES - 2 : FIXED_BYTES], "big")
    if len(plaintext) < FIXED_BYTES or length != len(wrapped_key):
        raise SealBroken("its inner lengths do not match")
    try:
        return SealedContents(
            record=plaintext[:RECORD_BYTES],
            proof_box=plaintext[RECORD_BYTES : RECORD_BYTES + PROOF_BOX_BYTES],
            wrapped_key=wrapped_key,
        )
    except ValueError as error:
        raise SealBroken("its inner lengths do not match") from error


def key_number_of(sealed: bytes) -> int:
    """Return the number of the key that opens these bytes; raises SealBroken."""
    if not MIN_SEALED_BYTES <= len(sealed) <= MAX_SEALED_BYTES:
        raise SealBroken(f"{len(sealed)} bytes, not {MIN_SEALED_BYTES} to {MAX_SEALED_BYTES}")
    if sealed[0] != VERSION:
        raise SealBroken(f"format {sealed[0]}, only {VERSION} is known")
    return int.from_bytes(sealed[1:5], "big")


def seal(
    prf: Callable[[bytes], bytes],
    key_number: int,
    record_id: bytes,
    registration_id: bytes,
    contents: SealedContents,
) -> bytes:
    """Seal contents; `prf` computes the PRF under the key `seal/<number>`."""
    plaintext = pack(contents)
    salt = prf(enc("seal-salt", record_id, registration_id, plaintext))[:SALT_BYTES]
    material = prf(_key_message(salt, record_id, registration_id))
    aad = _aad(key_number, record_id, registration_id)
    box = AESGCM(material[:_KEY_BYTES]).encrypt(_nonce(material), plaintext, aad)
    return u8(VERSION) + u32(key_number) + salt + box


def unseal(
    prf: Callable[[bytes], bytes], record_id: bytes, registration_id: bytes, sealed: bytes
) -> SealedContents:
    """Open sealed bytes; `prf` uses the key of `key_number_of(sealed)`.

    Raises:
        SealBroken: altered bytes, or bytes of another record, registration or key.

    """
    key_number = key_number_of(sealed)
    salt = sealed[5:HEADER_BYTES]
    material = prf(_key_message(salt, record_id, registration_id))
    aad = _aad(key_number, record_id, registration_id)
    try:
        box = sealed[HEADER_BYTES:]
        return unpack(AESGCM(material[:_KEY_BYTES]).decrypt(_nonce(material), box, aad))
    except InvalidTag as error:
        raise SealBroken("altered, or of another record or key") from error


def _key_message(salt: bytes, record_id: bytes, registration_id: bytes) -> bytes:
    return enc("seal", salt, record_id, registration_id)


def _nonce(material: bytes) -> bytes:
    return material[_KEY_BYTES : _KEY_BYTES + _NONCE_BYTES]


def _aad(key_number: int, record_id: bytes, registration_id: bytes) -> bytes:
    return enc("seal-aad", u8(VERSION), u32(key_number), record_id, registration_id)
