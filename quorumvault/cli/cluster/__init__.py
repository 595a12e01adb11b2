"""``quorumvault cluster``: create, inspect, upgrade, back up and restore a cluster."""

from __future__ import annotations

import unicodedata
from pathlib import Path
from typing import TYPE_CHECKING, Annotated, Final

import typer

from quorumvault.cli import deploy, vault_backup, vault_restore
from quorumvault.cli.cluster import finalize, members, status, succession
from quorumvault.cli.exits import Exit, Failure, failing
from quorumvault_engines.inputs import InputError
from quorumvault_engines.inputs.values import join_address, parse_host

if TYPE_CHECKING:
    from collections.abc import Mapping, Sequence

    from cluster.membership.cluster_file import NodeEntry

app = typer.Typer(no_args_is_help=True)

PEER_PORT: Final = 7443
CLIENT_PORT: Final = 8443
ADMIN_PORT: Final = 9443
OPS_PORT: Final = 9090
SEATS: Final = 5


def _entries(name: str, nodes: list[str]) -> list[NodeEntry]:
    """The nodes of the options; tells all mistakes at once, before any key is generated."""
    from cluster.membership.cluster_file import NAME, NAME_RULE

    mistakes = [] if NAME.fullmatch(name) else [f"--name {name!r}: use {NAME_RULE}"]
    if len(nodes) != SEATS:
        mistakes.append(
            f"--node is given {len(nodes)} times: give it once for each of the five data centers"
        )
    entries: list[NodeEntry] = []
    for number, text in enumerate(nodes, start=1):
        try:
            entry = _entry(number, text)
        except InputError as error:
            mistakes.append(str(error))
            continue
        if same := [each.id for each in entries if each.peer == entry.peer]:
            mistakes.append(f"--node {text!r}: this host is already that of node {same[0]}")
        entries.append(entry)
    if mistakes:
        raise Failure(f"no cluster was created: {'; '.join(mistakes)}", Exit.USAGE)
    if len({each.dc.casefold() for each in entries}) < SEATS:
        typer.echo("Warning: --node names a data center twice; its nodes fail together.", err=True)
    return entries


def _entry(number: int, text: str) -> NodeEntry:
    from cluster.membership.cluster_file import MAX_DC_CHARS, NodeEntry
    from cluster.types import NodeId, Seat

    what = f"--node {text!r}"
    dc, _, host = (part.strip() for part in unicodedata.normalize("NFC", text).partition("@"))
    if not (dc and host):
        raise InputError(f"{what}: write it as DC@HOST")
    if len(dc) > MAX_DC_CHARS or not dc.isprintable():
        raise InputError(
            f"{what}: a data center has up to {MAX_DC_CHARS} printable characters, in the"
            " encoding of the locale"
        )
    host = parse_host(host, what)
    if host in {"0.0.0.0", "::"}:  # noqa: S104 - refused
        raise InputError(f"{what}: give the address at which the other nodes reach this one")
    return NodeEntry(
        id=NodeId(number),
        seat=Seat(number),
        dc=dc,
        peer=join_address(host, PEER_PORT),
        client=join_address(host, CLIENT_PORT),
        admin=join_address(host, ADMIN_PORT),
        ops=join_address(host, OPS_PORT),
    )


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
    from quorumvault.admin.create import CreationRefused, create_cluster, words_file, write_private

    def hand_out(words: Mapping[int, Sequence[str]]) -> None:
        for seat, mnemonics in sorted(words.items()):
            for custodian, mnemonic in enumerate(mnemonics, start=1):
                if shares_dir is None:
                    typer.echo(f"seat {seat}, custodian {custodian}: {mnemonic}")
                else:
                    path = words_file(shares_dir, seat, custodian)
                    write_private(path, mnemonic.encode() + b"\n")

    try:
        with failing({CreationRefused: Exit.CONFLICT}):
            created = create_cluster(
                directory,
                name=name,
                nodes=_entries(name, node),
                shards=shards,
                limit=limit,
                grace_s=grace,
                hand_out=hand_out,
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
