"""The earlier restores of a vault (docs/spec/restore.md, Restoring again).

A list of endings says in which epoch it was written, but not from which backups that epoch began. A
restore must know those backups before it can apply the list. They are named in the cluster files of
earlier restores. The cluster directory is searched for these files first, because the copies in the
storage are not signed, and a second storage may not have them.
"""

from __future__ import annotations

import re
from contextlib import suppress
from dataclasses import dataclass
from typing import TYPE_CHECKING, Self

from cluster.membership.cluster_file import MAX_FILE_BYTES, ClusterFileError, load, parse
from quorumvault.storage.errors import Damaged, NotThere

if TYPE_CHECKING:
    from collections.abc import Mapping, Sequence
    from pathlib import Path

    from cluster.membership.cluster_file import ClusterFile
    from cluster.membership.restore_point import Restore
    from quorumvault_admin.vault_backup.repository import Repository


def before_name(epoch: int) -> str:
    """The name under which a restore keeps the cluster file that it replaces."""
    return f"cluster.before-{epoch}.json"


@dataclass(frozen=True, slots=True)
class RestoreHistory:
    """The restores that led to a cluster file.

    Attributes:
        restores: those that the cluster directory describes, newest first.
        gaps: the epochs whose `cluster.before-<epoch>.json` is missing or damaged.

    """

    repository: Repository
    restores: Sequence[Restore]
    gaps: Sequence[int]

    @classmethod
    def read(cls, repository: Repository, cluster: ClusterFile, directory: Path | None) -> Self:
        """Collect the earlier restores from `cluster` and the cluster files that it replaced.

        `directory` is None on a node, which has no cluster directory.
        """
        replaced = _replaced_files(directory, cluster) if directory else {}
        restores, gaps = [], []
        while cluster.restore:
            restores.append(cluster.restore)
            if directory and cluster.epoch not in replaced:
                gaps.append(cluster.epoch)
            if not (earlier := [epoch for epoch in replaced if epoch <= cluster.epoch]):
                break
            cluster = replaced[max(earlier)]
        return cls(repository, restores, gaps)

    def restore_of(self, epoch: int) -> Restore | None:
        """Return the restore that began an epoch, if the directory or the storage describes it."""
        for restore in self.restores:
            if restore.epoch == epoch:
                return restore
        try:
            data = self.repository.storage.get(self.repository.restore_name(epoch), MAX_FILE_BYTES)
            stored = parse(data).restore
        except (NotThere, Damaged, ClusterFileError):
            return None
        return stored if stored and stored.epoch == epoch else None


def _replaced_files(directory: Path, cluster: ClusterFile) -> Mapping[int, ClusterFile]:
    """The readable cluster files that restores have replaced, by the epoch of that restore."""
    found = {}
    for path in directory.iterdir():
        if match := re.fullmatch(r"cluster\.before-([0-9]+)\.json", path.name):
            with suppress(ClusterFileError):
                before, epoch = load(path), int(match[1])
                if before.cluster_id == cluster.cluster_id and before.epoch < epoch:
                    found[epoch] = before
    return found
