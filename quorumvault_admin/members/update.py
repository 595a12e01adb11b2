"""Changes the addresses of a node (docs/operate/replace.md).

An address only says where to connect. Peers, operators and clients identify a node by its
certificate. The node keeps its id, disk and HSM, so no attempt counter changes (I6). The
certificate is written before the cluster file, so an interrupted update can be repeated.
"""

from __future__ import annotations

import socket
from dataclasses import dataclass
from typing import TYPE_CHECKING

from cluster.levels import ADDRESS_LEVEL
from cluster.membership.cluster_file import (
    ClusterFile,
    ClusterFileError,
    NodeEntry,
    moved,
    save,
    split_address,
)
from quorumvault_admin.audit.commands import record_command
from quorumvault_admin.certs import key_pair
from quorumvault_admin.client import AdminClient
from quorumvault_admin.clock import STRICT, ClockCheck
from quorumvault_admin.create import hosts_of, issue_for_node
from quorumvault_admin.directory import (
    FILE_ERRORS,
    check_files,
    check_level,
    exclusive,
    hand_out,
    load,
    save_directory,
)
from quorumvault_admin.errors import (
    ConflictError,
    InvalidInputError,
    NoQuorumError,
    NotFoundError,
    translating,
)
from quorumvault_admin.members.plan import check_new_hosts
from quorumvault_engines.inputs.values import join_address, parse_host

if TYPE_CHECKING:
    from collections.abc import Callable, Mapping
    from pathlib import Path

    from cluster.transport.certificates import Authority


@dataclass(frozen=True)
class Update:
    """A node's entry before and after `update`."""

    old: NodeEntry
    new: NodeEntry
    not_informed: list[int]
    """The nodes that did not receive the new cluster file."""


def update(
    directory: Path,
    node: int,
    *,
    host: str | None,
    addresses: Mapping[str, str],
    certificate: bool,
    authority_key: Path | None,
    dry_run: bool,
    force: bool,
    report: Callable[[str], None],
    warn: Callable[[str], None],
    clock: ClockCheck = STRICT,
) -> Update:
    """Give a node new addresses, and send the new cluster file to all nodes.

    `host` replaces the host of every listener, and `addresses` sets the address of single
    listeners. With `certificate`, a node that gets a new host also gets a new certificate. With
    `force`, the update proceeds even if a host name does not resolve on this machine or too few
    nodes answer. A dry run makes only the checks.
    """
    with exclusive(directory):
        before = load(directory)
        after = _moved(before, node, host, addresses)
        old, new = before.node(node), after.node(node)
        _check_hosts(old, new, force=force)
        issue = certificate and not set(hosts_of(new)) <= set(hosts_of(old))
        clock = clock.refusing_only(when=issue and not dry_run)
        _check_others(directory, before, node, clock, force=force)
        authority = key_pair.authority(directory, authority_key, clock) if issue else None
        if dry_run:
            return Update(old, new, [])
        record_command(directory, "member update", node=node, **new.addresses)
        _write(directory, after, old, authority, warn)
        return Update(old, new, _distribute(directory, after, old, report))


def _moved(
    cluster: ClusterFile, node: int, host: str | None, given: Mapping[str, str]
) -> ClusterFile:
    if host is None and not given:
        raise InvalidInputError("give --host, or one of --peer, --client, --admin and --ops")
    with translating({ClusterFileError: NotFoundError}):
        addresses = cluster.node(node).addresses
    if cluster.level < ADDRESS_LEVEL:
        raise ConflictError(
            f"the vault is at level {cluster.level}, and 'member update' needs level "
            f"{ADDRESS_LEVEL}: run 'quorumvault cluster finalize' first"
        )
    if host is not None:
        host = parse_host(host, f"--host {host!r}", keep_dot=True)
        addresses = {
            name: join_address(host, split_address(each)[1]) for name, each in addresses.items()
        }
    with translating({ClusterFileError: InvalidInputError}):
        return moved(cluster, node, {**addresses, **given})


def _check_hosts(old: NodeEntry, new: NodeEntry, *, force: bool) -> None:
    check_new_hosts(old, new.addresses)
    changed = set(new.addresses.values()) - set(old.addresses.values())
    for host in sorted({split_address(each, keep_dot=True)[0] for each in changed}):
        if force:
            continue
        try:
            socket.getaddrinfo(host, None)
        except OSError as error:
            raise InvalidInputError(
                f"{host} does not resolve on this machine ({error.strerror}): nothing was changed; "
                "correct it, or add --force if the nodes can resolve it"
            ) from None


def _check_others(
    directory: Path, cluster: ClusterFile, node: int, clock: ClockCheck, *, force: bool
) -> None:
    """Check that the other nodes have a quorum, because this one may become unreachable."""
    client = AdminClient.from_directory(directory, cluster.peers_of(node))
    statuses = client.answering()
    clock.against_nodes(statuses)
    check_files(cluster, client, statuses)
    check_level(directory, cluster, statuses)
    if len(statuses) <= len(cluster.nodes) // 2 and not force:
        silent = ", ".join(str(each) for each in client.nodes if each not in statuses)
        raise NoQuorumError(
            f"no answer from node {silent}, so there is no quorum without node {node}: nothing was "
            "changed; bring them back, or add --force if they have moved too"
        )


def _write(
    directory: Path,
    cluster: ClusterFile,
    old: NodeEntry,
    authority: Authority | None,
    warn: Callable[[str], None],
) -> None:
    with translating(FILE_ERRORS):
        if authority is not None:
            # The certificate keeps the old host names, so that it works before the node moves.
            issued = issue_for_node(authority, cluster, cluster.node(old.id), also=hosts_of(old))
            key_pair.exchange(directory / "nodes" / str(old.id), issued)
        save_directory(directory, cluster, warn)
        for copy in directory.glob("nodes/*/cluster.json"):  # written by `member replace`
            save(copy, cluster)


def _distribute(
    directory: Path, cluster: ClusterFile, old: NodeEntry, report: Callable[[str], None]
) -> list[int]:
    """Send the cluster file to all nodes, and return those that did not receive it.

    The moved node is contacted at its old address if it still answers there, otherwise at its new
    address.
    """
    stayed = AdminClient.from_directory(directory, [old]).answering()
    nodes = [old if each.id in stayed else each for each in cluster.nodes]
    client = AdminClient.from_directory(directory, nodes)
    # The moved node's certificate may still have only the old host names. Skipping the host name
    # check is safe, because every call checks the node id in the certificate.
    client.context.check_hostname = False
    return hand_out(client, cluster, list(client.nodes), f"the addresses of node {old.id}", report)
