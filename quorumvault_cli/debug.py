"""``quorumvault debug``: collect diagnostic data."""

from __future__ import annotations

from pathlib import Path
from typing import Annotated

import typer

from quorumvault_cli.options import AdminConnection
from quorumvault_cli.output import print_message

app = typer.Typer(no_args_is_help=True)


@app.callback()
def _debug() -> None:
    """Make Typer treat `bundle` as a subcommand, although it is the only command of this group."""


@app.command("bundle")
def bundle(
    connection: AdminConnection,
    output: Annotated[
        Path | None,
        typer.Option(
            description="A new .tar.gz file.", show_default="the vault's name and the time"
        ),
    ] = None,
) -> None:
    """Collect diagnostic data of every node in one file that is safe to share.

    The file contains each node's status, checks, metrics, events, configuration and cluster file.
    It contains no secrets or account data. The command succeeds even if some nodes do not answer.
    """
    from quorumvault_admin.client import AdminClient
    from quorumvault_admin.debug_bundle import write_bundle

    client = AdminClient.from_connection(connection)
    path, parts = write_bundle(client, output)
    for part in parts:
        if part.missing:
            print_message(f"{part.file}: {part.missing}")
    complete = sum(not part.missing for part in parts)
    print_message(
        f"{complete} of {len(parts)} parts. Included: status, checks, metrics, events, "
        "configuration and cluster file of every node, with the names of hosts, paths, tenants and "
        "operators. Not included: PINs, keys, tokens, passwords, accounts, records, logs."
    )
    typer.echo(str(path))
