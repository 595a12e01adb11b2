"""``quorumvault cluster finalize``: raise the vault's level (versions.md, Finalizing).

It asks every node, writes the directory's cluster file, and sends it to the nodes. It can be
repeated after an interruption at any point, and then sends the same file.
"""

from __future__ import annotations

from typing import TYPE_CHECKING, Annotated

import typer

from quorumvault.admin import directory as cluster_directory
from quorumvault.admin.audit.commands import record_command
from quorumvault.cli.exits import Exit, Failure, failing
from quorumvault.cli.options import ClusterDirectory, Format, Output
from quorumvault.cli.output import print_json, print_message

if TYPE_CHECKING:
    from collections.abc import Sequence
    from pathlib import Path

    from cluster.membership.cluster_file import ClusterFile
    from quorumvault.admin.client import AdminClient


def finalize(
    directory: ClusterDirectory,
    dry_run: Annotated[
        bool, typer.Option("--dry-run", help="Ask every node; change nothing.")
    ] = False,
    output: Output = Format.TABLE,
) -> None:
    """End an upgrade: raise the vault to the level of this release. There is no way back.

    Exit code 3 when no node answers, 4 when a node is away or runs an older release, 8 when the
    directory is older than the nodes' cluster file.
    """
    from cluster.levels import HIGHEST_LEVEL
    from cluster.membership.cluster_file import at_level
    from quorumvault.admin.client import AdminClient

    with cluster_directory.exclusive(directory):
        before = cluster_directory.load(directory)
        after = at_level(before, HIGHEST_LEVEL)
        client = AdminClient.from_directory(directory, before.nodes)
        behind, away = _check(client, before, after.level)
        changed = [node for node in behind if node not in away]
        if not dry_run:
            if after != before:
                record_command(directory, "cluster finalize", level=after.level)
                _save(directory, after)
            away += cluster_directory.hand_out(
                client, after, changed, f"level {after.level}", print_message
            )
            changed = [node for node in changed if node not in away]
    if output is Format.JSON:
        print_json(
            {"level": after.level, "dry_run": dry_run, "changed": changed, "away": sorted(away)}
        )
    if away:
        raise Failure(
            f"finalizing has begun, but level {after.level} is not confirmed by "
            f"{_nodes(sorted(away))}: run this again when every node is up with this release",
            Exit.DEGRADED,
        )
    if output is Format.TABLE:
        typer.echo(_summary(after.level, changed, dry_run=dry_run))


def _check(client: AdminClient, cluster: ClusterFile, level: int) -> tuple[list[int], list[int]]:
    """Return the nodes that are below `level`, and those that cannot take it now.

    While no node has it the way back is open, so one node that cannot take it refuses the whole.
    """
    from node.monitoring.verdict import Silent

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
        raise Failure(
            f"no node answers at its admin address; {next(iter(obstacles.values()))}: nothing was "
            "changed; check that the nodes run and that this machine reaches them",
            Exit.CONNECTION,
        )
    cluster_directory.check_files(cluster, client, levels)
    # The directory counts too: a dishonest node must not end the way back by claiming the level.
    begun = cluster.level == level and level in levels.values()
    if obstacles and not begun:
        raise Failure(
            f"{'; '.join(obstacles.values())}: nothing was changed; run this again when every node "
            "is up with this release",
            Exit.DEGRADED,
        )
    return [node for node, has in levels.items() if has < level], list(obstacles)


def _save(directory: Path, cluster: ClusterFile) -> None:
    from cluster.membership.cluster_file import ClusterFileError, save

    with failing({ClusterFileError: Exit.USAGE}):
        save(directory / "cluster.json", cluster)


def _nodes(nodes: Sequence[int]) -> str:
    return f"node{'s' if len(nodes) > 1 else ''} {', '.join(map(str, nodes))}"


def _summary(level: int, changed: Sequence[int], *, dry_run: bool) -> str:
    if not changed:
        return f"The vault is already at level {level}."
    if dry_run:
        return (
            f"Every node knows level {level}. Without --dry-run, {_nodes(changed)} would take it, "
            "and older releases would no longer start. Nothing was changed."
        )
    return (
        f"The vault is at level {level}; older releases no longer start. Update every copy of "
        "cluster.json that you keep."
    )
