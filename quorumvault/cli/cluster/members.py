"""``quorumvault cluster members``: seats, nodes, votes, and cluster file revisions."""

from __future__ import annotations

from typing import TYPE_CHECKING

import typer

from quorumvault.cli.exits import Exit, Failure
from quorumvault.cli.options import AdminConnection, Format, Output
from quorumvault.cli.output import print_json

if TYPE_CHECKING:
    from cluster.membership.cluster_file import ClusterFile
    from quorumvault.admin.client import AdminClient


def members(connection: AdminConnection, output: Output = Format.TABLE) -> None:
    """Show seats and nodes, voters and learners per shard, and the cluster file of each node.

    Exit code 4 when a membership change is in progress, or a node does not answer or has an old
    cluster file; 3 when no node answers.
    """
    from quorumvault.admin.client import AdminClient
    from quorumvault.admin.members import overview

    client = AdminClient.from_connection(connection)
    cluster = _newest_file(client)
    found = overview.judge(cluster, client.nodes, client.statuses())
    if output is Format.JSON:
        print_json(found.to_dict(), indent=2)
    else:
        typer.echo("\n".join(overview.render(found)))
    raise typer.Exit(Exit.DEGRADED if found.remarks else Exit.OK)


def _newest_file(client: AdminClient) -> ClusterFile:
    """The newest cluster file that a node has."""
    from cluster.membership.cluster_file import ClusterFileError, parse

    files: list[ClusterFile] = []
    problems: list[str] = []
    for node in client.nodes:
        answer = client.call(node, "GET", "/v1/cluster")
        if not isinstance(answer, bytes):
            problems.append(f"{client.label(node)}: {answer.reason}")
            continue
        try:
            files.append(parse(answer, f"of node {node}"))
        except ClusterFileError as error:
            problems.append(str(error))
    if not files:
        raise Failure(f"no node returns its cluster file ({'; '.join(problems)})", Exit.CONNECTION)
    return max(files, key=lambda each: (each.epoch, each.revision, each.level))
