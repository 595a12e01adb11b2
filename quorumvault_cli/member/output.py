"""Output of ``quorumvault member``: the plan, the manual steps, and the progress."""

from __future__ import annotations

from dataclasses import asdict
from typing import TYPE_CHECKING

import typer

from quorumvault_cli.exits import Exit, Failure
from quorumvault_cli.options import Format
from quorumvault_cli.output import print_json, print_message, print_steps, table
from quorumvault_engines.text import shell_word

if TYPE_CHECKING:
    from collections.abc import Mapping
    from pathlib import Path

    from node.monitoring.status_report import StatusReport
    from quorumvault_admin.members.plan import Change
    from quorumvault_admin.members.update import Update


def check_distributed(failed: list[int]) -> None:
    """End the command with exit code 4 if any nodes have `failed` to receive the cluster file."""
    if failed:
        raise Failure(
            f"node {', '.join(map(str, failed))} did not receive the cluster file: when it is "
            "back, run 'quorumvault member sync --cluster DIR'",
            Exit.DEGRADED,
        )


def show_next_steps(directory: Path, change: Change, folder: Path) -> None:
    """Print what the operator has to do, on stderr."""
    from quorumvault_admin.members import new_node

    if not folder.exists():
        print_message(
            f"Node {change.new} takes the seat of node {change.old}. Its files have left {folder}; "
            f"if its key was lost, 'quorumvault certs renew {shell_word(directory)} "
            f"--node {change.new}' issues another."
        )
        return
    steps = new_node.steps(change.after.node(change.new), change.old)
    if change.begun:
        # Some steps may be done, and the first one would now destroy the new node's keys.
        print_message(
            f"Node {change.new} takes the seat of node {change.old}, and does not answer yet; its "
            f"files are in {folder}. If it is not installed, follow {new_node.STEPS_FILE} there."
        )
        return
    print_steps(
        f"Node {change.new} takes the seat of node {change.old}; its files are in {folder}. "
        "Next steps:",
        (step.replace("DIR", str(directory)) for step in steps),
    )


def show_plan(change: Change, statuses: Mapping[int, StatusReport], output: Format) -> None:
    """Print the quorum at each step."""
    from quorumvault_admin.members import plan

    shards = plan.shards_of(statuses)
    if not statuses:
        raise Failure("no node answers at its admin address", Exit.CONNECTION)
    if not shards:
        raise Failure(plan.unreported(change.after, shards), Exit.CONNECTION)
    alive = plan.up(statuses)
    # The shards have different voters only during another change. Show the weakest shard.
    voters = min(
        (shard.voters for shard in shards.values()),
        key=lambda each: len(each & alive) - plan.quorum_of(each),
    )
    steps = plan.steps(voters, change.old, change.new, alive)
    if output is Format.JSON:
        facts = {
            "old": change.old, "new": change.new, "revision": change.after.revision,
            "dry_run": True, "begun": change.begun, "steps": [asdict(step) for step in steps],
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
    begun = f"Node {change.old} is already being replaced by node {change.new}. "
    print_message(f"{begun if change.begun else ''}Nothing was changed.")


def wait(directory: Path, change: Change, timeout_s: float | None) -> None:
    """Show the progress until the new node has its seat in every shard."""
    from rich.console import Console
    from rich.progress import BarColumn, MofNCompleteColumn, Progress

    from quorumvault_admin.members.replace import follow

    parts = {
        "out": f"node {change.old} is removed",
        "voter": f"node {change.new} is a voter",
        "ledger": f"node {change.new}'s ledger is complete",
    }
    columns = ("[progress.description]{task.description}", BarColumn(), MofNCompleteColumn())
    with Progress(*columns, console=Console(stderr=True)) as shown:
        total = change.after.shards
        tasks = {name: shown.add_task(text, total=total) for name, text in parts.items()}
        for seen in follow(directory, change, timeout_s):
            if seen.shards:
                for name, task in tasks.items():
                    shown.update(task, completed=getattr(seen, name))
    print_message(
        f"Node {change.new} has replaced node {change.old} in every shard; two nodes may fail"
        f" again. Give the new {directory}/operator/connection.json to all operators."
    )


def show_addresses(done: Update, output: Format, *, dry_run: bool) -> None:
    """Print the addresses of a node before and after an update."""
    old, new = done.old.addresses, done.new.addresses
    if output is Format.JSON:
        print_json({"node": done.new.id, **new, "dry_run": dry_run, "away": done.not_informed})
    else:
        rows = [(name, old[name], each) for name, each in new.items()]
        typer.echo("\n".join(table(("listener", "before", "after"), rows)))


def show_update_steps(directory: Path, node: int, *, informed: bool, certificate: bool) -> None:
    """Print what the operator has to do after an update, on stderr."""
    get_pair = (
        f"copy cert.pem and key.pem of {directory}/nodes/{node} to it"
        if certificate
        else "run 'quorumvault-local renew --sign-command COMMAND' there"
    )
    steps = [
        *([] if informed else [f"Copy {directory}/cluster.json to node {node}."]),
        f"If node {node} has a new host, {get_pair}.",
        "Correct [listen] in its node.toml, and restart it.",
        f"Give {directory}/operator/connection.json to operators, and a new client URL to apps.",
    ]
    print_steps("Next steps:", steps)
