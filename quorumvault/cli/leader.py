"""``quorumvault leader``: move the leadership of shards to a node, or balance it."""

from __future__ import annotations

import json
import time
from dataclasses import asdict, dataclass
from typing import TYPE_CHECKING, Annotated, Final

import typer

from quorumvault.admin.errors import (
    AdminError,
    NoQuorumError,
)
from quorumvault.cli.completion import node_ids
from quorumvault.cli.exits import Exit, Failure, exit_code
from quorumvault.cli.options import AdminConnection, Format, Output
from quorumvault.cli.output import print_json

if TYPE_CHECKING:
    from node.monitoring.verdict import ShardLine
    from quorumvault.admin.client import AdminClient

app = typer.Typer(no_args_is_help=True)

MAX_LEADERS: Final = 3
"""Leaders tried for one shard: leadership may move between the status and the call."""
RETRY_AFTER_S: Final = 1.0
ALL: Final = "all"


@dataclass(frozen=True)
class ShardTransfer:
    """The result for one shard."""

    shard: int
    before: int | None
    leader: int | None
    """The present leader; None if the transfer failed."""
    problem: str = ""


@app.command("transfer")
def transfer(
    connection: AdminConnection,
    shard: Annotated[str, typer.Option(help="A shard's number, or 'all'.")],
    to: Annotated[
        int, typer.Option(min=1, help="The id of the new leader.", autocompletion=node_ids)
    ],
    output: Output = Format.TABLE,
) -> None:
    """Make a node the leader of one shard, or of all.

    Exit code 4 when some shard of 'all' kept its leader. For one shard: 8 when the node cannot lead
    it now, 2 when it has no vote there, 5 when it did not become the leader in time.
    """
    from quorumvault.admin.client import AdminClient

    client = AdminClient.from_connection(connection)
    client.require(to)
    shards = _shards(client, shard)
    transfers = [_transfer(client, shards[0], to)] if shard != ALL else _all(client, shards, to)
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


def _shards(client: AdminClient, shard: str) -> list[ShardLine]:
    """The shards of --shard, with their current leaders."""
    if shard != ALL and not (shard.isascii() and shard.isdecimal() and len(shard) < 6):
        raise Failure(f"--shard {shard!r}: give a shard's number, or 'all'", Exit.USAGE)
    found = client.overview()[0].shards
    if not found:
        raise Failure("no node answers at its admin address", Exit.CONNECTION)
    if shard == ALL:
        return found
    chosen = [line for line in found if line.shard == int(shard)]
    if not chosen:
        raise Failure(
            f"no shard {shard}: they are numbered from 0 to {found[-1].shard}", Exit.NOT_FOUND
        )
    return chosen


def _all(client: AdminClient, shards: list[ShardLine], to: int) -> list[ShardTransfer]:
    """Transfer one shard after the other, and retry those that failed once.

    A new leader does not know the progress of its followers yet, and refuses.
    """
    done: dict[int, ShardTransfer] = {}
    for attempt in range(2):
        failed = [line for line in shards if line.shard not in done or not done[line.shard].leader]
        if attempt and failed:
            time.sleep(RETRY_AFTER_S)
        for line in failed:
            try:
                done[line.shard] = _transfer(client, line, to)
            except AdminError as error:
                done[line.shard] = ShardTransfer(line.shard, line.leader, None, str(error))
    return list(done.values())


def _transfer(client: AdminClient, line: ShardLine, to: int) -> ShardTransfer:
    """Ask the shard's leader, following redirects to a newer one."""
    from quorumvault.admin.answers import NewLeader
    from quorumvault.admin.client import NotLeaderError

    leader = line.leader
    body = json.dumps({"shard": line.shard, "to": to}).encode()
    for attempt in range(MAX_LEADERS):
        if leader == to:
            return ShardTransfer(line.shard, line.leader, to)
        if leader is None or leader not in client.nodes:
            break
        try:
            answer = client.ask(leader, "POST", "/v1/leader/transfer", NewLeader, body)
        except NotLeaderError as error:
            if attempt == MAX_LEADERS - 1:
                raise
            leader = error.leader
        else:
            return ShardTransfer(line.shard, line.leader, answer.leader)
    raise NoQuorumError(
        f"shard {line.shard} has no leader that answers, so it cannot be transferred now; "
        "'quorumvault cluster status' shows why"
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
    """Move the leadership of every shard to its preferred node.

    The preferences spread the shards evenly. Exit code 4 when a node did not answer, 3 when none
    did.
    """
    from quorumvault.admin.answers import Balanced
    from quorumvault.admin.client import AdminClient

    client = AdminClient.from_connection(connection)
    handed_over: dict[int, list[int]] = {}
    failed: dict[int, AdminError] = {}
    for node in client.nodes:
        try:
            handed_over[node] = client.ask(node, "POST", "/v1/leader/balance", Balanced).asked
        except AdminError as error:
            failed[node] = error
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
        typer.echo(str(problem), err=True)
    if failed:
        raise typer.Exit(Exit.DEGRADED if handed_over else exit_code(next(iter(failed.values()))))
