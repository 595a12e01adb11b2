"""Compacts the stores and the audit trail of a stopped node (workers.md, Rewrite).

LMDB and SQLite leave deleted data in the unused parts of their pages. Only a copy of the rows that
are in use is sure to have none of it.
"""

from __future__ import annotations

import os
import shutil
from contextlib import ExitStack
from typing import TYPE_CHECKING, NamedTuple

from cluster.membership.config import ClusterConfig
from cluster.storage import layout
from cluster.storage.data_dir import DataDir, DataDirError, snapshot_folders
from cluster.storage.snapshot_dir import SnapshotDirectory
from hsm import stamps
from node.audit import stopped
from node.config.hsm_settings import hsm_settings
from node.startup.move import ShardMover
from node.startup.start import new_hsm, refusals, start_hsm
from quorumvault_engines.text import shell_word

if TYPE_CHECKING:
    from collections.abc import Callable
    from pathlib import Path

    from cluster.membership.cluster_file import ClusterFile
    from node.config.node_toml import NodeConfig


class Compacted(NamedTuple):
    """The total size of the stores and the audit trail, before and after a compaction."""

    bytes_before: int
    bytes_after: int


def compact(node: NodeConfig, cluster: ClusterFile, report: Callable[[str], None]) -> Compacted:
    """Rewrite the files, and keep their contents. It binds no port and needs no certificate.

    Raises:
        StartRefused: the node runs, its files cannot be used, or there is too little room.
        InputError: the PIN cannot be read.

    """
    root, entry = node.data_dir, cluster.node(node.node_id)
    with ExitStack() as opened, refusals(node, opened):
        _check_stores(root)
        directory = DataDir.claim(root, cluster.cluster_id, node.node_id)
        opened.callback(directory.release)
        _check_nothing_would_stay(root)
        before = _size(root)
        _check_room_for_trail(root)
        hsm = new_hsm(hsm_settings(node, owns_data_dir=True), cluster, entry)
        opened.callback(hsm.close)
        start_hsm(hsm, stamps.LABEL)
        config = ClusterConfig.from_file(cluster, entry.id)
        ShardMover(node, config, directory, hsm, report, task="compacting").compact()
        if stopped.file_of(root).exists():
            report(f"compacting: rewriting {stopped.file_of(root)}")
            stopped.compact(root)
        return Compacted(before, _size(root))


def _check_stores(root: Path) -> None:
    files = [file for found in layout.layouts(root).values() for file in found]
    if not files:
        raise DataDirError(f"data directory {root} has no store: mount its disk, or check data_dir")
    owner = files[0].stat().st_uid
    if os.geteuid() == 0 and owner != 0:
        raise DataDirError(
            f"{files[0]} belongs to user {owner}, who could not open a copy that root makes: run"
            " the command as the node's user"
        )


def _check_nothing_would_stay(root: Path) -> None:
    """Raise DataDirError if deleted data would survive the compaction in a link or a snapshot.

    The compacted copy replaces only one name of the old file, which stays readable under any other.
    """
    for file in layout.data_files(root):
        if file.is_symlink():
            raise DataDirError(
                f"{file} is a link, so deleted data would stay in {file.resolve()}: move that file"
                " to the link's place, or link the whole folder, then repeat the command"
            )
        if file.stat().st_nlink > 1:
            raise DataDirError(
                f"{file} has other hard links, in which deleted data would stay: remove them, then"
                f" repeat the command. To list all links, run: find / -samefile {shell_word(file)}"
            )
    for folder in snapshot_folders(root):  # `DataDir.claim` has tried to empty them.
        if any((folder / name).is_file() for name in SnapshotDirectory(folder).names()):
            raise DataDirError(
                f"the snapshots in {folder} may have deleted data, and cannot be removed: delete"
                " them, then repeat the command"
            )


def _check_room_for_trail(root: Path) -> None:
    file = stopped.file_of(root)
    if file.exists():
        needed, free = stopped.bytes_to_compact(root), shutil.disk_usage(file).free
        if free < needed:
            raise DataDirError(
                f"the compaction of the audit trail needs {needed} bytes free in {file.parent},"
                f" which has {free}: free space, then repeat the command"
            )


def _size(root: Path) -> int:
    files = (*layout.data_files(root), stopped.file_of(root))
    return sum(file.stat().st_size for file in files if file.exists())
