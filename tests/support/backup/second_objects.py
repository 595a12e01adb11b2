"""Keys, names, streams and chunks of the second implementation of docs/protocol/backup-format.md.

It uses the AES-GCM of libsodium, and nothing of the product.
"""

from __future__ import annotations

import hashlib
import hmac
import struct
from typing import TYPE_CHECKING

from nacl import bindings
from nacl.exceptions import CryptoError

if TYPE_CHECKING:
    pass

CONTENT_BYTES = 4_194_300
SEGMENT, TAG, STREAM_HEADER, PREFIX = 1_048_576, 16, 40, b"QVB\x01"
CHUNK, MANIFEST, REMOVAL_LIST, FORMER_KEY, MOVED, REGISTRATION = range(1, 7)
MOST = 2**63 - 1

Path_ = tuple[bytes, ...]


class Refused(Exception):  # noqa: N818  (what a reader must do)
    """The stored data breaks a rule of backup-format.md."""


class Later(Refused):
    """The backup has a later version of the format."""


class NoBackup(Refused):
    """The storage has no backup at all."""


class OtherKey(Refused):
    """The storage has only backups of other keys."""


def need(condition: object, what: str) -> None:
    if not condition:
        raise Refused(what)


# ---- keys and names


def enc(label: str, *fields: bytes) -> bytes:
    full = b"quorumvault/v1/" + label.encode()
    counted = b"".join(struct.pack(">I", len(field)) + field for field in fields)
    return bytes([len(full)]) + full + bytes([len(fields)]) + counted


def hkdf(digest: str, key: bytes, salt: bytes, info: bytes, length: int) -> bytes:
    prk = hmac.digest(salt or bytes(hashlib.new(digest).digest_size), key, digest)
    out, block = b"", b""
    for count in range(1, 256):
        block = hmac.digest(prk, block + info + bytes([count]), digest)
        out += block
        if len(out) >= length:
            return out[:length]
    raise AssertionError("too long")


class Keys:
    """The keys derived from a backup key, and the object names derived from them."""

    def __init__(self, backup_key: bytes) -> None:
        def derive(label: str, length: int) -> bytes:
            return hkdf("sha512", backup_key, b"", enc(label), length)

        self.id = derive("backup-key-id", 16)
        self.name = derive("backup-chunk-name", 32)
        self.chunk = derive("backup-chunk", 32)
        self.manifest = derive("backup-manifest", 32)
        self.folder = f"qv1-{self.id.hex()}"
        self.folder_v2 = f"qv2-{self.id.hex()}"
        self.gate = self.manifest_name(2**62 - 1, b"\xff" * 16)

    def chunk_id(self, content: bytes) -> bytes:
        return hmac.digest(self.name, content, "sha256")

    def chunk_name(self, chunk_id: bytes, copy: bytes = b"") -> str:
        name = f"chunks/{chunk_id.hex()[:2]}/{chunk_id.hex()}"
        return f"{self.folder_v2}/{name}-{copy.hex()}" if copy else f"{self.folder}/{name}"

    def manifest_name(self, generation: int, backup_id: bytes, version: int = 1) -> str:
        return f"qv{version}-{self.id.hex()}/manifests/{generation:016x}-{backup_id.hex()}"

    def chunk_aad(self, chunk_id: bytes) -> bytes:
        return enc("backup-chunk", self.id, chunk_id)

    def manifest_aad(self, generation: int, backup_id: bytes) -> bytes:
        return enc("backup-manifest", self.id, struct.pack(">Q", generation), backup_id)


# ---- streams, padding, objects


def pieces(data: bytes, first: int, later: int) -> list[bytes]:
    """Split `data` into one piece of up to `first` bytes, and further pieces of `later` bytes."""
    return [data[:first], *(data[at : at + later] for at in range(first, len(data), later))]


def segment_key(key: bytes, salt: bytes, aad: bytes) -> bytes:
    return hkdf("sha256", key, salt, aad, 32)


def nonce(prefix: bytes, number: int, count: int) -> bytes:
    return prefix + struct.pack(">IB", number, number == count - 1)


def open_stream(key: bytes, aad: bytes, stream: bytes) -> bytes:
    need(len(stream) >= STREAM_HEADER + TAG, "a stream is shorter than any")
    need(stream[0] == STREAM_HEADER, "a stream's header has another length")
    sealed = pieces(stream[STREAM_HEADER:], SEGMENT - STREAM_HEADER, SEGMENT)
    need(len(sealed) == 1 or len(sealed[-1]) > TAG, "a stream ends with an empty segment")
    inner, prefix = segment_key(key, stream[1:33], aad), stream[33:40]
    plain = []
    for number, segment in enumerate(sealed):
        at = nonce(prefix, number, len(sealed))
        try:
            plain.append(bindings.crypto_aead_aes256gcm_decrypt(segment, None, at, inner))
        except (CryptoError, ValueError) as error:
            raise Refused(f"segment {number} does not open") from error
    return b"".join(plain)


def padded(length: int) -> int:
    if length < 2:
        return 4096
    e = length.bit_length() - 1
    unit = 1 << (e - e.bit_length())
    return max(4096, -(-length // unit) * unit)


def unpad(plain: bytes, length: int) -> bytes:
    need(len(plain) == padded(length), "the padding has another length")
    need(not any(plain[length:]), "the padding is not zero")
    return plain[:length]


def object_size(content: int) -> int:
    length = padded(4 + content)
    return 5 + STREAM_HEADER + length + TAG * len(pieces(bytes(length), SEGMENT - 56, SEGMENT - 16))


def open_object(data: bytes, kind: int, key: bytes, aad: bytes, version: int = 1) -> bytes:
    need(data[:3] == PREFIX[:3] and len(data) > 5, "no object of the format")
    if data[3] > 2 and kind != CHUNK:
        try:
            need(version == 2, "only a document of version 2 can show that it is no later one")
            open_stream(key, aad, data[5:])
        except Refused:
            raise Later(f"an object of version {data[3]}") from None
    need(data[3:5] == bytes([version, kind]), "another version or kind")
    return open_stream(key, aad, data[5:])


def open_chunk(keys: Keys, chunk_id: bytes, length: int, data: bytes) -> bytes:
    need(len(data) == object_size(length), "a chunk's object has another size")
    plain = open_object(data, CHUNK, keys.chunk, keys.chunk_aad(chunk_id))
    need(struct.unpack(">I", plain[:4]) == (length,), "a chunk's length is another")
    content = unpad(plain, 4 + length)[4:]
    need(hmac.compare_digest(keys.chunk_id(content), chunk_id), "a chunk's name is another's")
    return content
