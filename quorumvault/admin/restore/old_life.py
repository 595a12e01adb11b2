"""Checks which nodes of a vault are still running before it is restored.

These checks only prevent mistakes. An operator can pass them by stopping the nodes, but the restore
still needs the custodians' approval.
"""

from __future__ import annotations

import datetime as dt
import time
from typing import TYPE_CHECKING

import typer

from node.monitoring.verdict import Silent
from quorumvault.admin.certs import key_pair
from quorumvault.admin.client import AdminClient
from quorumvault.admin.https import Rejected
from quorumvault.cli.exits import Exit, Failure

if TYPE_CHECKING:
    from collections.abc import Collection, Mapping
    from pathlib import Path

    from cluster.membership.cluster_file import ClusterFile
    from node.monitoring.status_report import StatusReport
    from quorumvault.admin.restore.restore_set import RestoreSet


def survivors(
    directory: Path, cluster: ClusterFile, without: Collection[int]
) -> dict[int, StatusReport]:
    """The status of each node that answers."""
    client = AdminClient.from_directory(directory, cluster.nodes)
    path = directory / "operator" / key_pair.CERT_NAME
    own, now = key_pair.certificate(path), dt.datetime.fromtimestamp(time.time(), dt.UTC)
    # If the certificate is not valid now, a healthy vault would look like a lost one.
    if not own.not_valid_before_utc <= now <= own.not_valid_after_utc:
        raise Failure(
            f"{path} is valid from {own.not_valid_before_utc:%Y-%m-%d} to "
            f"{own.not_valid_after_utc:%Y-%m-%d}, and the clock here says {now:%Y-%m-%d %H:%M}"
            " UTC: set the clock, or if it is right, run 'quorumvault certs renew'",
            Exit.USAGE,
        )
    statuses = client.statuses()
    for node, each in statuses.items():
        if isinstance(each, Rejected) and node not in without:
            _rejected(client.label(node), each.reason)
    return {node: each for node, each in statuses.items() if not isinstance(each, Silent)}


def _rejected(node: str, reason: str) -> None:
    """Fail on a TLS error, which shows that the node is running.

    A closed connection only gives a warning: it may come from a proxy in front of a dead node.
    """
    if "CERTIFICATE" in reason or "ALERT" in reason:
        raise Failure(
            f"{node} runs, but TLS fails ({reason}): renew its certificate or use the current "
            "directory; to restore without what it has, stop it",
            Exit.CONFLICT,
        )
    typer.echo(f"Warning: {node} hangs up ({reason}); make sure that it is lost.", err=True)


def check_no_quorum(
    cluster: ClusterFile, statuses: Mapping[int, StatusReport], without: Collection[int]
) -> None:
    """Refuse while a majority runs, even if this machine reaches only one node of it."""
    ready = [node for node, each in statuses.items() if each.ready and node not in without]
    if len(statuses) > len(cluster.nodes) // 2:
        sign = f"nodes {', '.join(map(str, statuses))} answer"
    elif ready:
        sign = f"node {ready[0]} is ready"
    else:
        return
    raise Failure(
        f"the vault still has a quorum ({sign}), so nothing was changed: replace lost nodes with "
        "'quorumvault member replace', which loses nothing; to restore anyway, stop all nodes",
        Exit.CONFLICT,
    )


def check_backed_up(
    statuses: Mapping[int, StatusReport], without: Collection[int], backups: RestoreSet
) -> None:
    """Refuse to lose changes that a survivor still has."""
    indices = dict(enumerate(backups.indices))
    for node, status in statuses.items():
        ahead = any(each.applied > indices.get(each.shard, 0) for each in status.groups)
        if ahead and node not in without:
            raise Failure(
                f"node {node} still runs and has changes that no backup has: save them with "
                f"'quorumvault cluster backup URL --node {node}', or stop it to lose them",
                Exit.CONFLICT,
            )
