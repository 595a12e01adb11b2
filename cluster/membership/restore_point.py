"""`restore` in `cluster.json`: the backup from which this life of the vault began.

It is part of the life id, so it never changes within a life.
"""

from __future__ import annotations

from typing import Annotated

from msgspec import UNSET, Meta, Struct, UnsetType

from cluster.limits import MAX_RESTORED_GUESSES
from cluster.types import MAX_EPOCH

Sha256 = Annotated[str, Meta(pattern=r"\A[0-9a-f]{64}\Z")]


class PinnedFile(Struct, frozen=True, forbid_unknown_fields=True):
    """The name and SHA-256 of a file in the storage that holds the vault's backups.

    `name` is the id of the file's backup, or of a list of ended registrations.
    """

    name: Annotated[str, Meta(min_length=1, max_length=255)]
    sha256: Sha256


class Restore(Struct, frozen=True, forbid_unknown_fields=True, kw_only=True):
    """What `quorumvault cluster restore` decided.

    Attributes:
        epoch: a number that is higher than that of every earlier restore.
        revision: the cluster file's revision at the restore, which names the first members.
        guesses: the most guesses that an account has left after the restore.
        nonce: random, so that two restores from one backup get different life ids.
        files: the records to load, one file for each shard in order.
        backups: the sealed `backup.json` of each backup to load or to compare with, as base64.
        ended: the lists of ended registrations to apply.
        ended_until: the Unix time until which those lists have no gap; None if unknown.
        moved_keys: whether keys that moved to a new vault after the backup come back (level 5 on).
        left_out: the lists that `--ended-until` excludes. No node reads them: the custodians are
            shown how many keys that revives.
        time: the Unix time at which the undo period of each deleted key restarts (level 6 on).

    """

    epoch: Annotated[int, Meta(ge=1, le=MAX_EPOCH)]
    revision: Annotated[int, Meta(ge=0)]
    guesses: Annotated[int, Meta(ge=1, le=MAX_RESTORED_GUESSES)]
    nonce: Annotated[str, Meta(pattern=r"\A[0-9a-f]{32}\Z")]
    files: tuple[PinnedFile, ...]
    backups: tuple[bytes, ...]
    ended: tuple[PinnedFile, ...]
    ended_until: Annotated[int, Meta(ge=0, le=2**37)] | None = None
    moved_keys: bool | UnsetType = UNSET
    left_out: tuple[PinnedFile, ...] | UnsetType = UNSET
    time: Annotated[int, Meta(ge=0, le=2**37)] | UnsetType = UNSET
