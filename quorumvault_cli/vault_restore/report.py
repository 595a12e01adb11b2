"""Prints what a restore keeps and loses, for operators and custodians."""

from __future__ import annotations

import datetime as dt
import time
from typing import TYPE_CHECKING, Any

import typer

from cluster.state_machine.restore import guesses_after_restore
from quorumvault_cli.options import Format
from quorumvault_cli.output import (
    print_json,
    print_message,
    print_warning,
    table,
)
from quorumvault_cli.site import hand_out_changes
from quorumvault_engines.api import RecordState
from quorumvault_engines.text import duration, size

if TYPE_CHECKING:
    from pathlib import Path

    from cluster.membership.cluster_file import ClusterFile
    from quorumvault_admin.restore.choice import Choice
    from quorumvault_admin.restore.node import LoadedBackup
    from quorumvault_admin.restore.restore_set import RestoreSet
    from quorumvault_admin.restore.revived import RevivedKeys
    from quorumvault_admin.restore.vault import RestorePlan


def describe(
    cluster: ClusterFile,
    backups: RestoreSet,
    ended_until: int | None,
    *,
    check: bool = False,
    revived: RevivedKeys | None = None,
) -> str:
    """Return a table of the backups, and text that says what a restore from them loses.

    `check` is true if the restore is only a rehearsal.
    """
    sources, rows = backups.sources, []
    for each in backups.backups:
        summary, used = each.summary, sources.count(each)
        use = f"loaded: {used} of {len(sources)} shards" if used else "compared"
        rows.append((summary.id, summary.node, f"{summary.records:,}", size(summary.size), use))
    state, ended = _times(backups, ended_until)
    known = "as of" if ended_until else "as of an unknown time before"
    guesses = f"{guesses_after_restore(cluster.limit)} of {cluster.limit}"
    lines = [
        *table(("backup", "node", "records", "size", "use"), rows),
        "",
        f"Keys and passwords:  as of {_when(state)}; later ones are lost",
        f"Locks and deletions: {known} {_when(ended)}; later ones are undone",
        f"Guesses:             at most {guesses} for each account, until its next right password",
    ]
    if not check and _with_moved(cluster):
        lines.append("Moved keys:          back if they left for a new vault after this backup")
    if not check and (left_out := _left_out(cluster)):
        count = "not counted here; 'quorumvault-local provision --from URL' counts them"
        if revived is not None:
            count = f"{revived.locked:,} locked and {revived.deleted:,} deleted or moved"
        lines.append(f"Lists left out:      {left_out:,}, by --ended-until")
        lines.append(f"Revived keys:        {count}")
    if alone := sorted({each.summary.node for each in sources if not each.summary.barrier}):
        lines.append(
            f"No quorum confirmed the backup of node {', '.join(map(str, alone))}: it ends when "
            "that node last had one."
        )
    if backups.second(0) is None:
        lines.append("There is no earlier backup of another data center to compare with.")
    return "\n".join(lines)


def show_plan(plan: RestorePlan, output: Format, *, dry_run: bool) -> None:
    """Print the result of `cluster restore`."""
    after, chosen, survivors = plan.after, plan.chosen, plan.survivors
    warn(*chosen.warnings)
    if output is Format.JSON:
        print_json({
            "epoch": after.epoch, "life_id": None if dry_run else str(after.life_id),
            "dry_run": dry_run, "changed": after != plan.before, "running": sorted(survivors),
            "moved_keys": _with_moved(after), "lists_left_out": _left_out(after),
            **_facts(after, chosen),
        })  # fmt: skip
        return
    note = "dry run: nothing is changed" if dry_run else f"life {after.life_id}"
    typer.echo(f"Restore {after.epoch} of vault {after.name} ({note})\n")
    typer.echo(describe(after, chosen.backups, chosen.ended_until))
    # The lists are sealed, so an operator cannot tell whether any of their entries is a move.
    if not _with_moved(after) and any(each.summary.entries for each in chosen.lists):
        typer.echo(
            "Moved keys, if any:  stay deleted; if their new vault is lost, use --with-moved"
        )
    typer.echo(f"Old nodes that answer: {', '.join(map(str, survivors)) or 'none'}")


def show_next_steps(directory: Path, plan: RestorePlan) -> None:
    """Print what each data center must do after `cluster restore`."""
    after = plan.after
    if after == plan.before:
        print_message(
            f"\nRestore {after.epoch} was prepared before, and its files stay valid. If it has "
            "served clients and was lost too, run this with --again: never load one restore twice."
        )
    elif plan.before.epoch:
        print_message(
            f"\nThis replaces restore {plan.before.epoch}, whose tokens and data directories "
            "cannot be used for it."
        )
    if hand_out_changes(directory):
        print_message(
            "Switch off all old nodes first. Each site adds --from with the backups' URL."
        )
        return
    source = " --from URL" if _left_out(after) else ""
    print_message(
        f"\nSwitch off all old nodes. Then in each data center ({after.threshold} are enough to "
        "serve):\n"
        "  1. Install the node with a new token and an empty data directory, and with "
        f"cluster.json, ca.pem and nodes/<id>/{{cert,key}}.pem from {directory}.\n"
        f"  2. Run 'quorumvault-local provision --init-token{source}' with three custodians. "
        "Leave out --init-token if the token exists.\n"
        "  3. Run 'quorumvault-local restore --from URL'.\n"
        "  4. Start the node, and wait until 'quorumvault-local ready' says that it is.\n"
        "Once the vault serves, make a new backup, and run 'quorumvault-local destroy' with the "
        "files of each old node that still has its token."
    )


def show_loaded(
    node: int, cluster: ClusterFile, loaded: LoadedBackup, output: Format, *, check: bool
) -> None:
    """Print the result of `node restore`."""
    chosen = loaded.chosen
    states = {state.value: loaded.states.get(state, 0) for state in RecordState}
    warn(*chosen.warnings)
    if output is Format.JSON:
        print_json({"node": node, "check": check, "states": states, **_facts(cluster, chosen)})
        return
    typer.echo(describe(cluster, chosen.backups, chosen.ended_until, check=check))
    typer.echo(
        "\nAccounts: {active:,} active, {exhausted:,} without guesses, {locked:,} locked, "
        "{none:,} without a key".format_map(states)
    )
    if check:
        typer.echo("The vault can be restored from this; nothing was written.")
    else:
        typer.echo(f"Node {node} has loaded restore {cluster.epoch}: start it.")


def warn(*warnings: str) -> None:
    """Print each warning as a sentence on stderr."""
    for warning in warnings:
        print_warning(warning)


def _with_moved(cluster: ClusterFile) -> bool:
    return bool(cluster.restore and cluster.restore.moved_keys)


def _left_out(cluster: ClusterFile) -> int:
    return len(cluster.restore.left_out or ()) if cluster.restore else 0


def _facts(cluster: ClusterFile, chosen: Choice) -> dict[str, Any]:
    sources = chosen.backups.sources
    state, ended = _times(chosen.backups, chosen.ended_until)
    return {
        "backups": [
            {
                "id": each.summary.id,
                "node": each.summary.node,
                "barrier": each.summary.barrier,
                "records": each.summary.records,
                "size": each.summary.size,
                "shards": [shard for shard, source in enumerate(sources) if source is each],
            }
            for each in chosen.backups.backups
        ],
        "guesses": guesses_after_restore(cluster.limit),
        "keys_until": _utc(state).isoformat(),
        "ended_until": _utc(ended).isoformat(),
        "ended_confirmed": chosen.ended_until is not None,
        "ended_gap_s": max(0, round(time.time() - ended)),
        "warnings": list(chosen.warnings),
    }


def _times(backups: RestoreSet, ended_until: int | None) -> tuple[int, int]:
    """Return two Unix times: that of the restored records, and that of the locks and deletions.

    If the second time is unknown, the first one is returned in its place.
    """
    state = min(each.summary.earlier_time for each in backups.sources)
    return state, ended_until or state


def _utc(seconds: int) -> dt.datetime:
    return dt.datetime.fromtimestamp(seconds, dt.UTC)


def _when(seconds: int) -> str:
    age = time.time() - seconds
    relative = f"{duration(abs(age))} {'ago' if age >= 0 else 'ahead of this clock'}"
    return f"{_utc(seconds):%Y-%m-%d %H:%M:%S} UTC ({relative})"
