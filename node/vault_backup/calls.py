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
"""The time limit for a comparison, in which its 1.4 MB cross a link of 100 kbit/s."""


class Begin(Struct, frozen=True, forbid_unknown_fields=True):
    """Starts a backup and discards any unfinished one.

    The answer is `Begun`, or 503 with `no-quorum`, `disk` or `busy`.
    """

    PATH: ClassVar[str] = "/v1/backup"
    id: DocumentId
    barrier: bool
    """Whether the backup must have every write that the vault acknowledged before the call."""


class Begun(Struct, frozen=True):
    """How many shards there are to fetch, and whether `FetchShard` may have `pause_s`."""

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
    """A parameter of the query, where nodes expect it. They refuse an unknown field in the body."""
    backup_age_s: UnixTime | None
    """None if the storage has no backup."""
    ended: bool
    """Whether complete lists of ended registrations from two nodes were stored just now."""


MAX_WANTED: Final = 9
"""The backups that a node may ask about: the newest one, and the lost ones that it remembers."""
_Ids: TypeAlias = Annotated[str, Meta(pattern=rf"\A(({ID_PATTERN}),?){{0,{MAX_WANTED}}}\Z")]


class Wanted(Struct, frozen=True):
    """The answer to `Stored`: backups that the command should ask the storage for by name.

    A listing may be outdated, so it cannot show that a backup is lost.
    """

    wanted: Annotated[list[DocumentId], Meta(max_length=MAX_WANTED)] = []


class Newest(Struct, frozen=True):
    """The two newest whole backups of one storage. The fields are in the query of `Stored`."""

    storage: Annotated[str, Meta(pattern=r"\A[0-9a-f]{16}\Z")]
    """Tells the storages of a vault apart."""
    newest: DocumentId | None = None
    previous: DocumentId | None = None
    by_name: bool = False
    """Nodes of 0.9.0 trust a listing alone unless this is set. Later nodes never do."""
    whole: _Ids = ""
    """The backups that it has asked the storage for by name, and found whole."""
    gone: _Ids = ""
    """Those that it has found missing or damaged."""

    def lacks(self, backup_id: str) -> bool:
        """Whether a backup would be one of the two if it still existed, but is not."""
        return backup_id != self.newest and backup_id > (self.previous or "")


Call: TypeAlias = Begin | FetchShard | Finish | FetchEnded | Compare | Stored
BY_PATH: Final[dict[str, type[Call]]] = {each.PATH: each for each in get_args(Call)}
BODY_LIMITS: Final = dict.fromkeys(BY_PATH, MAX_BODY_BYTES) | {
    Compare.PATH: MAX_BODY_BYTES + HEAD_BYTES * 4 // 3  # in base64
}
