"""Collects what a restore could not reproduce exactly, and makes one notice for each kind."""

from __future__ import annotations

import threading
from collections import Counter
from enum import Enum
from typing import TYPE_CHECKING, Final

from quorumvault.backup.format.entries import is_within
from quorumvault.backup.paths import path_text
from quorumvault.backup.results import Notice
from quorumvault.storage.messages import Message

if TYPE_CHECKING:
    from collections.abc import Iterator, Sequence

    from quorumvault.backup.catalog import StoredBackup
    from quorumvault.backup.format.entries import EntryPath
    from quorumvault.storage.client import Storage

MAX_NAMED: Final = 5  # the most paths that one message lists


class Difference(Enum):
    """A way in which restored files can differ from the backup, such as a lost owner.

    The member's name gives the code of the notice, and its value is the message.
    """

    OWNER_NOT_RESTORED = (
        "The owner or group of {} could not be set. That takes root, and a disk that has owners."
    )
    SETUID_NOT_RESTORED = "Setuid or setgid was left off {}, whose owner or group was not restored."
    MODE_NOT_RESTORED = "This disk did not keep the permissions of {}. Check who can read there."
    TIME_NOT_RESTORED = "This disk did not keep the modification time of {}."
    ACL_NOT_RESTORED = "The ACL of {} could not be set here, so only the owner has access."
    ATTRIBUTES_NOT_RESTORED = (
        "Extended attributes of {} could not be set. Some take root, and some disks have none."
    )
    SYMLINK_NOT_RESTORED = "This disk can't hold the symlinks {}. Restore them to another disk."
    HARD_LINK_NOT_RESTORED = "This disk refused hard links for {}; each is a separate copy."
    HOLES_NOT_RESTORED = "This disk filled the holes in {} with zeros, which takes more space."
    OTHER_KIND_EXISTS = (
        "Not restored, because the target has another kind of file under that name: {}. Move it"
        " away and run this again."
    )
    APPEARED_MEANWHILE = "Not restored, because files appeared in the target meanwhile: {}."
    NAME_NOT_POSSIBLE = (
        "Not restored, because this disk can't hold the name, or tell it from another one: {}."
        " Restore that to another disk."
    )
    ENTRY_REFUSED = (
        "Not restored, because the disk refused it: {}. Check the disk and its permissions and run"
        " this again, or restore that to another disk."
    )
    ON_ANOTHER_DISK = (
        "Not restored, because its folder is on another disk than the target: {}. Restore that to"
        " an empty folder, and move it from there."
    )
    PARTNER_REFUSED = (
        "Not restored, because the disk refused its database, its log or a hard link to it: {}."
    )
    FOLDER_RENAMED = (
        "The backup contains the hidden folder of an interrupted restore. It was restored as {};"
        " files in it may be incomplete."
    )


class Differences:
    """Collects the paths that could not be restored exactly, by the kind of difference.

    It counts them all, and keeps the first few for the notice. It is thread-safe.
    """

    def __init__(self) -> None:
        self.counts: Counter[Difference] = Counter()
        self._named: dict[Difference, list[EntryPath]] = {}
        self._causes: dict[Difference, set[str]] = {}
        self._lock = threading.Lock()

    def add(self, kind: Difference, path: EntryPath, cause: str = "") -> None:
        """Record that a path was not restored exactly; `cause` is the system's error message."""
        with self._lock:
            if cause:
                self._causes.setdefault(kind, set()).add(cause)
            self.counts[kind] += 1
            self._named[kind] = sorted([*self._named.get(kind, ()), path])[:MAX_NAMED]

    def notices(self) -> tuple[Notice, ...]:
        """One notice for each kind of difference that occurred."""
        return tuple(
            Notice(
                kind.name.lower().replace("_", "-"),
                kind.value.format(self._describe(kind)),
            )
            for kind in Difference
            if kind in self._named
        )

    def _describe(self, kind: Difference) -> str:
        causes = "; ".join(sorted(self._causes.get(kind, ())))
        return name_paths(self._named[kind], self.counts[kind]) + (causes and f" ({causes})")


def backup_notices(
    backup: StoredBackup, selected: StoredBackup, only: Sequence[EntryPath]
) -> Iterator[Notice]:
    """Notices that explain why the restored files may be older or fewer than expected."""
    if selected.generation > backup.generation:
        yield Notice(
            "newer-backup",
            f"This completed the interrupted restore of backup {backup.generation}. Backup"
            f" {selected.generation} was made since; to get that, restore to another folder.",
        )
    if not backup.manifest.finished:
        yield Notice(
            "unfinished-backup",
            f"Backup {backup.generation} was not finished, so it lacks some files of its device.",
        )
    kept = [
        each.path
        for each in backup.manifest.kept
        if not only
        or any(is_within(each.path, path) or is_within(path, each.path) for path in only)
    ]
    if kept:
        yield Notice(
            "carried-over",
            f"Backup {backup.generation} did not read {name_paths(kept[:MAX_NAMED], len(kept))};"
            " the files there date from an earlier backup.",
        )


def refusal_notices(storage: Storage) -> tuple[Notice, ...]:
    """Tell the user about the objects that the storage has refused, if there are any."""
    errors = storage.refusals.errors
    if not errors:
        return ()
    count = f"Objects that the storage refused: {len(errors):,}. They may be intact"
    message = Message(count, ". The first one: ", errors[min(errors)], ".")
    return (Notice("objects-refused", message),)


def name_paths(first: Sequence[EntryPath], count: int) -> str:
    """Format the paths in `first` for a message, and say how many more there are."""
    more = f" and {count - len(first):,} more" if count > len(first) else ""
    return ", ".join(map(path_text, first)) + more
