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
from node.config import node_toml, tls_files
from node.config.files import ConfigError
from node.hardening import files_needed
from quorumvault.admin.create import DEFAULT_GRACE_S
from quorumvault.admin.doctor import (
    clients,
    dns,
    gather,
    hsm,
    judge,
    key_exchange,
    signing_keys,
    tenants,
)

if TYPE_CHECKING:
    from pathlib import Path

    from cluster.membership.cluster_file import ClusterFile
    from node.config.node_toml import NodeConfig
    from quorumvault.admin.doctor.facts import Finding

LISTENERS: Final = ("client", "peer", "admin", "ops")


def examine_node(
    path: Path, token: str | None = None, listed_keys: tuple[str, ...] | None = None
) -> list[Finding]:
    """Check the node that this node.toml configures, in the order of the node's own start.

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
    findings = [judge.ok("configuration", f"{path}: every key is known and valid")]
    user = gather.user(config)
    findings += [judge.file(facts, user.me) for facts in gather.files(config)]
    findings += judge.user(user)
    step = "copy the cluster.json of the running nodes; some other checks need it"
    try:
        cluster = cluster_file.load(config.cluster_file)
        replaced = cluster.retirement(config.node_id)
        if replaced is None:
            cluster.node(config.node_id)
    except cluster_file.ClusterFileError as error:
        findings.append(judge.fail("cluster file", str(error), step))
    else:
        if replaced is None:
            found = f"{cluster.name}, revision {cluster.revision}, has node {config.node_id}"
            if cluster.grace_s <= DEFAULT_GRACE_S:  # No warning, because it could never be cleared.
                found += f"; its grace period of {cluster.grace_s} s is short for phones"
            findings.append(judge.ok("cluster file", found))
            findings += _examine_member(config, cluster, listed_keys)
            findings += tenants.examine(config.tenants, cluster.name, token)
        else:
            step = "wipe this node, because another node has replaced it"
            findings.append(judge.fail("cluster file", replaced, step))
    return findings + judge.machine(
        gather.machine(), files_needed(config.limits.client_connections)
    )


def _examine_member(
    config: NodeConfig, cluster: ClusterFile, listed_keys: tuple[str, ...] | None
) -> list[Finding]:
    """Run the checks that need the node's entry in the cluster file."""
    entry = cluster.node(config.node_id)
    wanted = f"node {entry.id} of vault {cluster.cluster_id}"
    data = gather.directory(config.data_dir)
    findings = [judge.directory(data, wanted)]
    findings += _examine_disk(config, cluster)
    clock = gather.clock(config)
    try:
        pair = tls_files.read(config.tls.files)
    except ConfigError as error:
        step = f"copy the files of nodes/{entry.id} again"
        findings += [*judge.clock(clock, None), judge.fail("certificate", str(error), step)]
    else:
        findings += judge.clock(clock, pair) + judge.tls(pair, cluster, entry, clock.now)
        findings += clients.certificate(config, pair.own, clock.now)
        findings += key_exchange.on_this_machine(Issued(pair.cert_pem, pair.key_pem))
    listen = {name: config.listen.address(name) for name in LISTENERS}
    findings += [judge.port(facts, data.holder) for facts in gather.ports(listen)]
    findings += clients.addresses(config, entry)
    findings += dns.examine(dns.dialled_hosts(config, cluster))
    if data.holder:
        findings.append(clients.readiness(config))
    trip = hsm.round_trip(config, cluster, entry, data.holder)
    enrolled = f"node {entry.id} of vault {cluster.life_id}"
    founder = entry.id in cluster.founders()
    findings += judge.hsm(trip, enrolled, data, cluster.epoch, founder=founder)
    if trip.signing_key:
        findings.append(signing_keys.of_seat(entry.seat, trip.signing_key, listed_keys))
    return findings


def _examine_disk(config: NodeConfig, cluster: ClusterFile) -> list[Finding]:
    try:
        disk = gather.disk(config.data_dir, config.store.map_bytes)
        move = gather.move(config, cluster.shards) or gather.conversion(config, cluster.level)
    except OSError as error:
        step = "mount the disk of data_dir"
        return [judge.fail("disk space", f"{config.data_dir}: {error.strerror}", step)]
    findings = judge.disk(disk)
    if move is not None:
        findings.append(judge.move(move))
    if disk.read_only or space_level(SpaceLevel.ENOUGH, disk.space) is SpaceLevel.FULL:
        return findings  # skip the fsync test: it would use the space that a running node needs
    return [*findings, judge.sync(gather.sync(gather.existing(config.data_dir)))]
