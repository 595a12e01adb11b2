"""Runs all checks of one node on its own machine.

The checks cover everything that a node checks at its start, and problems that would cause trouble
later. They start no node, write nothing in the data directory and take no lock, so they are safe
while the node is running.
"""

from __future__ import annotations

from typing import TYPE_CHECKING, Final

from cluster.membership import cluster_file
from cluster.storage.disk_space import SpaceLevel, space_level
from cluster.transport.certificates import Issued
from node.config import account_names, node_toml, tls_files
from node.config.files import ConfigError
from node.hardening import files_needed
from node.startup import checks
from quorumvault_admin.doctor import (
    clients,
    dns,
    gather,
    hsm,
    ip_versions,
    judge,
    key_exchange,
    order,
    signing_keys,
    tenants,
)
from quorumvault_engines.text import period

if TYPE_CHECKING:
    from pathlib import Path

    from cluster.membership.cluster_file import ClusterFile
    from node.config.node_toml import NodeConfig
    from quorumvault_admin.doctor.facts import Finding

LISTENERS: Final = ("client", "peer", "admin", "ops")


def examine_node(
    path: Path, token: str | None = None, listed_keys: tuple[str, ...] | None = None
) -> list[Finding]:
    """Check the node that this node.toml configures. The causes of a refused start come first.

    `token` is a sample token to check against the node's tenants. `listed_keys` are the signing
    keys of a connection file, to compare with the seat's own key.
    """
    try:
        config = node_toml.load(path)
    except ConfigError as error:
        step = (
            "docs/reference/configuration.md describes all keys; the other checks need a valid"
            " configuration"
        )
        return [judge.fail("configuration", str(error), step)]
    user = gather.user(config)
    findings = [judge.file(facts, user.me) for facts in gather.files(config)]
    findings += judge.user(user)
    causes = list(checks.causes(config))
    if all(each.check != "cluster file" for each in causes):
        cluster = cluster_file.load(config.cluster_file)
        found = f"{cluster.name}, revision {cluster.revision}, has node {config.node_id}"
        found += f"; its grace period is {period(cluster.grace_s)}"
        findings.append(judge.ok("cluster file", found))
        findings += judge.deletions(cluster.level)
        findings += _examine_member(config, cluster, listed_keys)
        findings += tenants.examine(config.tenants, cluster.name, token)
        findings += tenants.sign_in_limits(config.tenants)
        findings += _examine_account_names(config)
    findings += judge.machine(gather.machine(), files_needed(config.limits.client_connections))
    valid = judge.ok("configuration", f"{path}: every key is known and valid")
    return [valid, *order.by_cause(causes, findings)]


def _examine_member(
    config: NodeConfig, cluster: ClusterFile, listed_keys: tuple[str, ...] | None
) -> list[Finding]:
    """Run the checks that need the node's entry in the cluster file."""
    entry = cluster.node(config.node_id)
    data = gather.directory(config.data_dir)
    findings = [judge.directory(data)]
    findings += _examine_disk(config, cluster)
    clock = gather.clock(config)
    try:
        pair = tls_files.read(config.tls.files)
    except ConfigError:  # This is among the causes.
        findings += judge.clock(clock, None)
    else:
        findings += judge.clock(clock, pair) + judge.tls(pair, cluster, entry, clock.now)
        findings += clients.certificate(config, pair.own, clock.now)
        findings += key_exchange.on_this_machine(Issued(pair.cert_pem, pair.key_pem))
    listen = {name: config.listen.address(name) for name in LISTENERS}
    findings += [judge.port(facts, data.holder) for facts in gather.ports(listen)]
    findings += clients.addresses(config, entry)
    findings += ip_versions.examine(config, entry)
    findings += dns.examine(dns.dialled_hosts(config, cluster))
    if data.holder:
        findings.append(clients.readiness(config))
    trip = hsm.round_trip(config, cluster, entry, is_running=data.is_in_use)
    enrolled = f"node {entry.id} of vault {cluster.life_id}"
    founder = entry.id in cluster.founders()
    findings += judge.hsm(trip, enrolled, data, cluster.epoch, founder=founder)
    if trip.signing_key:
        findings.append(signing_keys.of_seat(entry.seat, trip.signing_key, listed_keys))
    return findings


def _examine_account_names(config: NodeConfig) -> list[Finding]:
    in_use = account_names.remembered(config.data_dir)
    lines = account_names.unconfirmed(in_use, config.tenants).values()
    return [judge.warn("account names", *line.rsplit(": ", 1)) for line in lines]


def _examine_disk(config: NodeConfig, cluster: ClusterFile) -> list[Finding]:
    try:
        disk = gather.disk(config.data_dir, config.store.map_bytes)
        move = gather.move(config, cluster.shards)
    except OSError as error:
        step = "mount the disk of data_dir"
        return [judge.fail("disk space", f"{config.data_dir}: {error.strerror}", step)]
    findings = judge.disk(disk)
    if move is not None:
        findings.append(judge.move(move))
    if disk.read_only or space_level(SpaceLevel.ENOUGH, disk.space) is SpaceLevel.FULL:
        return findings  # skip the fsync test: it would use the space that a running node needs
    return [*findings, judge.sync(gather.sync(checks.nearest_existing(config.data_dir)))]
