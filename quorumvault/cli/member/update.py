"""``quorumvault member update``: give a node other addresses (docs/addresses.md).

An address only says where to dial. Peers, operators and clients identify a node by its certificate,
and it keeps its id, disk and HSM, so no count changes (I6). The certificate is written before the
cluster file, so an interrupted command can be repeated.
"""

from __future__ import annotations

import socket
from typing import TYPE_CHECKING, Annotated

import typer

from quorumvault.admin.audit.commands import record_command
from quorumvault.admin.directory import (
    check_files,
    check_level,
    exclusive,
    hand_out,
    load,
)
from quorumvault.admin.members.plan import parse_addresses
from quorumvault.cli.exits import Exit, Failure, failing
from quorumvault.cli.member.output import answering, check_distributed
from quorumvault.cli.options import AuthorityKey, ClusterDirectory, Format, NodeId, Output
from quorumvault.cli.output import print_json, print_message, table
from quorumvault_engines.inputs.values import join_address, parse_host

if TYPE_CHECKING:
    from collections.abc import Mapping
    from pathlib import Path

    from cluster.membership.cluster_file import ClusterFile, NodeEntry
    from cluster.transport.certificates import Authority

Address = Annotated[str | None, typer.Option(help="host:port of this listener.")]


def update(
    node: NodeId,
    directory: ClusterDirectory,
    host: Annotated[
        str | None, typer.Option(help="The new host of all four listeners; the ports stay.")
    ] = None,
    peer: Address = None,
    client: Address = None,
    admin: Address = None,
    ops: Address = None,
    authority_key: AuthorityKey = None,
    certificate: Annotated[
        bool, typer.Option(help="Issue a certificate for a new host, with the CA's key.")
    ] = True,
    dry_run: Annotated[bool, typer.Option("--dry-run", help="Check; change nothing.")] = False,
    force: Annotated[
        bool,
        typer.Option("--force", help="Even if a name does not resolve, or too few nodes answer."),
    ] = False,
    output: Output = Format.TABLE,
) -> None:
    """Change the addresses of a node. It keeps its id, disk and HSM, and may be down.

    Exit code 4 when another node did not receive the new cluster file, 5 when the others have no
    quorum, 7 when there is no such node, 8 when the vault is not finalized.
    """
    from quorumvault.admin.certs import key_pair
    from quorumvault.admin.create import hosts_of

    given = parse_addresses(peer=peer, client=client, admin=admin, ops=ops)
    with exclusive(directory):
        before = load(directory)
        after = _moved(before, node, host, given)
        old, new = before.node(node), after.node(node)
        _check_hosts(old, new, force=force)
        _check_others(directory, before, node, force=force)
        issue = certificate and not set(hosts_of(new)) <= set(hosts_of(old))
        authority = key_pair.authority(directory, authority_key) if issue else None
        failed: list[int] = []
        if not dry_run:
            record_command(directory, "member update", node=node, **new.addresses)
            _write(directory, after, old, authority)
            failed = _distribute(directory, after, old)
    if output is Format.JSON:
        print_json({"node": node, **new.addresses, "dry_run": dry_run, "away": failed})
    else:
        rows = [(name, old.addresses[name], each) for name, each in new.addresses.items()]
        typer.echo("\n".join(table(("listener", "before", "after"), rows)))
    if dry_run:
        typer.echo("Nothing was changed.", err=True)
        return
    _show_steps(directory, node, informed=node not in failed, certificate=certificate)
    check_distributed([each for each in failed if each != node])


def _moved(
    cluster: ClusterFile, node: int, host: str | None, given: Mapping[str, str]
) -> ClusterFile:
    from cluster.levels import ADDRESS_LEVEL
    from cluster.membership.cluster_file import ClusterFileError, moved, split_address

    if host is None and not given:
        raise Failure("give --host, or one of --peer, --client, --admin and --ops", Exit.USAGE)
    with failing({ClusterFileError: Exit.NOT_FOUND}):
        addresses = cluster.node(node).addresses
    if cluster.level < ADDRESS_LEVEL:
        raise Failure(
            f"the vault is at level {cluster.level}, and 'member update' needs level "
            f"{ADDRESS_LEVEL}: run 'quorumvault cluster finalize' first, or see 'Before the vault "
            "is finalized' in docs/addresses.md",
            Exit.CONFLICT,
        )
    if host is not None:
        host = parse_host(host, f"--host {host!r}")
        addresses = {
            name: join_address(host, split_address(each)[1]) for name, each in addresses.items()
        }
    with failing({ClusterFileError: Exit.USAGE}):
        return moved(cluster, node, {**addresses, **given})


def _check_hosts(old: NodeEntry, new: NodeEntry, *, force: bool) -> None:
    from cluster.membership.cluster_file import split_address

    changed = set(new.addresses.values()) - set(old.addresses.values())
    for host in sorted({split_address(each)[0] for each in changed}):
        if host in {"0.0.0.0", "::"}:  # noqa: S104 - refused
            raise Failure(f"{host}: give the address at which others reach the node", Exit.USAGE)
        if force:
            continue
        try:
            socket.getaddrinfo(host, None)
        except OSError as error:
            raise Failure(
                f"{host} does not resolve on this machine ({error.strerror}): nothing was changed; "
                "correct it, or add --force if the nodes can resolve it",
                Exit.USAGE,
            ) from None


def _check_others(directory: Path, cluster: ClusterFile, node: int, *, force: bool) -> None:
    """The others must have a quorum, because the node may be unreachable afterwards."""
    from quorumvault.admin.client import AdminClient

    client = AdminClient.from_directory(directory, cluster.peers_of(node))
    statuses = answering(client)
    check_files(cluster, client, statuses)
    check_level(directory, cluster, statuses)
    if len(statuses) <= len(cluster.nodes) // 2 and not force:
        silent = ", ".join(str(each) for each in client.nodes if each not in statuses)
        raise Failure(
            f"no answer from node {silent}, so there is no quorum without node {node}: nothing was "
            "changed; bring them back, or add --force if they have moved too",
            Exit.NO_QUORUM,
        )


def _write(
    directory: Path, cluster: ClusterFile, old: NodeEntry, authority: Authority | None
) -> None:
    from cluster.membership.cluster_file import ClusterFileError, save
    from cluster.transport.certificates import CertificateError
    from quorumvault.admin.certs import key_pair
    from quorumvault.admin.create import hosts_of, issue_for_node
    from quorumvault.admin.members.new_node import save_directory

    with failing({ClusterFileError: Exit.USAGE, CertificateError: Exit.USAGE}):
        if authority is not None:
            # With the old names too, so that the node can load it before it moves.
            issued = issue_for_node(authority, cluster, cluster.node(old.id), also=hosts_of(old))
            key_pair.exchange(directory / "nodes" / str(old.id), issued)
        save_directory(directory, cluster)
        for copy in directory.glob("nodes/*/cluster.json"):  # written by `member replace`
            save(copy, cluster)


def _distribute(directory: Path, cluster: ClusterFile, old: NodeEntry) -> list[int]:
    """Send the file to all, to the moved node wherever it is; returns those that lack it."""
    from quorumvault.admin.client import AdminClient

    stayed = answering(AdminClient.from_directory(directory, [old]))
    nodes = [old if each.id in stayed else each for each in cluster.nodes]
    client = AdminClient.from_directory(directory, nodes)
    # The moved node may still have its old names. Every call checks the node's URI instead.
    client.context.check_hostname = False
    return hand_out(
        client, cluster, list(client.nodes), f"the addresses of node {old.id}", print_message
    )


def _show_steps(directory: Path, node: int, *, informed: bool, certificate: bool) -> None:
    get_pair = (
        f"copy cert.pem and key.pem of {directory}/nodes/{node} to it"
        if certificate
        else "run 'quorumvault certs renew --config node.toml --sign-command COMMAND' there"
    )
    steps = [
        *([] if informed else [f"Copy {directory}/cluster.json to node {node}."]),
        f"If node {node} has a new host, {get_pair}.",
        "Correct [listen] in its node.toml, and restart it.",
        f"Give {directory}/operator/connection.json to operators, and a new client URL to apps.",
    ]
    typer.echo("Next steps:", err=True)
    for number, step in enumerate(steps, start=1):
        typer.echo(f"  {number}. {step}", err=True)
