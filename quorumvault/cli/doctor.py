"""``quorumvault doctor``: check one node on its machine, or a running cluster, with next steps.

It checks everything that a node checks at its start, and what will cause trouble later. It starts
nothing, writes nothing in the data directory and takes no lock, so it can run beside the node.
"""

from __future__ import annotations

from pathlib import Path
from typing import TYPE_CHECKING, Annotated, Final

import typer

from quorumvault.cli.exits import Exit, Failure
from quorumvault.cli.options import Format, Output
from quorumvault.cli.output import print_json

if TYPE_CHECKING:
    from collections.abc import Sequence

    from cluster.membership.cluster_file import ClusterFile
    from node.config.node_toml import NodeConfig
    from quorumvault.admin.doctor.facts import Finding

LISTENERS: Final = ("client", "peer", "admin", "ops")


def doctor(
    config: Annotated[
        Path | None,
        typer.Option(
            "--config", "-c", help="The TOML file of this machine's node.", dir_okay=False
        ),
    ] = None,
    online: Annotated[
        bool, typer.Option("--online", help="Check the running cluster of --connection.")
    ] = False,
    connection: Annotated[
        Path | None,
        typer.Option(
            envvar="QUORUMVAULT_CONNECTION",
            help="With --online: the cluster's connection file, with admin access.",
        ),
    ] = None,
    output: Output = Format.TABLE,
) -> None:
    """Check a node on its own machine, or a running cluster, and say what to do next.

    --config: files, data directory, disk, clock, certificates, ports, HSM (tries its PIN once),
    machine. --online: listeners, certificates, clocks, versions, links, hashes, leaders, disks,
    HSMs. Both may be given. Exit code 0 when all is well, 4 with warnings, 2 with failures.
    """
    findings = [] if config is None else examine(config)
    if online:
        findings += _examine_online(connection)
    elif config is None:
        raise Failure(
            "give --config FILE for this machine's node, or --online --connection FILE for a "
            "running cluster",
            Exit.USAGE,
        )
    if output is Format.JSON:
        lines = [
            {
                "level": str(each.level),
                "check": each.check,
                "found": each.found,
                "next_step": each.next_step,
            }
            for each in findings
        ]
        print_json({"findings": lines}, indent=2)
    else:
        typer.echo("\n".join(map(line, findings)))
    levels = {str(finding.level) for finding in findings}
    if "fail" in levels:
        raise typer.Exit(Exit.USAGE)
    raise typer.Exit(Exit.DEGRADED if "warn" in levels else Exit.OK)


def line(finding: Finding) -> str:
    """`[ok] name: result; next step`."""
    sign = {"ok": "[ok]  ", "warn": "[warn]", "fail": "[FAIL]"}[finding.level]
    step = f"; {finding.next_step}" if finding.next_step else ""
    return f"{sign} {finding.check}: " + " ".join(f"{finding.found}{step}".split())


def _examine_online(connection: Path | None) -> list[Finding]:
    import datetime as dt

    if connection is None:
        raise Failure("--online needs the cluster's connection file: --connection", Exit.USAGE)
    from quorumvault.admin.client import AdminClient
    from quorumvault.admin.doctor import gather_online, judge_online

    nodes = gather_online.gather(AdminClient.from_connection(connection))
    return judge_online.judge(nodes, dt.datetime.now(dt.UTC))


def examine(path: Path) -> list[Finding]:
    """All findings about a node, in the order in which a start would meet them."""
    from cluster.membership import cluster_file
    from node.config import node_toml
    from node.hardening import files_needed
    from quorumvault.admin.doctor import gather, judge

    try:
        config = node_toml.load(path)
    except node_toml.ConfigError as error:
        step = "docs/node.md describes all keys; the other checks need a valid configuration"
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
            findings.append(judge.ok("cluster file", found))
            findings += _examine_member(config, cluster)
        else:
            step = "wipe this node; its successor has its seat"
            findings.append(judge.fail("cluster file", replaced, step))
    return findings + judge.machine(
        gather.machine(), files_needed(config.limits.client_connections)
    )


def _examine_member(config: NodeConfig, cluster: ClusterFile) -> Sequence[Finding]:
    """The checks that need the node's entry in the cluster file."""
    from cluster.transport.certificates import Issued, TlsFiles
    from node.config import tls_files
    from node.config.node_toml import ConfigError
    from quorumvault.admin.doctor import clients, gather, hsm, judge, key_exchange

    entry = cluster.node(config.node_id)
    wanted = f"node {entry.id} of cluster {cluster.cluster_id}"
    data = gather.directory(config.data_dir)
    findings = [judge.directory(data, wanted)]
    findings += _examine_disk(config, cluster.shards)
    clock = gather.clock(config)
    try:
        pair = tls_files.read(TlsFiles(config.tls_ca, config.tls_cert, config.tls_key))
    except ConfigError as error:
        step = f"copy the files of nodes/{entry.id} again"
        findings += [*judge.clock(clock, None), judge.fail("certificate", str(error), step)]
    else:
        findings += judge.clock(clock, pair) + judge.tls(pair, cluster, entry, clock.now)
        findings += clients.certificate(config, pair.own, clock.now)
        findings += key_exchange.on_this_machine(Issued(pair.cert_pem, pair.key_pem))
    findings += clients.key_sets(config)
    listen = {name: getattr(config.listen, name) for name in LISTENERS}
    findings += [judge.port(facts, data.holder) for facts in gather.ports(listen)]
    findings += clients.addresses(config, entry)
    if data.holder:
        findings.append(clients.readiness(config))
    trip = hsm.round_trip(config, cluster, entry, data.holder)
    enrolled = f"node {entry.id} of cluster {cluster.life_id}"
    founder = entry.id in cluster.founders()
    return findings + judge.hsm(trip, enrolled, data, cluster.epoch, founder=founder)


def _examine_disk(config: NodeConfig, shards: int) -> Sequence[Finding]:
    from cluster.storage.disk_space import SpaceLevel, space_level
    from quorumvault.admin.doctor import gather, judge

    try:
        disk = gather.disk(config.data_dir, config.map_bytes)
        move = gather.move(config, shards)
    except OSError as error:
        step = "mount the disk of data_dir"
        return [judge.fail("disk space", f"{config.data_dir}: {error.strerror}", step)]
    findings = judge.disk(disk)
    if move is not None:
        findings.append(judge.move(move))
    if disk.read_only or space_level(SpaceLevel.ENOUGH, disk.space) is SpaceLevel.FULL:
        return findings  # skip the fsync test: it would use the space that a running node needs
    return [*findings, judge.sync(gather.sync(gather.existing(config.data_dir)))]
