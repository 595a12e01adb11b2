"""Stores the backup key on the device: the interface to a phone's Keychain or Keystore.

Nightly backups need the key without a password, so it stays on the device; ADR 14 explains why this
is safe. A mobile app implements `KeyStore` with its platform's key store; desktops and servers use
`FileKeyStore`.
"""

from __future__ import annotations

from typing import TYPE_CHECKING, Final, Literal, Protocol, TypeAlias

from quorumvault import _arguments, _files
from quorumvault._tracebacks import methods_hide_secrets
from quorumvault.backup.errors import DeviceStateError
from quorumvault_engines import durable_file

if TYPE_CHECKING:
    from pathlib import Path

KEY_BYTES: Final = 32

Slot: TypeAlias = Literal["current", "next"]
"""`current` decrypts the backups; `next` is about to replace it."""


class KeyStore(Protocol):
    """Implement this to keep the key in your own store, which has two slots of 32 secret bytes.

    The slot "current" holds the key in use, and "next" a new key that is not in use yet.

    `save` and `erase` must be atomic, and durable when they return. They are never called
    concurrently. The slots must belong to this profile alone, and must not be copied to another
    device (on iOS: `…ThisDeviceOnly`). If backups run at night, the slots must be readable while
    the screen is locked (on iOS: `…AfterFirstUnlock…`).
    """

    def load(self, slot: Slot) -> bytes | None:
        """Return the 32 bytes, or None if the slot is empty."""

    def save(self, slot: Slot, key: bytes) -> None:
        """Replace the contents of the slot with 32 bytes."""

    def erase(self, slot: Slot) -> None:
        """Empty the slot, if it is not empty already."""


@methods_hide_secrets
class FileKeyStore:
    """Keeps each slot in a file of mode 0600, so the key is as safe as the user's other files.

    `folder` must exist, and nobody else may write to it. Every method raises `DeviceStateError` if
    a file cannot be used or contains no key.
    """

    def __init__(self, folder: Path) -> None:
        self._folder = _arguments.path(folder, "folder")

    def load(self, slot: Slot) -> bytes | None:
        """Return the key in the slot's file, or None if there is no such file."""
        path = self._path(slot)
        try:
            key = _files.read_file(path, KEY_BYTES)
        except OSError as error:
            raise DeviceStateError(f"cannot read the key file {path}: {error.strerror}") from error
        if key is not None and len(key) != KEY_BYTES:
            raise DeviceStateError(
                f"the key file {path} is damaged: it does not have {KEY_BYTES} bytes; remove it,"
                " then recover the key with the password or the digits"
            )
        return key

    def save(self, slot: Slot, key: bytes) -> None:
        """Replace the slot's file with one that holds this key."""
        path = self._path(slot)
        try:
            _files.replace_file(path, _checked(key))
        except OSError as error:
            raise DeviceStateError(f"cannot write the key file {path}: {error.strerror}") from error

    def erase(self, slot: Slot) -> None:
        """Delete the slot's file, if it exists."""
        path = self._path(slot)
        try:
            durable_file.remove_file(path)
        except OSError as error:
            raise DeviceStateError(
                f"cannot remove the key file {path}: {error.strerror}"
            ) from error

    def _path(self, slot: Slot) -> Path:
        return self._folder / f"key.{slot}"


@methods_hide_secrets
class MemoryKeyStore:
    """Keeps the key in memory: for tests, and for a restore that leaves no key on the device."""

    def __init__(self) -> None:
        self._slots: dict[Slot, bytes] = {}

    def load(self, slot: Slot) -> bytes | None:
        """See `KeyStore`."""
        return self._slots.get(slot)

    def save(self, slot: Slot, key: bytes) -> None:
        """See `KeyStore`."""
        self._slots[slot] = _checked(key)

    def erase(self, slot: Slot) -> None:
        """See `KeyStore`."""
        self._slots.pop(slot, None)


def _checked(key: bytes) -> bytes:
    if len(key) != KEY_BYTES:
        raise ValueError(f"a backup key has {KEY_BYTES} bytes")
    return bytes(key)
