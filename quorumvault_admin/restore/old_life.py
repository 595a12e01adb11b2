"""Checks which nodes of a vault are still running before it is restored.

These checks only prevent mistakes. An operator can get around them by stopping the nodes, but the
restore still needs the custodians' approval.
"""

from __future__ import annotations

import shlex
from typing import TYPE_CHECKING

from node.monitoring.verdict import Silent
from quorumvault_admin.certs import key_pair
from quorumvault_admin.client import AdminClient, Denied
from quorumvault_admin.clock import invalid_dates
from quorumvault_admin.errors import ConflictError, InvalidInputError
from quorumvault_admin.https import Rejected, TlsRefused

if TYPE_CHECKING:
    from collections.abc import Callable, Collection, Mapping
    from pathlib import Path

    from cluster.membership.cluster_file import ClusterFile
    from node.monitoring.status_report import StatusReport
    from quorumvault_admin.restore.restore_set import RestoreSet


def check_own_certificate(
    directory: Path, cluster: ClusterFile, authority_key: Path | None
) -> None:
    """Refuse to continue if the operator's certificate has expired or is not valid yet.

    The nodes would reject that certificate, so a healthy vault would look lost.
    """
    path = directory / "operator" / key_pair.CERT_NAME
    if problem := invalid_dates(str(path), key_pair.certificate(path)):
        name = key_pair.operator_of(path, cluster.cluster_id).name
        words = [str(directory), "--operator", name, "--trust-clock"]
        words += ["--authority-key", str(authority_key)] if authority_key else []
        raise InvalidInputError(
            f"{problem}: set the clock, or if it is right, renew that certificate with the CA's"
            f" key: quorumvault certs renew {shlex.join(words)}"
        )


def find_survivors(
    directory: Path, cluster: ClusterFile, without: Collection[int], warn: Callable[[str], None]
) -> dict[int, StatusReport]:
    """Return the status of each node that still answers."""
    client = AdminClient.from_directory(directory, cluster.nodes)
    statuses = client.statuses()
    for node, each in statuses.items():
        if isinstance(each, Denied) and node not in without:
            raise client.denial(node, each.reason)
        if not isinstance(each, Rejected) or node in without:
            continue
        # A TLS error shows that the node is running. A connection that is merely closed does not,
        # because a proxy in front of a dead node closes it too.
        if isinstance(each, TlsRefused):
            raise ConflictError(
                f"{client.label(node)} runs, but TLS fails ({each.reason}): renew its certificate "
                "or use the current directory; to restore without what it has, stop it"
            )
        warn(f"{client.label(node)} hangs up ({each.reason}); make sure that it is lost")
    return {node: each for node, each in statuses.items() if not isinstance(each, Silent)}


def check_no_quorum(
    cluster: ClusterFile, statuses: Mapping[int, StatusReport], without: Collection[int]
) -> None:
    """Refuse the restore if a majority of the nodes is running.

    A node is ready only while it has a quorum. So one ready node is enough to refuse, even if this
    machine cannot reach the others.
    """
    ready = [node for node, each in statuses.items() if each.ready and node not in without]
    if len(statuses) > len(cluster.nodes) // 2:
        sign = f"nodes {', '.join(map(str, statuses))} answer"
    elif ready:
        sign = f"node {ready[0]} is ready"
    else:
        return
    raise ConflictError(
        f"the vault still has a quorum ({sign}), so nothing was changed: replace lost nodes with "
        "'quorumvault member replace', which loses nothing; to restore anyway, stop all nodes"
    )


def check_backed_up(
    statuses: Mapping[int, StatusReport], without: Collection[int], backups: RestoreSet
) -> None:
    """Refuse the restore if a surviving node has applied changes that the backups lack."""
    indices = dict(enumerate(backups.indices))
    for node, status in statuses.items():
        ahead = any(each.applied > indices.get(each.shard, 0) for each in status.groups)
        if ahead and node not in without:
            raise ConflictError(
                f"node {node} still runs and has changes that no backup has: save them with "
                f"'quorumvault cluster backup URL --node {node}', or stop the node if you "
                "accept their loss"
            )
