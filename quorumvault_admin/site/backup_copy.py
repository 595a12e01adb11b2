"""Copies the backups of a restore from a local folder to a place that the node's user can read."""

from __future__ import annotations

import shutil
from typing import TYPE_CHECKING, Final

from cluster.vault_backup.document import BackupDamagedError
from cluster.vault_backup.manifest import read_manifest
from quorumvault_admin.errors import InvalidInputError, translating

if TYPE_CHECKING:
    from pathlib import Path

    from cluster.membership.cluster_file import ClusterFile
    from quorumvault_admin.site.layout import Layout

NAME: Final = "backups-to-load"
"""The name of the copy in the node's folder. It is deleted once the node has started."""


def is_folder(url: str) -> bool:
    """Whether `--from` names a folder of this machine."""
    return "://" not in url


def check(folder: Path, cluster: ClusterFile) -> None:
    """Refuse a folder of backups that was copied before `cluster restore` ran.

    Such a folder lacks the restored vault's cluster file, which that command stores with the
    backups.
    """
    if not (folder / f"vault-{cluster.cluster_id}/pinned/restore-{cluster.epoch}.json").exists():
        raise InvalidInputError(
            f"{folder} lacks restore {cluster.epoch} of vault {cluster.name}. Nothing was changed: "
            "give a copy of the backups that was made after 'quorumvault cluster restore'"
        )


@translating({BackupDamagedError: InvalidInputError})
def make(folder: Path, cluster: ClusterFile, layout: Layout) -> None:
    """Copy only the backups that the restore uses, and its lists of locks and deletions."""
    root = folder / f"vault-{cluster.cluster_id}"
    manifests = cluster.restore.backups if cluster.restore else ()
    used = [f"backups/{read_manifest(each, 'cluster.json').summary.id}" for each in manifests]
    for path in (each for name in (*used, "pinned") for each in (root / name).glob("[!.]*")):
        target = layout.home / NAME / path.relative_to(folder)
        with path.open("rb") as source, layout.writing(target):
            target.parent.mkdir(parents=True, exist_ok=True)
            with target.open("wb") as copy:
                shutil.copyfileobj(source, copy)
