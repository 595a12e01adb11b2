"""``quorumvault cluster``: create, inspect, upgrade, back up and restore a cluster."""

from __future__ import annotations

import json
import os
from dataclasses import asdict
from functools import partial
from pathlib import Path
from typing import TYPE_CHECKING, Annotated

import typer

from quorumvault_cli import vault_backup, vault_restore
from quorumvault_cli.cluster import app_file, guesses, status
from quorumvault_cli.exits import Exit, Failure, failing
from quorumvault_cli.options import (
    AdminConnection,
    ClusterDirectory,
    DryRun,
    Format,
    Output,
    UndoPeriod,
    checked_grace,
)
from quorumvault_cli.output import print_json, print_message, table
from quorumvault_cli.site import hand_out_changes, show_written

if TYPE_CHECKING:
    from collections.abc import Mapping, Sequence

    from quorumvault_admin.members.overview import Members

app = typer.Typer(no_args_is_help=True)


def _print_words(words: Mapping[int, Sequence[str]]) -> None:
    for seat, mnemonics in sorted(words.items()):
        for custodian, mnemonic in enumerate(mnemonics, start=1):
            typer.echo(f"seat {seat}, custodian {custodian}: {mnemonic}")


@app.command("create")
def create(
    directory: Annotated[Path, typer.Argument(description="A new or empty directory.")],
    name: Annotated[
        str, typer.Option(description="The vault's name, and the audience of its tokens.")
    ],
    node: Annotated[
        list[str],
        typer.Option(description="A node, as DATACENTER@HOST. Give five, in seat order."),
    ],
    shards: Annotated[int, typer.Option(ge=1, le=256, description="The number of shards.")] = 16,
    limit: Annotated[
        int,
        typer.Option(ge=1, le=100, description="The number of wrong guesses that destroy a key."),
    ] = 10,
    grace: Annotated[
        int,
        typer.Option(
            ge=1,
            le=86_400,
            callback=checked_grace,
            description="Seconds to send a proof after all guesses are used.",
        ),
    ] = 86_400,
    undo_period: UndoPeriod = None,
    shares_dir: Annotated[
        Path | None,
        typer.Option(
            description="Write the recovery words to files here (mode 0600), not to stdout."
        ),
    ] = None,
    sites: Annotated[
        bool,
        typer.Option(
            "--sites",
            description="Write a file for each machine, and move the keys out of the directory.",
        ),
    ] = False,
    tenant: Annotated[
        list[str] | None,
        typer.Option(
            metavar="NAME", description="With --sites: create NAME.key to sign an app's tokens."
        ),
    ] = None,
) -> None:
    """Create the keys, seat packages and certificates of a new vault.

    Run it once, on an offline machine. You cannot change --shards, --limit or the periods later.
    """
    from cluster.limits import UNDO_S
    from cluster.membership.cluster_file import ClusterFileError
    from quorumvault_admin.create import create_cluster, parse_nodes, write_words
    from quorumvault_admin.site import hand_out

    nodes = parse_nodes(name, node)
    if sites:
        hand_out.check_ceremony(directory, tenant or ())
    elif tenant:
        raise Failure("--tenant needs --sites", Exit.USAGE)
    if len({each.dc.casefold() for each in nodes}) < len(nodes):
        print_message("Warning: --node names a data center twice; its nodes fail together.")
    try:
        created = create_cluster(
            directory,
            name=name,
            nodes=nodes,
            shards=shards,
            limit=limit,
            grace_s=grace,
            undo_s=undo_period or UNDO_S,
            hand_out=_print_words if shares_dir is None else partial(write_words, shares_dir),
        )
    except ClusterFileError as error:
        raise Failure(f"no vault was created: {error}", Exit.USAGE) from error
    except FileExistsError as error:
        raise Failure(
            f"{error.filename} exists already; no vault was created: choose a new directory",
            Exit.CONFLICT,
        ) from error
    except OSError as error:
        raise Failure(
            f"{error.filename or 'stdout'}: {error.strerror}; no vault was created",
            Exit.UNEXPECTED,
        ) from error
    if sites:
        show_written(hand_out.finish_ceremony(directory, tenant or ()))
        print_message(
            f"Vault {created.cluster.cluster_id} is created. The coordinator keeps {directory} "
            "and probe.key. The folders offline and spare go into safes, a tenant's key to its "
            "app's server, and one list of words to each custodian. Then wipe this machine."
        )
        return
    print_message(
        f"Vault {created.cluster.cluster_id} is written to {directory}. Each data center gets "
        "cluster.json, ca.pem, its own nodes/<id> and its own seat package. Operators get "
        "operator/. Each custodian of a seat gets one list of words; any three open its package. "
        "Then move offline/ca.key to offline storage and wipe this machine."
    )


@app.command("deploy")
def deploy(
    inventory: Annotated[
        Path, typer.Argument(description="The machines; see docs/operate/install.md.")
    ],
    seat: Annotated[
        list[int] | None,
        typer.Option(ge=1, le=5, description="Deploy only this seat.", show_default="all listed"),
    ] = None,
    dry_run: DryRun = False,
    force: Annotated[
        bool,
        typer.Option("--force", description="Restart a node even if another node is not ready."),
    ] = False,
    wait: Annotated[
        int, typer.Option(ge=1, description="Seconds to wait until a node serves clients.")
    ] = 300,
) -> None:
    """Install the package, configuration and certificates on the machines, one at a time.

    It skips what is already up to date, and stops at the first failure. It warns if it logs in to
    three or more machines, because root on three controls the vault. The exit code is 4 if a node
    does not become ready, and 8 if a machine belongs to another node.
    """
    from quorumvault_admin.deploy import rollout

    rollout.deploy(
        inventory,
        seats=seat or (),
        dry_run=dry_run,
        force=force,
        wait_s=wait,
        warn=lambda text: print_message(f"Warning: {text}"),
        show_plan=lambda changes: typer.echo("\n".join(f"{one.machine}: {one}" for one in changes)),
        report=lambda machine, text: print_message(f"{machine}: {text}"),
    )


app.command("status")(status.status)
app.command("guesses")(guesses.guesses)


@app.command("members")
def members(connection: AdminConnection, output: Output = Format.TABLE) -> None:
    """Show each node's seat, its role in the shards, and the revision of its cluster file.

    The exit code is 4 if a membership change is in progress, or if a node has an old cluster file.
    """
    from quorumvault_admin.client import AdminClient
    from quorumvault_admin.members import overview

    client = AdminClient.from_connection(connection)
    cluster = overview.newest_file(client)
    found = overview.judge(cluster, client.nodes, client.statuses())
    if output is Format.JSON:
        print_json(asdict(found), indent=2)
    else:
        typer.echo("\n".join(render_members(found)))
    raise typer.Exit(Exit.DEGRADED if found.remarks else Exit.OK)


def render_members(found: Members) -> list[str]:
    """Return the lines that `cluster members` prints: a table of the members, and remarks."""
    head = ("seat", "node", "DC", "votes in", "learns in", "ledgers", "revision")
    rows = [
        (m.seat, m.node, m.dc[:12], len(m.voter), len(m.learner), m.ledger, m.revision)
        for m in found.members
    ]
    lines = [
        f"{found.name} ({found.cluster_id}): revision {found.revision}",
        f"{found.shards} shards, {found.limit} guesses, {found.grace_s} s of grace",
        f"{found.threshold} seats are needed to evaluate a guess",
        "",
        *table(head, rows),
    ]
    lines += [
        f"node {each.node} had seat {each.seat} until revision {each.revision}; "
        f"{'no node' if each.successor is None else f'node {each.successor}'} has it now"
        for each in found.gone
    ]
    if found.remarks:
        lines += ["", *(f"  - {remark}" for remark in found.remarks)]
    return lines


@app.command("finalize")
def finalize(
    directory: ClusterDirectory,
    dry_run: Annotated[
        bool, typer.Option("--dry-run", description="Only check that every node is upgraded.")
    ] = False,
    output: Output = Format.TABLE,
) -> None:
    """Finish an upgrade by switching to this release's data formats. This cannot be undone.

    The exit code is 4 if a node is unavailable or runs an older release. It is 8 if the nodes have
    a newer cluster file than the cluster directory.
    """
    from quorumvault_admin.finalize import raise_level

    done = raise_level(directory, dry_run=dry_run, report=print_message)
    if not dry_run:
        hand_out_changes(directory)
    if output is Format.JSON:
        print_json(
            {
                "level": done.level,
                "dry_run": dry_run,
                "changed": done.changed,
                "away": done.unconfirmed,
            }
        )
    if done.unconfirmed:
        raise Failure(
            f"finalizing has begun, but level {done.level} is not confirmed by "
            f"{_nodes(done.unconfirmed)}: run this again when every node is up with this release",
            Exit.DEGRADED,
        )
    if output is Format.TABLE:
        typer.echo(_finalize_summary(done.level, done.changed, dry_run=dry_run))


def _nodes(nodes: Sequence[int]) -> str:
    return f"node{'s' if len(nodes) > 1 else ''} {', '.join(map(str, nodes))}"


def _finalize_summary(level: int, changed: Sequence[int], *, dry_run: bool) -> str:
    if not changed:
        return f"The vault is already at level {level}."
    if dry_run:
        return (
            f"Every node knows level {level}. Without --dry-run, {_nodes(changed)} would take it, "
            "and older releases would no longer start. Until then, deletions are final. Nothing "
            "was changed."
        )
    return (
        f"The vault is at level {level}; older releases no longer start. From now on, a deletion "
        "can be undone for a week. Update every copy of cluster.json that you keep."
    )


@app.command("succession")
def succession(
    file: Annotated[Path, typer.Argument(description="The file to write; it must not exist.")],
    current: Annotated[Path, typer.Option(description="The new vault's connection file.")],
    previous: Annotated[Path, typer.Option(description="The old vault's connection file.")],
    retired: Annotated[
        bool,
        typer.Option("--retired", description="Tell clients that the old vault is switched off."),
    ] = False,
    output: Output = Format.TABLE,
) -> None:
    """Write a connection file with which clients move their keys to a new vault."""
    from quorumvault import connection

    def relative(path: Path) -> str:
        if not path.is_file():
            raise Failure(f"clients read {path} again; give a file, not a pipe", Exit.USAGE)
        return os.path.relpath(path.resolve(), file.resolve().parent)

    with failing({connection.ConnectionFileError: Exit.USAGE}):
        new, old = connection.read(current), connection.read(previous)
    if new.cluster_id == old.cluster_id:
        raise Failure(
            "--current and --previous are the same vault; give the new vault and the old one",
            Exit.USAGE,
        )
    content = {"current": relative(current)}
    content |= {"retired": str(old.cluster_id)} if retired else {"previous": relative(previous)}
    app_file.write_for_clients(file, f"{json.dumps(content, indent=2)}\n".encode())
    if new.name == old.name and not retired:
        print_message(
            f"Warning: both vaults are named {new.name!r}. Make sure that the new one refuses the"
            " tokens of the old one."
        )
    if output is Format.JSON:
        print_json(content)
    else:
        print_message(f"Wrote {file}. Give it to `record` and `backup` as --connection.")


app.command("app-file")(app_file.app_file)
app.command("backup")(vault_backup.backup)
app.command("backups")(vault_backup.backups)
app.command("restore")(vault_restore.cluster_restore)
