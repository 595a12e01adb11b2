"""Compares a node's configuration with its cluster file and certificates, before a restart.

A node does not refuse to start for a port that differs from the cluster file: behind NAT or a load
balancer that is intended.
"""

from __future__ import annotations

import datetime as dt
from typing import TYPE_CHECKING, NamedTuple

from cluster.membership import cluster_file
from cluster.membership.cluster_file import split_address
from node.config import public_certificate, tls_files
from node.config.files import ConfigError
from node.config.tls_files import certificate_problem
from quorumvault_engines.inputs.values import is_loopback, join_address

if TYPE_CHECKING:
    from collections.abc import Iterator

    from cluster.membership.cluster_file import ClusterFile, NodeEntry
    from node.config.node_toml import NodeConfig


class Mismatch(NamedTuple):
    """A listener whose configured address differs from the one at which others expect it."""

    listener: str
    found: str
    next_step: str


def problems(config: NodeConfig) -> Iterator[str]:
    """What would keep the node from starting or from serving, each with its next step."""
    try:
        cluster = cluster_file.load(config.cluster_file)
        if (replaced := cluster.retirement(config.node_id)) is not None:
            yield replaced
            return
        entry = cluster.node(config.node_id)
        yield from (f"{each.found}; {each.next_step}" for each in mismatches(config, entry))
        yield from _certificates(config, cluster, entry)
    except (ConfigError, cluster_file.ClusterFileError) as error:
        yield str(error)


def _certificates(config: NodeConfig, cluster: ClusterFile, entry: NodeEntry) -> Iterator[str]:
    now = dt.datetime.now(dt.UTC)
    pair = tls_files.read(config.tls.files)
    tls_files.check_identity(pair, cluster, entry)
    tls_files.check_key(pair)
    tls_files.check_authorities(pair)
    if problem := certificate_problem(pair, now):
        yield f"tls.cert_file {config.tls.cert_file}: {problem}"
    if (host := split_address(entry.client)[0]) not in tls_files.hosts(pair.own):
        yield f"tls.cert_file {config.tls.cert_file} lacks {host}; run 'quorumvault certs renew'"
    if (public := public_certificate.read(config, pair.own)) is not None:
        tls_files.check_dates(f"clients.cert_file {config.clients.cert_file}", public.chain[0], now)


def mismatches(config: NodeConfig, entry: NodeEntry) -> Iterator[Mismatch]:
    """Yield the listeners whose `listen` address does not fit the cluster file.

    If `self_check_address` is set, the difference is intended, and the cluster file is not
    compared.
    """
    source = "the cluster file"
    step = "correct it, or set self_check_address if a port mapping or proxy connects the two"
    addresses = {"client": entry.client, "peer": entry.peer, "admin": entry.admin, "ops": entry.ops}
    if declared := config.self_check_address:
        source, step = "self_check_address", "correct one of them"
        is_direct = declared != entry.client and is_loopback(split_address(declared)[0])
        addresses = {"client": declared} if is_direct else {}
    for name, address in addresses.items():
        host, port = config.listen.address(name)
        wanted_host, wanted_port = split_address(address)
        # Admin and ops listeners on loopback are a choice: operators use a tunnel.
        hidden = name in ("client", "peer") and is_loopback(host) and not is_loopback(wanted_host)
        if port != wanted_port or hidden:
            yield Mismatch(
                name,
                f"listen.{name} is {join_address(host, port)}, but {source} has {address}",
                step,
            )
