"""The data of `quorumvault doctor`: facts about a node, and findings.

`gather` and `hsm` collect the facts, and `judge` turns them into findings. No fact contains a key,
a PIN or any part of a record (I11).
"""

from __future__ import annotations

from enum import StrEnum
from typing import TYPE_CHECKING

from msgspec import Struct

if TYPE_CHECKING:
    import datetime as dt

    from cluster.storage.disk_space import Space


class Level(StrEnum):
    """Severity."""

    OK = "ok"
    WARN = "warn"
    FAIL = "fail"


class Finding(Struct, frozen=True):
    """The result of one check; `next_step` is empty when all is well."""

    level: Level
    check: str
    found: str
    next_step: str = ""


class FileFacts(Struct, frozen=True):
    """A file in the configuration; `error` is empty when this user can read it."""

    key: str
    path: str
    secret: bool
    error: str = ""
    mode: int = 0
    owner: int = 0


class UserFacts(Struct, frozen=True):
    """This user, and the owner of the data directory (None if that does not exist yet)."""

    me: int
    owner: int | None
    cluster_folder: str
    cluster_folder_writable: bool


class DirectoryFacts(Struct, frozen=True):
    """The data directory. `holder`: the process that has it locked; 0: none."""

    path: str
    exists: bool
    error: str = ""
    identity: str = ""
    """"node N of cluster ID", from identity.json; empty without that file."""
    format: int = 0
    others: str = ""
    """If there is no identity.json: the name of some other file in the directory."""
    holder: int = 0


class DiskFacts(Struct, frozen=True):
    """The file system of the data directory."""

    place: str
    file_system: str
    read_only: bool
    space: Space


class MoveFacts(Struct, frozen=True):
    """The move that the next start makes, from `source` to `target` workers."""

    source: int
    target: int
    refusal: str = ""
    """Why it would not begin, with the next step."""


class SyncFacts(Struct, frozen=True):
    """The times of `count` fsyncs, in milliseconds; `error` says why there are none."""

    count: int = 0
    p50_ms: float = 0.0
    p99_ms: float = 0.0
    error: str = ""


class ClockFacts(Struct, frozen=True):
    """The wall clock; `synchronised` None: unknown."""

    now: dt.datetime
    newest: dt.datetime
    """The latest modification time of the node's files, which cannot be in the future."""
    newest_path: str
    synchronised: bool | None


class PortFacts(Struct, frozen=True):
    """One listener; `error` is empty when its address can be bound."""

    name: str
    address: str
    taken: bool = False
    error: str = ""


class HsmFacts(Struct, frozen=True):
    """The result of using the token; `error` is a message of hsm.errors, without the PIN."""

    error: str = ""
    next_step: str = ""
    keys: int = 0
    sign_ms: float = 0.0
    stamp_error: str = ""
    stamp_holder: str = ""
    """"node N of cluster ID", from the stamp."""
    stamped: int = 0
    """The incarnation in the stamp."""
    stored: int | None = None
    """The incarnation in the data directory; None: not read, or empty."""
    stored_error: str = ""
    store: str = "the data directory"
    """What `stamped` and `stored` describe: one worker's store, if that one is wrong."""
    refusal: str = ""
    """Why a start would refuse this set of stores, with the next step."""


class MachineFacts(Struct, frozen=True):
    """Limits of the operating system, in bytes, and versions.

    `core_bytes` is -1 if there is no limit.
    """

    open_files: int
    core_bytes: int
    memory_available: int
    version: str
    python: str
