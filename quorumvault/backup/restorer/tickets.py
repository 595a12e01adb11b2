"""What a staging folder records about its restore.

Fields with a default may be absent: a restore that an older version began can be completed.
"""

from __future__ import annotations

from typing import TYPE_CHECKING, Annotated, Final

import msgspec
from msgspec import Meta, Struct

from quorumvault.backup.format.entries import EntryPath  # noqa: TC001 - msgspec reads it
from quorumvault.backup.results import Lost, Notice  # noqa: TC001 - msgspec reads it
from quorumvault.backup.selector import Selector

if TYPE_CHECKING:
    from collections.abc import Iterable

    from quorumvault.backup.catalog import StoredBackup
    from quorumvault.backup.format.keys import Keys
    from quorumvault.backup.restorer.selection import Selection

PREFIX: Final = ".quorumvault-restore-"
FORMAT: Final = 1


class Ticket(Struct, frozen=True, forbid_unknown_fields=True, omit_defaults=True):
    """Identifies a backup and the part of it that is restored.

    A later call with an equal ticket can resume the restore.

    Attributes:
        folder: the key's folder in the storage.
        generation: the number of the backup.
        backup_id: the id of the backup.
        only: the selected paths, sorted; empty for all.
        format: the version of the ticket format.
        exclude: the patterns of what is left out.

    """

    folder: str
    generation: int
    backup_id: bytes
    only: tuple[EntryPath, ...]
    format: int = FORMAT
    exclude: tuple[bytes, ...] = ()

    @classmethod
    def of(cls, backup: StoredBackup, wanted: Selection) -> Ticket:
        """Return the ticket that identifies a restore of the `wanted` paths from this backup."""
        folder, backup_id = backup.name.partition("/")[0], backup.manifest.backup_id
        return cls(folder, backup.generation, backup_id, wanted.paths, FORMAT, wanted.exclude)

    def is_of(self, keys: Iterable[Keys]) -> bool:
        """Whether the backup that is being restored was made under one of these keys."""
        return any(self.folder in {each.folder, each.folder_v1} for each in keys)

    @property
    def name(self) -> str:
        """The name of the staging folder."""
        return f"{PREFIX}{self.generation}-{self.backup_id.hex()[:16]}"


class Totals(Struct, frozen=True, forbid_unknown_fields=True, omit_defaults=True):
    """The counts and the result of a restore, saved before its files are moved to the target.

    Attributes:
        ticket: identifies this restore.
        files: number of files.
        folders: number of folders.
        bytes: the total size of all files.
        final_modes: path and mode of folders whose mode would prevent the moves, deepest last.
        request: how the call that finished the download selected the backup.
        existing, device, created_s, finished, notices, lost, damaged: as in `Restored`.
    """

    ticket: Ticket
    files: int
    folders: int
    bytes: int
    final_modes: tuple[tuple[EntryPath, Annotated[int, Meta(ge=0, le=0o777)]], ...] = msgspec.field(
        name="late"
    )
    existing: int = 0
    request: Selector = Selector()
    device: str = ""
    created_s: int = 0
    finished: bool = True
    notices: tuple[Notice, ...] = ()
    lost: tuple[Lost, ...] = ()
    damaged: tuple[str, ...] = ()


class TicketFile(Struct, frozen=True, forbid_unknown_fields=True):
    """The content of the file `ticket` in a staging folder.

    Attributes:
        ticket: which backup, and which part of it, is restored.
        created: how many folders at the end of the target's path the first call created.
        request: how the first call selected the backup.
    """

    ticket: Ticket
    created: int = msgspec.field(name="made")
    request: Selector = Selector()
