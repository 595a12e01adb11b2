"""Output of ``quorumvault member``: the plan, the manual steps, and the progress."""

from __future__ import annotations

import time
from typing import TYPE_CHECKING, Final

import typer

from quorumvault.admin.members import plan
from quorumvault.cli.exits import Exit, Failure
from quorumvault.cli.options import Format
from quorumvault.cli.output import print_json, table

if TYPE_CHECKING:
    from collections.abc import Mapping
    from pathlib import Path

    from node.monitoring.status_report import StatusReport
    from quorumvault.admin.client import AdminClient
    from quorumvault.admin.members.plan import Change

POLL_S: Final = 1.0


def answering(client: AdminClient) -> dict[int, StatusReport]:
    """The status of every node that answers."""
    from node.monitoring.verdict import Silent

    return {
        node: status for node, status in client.statuses().items() if not isinstance(status, Silent)
    }


def check_distributed(failed: list[int]) -> None:
    """End with exit code 4 if these nodes lack the cluster file."""
    if failed:
        raise Failure(
            f"node {', '.join(map(str, failed))} did not receive the cluster file: when it is "
            "back, run 'quorumvault member sync --cluster DIR'",
            Exit.DEGRADED,
        )


def show_next_steps(directory: Path, change: Change, folder: Path) -> None:
    """Print what the operator has to do, on stderr."""
    from quorumvault.admin.members import new_node

    typer.echo(
        f"Node {change.new} takes the seat of node {change.old}; its files are in {folder}. "
        "Next steps:",
        err=True,
    )
    entry = change.after.node(change.new)
    for number, step in enumerate(new_node.steps(entry, change.old), start=1):
        typer.echo(f"  {number}. {step.replace('DIR', str(directory))}", err=True)


def show_plan(change: Change, statuses: Mapping[int, StatusReport], output: Format) -> None:
    """Print the quorum at each step."""
    shards = plan.shards_of(statuses)
    if not shards:
        raise Failure("no node answers at its admin address", Exit.CONNECTION)
    alive = plan.up(statuses)
    # Shards differ only during another change; show the one with the smallest reserve.
    voters = min(
        (shard.voters for shard in shards.values()),
        key=lambda each: len(each & alive) - plan.quorum_of(each),
    )
    steps = plan.steps(voters, change.old, change.new, alive)
    if output is Format.JSON:
        facts = {
            "old": change.old, "new": change.new, "revision": change.after.revision,
            "dry_run": True, "begun": change.begun, "steps": [step.to_dict() for step in steps],
        }  # fmt: skip
        print_json(facts, indent=2)
        return
    rows = [
        (
            step.what,
            " ".join(map(str, step.voters)),
            f"{step.quorum} of {len(step.voters)}",
            " ".join(map(str, step.up)),
            step.may_fail,
        )
        for step in steps
    ]
    typer.echo("\n".join(table(("step", "voters", "quorum", "up", "more may fail"), rows)))
    entry, old = change.after.node(change.new), change.old_entry
    if old is not None and old.client == entry.client and entry.public_id == entry.id:
        typer.echo(
            f"Clients that pin node ids (SDK 0.1.0) will refuse node {entry.id}, unless you add "
            "--keep-client-id (docs/rotation.md).",
            err=True,
        )
    begun = f"Node {change.old} is already being replaced by node {change.new}. "
    typer.echo(f"{begun if change.begun else ''}Nothing was changed.", err=True)


def wait(directory: Path, change: Change, timeout_s: float) -> None:
    """Show the progress until the new node has its seat in every shard."""
    from rich.console import Console
    from rich.progress import BarColumn, MofNCompleteColumn, Progress

    from quorumvault.admin.client import AdminClient

    client = AdminClient.from_directory(directory, change.after.nodes)
    deadline = time.monotonic() + timeout_s
    parts = {
        "out": f"node {change.old} is removed",
        "voter": f"node {change.new} is a voter",
        "ledger": f"node {change.new}'s ledger is complete",
    }
    columns = ("[progress.description]{task.description}", BarColumn(), MofNCompleteColumn())
    with Progress(*columns, console=Console(stderr=True)) as shown:
        total = change.after.shards
        tasks = {name: shown.add_task(text, total=total) for name, text in parts.items()}
        while True:
            shards = plan.shards_of(answering(client))
            seen = plan.progress(change.after, shards, change.old, change.new)
            if seen.shards:
                for name, task in tasks.items():
                    shown.update(task, completed=getattr(seen, name))
            if seen.done:
                break
            if time.monotonic() >= deadline:
                raise Failure(
                    f"after {timeout_s:.0f} s, of {total} shards node {change.old} is removed from "
                    f"{seen.out}, and node {change.new} is a voter in {seen.voter} and has a "
                    f"complete ledger in {seen.ledger}: see the steps above, and 'quorumvault "
                    "cluster status'",
                    Exit.TIMEOUT,
                )
            time.sleep(POLL_S)
    typer.echo(
        f"Node {change.new} has replaced node {change.old} in every shard; two nodes may fail"
        f" again. Give the new {directory}/operator/connection.json to all operators.",
        err=True,
    )
