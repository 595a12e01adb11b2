"""Derives one key per purpose, and the names of all stored objects, from the backup key.

A storage provider sees these names. `key_id` links the objects of one backup key, and equal chunks
have equal `chunk_id`s; but without the key nobody can test a guess of a chunk's content
(docs/protocol/backup-format.md).
"""

from __future__ import annotations

import hmac
from dataclasses import dataclass, field
from typing import ClassVar, Final, TypeAlias

from quorumvault.storage.key_folders import KEY_FOLDER, KEY_FOLDER_PREFIX
from quorumvault_engines.encoding import enc
from quorumvault_engines.hkdf import derive_key

Octets: TypeAlias = bytes | bytearray | memoryview

FORMAT_VERSION: Final = 2
BACKUP_KEY_BYTES: Final = 32
KEY_ID_BYTES: Final = 16
CHUNK_ID_BYTES: Final = 32
COPY_BYTES: Final = 8
BACKUP_ID_BYTES: Final = 16
MAX_GENERATION: Final = 2**63 - 1  # fits the signed 64-bit integer of every language


@dataclass(frozen=True, slots=True)
class KeyFolder:
    """The name of the folder that holds one backup key's objects.

    Attributes:
        key_id: 32 hexadecimal digits.
        version: the format version; above FORMAT_VERSION if a newer quorumvault wrote it.

    """

    PREFIX: ClassVar = KEY_FOLDER_PREFIX

    key_id: str
    version: int = FORMAT_VERSION

    @classmethod
    def parse(cls, name: str) -> KeyFolder | None:
        """Parse a folder name; None if it is not a key's folder."""
        match = KEY_FOLDER.fullmatch(name)
        return None if match is None else cls(match[2], int(match[1]))

    @property
    def name(self) -> str:
        """The name relative to the storage's URL, without a slash at the end."""
        return f"{self.PREFIX}{self.version}-{self.key_id}"


@dataclass(frozen=True, slots=True)
class Keys:
    """The keys derived from one backup key; safe to share among threads.

    Attributes:
        key_id: 16 bytes; public, it names the folder in the storage.
        chunk_key: 32 bytes; encrypts chunks.
        manifest_key: 32 bytes; encrypts manifests, removal lists and the notes about keys.
    """

    key_id: bytes
    chunk_key: bytes = field(repr=False)
    manifest_key: bytes = field(repr=False)
    _name_key: bytes = field(repr=False)
    _boundary_key: bytes = field(repr=False)

    @classmethod
    def of(cls, backup_key: bytes) -> Keys:
        """Derive the keys and the key id from the 32-byte `backup_key` (HKDF-SHA-512, RFC 5869).

        Raises:
            ValueError: the key does not have 32 bytes.

        """
        if len(backup_key) != BACKUP_KEY_BYTES:
            raise ValueError(f"a backup key has {BACKUP_KEY_BYTES} bytes, not {len(backup_key)}")
        return cls(
            key_id=key_id_of(backup_key),
            chunk_key=_derive(backup_key, "backup-chunk", 32),
            manifest_key=_derive(backup_key, "backup-manifest", 32),
            _name_key=_derive(backup_key, "backup-chunk-name", 32),
            _boundary_key=_derive(backup_key, "backup-cut", 32),
        )

    @property
    def folder(self) -> str:
        """The folder of this key's objects, relative to the storage's URL."""
        return KeyFolder(self.key_id.hex()).name

    @property
    def folder_v1(self) -> str:
        """The folder of the objects that format 1 stored."""
        return KeyFolder(self.key_id.hex(), 1).name

    def chunk_id(self, content: Octets) -> bytes:
        """Return a chunk's 32-byte id, the HMAC-SHA-256 of its content before padding."""
        return hmac.digest(self._name_key, content, "sha256")

    def boundary_hash(self, data: Octets) -> bytes:
        """Return the 32-byte HMAC-SHA-256 that decides where packs and pages end.

        It is never stored. It has a key of its own, so that it never equals a chunk_id.
        """
        return hmac.digest(self._boundary_key, data, "sha256")

    def chunk_name(self, chunk_id: bytes, copy: bytes) -> str:
        """The chunk object's name, relative to the storage's URL."""
        text = _checked(chunk_id, CHUNK_ID_BYTES, "chunk_id").hex()
        if not copy:
            return f"{self.folder_v1}/chunks/{text[:2]}/{text}"
        return f"{self.folder}/chunks/{text[:2]}/{text}-{copy.hex()}"

    def manifest_name(
        self, generation: int, backup_id: bytes, version: int = FORMAT_VERSION
    ) -> str:
        """The manifest's name, relative to the storage's URL.

        Raises:
            ValueError: the generation is not in 1 … 2^63-1, or the id has not 16 bytes.

        """
        if not 1 <= generation <= MAX_GENERATION:
            raise ValueError(f"a generation is 1 … 2^63-1, not {generation}")
        text = _checked(backup_id, BACKUP_ID_BYTES, "backup_id").hex()
        return f"{KeyFolder(self.key_id.hex(), version).name}/manifests/{generation:016x}-{text}"


def key_id_of(backup_key: Octets) -> bytes:
    """Derive only the 16-byte public id; faster than `Keys.of` for testing many keys.

    Raises:
        ValueError: the key does not have 32 bytes.

    """
    if len(backup_key) != BACKUP_KEY_BYTES:
        raise ValueError(f"a backup key has {BACKUP_KEY_BYTES} bytes, not {len(backup_key)}")
    return _derive(backup_key, "backup-key-id", KEY_ID_BYTES)


def _derive(backup_key: Octets, label: str, length: int) -> bytes:
    return derive_key("sha512", backup_key, salt=b"", info=enc(label), length=length)


def _checked(value: bytes, length: int, name: str) -> bytes:
    if len(value) != length:
        raise ValueError(f"{name} has {length} bytes, not {len(value)}")
    return value
