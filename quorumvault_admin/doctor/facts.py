"""The data of `quorumvault doctor`: facts about a node, and findings.

`gather` and `hsm` collect the facts, and `judge` turns them into findings. No fact contains a
secret key, a PIN or any part of a record (I11).
"""

from __future__ import annotations

from enum import StrEnum
from typing import TYPE_CHECKING

from msgspec import Struct

if TYPE_CHECKING:
    import datetime as dt

    from cluster.storage.disk_space import Space


class Level(StrEnum):
    """How serious a finding is."""

    OK = "ok"
    WARN = "warn"
    FAIL = "fail"


class Finding(Struct, frozen=True):
    """The result of one check; `next_step` is empty when there is nothing to do."""

    level: Level
    check: str
    found: str
    next_step: str = ""


class FileFacts(Struct, frozen=True):
    """A file that the setting `key` names. `error` is empty if the current user can read it."""

    key: str
    path: str
    secret: bool
    error: str = ""
    mode: int = 0
    owner: int = 0
    own_group: bool = False
    """Whether the current user is in the file's group."""


class UserFacts(Struct, frozen=True):
    """The ids of the current user and of the data directory's owner, if that directory exists."""

    me: int
    owner: int | None
    cluster_folder: str
    cluster_folder_writable: bool


class DirectoryFacts(Struct, frozen=True):
    """The state of the data directory."""

    path: str
    exists: bool
    has_identity: bool = False
    holder: int = 0
    """The id of the process that has locked the directory, or 0 if no visible process has."""
    is_held_elsewhere: bool = False
    """Whether a process that is not visible here, as in another container, has opened a store."""

    @property
    def is_in_use(self) -> bool:
        """Whether a node runs on this directory."""
        return bool(self.holder) or self.is_held_elsewhere


class DiskFacts(Struct, frozen=True):
    """The file system of the data directory."""

    place: str
    file_system: str
    read_only: bool
    space: Space


class MoveFacts(Struct, frozen=True):
    """Describes how the node will redistribute its shards among workers at its next start.

    The number of workers changes from `source` to `target`. If the two are equal, the node will
    only convert its stores.
    """

    source: int
    target: int
    refusal: str = ""
    """Why the node would refuse the move, and what to do about it."""


class SyncFacts(Struct, frozen=True):
    """The durations of `count` fsyncs. If they could not be measured, `error` says why."""

    count: int = 0
    p50_ms: float = 0.0
    p99_ms: float = 0.0
    error: str = ""


class ClockFacts(Struct, frozen=True):
    """The state of the wall clock. `synchronised` is None if the kernel does not tell."""

    now: dt.datetime
    newest: dt.datetime
    """When a file of the node was last modified. If that is after `now`, the clock is behind."""
    newest_path: str
    synchronised: bool | None


class PortFacts(Struct, frozen=True):
    """One listener; `error` is empty when its address can be bound."""

    name: str
    address: str
    taken: bool = False
    error: str = ""


class HsmFacts(Struct, frozen=True):
    """The result of testing a node's HSM token.

    If the test failed, `error` is the message of the HSM's error, which never contains the PIN.
    """

    error: str = ""
    next_step: str = ""
    keys: int = 0
    signing_key: str = ""
    """The seat's public signing key, as a connection file has it."""
    sign_ms: float = 0.0
    stamp_ms: float = 0.0
    stamp_error: str = ""
    stamp_holder: str = ""
    """The node that the stamp belongs to, as "node N of vault ID"."""
    stamped: int = 0
    """The incarnation (the number of starts of the node) that the stamp records."""
    stored: int | None = None
    """The incarnation that the store records, or None if the store is empty or was not read."""
    stored_error: str = ""
    store: str = "the data directory"
    """The store's name in messages. With several workers, it is the first store with a problem."""
    refusal: str = ""
    """Why the node would refuse to start with these stores, and what to do about it."""


class MachineFacts(Struct, frozen=True):
    """The limits of the operating system, the available memory in bytes, and the versions.

    `core_bytes` is -1 if there is no limit.
    """

    open_files: int
    core_bytes: int
    memory_available: int
    version: str
    python: str
