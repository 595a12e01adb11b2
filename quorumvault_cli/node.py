"""``quorumvault node``: run, drain, reload, compact or restore a node."""

from __future__ import annotations

import time
from typing import Annotated

import typer

from quorumvault_cli import node_run, vault_restore
from quorumvault_cli.exits import Exit, Failure, require_linux
from quorumvault_cli.options import AdminConnection, Format, NodeConfig, NodeId, Output
from quorumvault_cli.output import print_json, print_message

app = typer.Typer(no_args_is_help=True)


@app.command("run")
def run(config: NodeConfig) -> None:
    """Run one node until SIGTERM. The node drains before it exits."""
    node_run.run(config)


@app.command("drain")
def drain(
    node: NodeId,
    connection: AdminConnection,
    wait: Annotated[
        float | None,
        typer.Option(ge=0, le=3600, description="Seconds to wait until the node leads no shard."),
    ] = None,
) -> None:
    """Take a node out of service.

    The node stops leading shards and refuses client requests, but still votes. The exit code is 124
    if it still leads a shard after --wait.
    """
    from quorumvault_admin import maintenance
    from quorumvault_admin.answers import Drained
    from quorumvault_admin.client import AdminClient

    client = AdminClient.from_connection(connection)
    client.ask(node, "POST", "/v1/drain", Drained)
    back = f"'quorumvault node undrain {node}' brings it back"
    if wait is None:
        print_message(f"node {node}: drained; it hands over its shards and stays up ({back})")
        return
    began = time.monotonic()
    maintenance.wait_until_it_leads_nothing(client, node, wait)
    seconds = time.monotonic() - began
    print_message(
        f"node {node}: drained, and leads nothing after {seconds:.1f} s; it may be stopped now "
        f"({back})"
    )


@app.command("undrain")
def undrain(node: NodeId, connection: AdminConnection) -> None:
    """Return a drained node to service."""
    from quorumvault_admin.answers import Drained
    from quorumvault_admin.client import AdminClient

    AdminClient.from_connection(connection).ask(node, "POST", "/v1/undrain", Drained)
    print_message(
        f"node {node}: in service again; 'quorumvault leader balance' lets it lead shards at once"
    )


@app.command("reload")
def reload(node: NodeId, connection: AdminConnection, output: Output = Format.TABLE) -> None:
    """Reload a node's configuration and certificates without a restart.

    If the new files are invalid, the node keeps its current settings, and the exit code is 2.
    """
    from quorumvault_admin import maintenance
    from quorumvault_admin.client import AdminClient

    reloaded = maintenance.reload(AdminClient.from_connection(connection), node)
    if output is Format.JSON:
        print_json({
            "node": node, "changed": reloaded.changed, "needs_restart": reloaded.needs_restart,
        })  # fmt: skip
        return
    typer.echo(f"node {node}: changed: {', '.join(reloaded.changed) or 'nothing'}")
    if reloaded.needs_restart:
        typer.echo(f"node {node}: needs a restart: {', '.join(reloaded.needs_restart)}")


@app.command("compact")
def compact(config: NodeConfig, output: Output = Format.TABLE) -> None:
    """Rewrite a stopped node's stores and audit trail, so that no deleted data remains in them.

    The files shrink, and every key and count of guesses stays. If the command is interrupted, the
    node can start as usual. The exit code is 8 if the node runs, and 2 if the disk lacks room.
    """
    require_linux()
    from node.exits import EXIT_TRY_AGAIN, StartRefused
    from node.hardening import harden
    from node.startup import compaction
    from quorumvault_admin.restore.node import read_config
    from quorumvault_engines.text import size

    harden()
    node, cluster = read_config(config)
    try:
        done = compaction.compact(node, cluster, print_message)
    except StartRefused as refused:
        code = Exit.USAGE if refused.exit_code == EXIT_TRY_AGAIN else Exit(refused.exit_code)
        raise Failure(str(refused), code) from refused
    if output is Format.JSON:
        print_json({"node": node.node_id, **done._asdict()})
        return
    typer.echo(
        f"Node {node.node_id} is compacted from {size(done.bytes_before)} to "
        f"{size(done.bytes_after)}: start it."
    )


app.command("restore")(vault_restore.node_restore)
