"""``quorumvault cluster members``: seats, nodes, votes, and cluster file revisions."""

from __future__ import annotations

from dataclasses import asdict
from typing import TYPE_CHECKING

import typer

from quorumvault.cli.exits import Exit
from quorumvault.cli.options import AdminConnection, Format, Output
from quorumvault.cli.output import print_json, table

if TYPE_CHECKING:
    from quorumvault.admin.members.overview import Members


def members(connection: AdminConnection, output: Output = Format.TABLE) -> None:
    """Show seats and nodes, voters and learners per shard, and the cluster file of each node.

    Exit code 4 when a membership change is in progress, or a node does not answer or has an old
    cluster file; 3 when no node answers.
    """
    from quorumvault.admin.client import AdminClient
    from quorumvault.admin.members import overview

    client = AdminClient.from_connection(connection)
    cluster = overview.newest_file(client)
    found = overview.judge(cluster, client.nodes, client.statuses())
    if output is Format.JSON:
        print_json(asdict(found), indent=2)
    else:
        typer.echo("\n".join(render(found)))
    raise typer.Exit(Exit.DEGRADED if found.remarks else Exit.OK)


def render(found: Members) -> list[str]:
    """Return the lines of the table and the remarks."""
    head = ("seat", "node", "DC", "votes in", "learns in", "ledgers", "revision")
    rows = [
        (m.seat, m.node, m.dc[:12], len(m.voter), len(m.learner), m.ledger, m.revision)
        for m in found.members
    ]
    lines = [
        f"{found.name} ({found.cluster_id}): revision {found.revision}",
        f"{found.shards} shards, {found.limit} guesses, {found.grace_s} s of grace",
        f"{found.threshold} seats are needed to evaluate a guess",
        "",
        *table(head, rows),
    ]
    lines += [
        f"node {each.node} had seat {each.seat} until revision {each.revision}; "
        f"{'no node' if each.successor is None else f'node {each.successor}'} has it now"
        for each in found.gone
    ]
    if found.remarks:
        lines += ["", *(f"  - {remark}" for remark in found.remarks)]
    return lines
