"""``quorumvault events``: the recent events of one node or of all, and new ones."""

from __future__ import annotations

import time
from enum import StrEnum
from typing import TYPE_CHECKING, Annotated, Final

import typer

from quorumvault_cli.completion import node_ids
from quorumvault_cli.exits import exit_code_of_nodes
from quorumvault_cli.options import AdminConnection, Format, OutputLines
from quorumvault_cli.output import print_json, print_message

if TYPE_CHECKING:
    from collections.abc import Iterable

    from quorumvault_admin.client import AdminClient
    from quorumvault_admin.events import NodeEvent

POLL_S: Final = 1.0


class EventLevel(StrEnum):
    """Severities."""

    INFO = "info"
    WARNING = "warning"
    ERROR = "error"


def events(
    connection: AdminConnection,
    node: Annotated[
        int | None,
        typer.Option(
            ge=1,
            description="Ask only this node.",
            show_default="all nodes",
            autocompletion=node_ids,
        ),
    ] = None,
    follow: Annotated[
        bool, typer.Option("--follow", "-f", description="Also show new events, until Ctrl-C.")
    ] = False,
    level: Annotated[
        EventLevel, typer.Option(description="The lowest level to show.")
    ] = EventLevel.INFO,
    last: Annotated[
        int, typer.Option(ge=0, description="How many past events to show; 0 shows all.")
    ] = 100,
    output: OutputLines = Format.TABLE,
) -> None:
    """Show the events of the nodes, sorted by time.

    A node keeps its last 1,000 events, and loses them when it stops.
    """
    from quorumvault_admin.client import AdminClient
    from quorumvault_admin.events import EventPoller, merge

    client = AdminClient.from_connection(connection)
    if node is not None:
        client.require(node)
    nodes = list(client.nodes) if node is None else [node]
    poller = EventPoller(client, nodes, print_message)
    past = merge(poller.poll(), level)
    _print(client, past[-last:] if last else past, output)
    try:
        while follow:
            time.sleep(POLL_S)
            _print(client, merge(poller.poll(), level), output)
    except KeyboardInterrupt:
        return
    raise typer.Exit(exit_code_of_nodes(poller.failures, len(nodes)))


def _print(client: AdminClient, events: Iterable[NodeEvent], output: Format) -> None:
    import msgspec

    for each in events:
        dc = client.nodes[each.node].dc
        if output is Format.JSON:
            print_json({"node": each.node, "dc": dc, **msgspec.to_builtins(each.event)})
        else:
            typer.echo(render(each, dc))


def render(one: NodeEvent, dc: str) -> str:
    """Format an event as one line of text."""
    event = one.event
    shard = "" if event.shard is None else f"shard {event.shard}: "
    return (
        f"{event.t}  node {one.node} {dc[:12]:12}  {event.level:7}  {event.kind:14}  {shard}"
        f"{event.text}"
    )
