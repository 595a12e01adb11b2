"""``quorumvault leader``: move the leadership of shards to a node, or balance it."""

from __future__ import annotations

from dataclasses import asdict
from typing import TYPE_CHECKING, Annotated, Final

import typer

from quorumvault_cli.completion import node_ids
from quorumvault_cli.exits import Exit, Failure, exit_code_of_nodes
from quorumvault_cli.options import AdminConnection, Format, Output
from quorumvault_cli.output import print_json, print_message

if TYPE_CHECKING:
    from quorumvault_admin.client import AdminClient
    from quorumvault_admin.leaders import ShardTransfer

app = typer.Typer(no_args_is_help=True)

ALL: Final = "all"


@app.command("transfer")
def transfer(
    connection: AdminConnection,
    shard: Annotated[str, typer.Option(description="A shard's number, or 'all'.")],
    to: Annotated[
        int, typer.Option(ge=1, description="The id of the new leader.", autocompletion=node_ids)
    ],
    output: Output = Format.TABLE,
) -> None:
    """Make a node the leader of one shard, or of all shards.

    For one shard, the exit code is 8 if the node cannot lead now, and 5 if it was not elected in
    time. For all shards, the exit code is 4 if any transfer failed.
    """
    from quorumvault_admin import leaders
    from quorumvault_admin.client import AdminClient

    client = AdminClient.from_connection(connection)
    client.require(to)
    if shard == ALL:
        transfers = leaders.transfer_all(client, to)
    elif shard.isascii() and shard.isdecimal() and len(shard) < 6:
        transfers = [leaders.transfer(client, int(shard), to)]
    else:
        raise Failure(f"--shard {shard!r}: give a shard's number, or 'all'", Exit.USAGE)
    if output is Format.JSON:
        print_json({"shards": [asdict(each) for each in transfers]})
    else:
        for each in transfers:
            typer.echo(f"shard {each.shard}: {_describe(client, each)}")
    failed = [str(each.shard) for each in transfers if each.leader is None]
    if failed:
        raise Failure(
            f"shard {', '.join(failed)} did not go to {client.label(to)}; the reasons are above",
            Exit.DEGRADED,
        )


def _describe(client: AdminClient, result: ShardTransfer) -> str:
    if result.leader is None:
        return f"not transferred: {result.problem}"
    if result.leader == result.before:
        return f"{client.label(result.leader)} leads it already"
    before = "no leader" if result.before is None else client.label(result.before)
    return f"{before} -> {client.label(result.leader)}"


@app.command("balance")
def balance(connection: AdminConnection, output: Output = Format.TABLE) -> None:
    """Spread the leaders evenly, by moving each shard's leadership to its preferred node."""
    from quorumvault_admin import leaders
    from quorumvault_admin.client import AdminClient

    client = AdminClient.from_connection(connection)
    handed_over, failed = leaders.balance(client)
    if output is Format.JSON:
        print_json(
            {
                "nodes": [{"node": n, "handed_over": shards} for n, shards in handed_over.items()],
                "not_asked": [
                    {"node": node, "problem": str(error)} for node, error in failed.items()
                ],
            }
        )
    else:
        for node, shards in handed_over.items():
            numbers = ", ".join(map(str, shards))
            what = f"hands over shard {numbers}" if shards else "nothing to hand over"
            typer.echo(f"{client.label(node)}: {what}")
    for problem in failed.values():
        print_message(str(problem))
    raise typer.Exit(exit_code_of_nodes(failed.values(), len(client.nodes)))
