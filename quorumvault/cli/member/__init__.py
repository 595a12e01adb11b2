"""``quorumvault member``: replace a node that is lost permanently, or change its addresses.

`replace` writes the next revision of the cluster file and sends it to the nodes; the leaders of
the shards then change the members one at a time. An interrupted command can be repeated. It resets
no attempt counter and shows no secret: the new node's folder has a certificate, and its keys are
encrypted with the words of three custodians (I6, I11).
"""

from __future__ import annotations

import sys
import time
from pathlib import Path
from typing import TYPE_CHECKING, Annotated, Final

import typer

from quorumvault.admin.audit.commands import record_command
from quorumvault.admin.directory import (
    check_files,
    check_level,
    exclusive,
    hand_out,
    load,
)
from quorumvault.admin.members import plan
from quorumvault.admin.members.plan import Change, change_of
from quorumvault.cli.exits import Exit, Failure, failing
from quorumvault.cli.member import output as show
from quorumvault.cli.member.update import update as update_command
from quorumvault.cli.options import AuthorityKey, ClusterDirectory, Format, Output
from quorumvault.cli.output import print_json, print_message

if TYPE_CHECKING:
    from collections.abc import Callable, Container, Mapping

    from cluster.membership.cluster_file import ClusterFile, NodeEntry
    from node.monitoring.status_report import StatusReport
    from quorumvault.admin.client import AdminClient

app = typer.Typer(no_args_is_help=True)

ELECTION_S: Final = 10.0
"""How long to wait for a shard to elect a leader: the lost node may have been the leader."""

Address = Annotated[
    str | None, typer.Option(help="host:port.", show_default="that of the old node")
]


@app.command("replace")
def replace(
    old: Annotated[int, typer.Argument(help="The id of the lost node.")],
    directory: ClusterDirectory,
    new_id: Annotated[
        int | None,
        typer.Option("--id", min=1, help="The new node's id.", show_default="the next free one"),
    ] = None,
    peer: Address = None,
    client: Address = None,
    admin: Address = None,
    ops: Address = None,
    keep_client_id: Annotated[
        bool,
        typer.Option(
            "--keep-client-id",
            help="Show clients the old node's id, for those that pin ids (SDK 0.1.0).",
        ),
    ] = False,
    authority_key: AuthorityKey = None,
    dry_run: Annotated[
        bool, typer.Option("--dry-run", help="Show the quorum at each step; change nothing.")
    ] = False,
    wait: Annotated[
        bool | None,
        typer.Option(
            "--wait/--no-wait",
            help="Show the progress until the replacement is complete.",
            show_default="on a terminal",
        ),
    ] = None,
    timeout: Annotated[float, typer.Option(min=1, help="Seconds to wait with --wait.")] = 3600.0,
    output: Output = Format.TABLE,
) -> None:
    """Replace a node that is lost permanently by a new one, with a new id, in the same seat.

    Exit code 4 when a node did not receive the new cluster file, 5 when the quorum would be lost, 7
    when there is no such node, 8 when another replacement is in progress.
    """
    given = plan.parse_addresses(peer=peer, client=client, admin=admin, ops=ops)
    if dry_run:
        change = change_of(load(directory), old, new_id, given, keep_client_id=keep_client_id)
        show.show_plan(change, _checked_statuses(directory, change), output)
        return
    with exclusive(directory):
        change = change_of(load(directory), old, new_id, given, keep_client_id=keep_client_id)
        statuses = _checked_statuses(directory, change)
        folder = directory / "nodes" / str(change.new)
        if not (change.begun and folder.exists()):
            _write(directory, change, authority_key)
        failed = _distribute(directory, change.after, statuses, change.old_entry)
    show.show_next_steps(directory, change, folder)
    if wait if wait is not None else sys.stderr.isatty():
        show.wait(directory, change, timeout)
    if output is Format.JSON:
        print_json({
            "old": change.old, "new": change.new, "revision": change.after.revision,
            "folder": str(folder), "away": sorted(map(str, failed)),
        })  # fmt: skip
    show.check_distributed(failed)


app.command("update")(update_command)


@app.command("sync")
def sync(directory: ClusterDirectory) -> None:
    """Send the directory's cluster file to every node, for those that were down.

    Exit code 4 when a node did not receive it.
    """
    from quorumvault.admin.client import AdminClient

    cluster = load(directory)
    statuses = show.answering(AdminClient.from_directory(directory, cluster.nodes))
    check_level(directory, cluster, statuses)
    show.check_distributed(_distribute(directory, cluster, statuses, None))


# ---------------------------------------------------------------- commands of other systems

UNSUPPORTED: Final = {
    "add": "a vault always has five nodes: a new one can only replace an old one",
    "remove": (
        "a node cannot be removed without a successor: 'member replace' removes the old node at "
        "once, and the new one may start days later"
    ),
    "promote": (
        "learners are promoted automatically, by the leader of each shard, once they have all "
        "entries and a complete ledger; 'member replace OLD --wait' shows the progress"
    ),
}
"""Commands of other systems that do not exist here, because the leaders take these steps (ADR
12).
"""


def _unsupported(reason: str) -> Callable[[], None]:
    def explain() -> None:
        """Explain what to do instead."""
        raise Failure(
            f"{reason}; nothing was changed. 'quorumvault member replace OLD --cluster DIR "
            "--dry-run' shows how to replace a node (docs/node.md)",
            Exit.USAGE,
        )

    return explain


for _name, _reason in UNSUPPORTED.items():
    app.command(
        _name,
        hidden=True,
        context_settings={"allow_extra_args": True, "ignore_unknown_options": True},
    )(_unsupported(_reason))


# ---------------------------------------------------------------- checks before a change


def _checked_statuses(directory: Path, change: Change) -> dict[int, StatusReport]:
    """The status of every node that answers; refuses a change that must not begin now."""
    from quorumvault.admin.client import AdminClient

    client = AdminClient.from_directory(directory, change.before.nodes)
    deadline = time.monotonic() + ELECTION_S
    statuses = show.answering(client)
    while plan.leaderless(plan.shards_of(statuses)) and time.monotonic() < deadline:
        time.sleep(show.POLL_S)
        statuses = show.answering(client)
    if not change.begun:
        if not statuses:
            raise Failure(
                "no node answers at its admin address, so the quorum is unknown; nothing was "
                "changed",
                Exit.CONNECTION,
            )
        _check(directory, change, client, statuses)
    check_level(directory, change.after, statuses)
    return statuses


def _check(
    directory: Path, change: Change, client: AdminClient, statuses: Mapping[int, StatusReport]
) -> None:
    shards = plan.shards_of(statuses)
    why = plan.obstacle(change.before, shards, change.old, plan.up(statuses))
    if why is not None:
        raise Failure(f"node {change.old} cannot be replaced now: {why}", Exit.NO_QUORUM)
    check_files(change.before, client, statuses)
    why = plan.unfinished(change.before, shards)
    if why is not None and all(change.old in shard.voters for shard in shards.values()):
        # A new node that does not vote yet may be replaced, because it may be the one that blocks
        # the change.
        last = change.before.retired[-1].id
        raise Failure(
            f"node {change.old} cannot be replaced now: {why}; complete it first with "
            f"'quorumvault member replace {last} --cluster {directory} --wait'",
            Exit.CONFLICT,
        )


# ---------------------------------------------------------------- the change


def _write(directory: Path, change: Change, authority_key: Path | None) -> None:
    from cluster.membership.cluster_file import ClusterFileError
    from cluster.transport.certificates import CertificateError
    from quorumvault.admin.certs import key_pair
    from quorumvault.admin.members import new_node

    authority = key_pair.authority(directory, authority_key)
    record_command(directory, "member replace", old=change.old, new=change.new)
    with failing(
        {
            new_node.FolderTaken: Exit.CONFLICT,
            CertificateError: Exit.USAGE,
            ClusterFileError: Exit.USAGE,
        }
    ):
        new_node.write_folder(directory, change.after, change.old, authority)
        new_node.save_directory(directory, change.after)


def _distribute(
    directory: Path, cluster: ClusterFile, answering: Container[int], old: NodeEntry | None
) -> list[int]:
    """Send the file to every member, the old node last; returns the nodes that did not take it."""
    from cluster.membership.cluster_file import encode
    from quorumvault.admin.client import AdminClient

    # The newest replacement may not have started yet; its folder has the file.
    members = [
        each.id
        for each in cluster.nodes
        if each.id in answering or not each.joined == cluster.revision > cluster.founding_revision
    ]
    client = AdminClient.from_directory(directory, cluster.nodes)
    failed = hand_out(client, cluster, members, f"revision {cluster.revision}", print_message)
    if old is not None:  # if it still runs, it stops when it reads the file
        last = AdminClient.from_directory(directory, [old])
        if isinstance(last.call(old.id, "PUT", "/v1/cluster", encode(cluster)), bytes):
            typer.echo(f"node {old.id} was informed that it is replaced, and stops", err=True)
    return failed
