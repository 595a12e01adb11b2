"""The profile: what a device remembers of its backups, a small file that is replaced atomically.

It records whether a password or digits protect the key, the last backup, and the unfinished change
of the key, which `steps` finishes after a kill. The key is in the key store; without it, the former
keys and the password's keyed hash in here tell nothing (I11). The storage's URL may contain
credentials, so the file has mode 0600, like all others here.

The folder contains `profile.json`, `series.json`, `cache/`, `vault.json` (the SDK's state file),
`failed-call.json`, `lock` and, with `FileKeyStore`, `key.current` and `key.next`. Names that begin
with `app-` are reserved for the app.
"""

from __future__ import annotations

import contextlib
import os
from typing import TYPE_CHECKING, Final, Literal

import msgspec
from msgspec import Struct, field
from msgspec.structs import replace

from quorumvault import _files
from quorumvault._internal import SavedState
from quorumvault.backup.errors import DeviceStateError, InUse
from quorumvault.backup.key.changes import Change, Mode  # noqa: TC001 - msgspec reads annotations
from quorumvault.backup.key.former_keys import Link  # noqa: TC001 - the same
from quorumvault.backup.key.lock_state import LastAnswer  # noqa: TC001 - the same
from quorumvault.backup.key.verifier import Verifier  # noqa: TC001 - the same
from quorumvault.errors import StateFileError
from quorumvault_engines.text import shell_word

if TYPE_CHECKING:
    from collections.abc import Iterator
    from pathlib import Path

FORMAT: Final = 2
READABLE: Final = frozenset({1, FORMAT})
"""Format 2 only adds fields, so a format 1 profile is read with their defaults."""
MAX_PROFILE_BYTES: Final = 1 << 20
VAULT_FILE: Final = "vault.json"
"""The SDK's state file, in the folder of the profile."""

_FOLDER: Final = 0o700


class Profile(Struct, frozen=True, forbid_unknown_fields=True):
    """The contents of the profile; the defaults are those of a device without one.

    Attributes:
        mode: "password" or "digits"; "off" if there is no key.
        key_id: the public id of the key in the key store, in hexadecimal.
        registration: the vault's registration that holds the key, in hexadecimal.
        storage, storage_options: where the backups are.
        generation: the number of this device's last backup, else of the newest that it has read.
        last_created_s: when this device wrote its last backup (Unix time).
        change: the unfinished change of the key.
        old_folders: folders of keys that were given up, not deleted from the storage yet.
        vault_answer: what the vault last said of the key, if a password protects it. During a
            switch to the digits, None means that the outcome of the password's deletion is unknown.
        former: the keys that were replaced.
        retiring: the last key change is not yet recorded in the storage.
        moved: set if the storage has reported that another key replaced this one.
        spare_key_id: the id of the key whose digits were shown as a fallback for its password.
        verifier: a keyed hash that checks the password that was last set or used here.
    """

    format: int = FORMAT
    mode: Mode = "off"
    key_id: str | None = None
    registration: str | None = None
    storage: str | None = None
    storage_options: dict[str, object] = {}
    generation: int = 0
    last_created_s: int | None = None
    change: Change | None = field(default=None, name="work")
    old_folders: tuple[str, ...] = field(default=(), name="leftovers")
    vault_answer: LastAnswer | None = None
    former: tuple[Link, ...] = ()
    retiring: bool = False
    moved: Literal["replaced", "leaked"] | None = None
    spare_key_id: str | None = None
    verifier: Verifier | None = None


class _Version(Struct):
    format: int


class DeviceProfile:
    """The folder of one profile; created by the first write."""

    def __init__(self, folder: Path) -> None:
        self.folder = folder
        self.vault_file = folder / VAULT_FILE
        self._profile = folder / "profile.json"

    def forget_unused_vault(self) -> None:
        """Remove the SDK's state file if the vault was only queried, to allow another vault."""
        file = SavedState(self.vault_file)
        with contextlib.suppress(StateFileError, OSError):  # the SDK reports what matters
            if self.vault_file.exists() and self.load().mode != "password":
                with file.locked():
                    if file.has_only_looked():
                        self.vault_file.unlink()

    def load(self) -> Profile:
        """The profile as it is on disk; one of an older format is upgraded by the next `save`.

        Raises:
            DeviceStateError: damaged, unreadable, from a newer version, or writable by others.

        """
        self._check_private()
        path = self._profile
        try:
            text = _files.read_file(path, MAX_PROFILE_BYTES)
        except OSError as error:
            raise DeviceStateError(f"cannot read the profile {path}: {error.strerror}") from error
        if text is None:
            return Profile()
        version = None
        with contextlib.suppress(ValueError):  # the decoder's message may contain a credential
            if len(text) <= MAX_PROFILE_BYTES:
                version = msgspec.json.decode(text, type=_Version).format
            if version in READABLE:
                return replace(msgspec.json.decode(text, type=Profile), format=FORMAT)
        if version is None or version in READABLE:
            raise DeviceStateError(
                f"the profile {path} is damaged; move it away, then recover the key with the"
                " password or the digits"
            )
        raise DeviceStateError(
            f"the profile {path} has format {version}, this version supports formats up to"
            f" {FORMAT}: update quorumvault"
        )

    def save(self, profile: Profile) -> None:
        """Replace the profile; durable on return.

        Raises:
            DeviceStateError: the disk refused; the profile is unchanged.

        """
        try:
            _files.replace_file(self._profile, msgspec.json.encode(profile))
        except OSError as error:
            raise DeviceStateError(
                f"cannot write the profile {self._profile}: {error.strerror}; it is unchanged"
            ) from error

    def _check_private(self) -> None:
        """Refuse a folder that others can write to: they could insert a key that they know."""
        try:
            status = self.folder.stat()
        except OSError:
            return  # it does not exist yet, or the next access reports the error
        if status.st_mode & 0o022 or os.geteuid() not in {status.st_uid, 0}:
            raise DeviceStateError(
                f"others may write to the profile's folder {self.folder}: check that its files are"
                f" yours, then make it private (chmod 700 {shell_word(self.folder)})"
            )

    @contextlib.contextmanager
    def locked(self) -> Iterator[None]:
        """Keep other calls and processes from changing the same profile.

        Raises:
            InUse: another one is changing it.
            DeviceStateError: the folder can't be created or written, or others can write to it.

        """
        try:
            self.folder.mkdir(mode=_FOLDER, parents=True, exist_ok=True)
            self._check_private()
            held = _files.take_lock(self.folder / "lock")
        except BlockingIOError as error:
            raise InUse(
                f"another call is using the profile {self.folder}; wait until it ends"
            ) from error
        except OSError as error:
            raise DeviceStateError(
                f"cannot use the profile's folder {self.folder}: {error.strerror}"
            ) from error
        try:
            yield
        finally:
            _files.release_lock(held)
