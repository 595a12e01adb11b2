"""Locks the directory of `cluster create`, and reads, saves and distributes its cluster file."""

from __future__ import annotations

import contextlib
import fcntl
import os
from concurrent.futures import ThreadPoolExecutor
from typing import TYPE_CHECKING, Final

from cluster.membership import cluster_file
from cluster.membership.cluster_file import (
    ClusterFileError,
    address_conflict,
    encode,
    extends,
    parse,
)
from cluster.transport.certificates import CertificateError
from quorumvault_admin import connection_file
from quorumvault_admin.client import CALL_TIMEOUT_S, AdminClient, CallRefused
from quorumvault_admin.errors import ConflictError, DegradedError, InvalidInputError, translating

if TYPE_CHECKING:
    from collections.abc import Callable, Iterable, Iterator, Mapping, Sequence
    from pathlib import Path

    from cluster.membership.cluster_file import ClusterFile
    from node.monitoring.status_report import StatusReport

FILE_ERRORS: Final = dict.fromkeys((ClusterFileError, CertificateError), InvalidInputError)
"""Pass this to `translating` around code that reads or writes a cluster file and certificates."""


@contextlib.contextmanager
def exclusive(directory: Path) -> Iterator[None]:
    """Lock the directory, so that two commands cannot overwrite each other's changes."""
    try:
        handle = os.open(directory, os.O_RDONLY | os.O_DIRECTORY | os.O_CLOEXEC)
    except OSError as error:
        raise InvalidInputError(
            f"{directory} cannot be opened ({error.strerror}): give the directory that "
            "'quorumvault cluster create' wrote"
        ) from error
    try:
        try:
            fcntl.flock(handle, fcntl.LOCK_EX | fcntl.LOCK_NB)
        except BlockingIOError:
            raise ConflictError(
                f"another quorumvault command is changing {directory}: nothing was "
                "changed; try again when it is done"
            ) from None
        yield
    finally:
        os.close(handle)


def load(directory: Path) -> ClusterFile:
    """Read the directory's cluster file."""
    if not (directory / "cluster.json").exists():
        raise InvalidInputError(
            f"{directory}/cluster.json does not exist: give the directory that "
            "'quorumvault cluster create' wrote. For a demo with --root ROOT, that is ROOT/cluster"
        )
    with translating({ClusterFileError: InvalidInputError}):
        return cluster_file.load(directory / "cluster.json")


def save_directory(directory: Path, cluster: ClusterFile, warn: Callable[[str], None]) -> None:
    """Save `cluster` in the operator's directory: first connection.json, then cluster.json.

    Raises:
        ClusterFileError, OSError: a file was not written. Its old content is intact.
        InvalidInputError: the present connection file cannot be read, so neither was written.

    """
    connection_file.warn_if_missing(directory, warn)
    connection_file.write(directory, cluster, connection_file.own_fields(directory))
    cluster_file.save(directory / "cluster.json", cluster)


def check_files(cluster: ClusterFile, client: AdminClient, nodes: Iterable[int]) -> None:
    """Fail unless each node's cluster file is the directory's file or an earlier version of it."""
    for node in nodes:
        answer = client.call(node, "GET", "/v1/cluster")
        if not isinstance(answer, bytes):
            continue
        with translating({ClusterFileError: ConflictError}):
            theirs = parse(answer, f"of node {node}")
        if not extends(cluster, theirs):
            raise ConflictError(f"node {node} {_difference(cluster, theirs)}")


def _difference(ours: ClusterFile, theirs: ClusterFile) -> str:
    if theirs.life_id != ours.life_id:
        return (
            f"belongs to another life of the vault (restore epoch {theirs.epoch}) than the "
            f"directory ({ours.epoch}): use the directory of the last 'quorumvault cluster "
            "restore', and shut down the nodes from before it"
        )
    if theirs.level > ours.level:
        return (
            f"is at level {theirs.level}, and the directory at level {ours.level}: the vault was "
            "finalized from another copy of the directory; use that one"
        )
    if node := address_conflict(ours, theirs):
        return (
            f"has other addresses of node {node} than the directory: 'member update' ran in "
            "another copy of the directory; use that one"
        )
    return (
        f"has revision {theirs.revision} of the cluster file, and the directory's revision "
        f"{ours.revision} is not based on it: a node was replaced from another copy of the "
        "directory; use that one"
    )


def check_level(
    directory: Path, cluster: ClusterFile, statuses: Mapping[int, StatusReport]
) -> None:
    """Refuse to send a cluster file that would raise the level beyond what a node supports.

    The directory has such a file if `cluster finalize` was interrupted before any node received
    it, and a node was downgraded afterwards.
    """
    members = [statuses[each.id] for each in cluster.nodes if each.id in statuses]
    older = [each for each in members if cluster.level not in each.levels]
    if older and all(each.level < cluster.level for each in members):
        raise DegradedError(
            f"an interrupted 'cluster finalize' left level {cluster.level} in {directory}, which "
            f"the release of node {older[0].node} does not know: nothing was changed; upgrade that "
            "node, or copy its cluster.json into the directory"
        )


def hand_out(
    client: AdminClient,
    cluster: ClusterFile,
    nodes: Sequence[int],
    news: str,
    report: Callable[[str], None],
) -> list[int]:
    """Send the cluster file to `nodes`, and return those that did not accept it.

    `report` gets a message for each node, which says whether the node accepted the file. `news`
    names what is new in the file, such as "level 4".
    """
    data = encode(cluster)
    failed: list[int] = []
    with ThreadPoolExecutor(len(cluster.nodes)) as pool:
        answers = pool.map(
            lambda node: client.call(node, "PUT", "/v1/cluster", data, CALL_TIMEOUT_S), nodes
        )
        for node, answer in zip(nodes, answers, strict=True):
            if isinstance(answer, bytes):
                report(f"node {node} has {news}")
            else:
                failed.append(node)
                verb = "refuses" if isinstance(answer, CallRefused) else "does not answer"
                report(f"node {node} {verb}: {answer.reason}")
    return failed
