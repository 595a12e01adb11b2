"""``quorumvault events``: the recent events of one node or of all, and new ones."""

from __future__ import annotations

import time
from concurrent.futures import ThreadPoolExecutor
from dataclasses import dataclass, field
from enum import StrEnum
from typing import TYPE_CHECKING, Annotated, Final

import typer

from quorumvault.admin.errors import AdminError
from quorumvault.admin.events import NodeEvent, Reader, merge, render
from quorumvault.cli.completion import node_ids
from quorumvault.cli.exits import Exit, exit_code
from quorumvault.cli.options import AdminConnection, Format, OutputLines
from quorumvault.cli.output import print_json

if TYPE_CHECKING:
    from collections.abc import Iterable

    from quorumvault.admin.answers import Events
    from quorumvault.admin.client import AdminClient

POLL_S: Final = 1.0
MAX_PAGES: Final = 8
"""Pages to read from one node in one poll; the whole buffer of a node is two pages."""


class EventLevel(StrEnum):
    """Severities."""

    INFO = "info"
    WARNING = "warning"
    ERROR = "error"


@dataclass
class EventSource:
    """One node whose events are read."""

    node: int
    reader: Reader = field(default_factory=Reader)
    error: AdminError | None = None
    """Why the last call failed."""


def events(
    connection: AdminConnection,
    node: Annotated[
        int | None,
        typer.Option(
            min=1, help="Only this node.", show_default="all nodes", autocompletion=node_ids
        ),
    ] = None,
    follow: Annotated[
        bool, typer.Option("--follow", "-f", help="Also show new events, until Ctrl-C.")
    ] = False,
    level: Annotated[EventLevel, typer.Option(help="The lowest level to show.")] = EventLevel.INFO,
    last: Annotated[
        int, typer.Option(min=0, help="How many past events to show; 0: all that are kept.")
    ] = 100,
    output: OutputLines = Format.TABLE,
) -> None:
    """Show the events of the nodes, in the order of their clocks.

    A node keeps its last 1,000 events until it stops. Exit code 4 when some node does not answer, 3
    when none does.
    """
    from quorumvault.admin.client import AdminClient

    client = AdminClient.from_connection(connection)
    if node is not None:
        client.require(node)
    sources = [EventSource(each) for each in (client.nodes if node is None else [node])]
    past = merge(_read(client, sources), level)
    _print(client, past[-last:] if last else past, output)
    try:
        while follow:
            time.sleep(POLL_S)
            _print(client, merge(_read(client, sources), level), output)
    except KeyboardInterrupt:
        return
    failed = [each.error for each in sources if each.error is not None]
    if failed:
        raise typer.Exit(Exit.DEGRADED if len(failed) < len(sources) else exit_code(failed[0]))


def _read(client: AdminClient, sources: list[EventSource]) -> list[NodeEvent]:
    """The new events of all nodes, which are asked at the same time."""
    with ThreadPoolExecutor(len(sources)) as pool:
        pages = pool.map(lambda each: _read_node(client, each), sources)
        return [event for page in pages for event in page]


def _read_node(client: AdminClient, source: EventSource) -> list[NodeEvent]:
    from quorumvault.admin.answers import Events

    found: list[NodeEvent] = []
    for _ in range(MAX_PAGES):
        try:
            answer: Events = client.ask(source.node, "GET", source.reader.path, Events)
        except AdminError as error:
            if source.error is None:  # report the error once, not at every poll
                typer.echo(str(error), err=True)
            source.error = error
            break
        if source.error is not None:
            typer.echo(f"{client.label(source.node)} answers again", err=True)
            source.error = None
        page = source.reader.read(answer)
        if page.remark:
            typer.echo(f"{client.label(source.node)} {page.remark}", err=True)
        found += [NodeEvent(source.node, event) for event in page.events]
        if not page.more:
            break
    return found


def _print(client: AdminClient, events: Iterable[NodeEvent], output: Format) -> None:
    import msgspec

    for each in events:
        dc = client.nodes[each.node].dc
        if output is Format.JSON:
            print_json({"node": each.node, "dc": dc, **msgspec.to_builtins(each.event)})
        else:
            typer.echo(render(each, dc))
