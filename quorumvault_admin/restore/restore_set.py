"""The backups that one restore uses, and how `cluster.json` pins them by their hashes.

The operator chooses the backups without having the backup key. Custodians and nodes have the key,
and check that choice: the custodians check each sealed `backup.json`, and the nodes also check the
shard files.
"""

from __future__ import annotations

import time
from dataclasses import dataclass
from typing import TYPE_CHECKING, Final

from msgspec import UNSET
from msgspec.structs import replace

from cluster.membership.cluster_file import same_cluster
from cluster.membership.restore_point import PinnedFile, Restore
from cluster.state_machine.restore import guesses_after_restore
from cluster.types import MAX_EPOCH
from cluster.vault_backup.document import BackupDamagedError
from cluster.vault_backup.ended_list import complete_until
from cluster.vault_backup.manifest import open_manifest, read_manifest
from quorumvault_admin.errors import ConflictError
from quorumvault_engines.text import timestamp

if TYPE_CHECKING:
    from collections.abc import Collection, Iterable, Sequence

    from cluster.membership.cluster_file import ClusterFile
    from cluster.vault_backup.ended_list import EndedList
    from cluster.vault_backup.manifest import Manifest

DAY_S: Final = 86_400
FIRST_DAY: Final = 1_767_225_600
"""The day from which `next_epoch` counts, 2026-01-01, as Unix time."""
MAX_EPOCH_BY_CLOCK: Final = MAX_EPOCH - 1000
"""Caps the epoch derived from the date, so that a wrong clock leaves room for 1,000 restores."""


class RestoreMismatchError(ConflictError):
    """`cluster.json` contradicts the backups that it pins."""

    def __init__(self, what: str) -> None:
        super().__init__(
            f"cluster.json {what}: nothing was changed; run 'quorumvault cluster restore' with the "
            "vault's newest cluster.json, and use the result unedited"
        )


@dataclass(frozen=True, slots=True)
class RestoreSet:
    """Backups from one life of the vault.

    Each shard is loaded from the backup that has the highest log index for it. If several backups
    have that index, the first of them is used.
    """

    cluster: ClusterFile
    backups: tuple[Manifest, ...]

    def source(self, shard: int) -> Manifest:
        """The backup from which a shard is loaded."""
        return max(self.backups, key=lambda each: each.summary.shards[shard].index)

    def second(self, shard: int) -> Manifest | None:
        """The backup with which a shard is compared: the most advanced one from another seat."""
        same = same_seats(self.cluster, [self.source(shard).summary.node])
        others = tuple(each for each in self.backups if each.summary.node not in same)
        return RestoreSet(self.cluster, others).source(shard) if others else None

    @property
    def sources(self) -> list[Manifest]:
        """For each shard, the backup from which it is loaded."""
        return [self.source(shard) for shard in range(self.cluster.shards)]

    @property
    def epoch(self) -> int:
        """The epoch in which the backups were made."""
        return self.backups[0].summary.epoch

    @property
    def indices(self) -> list[int]:
        """The log index at which each shard is restored."""
        return [each.summary.shards[shard].index for shard, each in enumerate(self.sources)]

    @property
    def files(self) -> tuple[PinnedFile, ...]:
        """For each shard, the backup id and the hash of the file that is loaded."""
        return tuple(
            PinnedFile(each.summary.id, each.summary.shards[shard].sha256)
            for shard, each in enumerate(self.sources)
        )

    def needed(self) -> RestoreSet:
        """Return a set without the backups that no shard is loaded from or compared with."""
        sources = self.sources
        used = [*sources, *map(self.second, range(len(sources)))]
        return RestoreSet(self.cluster, tuple(each for each in self.backups if each in used))

    def pinned(
        self,
        lists: Sequence[EndedList],
        left_out: Sequence[EndedList],
        epoch: int,
        nonce: str,
        *,
        moved: bool,
    ) -> Restore:
        """Build the `restore` field for the restored vault's cluster file.

        The field identifies these backups and the lists of endings by their hashes.
        """
        return Restore(
            epoch=epoch,
            revision=self.cluster.revision,
            guesses=guesses_after_restore(self.cluster.limit),
            nonce=nonce,
            files=self.files,
            backups=tuple(each.data for each in self.backups),
            ended=_pins(lists),
            ended_until=complete_until(self.cluster, lists, self.indices),
            moved_keys=moved or UNSET,
            left_out=_pins(left_out) or UNSET,
        )


def latest_life(cluster: ClusterFile, backups: Sequence[Manifest]) -> RestoreSet:
    """Return the backups with the highest epoch.

    The dates of the backups are ignored, because a node from before a restore may come back and be
    backed up after that restore.
    """
    epoch = max(each.summary.epoch for each in backups)
    return RestoreSet(cluster, tuple(each for each in backups if each.summary.epoch == epoch))


def backup_options(files: Iterable[PinnedFile]) -> str:
    """Return the `--backup` options of `cluster restore` that select the backups of these files."""
    return " ".join(f"--backup {name}" for name in sorted({pin.name for pin in files}))


def _pins(lists: Sequence[EndedList]) -> tuple[PinnedFile, ...]:
    return tuple(PinnedFile(each.summary.id, each.sha256) for each in lists)


def same_seats(cluster: ClusterFile, nodes: Collection[int]) -> set[int]:
    """These nodes, plus every past or present node that shares a seat with one of them."""
    seats = {each.seat for each in cluster.all_nodes() if each.id in nodes}
    return {*nodes, *(each.id for each in cluster.all_nodes() if each.seat in seats)}


def next_epoch(last: int, now: float) -> int:
    """Return an epoch above `last`.

    The epoch is at least the number of days since FIRST_DAY. So it is usually also above the
    epochs of earlier restores that an outdated cluster file does not know.
    """
    return max(last + 1, min(int(now - FIRST_DAY) // DAY_S, MAX_EPOCH_BY_CLOCK))


def open_pinned(key: bytes, cluster: ClusterFile, restore: Restore) -> RestoreSet:
    """Check the cluster file's `restore` field, and return the backups that it names.

    Raises:
        BackupDamagedError: one of the backups was not sealed by this vault.
        RestoreMismatchError: the cluster file was edited, or is older than one of the backups.
        ConflictError: the restore's time is far ahead of this machine's clock.

    """
    found = RestoreSet(
        cluster,
        tuple(read_manifest(data, "the backup in cluster.json") for data in restore.backups),
    )
    for manifest in found.backups:
        check_same_vault(key, cluster, manifest)
        summary = manifest.summary
        if summary.epoch >= restore.epoch or summary.revision > restore.revision:
            raise RestoreMismatchError(f"is older than backup {summary.id}")
    if not found.backups or found.files != restore.files:
        raise RestoreMismatchError("pins other files than those of its backups")
    if restore.guesses != guesses_after_restore(cluster.limit):
        raise RestoreMismatchError(f"leaves {restore.guesses} of {cluster.limit} guesses")
    if cluster.restored_at > time.time() + DAY_S:  # No deleted key would be purged until then.
        raise ConflictError(
            f"the restore is dated {timestamp(cluster.restored_at)}, and this machine's clock says"
            f" {timestamp(time.time())}: nothing was changed. Correct this clock, or correct that"
            " of the operator's machine and run 'quorumvault cluster restore' with --again"
        )
    return found


def check_same_vault(key: bytes, cluster: ClusterFile, manifest: Manifest) -> None:
    """Check a backup's seal, and that its settings, keys and members match those of `cluster`.

    It raises the same errors as `open_pinned`.
    """
    sealed, name = open_manifest(key, manifest), f"backup {manifest.summary.id}"
    for field in ("limit", "grace_s", "shards"):
        ours, theirs = getattr(cluster, field), getattr(sealed, field)
        if ours != theirs:
            raise RestoreMismatchError(f"has {field} {ours}, and {name} has {theirs}")
    if not same_cluster(sealed, replace(cluster, restore=UNSET)):
        raise RestoreMismatchError(f"has another name or other keys than {name}")
    members = {(each.id, each.seat, each.joined) for each in cluster.all_nodes()}
    if any((each.id, each.seat, each.joined) not in members for each in sealed.all_nodes()):
        raise RestoreMismatchError(f"has other members than {name}")


def restored_backups(key: bytes, cluster: ClusterFile, restore: Restore) -> RestoreSet:
    """Like `open_pinned`, but a damaged backup is also reported as a mismatch."""
    try:
        return open_pinned(key, cluster, restore)
    except BackupDamagedError as error:
        raise RestoreMismatchError(f"has a false backup ({error})") from error
