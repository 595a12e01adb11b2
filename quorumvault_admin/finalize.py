"""Ends an upgrade by raising the vault's level (versions.md, Finalizing).

Finalizing checks every node, writes the directory's cluster file, and sends that file to the nodes.
It can be repeated after an interruption at any point, and then sends the same file.
"""

from __future__ import annotations

from dataclasses import dataclass
from typing import TYPE_CHECKING

from cluster.levels import HIGHEST_LEVEL
from cluster.membership.cluster_file import ClusterFile, ClusterFileError, at_level, save
from node.monitoring.verdict import Silent
from quorumvault_admin.audit.commands import record_command
from quorumvault_admin.client import AdminClient
from quorumvault_admin.directory import check_files, exclusive, hand_out, load
from quorumvault_admin.errors import DegradedError, InvalidInputError, UnreachableError, translating

if TYPE_CHECKING:
    from collections.abc import Callable
    from pathlib import Path


@dataclass(frozen=True)
class Finalized:
    """The vault's level after finalizing an upgrade, and which nodes have accepted that level."""

    level: int
    changed: list[int]
    """The nodes that accepted the level in this run. In a dry run, those that would."""
    unconfirmed: list[int]
    """The nodes that have not confirmed the level."""


def raise_level(directory: Path, *, dry_run: bool, report: Callable[[str], None]) -> Finalized:
    """Raise the vault to the highest level of this release. A dry run makes only the checks."""
    with exclusive(directory):
        before = load(directory)
        after = at_level(before, HIGHEST_LEVEL)
        client = AdminClient.from_directory(directory, before.nodes)
        behind, unconfirmed = _check(client, before, after.level)
        ready = [node for node in behind if node not in unconfirmed]
        if not dry_run:
            if after != before:
                report(f"Finalizing vault {before.name} ({before.cluster_id}).")
                record_command(directory, "cluster finalize", level=after.level)
                with translating({ClusterFileError: InvalidInputError}):
                    save(directory / "cluster.json", after)
            unconfirmed += hand_out(client, after, ready, f"level {after.level}", report)
    return Finalized(
        after.level, [node for node in ready if node not in unconfirmed], sorted(unconfirmed)
    )


def _check(client: AdminClient, cluster: ClusterFile, level: int) -> tuple[list[int], list[int]]:
    """Return the nodes that are below `level`, and the nodes that cannot accept it now.

    As long as no node has the new level, the upgrade can still be rolled back. So finalizing does
    not begin unless every node can accept the level. Once it has begun, it continues with the
    nodes that can.
    """
    levels: dict[int, int] = {}
    obstacles: dict[int, str] = {}
    for node, status in client.statuses().items():
        if isinstance(status, Silent):
            obstacles[node] = f"{client.label(node)} does not answer ({status.reason})"
            continue
        levels[node] = status.level
        if level not in status.levels:
            obstacles[node] = f"{client.label(node)} runs a release without level {level}"
    if not levels:
        raise UnreachableError(
            f"no node answers at its admin address ({next(iter(obstacles.values()))}), so nothing "
            "was changed. Check that the nodes run and that this machine reaches them"
        )
    check_files(cluster, client, levels)
    # Finalizing counts as begun only if the directory has the new level too. Otherwise a dishonest
    # node could claim that level, and make us finalize the other nodes too early.
    begun = cluster.level == level and level in levels.values()
    if obstacles and not begun:
        raise DegradedError(
            f"{'; '.join(obstacles.values())}: nothing was changed; run this again when every node "
            "is up with this release"
        )
    return [node for node, has in levels.items() if has < level], list(obstacles)
