"""The calls of the admin listener for backups; all are POST with a JSON body."""

# ruff: noqa: TC001 - msgspec reads the annotations at run time

from __future__ import annotations

from typing import Annotated, ClassVar, Final, TypeAlias, get_args

from msgspec import Meta, Struct

from cluster.membership.cluster_file import MAX_SHARDS
from cluster.vault_backup.comparison import Relation
from cluster.vault_backup.document import ID_PATTERN, DocumentId, Number, UnixTime
from cluster.vault_backup.ended_list import Indices
from cluster.vault_backup.shard_file import HEAD_BYTES, ShardFile

MAX_BODY_BYTES: Final = 8192
"""Large enough for one log index per shard."""
COMPARE_S: Final = 120.0
"""The time limit for a `Compare` call. It is enough to send the call's 1.4 MB at 100 kbit/s."""


class Begin(Struct, frozen=True, forbid_unknown_fields=True):
    """Starts a backup and discards any unfinished one.

    The answer is `Begun`, or 503 with `no-quorum`, `disk` or `busy`.
    """

    PATH: ClassVar[str] = "/v1/backup"
    id: DocumentId
    barrier: bool
    """Whether the backup must have every write that the vault acknowledged before the call."""


class Begun(Struct, frozen=True):
    """The node's answer when a backup has begun.

    It has the number of shards, and says whether a request for a shard may limit the node's pauses
    with `pause_s`.
    """

    shards: Annotated[int, Meta(ge=1, le=MAX_SHARDS)]
    takes_pause: bool = False


class FetchShard(Struct, frozen=True, forbid_unknown_fields=True, omit_defaults=True):
    """Requests the sealed file of one shard; the node's pauses take at most `pause_s` in all.

    The answer is 409 if another backup has begun in the meantime.
    """

    PATH: ClassVar[str] = "/v1/backup/shard"
    id: DocumentId
    shard: Number
    pause_s: Annotated[float, Meta(ge=0)] = 600.0


class Finish(Struct, frozen=True, forbid_unknown_fields=True):
    """Completes the backup after all shards were fetched, and requests its `backup.json`."""

    PATH: ClassVar[str] = "/v1/backup/manifest"
    id: DocumentId


class FetchEnded(Struct, frozen=True, forbid_unknown_fields=True):
    """Requests the endings, which are the locks and deletions, after the log indices in `since`.

    `since` has one index for each shard. If it is empty, the answer has all endings.
    """

    PATH: ClassVar[str] = "/v1/backup/ended"
    id: DocumentId
    since: Indices


class Compare(Struct, frozen=True, forbid_unknown_fields=True):
    """Asks whether the node's state continues one shard of a backup; the answer is `Compared`."""

    PATH: ClassVar[str] = "/v1/backup/compare"
    id: DocumentId
    epoch: Number
    """With `id`, this identifies the backup."""
    file: ShardFile
    """One entry of that backup's list `shards`."""
    head: Annotated[bytes, Meta(max_length=HEAD_BYTES)]
    """The beginning of the sealed file. If it is empty, only the totals in `file` are compared."""


class Compared(Struct, frozen=True):
    """The result of a comparison. It names no record (I11)."""

    relation: Relation


class Stored(Struct, frozen=True, forbid_unknown_fields=True):
    """Tells a node what the storage holds, for the node's metrics.

    The call gives the backup's age instead of its time, because the two machines' clocks may
    differ.
    """

    PATH: ClassVar[str] = "/v1/backup/stored"
    CLOCK_OFFSET: ClassVar[str] = "clock_offset_s"
    """The name of the query parameter for the clock offset. It is not in the body, because nodes
    refuse unknown fields there."""
    ONCE: ClassVar[str] = "once"
    """A parameter of the query. It says that a single `cluster backup` reports, not a service."""
    backup_age_s: UnixTime | None
    """None if the storage has no backup."""
    ended: bool
    """Whether complete lists of ended registrations from two nodes were stored just now."""


MAX_WANTED: Final = 9
"""The most backups that a node may ask the command to look for: the newest one, and the lost ones
that the node remembers."""
_Ids: TypeAlias = Annotated[str, Meta(pattern=rf"\A(({ID_PATTERN}),?){{0,{MAX_WANTED}}}\Z")]


class Wanted(Struct, frozen=True):
    """The backups that the node asks the backup command to look up in the storage by name.

    This is the answer to `Stored`. They are absent from the command's listing of the storage, but a
    listing may be outdated, so it cannot show that a backup is lost.
    """

    wanted: Annotated[list[DocumentId], Meta(max_length=MAX_WANTED)] = []


class Newest(Struct, frozen=True):
    """The two newest complete backups of one storage, as the backup command reports them.

    The fields are the query parameters of the call `Stored`.
    """

    storage: Annotated[str, Meta(pattern=r"\A[0-9a-f]{16}\Z")]
    """Tells the storages of a vault apart."""
    newest: DocumentId | None = None
    previous: DocumentId | None = None
    whole: _Ids = ""
    """The backups that the command has looked up by name in the storage and found complete, as ids
    separated by commas."""
    gone: _Ids = ""
    """The backups that the command has looked up by name and found missing or damaged."""

    def lacks(self, backup_id: str) -> bool:
        """Whether this backup is missing, although it is new enough to be one of the newest two."""
        return backup_id != self.newest and backup_id > (self.previous or "")


Call: TypeAlias = Begin | FetchShard | Finish | FetchEnded | Compare | Stored
BY_PATH: Final[dict[str, type[Call]]] = {each.PATH: each for each in get_args(Call)}
BODY_LIMITS: Final = dict.fromkeys(BY_PATH, MAX_BODY_BYTES) | {
    Compare.PATH: MAX_BODY_BYTES + HEAD_BYTES * 4 // 3  # in base64
}
