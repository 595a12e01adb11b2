"""Backs up and restores a process cluster, as in docs/operate/disaster-recovery.md.

The operator's steps call the operator's library. The steps in a data center run as commands,
because each node has its own HSM token, and SoftHSM finds it through the process's environment.
"""

from __future__ import annotations

import asyncio
import json
import os
import shutil
import sys
from contextlib import contextmanager
from functools import partial
from typing import TYPE_CHECKING, Any

from chaos.local.cluster import ClusterError, ProcessNode, run, softhsm_module
from chaos.local.python_process import QUORUMVAULT
from quorumvault.storage.client import Storage
from quorumvault.storage.errors import BackupError
from quorumvault_admin.errors import AdminError
from quorumvault_admin.restore.vault import RestoreOptions, RestorePlan, prepare_restore
from quorumvault_admin.vault_backup import KEEP
from quorumvault_admin.vault_backup.job import BackupJob

if TYPE_CHECKING:
    from collections.abc import Awaitable, Iterable, Iterator
    from pathlib import Path

    from chaos.local.cluster import ProcessCluster


async def command(*words: object, node: ProcessNode | None = None) -> Any:
    """Run a command, on the machine of `node` if given; returns its JSON."""
    argv = [*QUORUMVAULT, *map(str, words), "-o", "json"]
    environment = dict(os.environ) if node is None else node.environment
    return json.loads(await run(argv, environment, " ".join(map(str, words[:2]))))


def back_up(connection_file: Path, storage: Path, node: int | None = None) -> None:
    """Store a backup as `quorumvault cluster backup` does; `node` is a survivor to ask."""
    with _failing("cluster backup"):
        _job(connection_file, storage, node).run()


def store_lists(connection_file: Path, storage: Path) -> None:
    """Store only the lists of ended registrations, which must be complete."""
    with _failing("cluster backup --ended-only"):
        ended, _ = _job(connection_file, storage, None).store_lists()
    if not ended.complete:
        raise ClusterError("fewer than two lists of ended registrations are complete")


def _job(connection_file: Path, storage: Path, node: int | None) -> BackupJob:
    return BackupJob(
        connection=connection_file,
        open_storage=partial(Storage, str(storage)),
        warn=_warn,
        node=node,
        keep=KEEP if node is None else None,
    )


def set_aside(cluster: ProcessCluster, number: int, folder: Path) -> ProcessNode:
    """Copy a stopped node with its disk, token and certificate, so that it can return later."""
    node, pair = cluster.nodes[number], cluster.root / "cluster" / "nodes" / str(number)
    copy = ProcessNode(node.entry, folder)
    shutil.copytree(node.folder, folder)
    for name in ("cert.pem", "key.pem"):
        shutil.copy2(pair / name, folder)
    config = node.config.read_text()
    for former in (node.folder, pair):
        config = config.replace(f'"{former}/', f'"{folder}/')
    copy.config.write_text(config)
    copy.use_token_dir()
    return copy


async def destroy(cluster: ProcessCluster, *numbers: int) -> None:
    """Kill nodes, and delete their disks, tokens and PINs; logs and witness files stay."""
    await cluster.kill(*numbers)
    for node in (cluster.nodes[number] for number in numbers):
        shutil.rmtree(node.data_dir)
        shutil.rmtree(node.token_dir)
        for name in ("pin", "so-pin", "cluster.json"):
            (node.folder / name).unlink()


async def prepare(cluster: ProcessCluster, storage: Path) -> RestorePlan:
    """Prepare the restore as `quorumvault cluster restore` does."""
    with _failing("cluster restore"), Storage(str(storage)) as opened:
        plan = await asyncio.to_thread(
            prepare_restore, cluster.root / "cluster", opened, RestoreOptions(), warn=_warn
        )
    cluster.cluster_file = plan.after
    return plan


async def provision(cluster: ProcessCluster, numbers: Iterable[int], *options: str) -> None:
    """Give destroyed nodes the new cluster file, and run `quorumvault hsm provision` for each."""
    nodes = [cluster.nodes[number] for number in numbers]
    for node in nodes:
        shutil.copyfile(cluster.root / "cluster" / "cluster.json", node.cluster_file)
    await _at_once(
        cluster.provision(node, softhsm_module(), node.cluster_file, *options) for node in nodes
    )


async def load_backup(cluster: ProcessCluster, storage: Path, numbers: Iterable[int]) -> None:
    """Run `quorumvault node restore` for each node."""
    await _at_once(
        command("node", "restore", "--config", node.config, "--from", storage, node=node)
        for node in (cluster.nodes[number] for number in numbers)
    )


@contextmanager
def _failing(step: str) -> Iterator[None]:
    try:
        yield
    except (AdminError, BackupError) as error:
        raise ClusterError(f"{step} failed: {error}") from error


def _warn(problem: str) -> None:
    sys.stderr.write(f"Warning: {problem}\n")


async def _at_once(steps: Iterable[Awaitable[object]]) -> None:
    for result in await asyncio.gather(*steps, return_exceptions=True):
        if isinstance(result, BaseException):
            raise result
