"""Finds the files that need damaged or refused objects, and the older backups that have them."""

from __future__ import annotations

from dataclasses import dataclass, field
from typing import TYPE_CHECKING

from quorumvault.backup.errors import AnotherWriter
from quorumvault.backup.format.entries import File, Folder, database_of
from quorumvault.backup.paths import path_text
from quorumvault.backup.restorer.databases import may_be_database
from quorumvault.backup.restorer.notices import MAX_NAMED, name_paths
from quorumvault.backup.results import Notice
from quorumvault.backup.stored import is_gone, spare_name
from quorumvault.storage.errors import ObjectRefused
from quorumvault.storage.messages import Message, Remedy

if TYPE_CHECKING:
    from collections.abc import Iterable

    from quorumvault.backup.catalog import Catalog, StoredBackup
    from quorumvault.backup.errors import Damaged
    from quorumvault.backup.file_list import FileLists
    from quorumvault.backup.format.entries import Chunk, Entry, EntryPath
    from quorumvault.backup.format.pages import Gap
    from quorumvault.backup.restorer.selection import Selection


@dataclass
class Losses:
    """The chunks and pages of a backup that have no readable copy, and the files that need them."""

    chunks: dict[Chunk, Damaged | ObjectRefused] = field(default_factory=dict)
    gaps: set[Gap] = field(default_factory=set)
    files: dict[EntryPath, int | None] = field(default_factory=dict)  # each with an older backup

    def __bool__(self) -> bool:
        return bool(self.files or self.gaps)

    def __str__(self) -> str:
        named = [name_paths(sorted(self.files)[:MAX_NAMED], len(self.files))]
        for gap in sorted(self.gaps)[:MAX_NAMED]:
            after, before = path_text(gap.after) or "the start", path_text(gap.before) or "the end"
            named.append(f"all files between {after} and {before}")
        return ", and ".join(filter(None, named))

    def add_files(self, entries: Iterable[Entry]) -> None:
        """Add the files that need a lost chunk; a database and its logs are lost together."""
        databases: set[EntryPath] = set()
        links: set[tuple[int, ...]] = set()  # a hard link shares the bytes of an incomplete file
        for file in (entry for entry in entries if isinstance(entry, File)):
            database = database_of(file.path) or ()
            unlisted = any(gap.contains(database) for gap in self.gaps)
            if may_be_database(file.size):
                databases.add(file.path)
            if file.link_group in links or any(part[0] in self.chunks for part in file.parts):
                links.update(filter(None, [file.link_group]))
                self.files |= dict.fromkeys({file.path} | (databases & {database}))
            elif unlisted or (database in databases and database in self.files):
                self.files[file.path] = None

    def find_older(
        self, catalog: Catalog, lists: FileLists, backup: StoredBackup, selection: Selection
    ) -> None:
        """For each lost file, find the newest older backup that has a readable version of it."""
        gaps = self.gaps
        for older in catalog.of_series(catalog.series_of(backup)):
            if older.generation >= backup.generation or (not gaps and all(self.files.values())):
                continue
            lists.download(older, partial=True)
            theirs = Losses(self.chunks)
            try:
                theirs.add_files(lists.entries(older, theirs.gaps))
            except ObjectRefused:  # a manifest of format 1
                continue
            for entry in selection.select(lists.entries(older, theirs.gaps)):
                path = entry.path
                is_lost = path in self.files or any(gap.contains(path) for gap in gaps)
                # A log belongs only to the database of its own backup.
                taken = self.files.get(path) or self.files.get(database_of(path) or ())
                if is_lost and not isinstance(entry, Folder) and taken in {None, older.generation}:
                    self.files[path] = None if path in theirs.files else older.generation
            if older.manifest.finished and not theirs.gaps:
                gaps = set()  # still older lists would add files that were deleted since

    def notice(self, generation: int, *, from_older: bool) -> Notice:
        """Return a notice that names the lost files, and says how the user may still get them."""
        found = sum(map(bool, self.files.values()))
        remedy = Remedy("restore-from-older", "which are restored only on request")
        used = "which take their place. To get the newest ones later, move the older versions away"
        offer = Message(f"Older backups have {found:,} of them, ", used if from_older else remedy)
        older = offer if found else "No older backup has them"
        if all(isinstance(error, ObjectRefused) for error in self.chunks.values()):
            message = Message(
                f"The storage refused the objects of backup {generation} that hold {self}. ",
                older,
                ". Once the storage delivers the objects, the same restore adds the missing files.",
            )
            return Notice("files-refused", message)
        message = Message(
            f"Backup {generation} is damaged, and lacks {self}. ",
            older,
            ". If a device still has the files, verify the backup there and make a new one; the"
            " same restore then adds the missing files.",
        )
        return Notice("files-lost", message)


def check_not_replaced(catalog: Catalog, backup: StoredBackup) -> None:
    """Raise AnotherWriter if objects are missing because the backup was removed meanwhile."""
    if not all(is_gone(catalog.storage, name) for name in (backup.name, spare_name(backup.name))):
        return
    catalog.refresh()
    newer = [each for each in catalog.backups if each.generation > backup.generation]
    how = f"replaced by backup {newer[0].generation}" if newer else "removed"
    raise AnotherWriter(f"backup {backup.generation} was {how} while it was read; call again")
