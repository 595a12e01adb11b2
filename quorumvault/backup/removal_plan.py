"""Decides which unused chunks to delete now, and which to mark for removal. It does no I/O.

The invariant: a chunk is deleted only if a removal list that is due names it, and no backup uses
it. A list is deleted only together with the last of its chunks. Until then it keeps new backups
from using a chunk that some device may be about to delete (backup-format.md, Removing chunks).
"""

from __future__ import annotations

from dataclasses import dataclass
from typing import TYPE_CHECKING

if TYPE_CHECKING:
    from collections.abc import Mapping, Sequence
    from collections.abc import Set as AbstractSet

    from quorumvault.backup.stored import ChunkName


@dataclass(frozen=True, slots=True)
class RemovalFacts:
    """What is known about the chunks under one key.

    Attributes:
        lists: the chunks in each removal list, by its name. A damaged list has none, and a list
            that the storage refuses is left out.
        due: the names of the lists whose wait is over.
        used: the chunks that any backup needs, by a listing from after that wait.
        stored: the chunks that the storage is known to have. It may have more.

    """

    lists: Mapping[str, AbstractSet[ChunkName]]
    due: Sequence[str]
    used: AbstractSet[ChunkName]
    stored: AbstractSet[ChunkName]


@dataclass(frozen=True, slots=True)
class Deletion:
    """The chunks to delete for one removal list, and whether the list is deleted after them."""

    list_name: str
    chunks: AbstractSet[ChunkName]
    deletes_list: bool


@dataclass(frozen=True, slots=True)
class RemovalPlan:
    """What to delete now, and the unused chunks that go on a new removal list."""

    deletions: Sequence[Deletion]
    to_announce: AbstractSet[ChunkName]


def plan_removal(facts: RemovalFacts) -> RemovalPlan:
    """Decide which announced chunks to delete now, and which unused chunks to announce."""
    announced = {chunk for chunks in facts.lists.values() for chunk in chunks}
    return RemovalPlan(
        deletions=[_deletion(name, facts) for name in facts.due],
        to_announce=facts.stored - facts.used - announced,
    )


def _deletion(list_name: str, facts: RemovalFacts) -> Deletion:
    named = facts.lists[list_name]
    unused = named - facts.used
    if unused == named:
        # The list goes, so this is the last chance for chunks that an outdated listing lacks.
        return Deletion(list_name, unused, deletes_list=True)
    # A backup still uses one of its chunks, so the list stays and every run comes here again.
    # Do not repeat the requests for the chunks that an earlier run has deleted.
    return Deletion(list_name, unused & facts.stored, deletes_list=False)
