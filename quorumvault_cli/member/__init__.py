"""``quorumvault member``: replace a node that is lost permanently, or change its addresses."""

from __future__ import annotations

import sys
from functools import partial
from typing import TYPE_CHECKING, Annotated, Final

import typer

from quorumvault_cli.exits import Exit, Failure
from quorumvault_cli.member import output as show
from quorumvault_cli.options import (
    AuthorityKey,
    ClusterDirectory,
    Format,
    NodeId,
    Output,
    TrustClock,
    Yes,
)
from quorumvault_cli.output import print_json, print_message, print_warning
from quorumvault_cli.site import hand_out_changes
from quorumvault_engines.inputs.values import join_address, parse_address

if TYPE_CHECKING:
    from collections.abc import Callable

    from quorumvault_admin.members.plan import Retirement

app = typer.Typer(no_args_is_help=True)

Address = Annotated[
    str | None,
    typer.Option(
        description="The new node's host:port for this listener.", show_default="unchanged"
    ),
]
NewAddress = Annotated[str | None, typer.Option(description="The new host:port of this listener.")]


def _addresses(**options: str | None) -> dict[str, str]:
    """Parse the options --peer, --client, --admin and --ops into "host:port" by listener.

    Options that were not given are left out.
    """
    return {
        name: join_address(*parse_address(value, f"--{name} {value!r}", keep_dot=True))
        for name, value in options.items()
        if value is not None
    }


@app.command("replace")
def replace(
    old: Annotated[int, typer.Argument(description="The id of the lost node.")],
    directory: ClusterDirectory,
    new_id: Annotated[
        int | None,
        typer.Option(
            "--id", ge=1, description="The new node's id.", show_default="the next free id"
        ),
    ] = None,
    peer: Address = None,
    client: Address = None,
    admin: Address = None,
    ops: Address = None,
    authority_key: AuthorityKey = None,
    trust_clock: TrustClock = False,
    dry_run: Annotated[
        bool, typer.Option("--dry-run", description="Only show the quorum at each step.")
    ] = False,
    wait: Annotated[
        bool | None,
        typer.Option(
            "--wait/--no-wait",
            description="Show the progress until the replacement is complete.",
            show_default="wait on a terminal",
        ),
    ] = None,
    timeout: Annotated[
        float | None,
        typer.Option(
            ge=1,
            description="Seconds to wait. By default, give up after an hour without progress.",
        ),
    ] = None,
    yes: Yes = False,
    output: Output = Format.TABLE,
) -> None:
    """Replace a permanently lost node. The new node takes the same seat under a new id.

    This cannot be undone, so at a terminal the command asks if the node still answers. Without a
    terminal, it needs --yes to retire a working node while another one is down.

    The exit code is 4 if a node did not receive the new cluster file. It is 5 if the change would
    leave no quorum, and 8 if another replacement is in progress or --yes is needed.
    """
    from quorumvault_admin.clock import ClockCheck
    from quorumvault_admin.members.replace import replace as replace_node

    done = replace_node(
        directory,
        old,
        new_id=new_id,
        addresses=_addresses(peer=peer, client=client, admin=admin, ops=ops),
        authority_key=authority_key,
        clock=ClockCheck(print_warning, trust_clock),
        dry_run=dry_run,
        approve=partial(_approve, yes=yes),
        report=print_message,
        warn=print_warning,
    )
    change = done.change
    if dry_run:
        show.show_plan(change, done.statuses, output)
        return
    if hand_out_changes(directory):
        print_message(f"Node {change.new} takes the seat of node {change.old}.")
    elif change.new not in done.statuses:  # once the new node answers, no step is left
        show.show_next_steps(directory, change, done.folder)
    if wait if wait is not None else sys.stderr.isatty():
        show.wait(directory, change, timeout)
    if output is Format.JSON:
        print_json({
            "old": change.old, "new": change.new, "revision": change.after.revision,
            "folder": str(done.folder), "away": sorted(map(str, done.not_informed)),
        })  # fmt: skip
    show.check_distributed(done.not_informed)


def _approve(old: Retirement, *, yes: bool) -> None:
    from quorumvault_cli.terminal import can_ask, confirm_or_cancel

    if old.answers and not yes:
        facts = f"{old.name} still answers"
        if old.others_down:
            facts += f", while node {', '.join(map(str, old.others_down))} is down"
        if can_ask():
            print_warning(facts)
            confirm_or_cancel("Retire it for good?")
        elif old.works and old.others_down:
            raise Failure(
                f"{facts}, so nothing was changed: name the node that is lost, or give --yes",
                Exit.CONFLICT,
            )


@app.command("update")
def update(
    node: NodeId,
    directory: ClusterDirectory,
    host: Annotated[
        str | None, typer.Option(description="The new host of all four listeners; the ports stay.")
    ] = None,
    peer: NewAddress = None,
    client: NewAddress = None,
    admin: NewAddress = None,
    ops: NewAddress = None,
    authority_key: AuthorityKey = None,
    trust_clock: TrustClock = False,
    certificate: Annotated[
        bool, typer.Option(description="Issue a certificate for the new host.")
    ] = True,
    dry_run: Annotated[
        bool, typer.Option("--dry-run", description="Only check the change.")
    ] = False,
    force: Annotated[
        bool,
        typer.Option(
            "--force", description="Go on even if a name does not resolve or too few nodes answer."
        ),
    ] = False,
    output: Output = Format.TABLE,
) -> None:
    """Change the addresses of a node. It keeps its id, disk and HSM, and need not be running.

    The exit code is 4 if another node did not receive the new cluster file. It is 8 if the last
    upgrade has not been finalized.
    """
    from quorumvault_admin.clock import ClockCheck
    from quorumvault_admin.members.update import update as update_addresses

    done = update_addresses(
        directory,
        node,
        host=host,
        addresses=_addresses(peer=peer, client=client, admin=admin, ops=ops),
        certificate=certificate,
        authority_key=authority_key,
        clock=ClockCheck(print_warning, trust_clock),
        dry_run=dry_run,
        force=force,
        report=print_message,
        warn=print_warning,
    )
    show.show_addresses(done, output, dry_run=dry_run)
    if dry_run:
        print_message("Nothing was changed.")
        return
    if hand_out_changes(directory):
        print_message("If the client address has changed, give the apps a new connection file.")
    else:
        show.show_update_steps(
            directory, node, informed=node not in done.not_informed, certificate=certificate
        )
    show.check_distributed([each for each in done.not_informed if each != node])


@app.command("sync")
def sync(directory: ClusterDirectory) -> None:
    """Send the cluster file to every node again, for nodes that missed a change."""
    from quorumvault_admin.members.replace import sync as send_cluster_file

    show.check_distributed(send_cluster_file(directory, print_message))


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
"""Commands that operators know from other systems, each with the reason why it does not exist here.
The shards' leaders take these steps by themselves (ADR 10)."""


def _unsupported(reason: str) -> Callable[[], None]:
    def explain() -> None:
        """Explain what to do instead."""
        raise Failure(
            f"{reason}; nothing was changed. 'quorumvault member replace OLD --cluster DIR "
            "--dry-run' shows how to replace a node (docs/operate/replace.md)",
            Exit.USAGE,
        )

    return explain


for _name, _reason in UNSUPPORTED.items():
    app.command(
        _name,
        hidden=True,
        context_settings={"allow_extra_args": True, "ignore_unknown_options": True},
    )(_unsupported(_reason))
