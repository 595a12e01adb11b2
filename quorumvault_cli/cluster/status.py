"""``quorumvault cluster status``: the health of a cluster, once or repeatedly."""

from __future__ import annotations

import sys
import time
from dataclasses import asdict, dataclass
from typing import TYPE_CHECKING, Annotated, Any, Final

import typer

from quorumvault_cli import collector
from quorumvault_cli.exits import Exit
from quorumvault_cli.options import AdminConnection, Format, Output
from quorumvault_cli.output import print_json

if TYPE_CHECKING:
    from collections.abc import Iterator

    from rich.console import Console, Group

    from node.monitoring.verdict import Overview
    from quorumvault_admin.client import AdminClient
    from quorumvault_cli.cluster.status_table import Row

CODES: Final = {"healthy": Exit.OK, "degraded": Exit.DEGRADED, "no-quorum": Exit.NO_QUORUM}
COLOURS: Final = {"healthy": "bold green", "degraded": "bold yellow", "no-quorum": "bold red"}
STATE_COLOURS: Final = {
    "drained": "yellow",
    "not ready": "yellow",
    "cut off": "red",
    "no answer": "red",
}


@dataclass(frozen=True)
class Snapshot:
    """The status of the whole cluster at one time."""

    at: str
    overview: Overview
    rows: list[Row]
    unreached: str = ""
    """A note about the nodes whose client ports did not answer this machine, or ""."""

    @property
    def exit_code(self) -> Exit:
        """The exit code for this status."""
        return CODES[self.overview.verdict]

    @property
    def summary(self) -> tuple[str, ...]:
        """The headline and its reasons. --watch prints a new line whenever they change."""
        found = self.overview
        return (found.headline, *found.reasons)

    def to_dict(self) -> dict[str, Any]:
        """For ``-o json``: the overview, with all details of each node."""
        from quorumvault_admin.client_ports import LOGINS

        return self.overview.to_dict() | {
            "t": self.at,
            "nodes": [asdict(row) for row in self.rows],
            "not_checked": [each for each in (self.unreached, LOGINS) if each],
        }


def status(
    connection: AdminConnection,
    watch: Annotated[
        bool,
        typer.Option(
            "--watch", description="Repeat until Ctrl-C. Without a terminal, print only changes."
        ),
    ] = False,
    every: Annotated[
        float, typer.Option(ge=0.5, le=3600, description="Seconds between updates, with --watch.")
    ] = 2.0,
    shards: Annotated[bool, typer.Option("--shards", description="Also show each shard.")] = False,
    output: Output = Format.TABLE,
) -> None:
    """Show the health of the vault and of each node, and how many more nodes may fail.

    The exit code is 4 if the vault is degraded, and 5 if it has no quorum. With --watch, the last
    status decides the exit code.
    """
    with collector.importing():
        from quorumvault_admin.client import AdminClient

    client = AdminClient.from_connection(connection)
    if watch:
        raise typer.Exit(_watch(client, every, output, shards=shards))
    seen = next(_snapshots(client))
    if output is Format.JSON:
        print_json(seen.to_dict(), indent=2)
    else:
        console = _console()
        console.print(_render(seen, console.width, shards=shards), soft_wrap=True)
    raise typer.Exit(seen.exit_code)


def _snapshots(client: AdminClient) -> Iterator[Snapshot]:
    """Yield a fresh status of the cluster each time that the caller asks for one.

    The client ports are tried only every `client_ports.REPEAT_S` seconds, because that can be slow.
    """
    import datetime as dt
    from concurrent.futures import ThreadPoolExecutor

    from quorumvault_admin import client_ports
    from quorumvault_cli.cluster.status_table import rows

    ports_due, unreached = time.monotonic(), ""
    while True:
        if time.monotonic() < ports_due:
            overview, reports = client.overview()
        else:
            with ThreadPoolExecutor() as pool:
                ports = pool.submit(client_ports.try_ports, client)
                overview, reports = client.overview()
            unreached = client_ports.describe(ports.result(), overview)
            ports_due = time.monotonic() + client_ports.REPEAT_S
        at = f"{dt.datetime.now(dt.UTC):%Y-%m-%dT%H:%M:%SZ}"
        yield Snapshot(at, overview, rows(overview, reports), unreached)


def _console() -> Console:
    from rich.console import Console

    return Console(highlight=False)


def _render(seen: Snapshot, width: int, *, shards: bool) -> Group:
    from rich.console import Group
    from rich.text import Text

    from quorumvault_admin.client_ports import LOGINS
    from quorumvault_cli.cluster import status_table

    found = seen.overview
    lines = [Text(found.headline, style=COLOURS["no-quorum" if found.next_step else found.verdict])]
    lines += [Text(line) for line in status_table.why(found, width)]
    if found.next_step:
        lines.append(Text(f"Next: {found.next_step}."))
    elif found.runbooks:
        lines += map(Text, status_table.wrapped(f"See {', '.join(found.runbooks)}.", width))
    if seen.unreached:
        warning = status_table.wrapped(f"Not checked: {seen.unreached}.", width)
        lines += [Text(line, style="yellow") for line in warning]
    head, *rows = status_table.table(seen.rows, width)
    lines += [Text(""), Text(head, style="bold")]
    for row, line in zip(seen.rows, rows, strict=True):
        lines.append(Text(line, style=STATE_COLOURS.get(row.state, "")))
    lines += [Text(""), Text(status_table.level_line(seen.rows))]
    lines += map(Text, status_table.build_lines(seen.rows))
    lines += map(Text, status_table.restore_lines(seen.rows))
    lines += map(Text, status_table.service_lines(found))
    lines.append(Text(f"not checked: {LOGINS}"))
    lines.append(Text(status_table.shards_line(found)))
    if shards:
        lines += [Text(line) for line in status_table.shard_table(found.shards)]
    return Group(*lines)


def _watch(client: AdminClient, every: float, output: Format, *, shards: bool) -> Exit:
    """Repeat until Ctrl-C; returns the exit code for the last status."""
    seen: Snapshot | None = None
    live = output is Format.TABLE and sys.stdout.isatty()
    updates = _redraw(client, every, shards=shards) if live else _changes(client, every, output)
    try:
        for each in updates:
            seen = each
    except KeyboardInterrupt:
        return Exit.UNEXPECTED if seen is None else seen.exit_code
    raise RuntimeError("a watch ends only by Ctrl-C")


def _redraw(client: AdminClient, every: float, *, shards: bool) -> Iterator[Snapshot]:
    """Yield the cluster's status every `every` seconds, and redraw it on the terminal."""
    from rich.console import Group
    from rich.live import Live
    from rich.text import Text

    console = _console()
    with Live(console=console, auto_refresh=False) as live:
        for seen in _snapshots(client):
            yield seen  # yield before showing, so that the exit code is that of the shown status
            end = Text(f"{seen.at}, every {every:g} s; press Ctrl-C to stop", style="dim")
            live.update(Group(_render(seen, console.width, shards=shards), end), refresh=True)
            time.sleep(every)


def _changes(client: AdminClient, every: float, output: Format) -> Iterator[Snapshot]:
    """Yield the cluster's status every `every` seconds, and print it if its summary has changed."""
    printed: tuple[object, ...] = ()
    for seen in _snapshots(client):
        yield seen
        if seen.summary != printed:
            printed = seen.summary
            if output is Format.JSON:
                print_json(seen.to_dict())
            else:
                typer.echo(f"{seen.at} {'; '.join(seen.summary)}")
        time.sleep(every)
