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
    """A file in the backups' storage; `name` is the id of its backup, or of the list."""

    name: Annotated[str, Meta(min_length=1, max_length=255)]
    sha256: Sha256


class Restore(Struct, frozen=True, forbid_unknown_fields=True, kw_only=True):
    """What `quorumvault cluster restore` decided.

    Attributes:
        epoch: higher than that of every earlier life.
        revision: of the cluster file at the restore; its members found this life.
        guesses: the most that an account has left after the restore.
        nonce: random, so that two restores from one backup are two lives.
        files: the records to load, one file for each shard in order.
        backups: the sealed `backup.json` of each backup to load or to compare with, as base64.
        ended: the lists of ended registrations to apply.
        ended_until: the Unix time until which those lists have no gap; None if unknown.
        moved_keys: keys that moved to a new vault after the backup come back; from level 5 on.
        left_out: the lists that `--ended-until` excludes. No node reads them: the custodians are
            shown how many keys that revives.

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
