"""``quorumvault cluster``: create, inspect, upgrade, back up and restore a cluster."""

from __future__ import annotations

from functools import partial
from pathlib import Path
from typing import TYPE_CHECKING, Annotated

import typer

from quorumvault.cli import deploy, vault_backup, vault_restore
from quorumvault.cli.cluster import finalize, members, status, succession
from quorumvault.cli.exits import Exit, Failure

if TYPE_CHECKING:
    from collections.abc import Mapping, Sequence

app = typer.Typer(no_args_is_help=True)


def _print_words(words: Mapping[int, Sequence[str]]) -> None:
    for seat, mnemonics in sorted(words.items()):
        for custodian, mnemonic in enumerate(mnemonics, start=1):
            typer.echo(f"seat {seat}, custodian {custodian}: {mnemonic}")


@app.command("create")
def create(
    directory: Annotated[Path, typer.Argument(help="A new or empty directory.")],
    name: Annotated[
        str, typer.Option(help="The cluster's name; the audience (aud) of its tokens.")
    ],
    node: Annotated[
        list[str],
        typer.Option(help="DC@HOST; five times, in the order of the seats."),
    ],
    shards: Annotated[
        int, typer.Option(min=1, max=256, help="Raft groups; cannot be changed later.")
    ] = 16,
    limit: Annotated[
        int,
        typer.Option(
            min=1, max=100, help="Guesses before the key is destroyed; cannot be changed later."
        ),
    ] = 10,
    grace: Annotated[
        int,
        typer.Option(
            min=1,
            max=86_400,
            help="Seconds in which the last guess can be completed; cannot be changed later.",
        ),
    ] = 120,
    shares_dir: Annotated[
        Path | None,
        typer.Option(
            help="Write each custodian's words to a file here (mode 0600) instead of stdout."
        ),
    ] = None,
) -> None:
    """Create a cluster: keys, seat packages, certificates. Once, offline, before any node runs."""
    from cluster.membership.cluster_file import ClusterFileError
    from quorumvault.admin.create import create_cluster, parse_nodes, write_words

    nodes = parse_nodes(name, node)
    if len({each.dc.casefold() for each in nodes}) < len(nodes):
        typer.echo("Warning: --node names a data center twice; its nodes fail together.", err=True)
    try:
        created = create_cluster(
            directory,
            name=name,
            nodes=nodes,
            shards=shards,
            limit=limit,
            grace_s=grace,
            hand_out=_print_words if shares_dir is None else partial(write_words, shares_dir),
        )
    except ClusterFileError as error:
        raise Failure(f"no cluster was created: {error}", Exit.USAGE) from error
    except FileExistsError as error:
        raise Failure(
            f"{error.filename} exists already; no cluster was created: choose a new directory",
            Exit.CONFLICT,
        ) from error
    except OSError as error:
        raise Failure(
            f"{error.filename or 'stdout'}: {error.strerror}; no cluster was created",
            Exit.UNEXPECTED,
        ) from error
    typer.echo(
        f"Cluster {created.cluster.cluster_id} is written to {directory}. Each data center gets "
        "cluster.json, ca.pem, its own nodes/<id> and its own seat package; operators get "
        "operator/; each custodian gets one share per seat, any three of which open that package. "
        "Then move offline/ca.key to offline storage and wipe this machine.",
        err=True,
    )


app.command("deploy")(deploy.deploy)
app.command("status")(status.status)
app.command("members")(members.members)
app.command("finalize")(finalize.finalize)
app.command("succession")(succession.succession)
app.command("backup")(vault_backup.backup)
app.command("backups")(vault_backup.backups)
app.command("restore")(vault_restore.cluster_restore)
