"""The backups of one vault in a storage (docs/spec/vault-backup.md).

    vault-<cluster id>/backups/<id>/shard-000 …, shard-end, cluster.json, backup.json
    vault-<cluster id>/ended/<id>.json
    vault-<cluster id>/pinned/<id>.backup, <id>.json, restore-<epoch>.json

No file is ever changed. `backup.json` is written last and removed first, so a backup with that file
is complete even if a command was killed.
"""

from __future__ import annotations

import re
from collections import defaultdict
from contextlib import suppress
from dataclasses import dataclass
from enum import StrEnum
from itertools import compress
from typing import TYPE_CHECKING, Final
from uuid import UUID

import msgspec

from cluster.transport.certificates import CLOCK_SKEW
from cluster.vault_backup.document import (
    ID_PATTERN,
    BackupDamagedError,
    BackupFormatError,
    Summary,
    node_of,
    time_of,
)
from cluster.vault_backup.ended_list import MAX_LIST_BYTES, EndedList, outline, read_ended
from cluster.vault_backup.manifest import MAX_MANIFEST_BYTES, Manifest, reaches, read_manifest
from cluster.vault_backup.shard_file import HEAD_BYTES, checked, open_shard
from quorumvault.storage.errors import Damaged, NotThere
from quorumvault.storage.progress import SILENT, Progress
from quorumvault_engines.stream import SEGMENT_BYTES

if TYPE_CHECKING:
    from collections.abc import Collection, Iterable, Iterator, Sequence

    from cluster.vault_backup.manifest import BackupSummary
    from cluster.vault_backup.shard_file import ShardFile
    from quorumvault.storage.client import Storage
    from quorumvault_engines._engines import Pairs

SMALL_SHARD_BYTES: Final = 2 << 20
"""Files up to this size are transferred many at a time, because round trips take most of their
time. A larger one fills the link by itself."""

_VAULT: Final = re.compile(r"vault-([0-9a-f]{8}(?:-[0-9a-f]{4}){3}-[0-9a-f]{12})")
_BACKUP_FILE: Final = r"/(?:backup\.json|cluster\.json|shard-(?:[0-9]{3}|end))"


class BackupState(StrEnum):
    """The state of a backup. WHOLE means a signed `backup.json` and files of the right sizes."""

    WHOLE = "whole"
    UNFINISHED = "unfinished"
    DAMAGED = "damaged"
    FOREIGN = "foreign"
    NEWER_FORMAT = "newer-format"


@dataclass(frozen=True, slots=True)
class VaultBackup:
    """A backup folder. `manifest` is set if the backup is whole; otherwise `problem` is."""

    id: str
    state: BackupState
    manifest: Manifest | None = None
    problem: str = ""
    stored_bytes: int = 0
    """The size of an unfinished backup so far."""

    @property
    def not_before(self) -> float:
        """The earliest Unix time at which the backup can have begun."""
        return self.manifest.summary.not_before if self.manifest else time_of(self.id)


def vaults_in(storage: Storage) -> list[UUID]:
    """The cluster ids of all vaults that have a folder in the storage."""
    return [UUID(match[1]) for match in map(_VAULT.fullmatch, storage.folders("vault-")) if match]


class Repository:
    """One vault's folder. Every method may raise StorageError."""

    def __init__(self, storage: Storage, cluster_id: UUID) -> None:
        self.storage = storage
        self.cluster_id = cluster_id
        self.root = f"vault-{cluster_id}"

    # ---- backups

    def manifest_name(self, backup_id: str) -> str:
        """The name of `backup.json` in the storage."""
        return f"{self.root}/backups/{backup_id}/backup.json"

    def cluster_file_name(self, backup_id: str) -> str:
        """The name of the unsealed `cluster.json`, for an operator whose copy is outdated."""
        return f"{self.root}/backups/{backup_id}/cluster.json"

    def shard_name(self, backup_id: str, shard: int) -> str:
        """The name of a shard's file in the storage."""
        return f"{self.root}/backups/{backup_id}/shard-{shard:03}"

    def end_name(self, backup_id: str) -> str:
        """The name of the file that holds the time by which all shards of a backup were read.

        That file is removed together with the shards.
        """
        return f"{self.root}/backups/{backup_id}/shard-end"

    def ended_at(self, backup_id: str) -> float | None:
        """Return the Unix time by which all shards were read, or None if that is unknown."""
        try:
            return msgspec.json.decode(self.storage.get(self.end_name(backup_id), 64), type=float)
        except (NotThere, Damaged, msgspec.DecodeError):
            return None

    def backups(self) -> list[VaultBackup]:
        """All backups, newest first; reads no shard file."""
        listed = self._list("backups", _BACKUP_FILE).items()
        found = self.storage.map(lambda each: self._judge(*each), listed)
        return sorted(found, key=lambda each: each.not_before, reverse=True)

    def age_s(self, now: float, epoch: int = 0) -> float | None:
        """The age of the newest whole backup that a quorum confirmed; None if there is none.

        Backups from before the restore that began `epoch` do not count.
        """
        return age_of_newest(self.confirmed(now), now, epoch)

    def confirmed(self, now: float) -> Iterator[BackupSummary]:
        """Yield the whole backups that a quorum confirmed, newest first, reading them lazily."""
        listed = self._list("backups", _BACKUP_FILE).items()
        return _confirmed((self._judge(*each) for each in listed), now)

    def is_whole(self, backup_id: str) -> bool:
        """Whether a backup has a signed `backup.json`, and all of its files in the right sizes.

        The storage is asked for each file by name, because a listing may be outdated.
        """
        return self._judge(backup_id, {}).manifest is not None

    def _judge(self, backup_id: str, sizes: dict[str, int]) -> VaultBackup:
        name = f"backup.json of backup {backup_id}"
        try:
            data = self.storage.get(self.manifest_name(backup_id), MAX_MANIFEST_BYTES)
            manifest = read_manifest(data, name)
            if (owner := manifest.summary.cluster_id) != self.cluster_id:
                problem = f"backup {backup_id} belongs to another vault, {owner}"
                return VaultBackup(backup_id, BackupState.FOREIGN, problem=problem)
            self.check_place(manifest.summary, backup_id)
        except NotThere:
            problem = f"backup {backup_id} is being written, or was interrupted"
            return VaultBackup(
                backup_id, BackupState.UNFINISHED, None, problem, sum(sizes.values())
            )
        except BackupFormatError as error:
            return VaultBackup(backup_id, BackupState.NEWER_FORMAT, problem=str(error))
        except (BackupDamagedError, Damaged) as error:
            return VaultBackup(backup_id, BackupState.DAMAGED, problem=str(error))
        for file in manifest.summary.shards:
            name = self.shard_name(backup_id, file.shard)
            # A listing may be outdated or lack sizes, so query the file itself before reporting
            # damage.
            if sizes.get(name) != file.size and (size := self.storage.size(name)) != file.size:
                how = "is missing" if size is None else f"has {size:,} bytes, not {file.size:,}"
                problem = f"shard {file.shard} of backup {backup_id} {how}"
                return VaultBackup(backup_id, BackupState.DAMAGED, problem=problem)
        return VaultBackup(backup_id, BackupState.WHOLE, manifest)

    def check_place(self, summary: Summary, document_id: str) -> None:
        """Check that a backup or list of endings belongs to this vault and has the expected id.

        Otherwise the file is stored in the wrong place, and BackupDamagedError is raised.
        """
        if summary.cluster_id != self.cluster_id:
            raise BackupDamagedError(
                f"{document_id} belongs to another vault, {summary.cluster_id}"
            )
        if summary.id != document_id:
            raise BackupDamagedError(f"{document_id} is a copy of {summary.id}")

    def verify(self, manifest: Manifest, progress: Progress = SILENT) -> None:
        """Read each shard file and compare its hash, without a key; raises BackupDamagedError."""
        summary = manifest.summary
        progress.phase("check", summary.size)

        def read(file: ShardFile) -> None:
            for piece in checked(summary.id, file, self._pieces(summary.id, file.shard)):
                progress.advance(len(piece))

        self.storage.map(read, (each for each in summary.shards if each.size <= SMALL_SHARD_BYTES))
        for file in summary.shards:
            if file.size > SMALL_SHARD_BYTES:
                read(file)

    def read_shard(self, key: bytes, manifest: Manifest, shard: int) -> Pairs:
        """The records of a shard; raises BackupDamagedError."""
        summary = manifest.summary
        return open_shard(key, summary.id, summary.shards[shard], self._pieces(summary.id, shard))

    def shard_head(self, backup_id: str, shard: int) -> bytes:
        """The first HEAD_BYTES of a shard's sealed file; fewer if it is short, damaged or gone."""
        name, head = self.shard_name(backup_id, shard), b""
        with suppress(NotThere, Damaged), self.storage.open(name) as file:
            while len(head) < HEAD_BYTES and (piece := file.read(HEAD_BYTES - len(head))):
                head += piece
        return head

    def _pieces(self, backup_id: str, shard: int) -> Iterator[bytes]:
        try:
            with self.storage.open(self.shard_name(backup_id, shard)) as file:
                while piece := file.read(SEGMENT_BYTES):
                    yield piece
        except NotThere as error:
            raise BackupDamagedError(f"shard {shard} of backup {backup_id} is missing") from error

    def remove_backup(self, backup_id: str) -> None:
        """Remove a backup. If this is interrupted, the files left count as an unfinished backup."""
        folder = f"{self.root}/backups/{backup_id}"
        self.storage.delete([self.manifest_name(backup_id), self.cluster_file_name(backup_id)])
        self.storage.remove_partial(folder)
        self.storage.delete([each.name for each in self.storage.list(f"{folder}/shard-")])
        self.storage.remove_folder(folder)

    # ---- lists of ended registrations

    def ended_name(self, list_id: str, *, pinned: bool = False) -> str:
        """Return the name of a list of endings in the storage.

        With `pinned`, return the name of the copy that a restore made of that list.
        """
        return f"{self.root}/{'pinned' if pinned else 'ended'}/{list_id}.json"

    def ended_ids(self) -> list[str]:
        """Return the ids of all stored lists of endings, newest first."""
        return list(self.ended_sizes())

    def ended_sizes(self) -> dict[str, int]:
        """Return the size in bytes of each stored list of endings, by id, newest first."""
        return {name: sum(sizes.values()) for name, sizes in self._list("ended", r"\.json").items()}

    def ended_list(self, list_id: str, *, pinned: bool = False) -> EndedList:
        """Read one list of endings; raises BackupDamagedError if it is damaged or missing."""
        name = f"list {list_id} of ended registrations"
        try:
            data = self.storage.get(self.ended_name(list_id, pinned=pinned), MAX_LIST_BYTES)
        except NotThere as error:
            raise BackupDamagedError(f"{name} is missing") from error
        except Damaged as error:
            raise BackupDamagedError(f"{name} is too long") from error
        ended = read_ended(data, name)
        self.check_place(ended.summary, list_id)
        return ended

    def has_list(self, list_id: str) -> bool:
        """Whether the storage has this list of endings or a restore's copy, damaged or not."""
        names = (self.ended_name(list_id, pinned=pinned) for pinned in (True, False))
        return any(self.storage.size(name) is not None for name in names)

    def pinned_list(self, list_id: str, sha256: str) -> EndedList:
        """Read a list of endings that a restore uses, and check that it has the hash `sha256`.

        The copy that the restore made is read, or the original if this storage has no intact copy.
        """
        copied = self.storage.size(self.ended_name(list_id, pinned=True)) is not None
        found = self._original_or_copy(list_id, copied=copied)
        if found.sha256 != sha256:
            raise BackupDamagedError(f"list {list_id} is not the one that cluster.json pins")
        return found

    def whole(self, ended: EndedList) -> EndedList:
        """Return a list of endings with its contents.

        The list is read again if `outline` has dropped its contents to save memory.

        Raises:
            BackupDamagedError: the stored list is damaged or missing.

        """
        return ended if ended.data else self.pinned_list(ended.summary.id, ended.sha256)

    def ended_after(
        self, indices: Sequence[int], without: Collection[int] = ()
    ) -> tuple[list[EndedList], list[str]]:
        """Return the lists of endings that reach beyond `indices`, one log index for each shard.

        The second result has an error text for each damaged list. Lists from the nodes in `without`
        are skipped. Large lists are returned without their contents, which `whole` reads again. The
        copies that restores have made count too, because the backup service removes originals.
        """
        lists, problems = [], []
        copies = self._list("pinned", r"\.json")
        for list_id in sorted({*self.ended_ids(), *copies}, reverse=True):
            if node_of(list_id) in without:
                continue
            try:
                ended = self._original_or_copy(list_id, copied=list_id in copies)
            except BackupDamagedError as error:
                problems.append(str(error))
                continue
            if not reaches(indices, ended.summary.through):
                lists.append(outline(ended))
        return lists, problems

    def _original_or_copy(self, list_id: str, *, copied: bool) -> EndedList:
        try:
            return self.ended_list(list_id, pinned=copied)
        except BackupDamagedError:
            if not copied or self.storage.size(self.ended_name(list_id)) is None:
                raise
        return self.ended_list(list_id)

    # ---- pins

    def restore_name(self, epoch: int) -> str:
        """The name of the cluster file that a restore wrote."""
        return f"{self.root}/pinned/restore-{epoch}.json"

    def pin(self, backups: Iterable[Manifest], lists: Iterable[EndedList]) -> None:
        """Protect the files of a restore from removal.

        A backup gets a marker file. A list of endings is copied, because the backup service
        replaces lists with newer ones.
        """
        for manifest in backups:
            self.storage.put(f"{self.root}/pinned/{manifest.summary.id}.backup", b"pinned\n")
        for ended in map(self.whole, lists):
            self.storage.put(self.ended_name(ended.summary.id, pinned=True), ended.data)
        self.storage.sync()

    def is_pinned(self, backup_id: str) -> bool:
        """Whether a restore has pinned the backup. This avoids listings, which may be outdated."""
        return self.storage.size(f"{self.root}/pinned/{backup_id}.backup") is not None

    def pinned(self, backups: Iterable[VaultBackup]) -> set[str]:
        """The ids of those backups that a restore has pinned."""
        ids = [each.id for each in backups]
        return set(compress(ids, self.storage.map(self.is_pinned, ids)))

    def _list(self, folder: str, ending: str) -> dict[str, dict[str, int]]:
        """File names and sizes, grouped by id, newest first; unrelated files are ignored."""
        prefix = f"{self.root}/{folder}/"
        found: dict[str, dict[str, int]] = defaultdict(dict)
        for each in self.storage.list(prefix):
            if match := re.fullmatch(f"{prefix}({ID_PATTERN}){ending}", each.name):
                with suppress(ValueError):
                    time_of(match[1])
                    found[match[1]][each.name] = each.size
        return dict(sorted(found.items(), reverse=True))


def _confirmed(backups: Iterable[VaultBackup], now: float) -> Iterator[BackupSummary]:
    for backup in backups:
        # Ignore a backup dated in the future: it would hide that backups have stopped.
        is_past = time_of(backup.id) < now + CLOCK_SKEW.total_seconds()
        if backup.manifest and backup.manifest.summary.barrier and is_past:
            yield backup.manifest.summary


def age_among(backups: Iterable[VaultBackup], now: float) -> float | None:
    """Like `Repository.age_s`, but for backups that the caller has already read."""
    newest_first = sorted(backups, key=lambda each: each.id, reverse=True)
    return age_of_newest(_confirmed(newest_first, now), now, 0)


def age_of_newest(backups: Iterable[BackupSummary], now: float, epoch: int) -> float | None:
    """The age of the first of these backups that is of `epoch` or a later one; None if none is."""
    current = (each for each in backups if each.epoch >= epoch)
    return next((max(0.0, now - time_of(each.id)) for each in current), None)
