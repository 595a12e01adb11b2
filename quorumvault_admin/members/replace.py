"""Replaces a node that is lost permanently.

`replace` writes the next revision of the cluster file and sends it to the nodes. The leaders of the
shards then change the members one at a time. An interrupted replacement can be repeated. A
replacement resets no attempt counter and shows no secret: the seat's keys in the new node's folder
are encrypted with the words of three custodians (I6, I11).
"""

from __future__ import annotations

import time
from contextlib import nullcontext
from dataclasses import dataclass
from typing import TYPE_CHECKING, Final

from cluster.membership.cluster_file import ClusterFile, NodeEntry, encode
from quorumvault_admin.audit.commands import record_command
from quorumvault_admin.certs import key_pair
from quorumvault_admin.client import AdminClient
from quorumvault_admin.clock import STRICT, ClockCheck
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
    NoQuorumError,
    TimedOutError,
    UnreachableError,
    translating,
)
from quorumvault_admin.members import new_node, plan
from quorumvault_engines.text import shell_word

if TYPE_CHECKING:
    from collections.abc import Callable, Container, Iterator, Mapping
    from pathlib import Path

    from cluster.transport.certificates import Authority
    from node.monitoring.status_report import StatusReport
    from quorumvault_admin.members.plan import Change

POLL_S: Final = 1.0
STALL_S: Final = 3600.0
ELECTION_S: Final = 10.0
"""How long to wait for a shard to elect a leader, because the lost node may have led it."""


@dataclass(frozen=True)
class Replacement:
    """A replacement that has begun: the change of the cluster file, and the new node's folder."""

    change: Change
    statuses: Mapping[int, StatusReport]
    """The status of each node that answered before the change."""
    folder: Path
    """Where the files for the new node were written. The operator may have moved them since."""
    not_informed: list[int]
    """The members that did not receive the new cluster file."""


def replace(
    directory: Path,
    old: int,
    *,
    new_id: int | None,
    addresses: Mapping[str, str],
    authority_key: Path | None,
    dry_run: bool,
    approve: Callable[[plan.Retirement], None],
    report: Callable[[str], None],
    warn: Callable[[str], None],
    clock: ClockCheck = STRICT,
) -> Replacement:
    """Begin to replace node `old`, or repeat an interrupted replacement.

    `plan.change_of` describes the arguments for the new node. A dry run makes only the checks.
    `approve` is called before the first write, and may raise to cancel the replacement.
    """
    with nullcontext() if dry_run else exclusive(directory):
        cluster = load(directory)
        change = plan.change_of(cluster, old, new_id, addresses)
        statuses = _checked_statuses(directory, change)
        clock.refusing_only(when=not (dry_run or change.begun)).against_nodes(statuses)
        folder = directory / "nodes" / str(change.new)
        if dry_run:
            return Replacement(change, statuses, folder, [])
        # The folder is complete before the cluster file names the new node. If it is gone later,
        # it was handed to the node's site, and a second key must not be issued.
        if not change.begun:
            retirement = plan.retirement(change, statuses)
            approve(retirement)
            if retirement.answers:  # A node may have failed while the operator was asked.
                statuses = _checked_statuses(directory, change)
            _write(directory, change, key_pair.authority(directory, authority_key, clock), warn)
            report(f"Retiring {retirement.name}.")
        not_informed = _distribute(directory, change.after, statuses, change.old_entry, report)
    return Replacement(change, statuses, folder, not_informed)


def sync(directory: Path, report: Callable[[str], None]) -> list[int]:
    """Send the directory's cluster file to the members; return those that did not receive it."""
    cluster = load(directory)
    statuses = AdminClient.from_directory(directory, cluster.nodes).answering()
    check_level(directory, cluster, statuses)
    return _distribute(directory, cluster, statuses, None, report)


def follow(
    directory: Path, change: Change, timeout_s: float | None
) -> Iterator[plan.ReplaceProgress]:
    """Yield the progress of a replacement every second, until it is complete.

    Without `timeout_s` it gives up only after STALL_S without progress.
    """
    client = AdminClient.from_directory(directory, change.after.nodes)
    began, most = time.monotonic(), 0
    deadline = began + (timeout_s or STALL_S)
    while True:
        shards = plan.shards_of(client.answering())
        seen = plan.progress(change.after, shards, change.old, change.new)
        yield seen
        if seen.done:
            return
        if timeout_s is None and (steps := seen.out + seen.voter + seen.ledger) > most:
            most, deadline = steps, time.monotonic() + STALL_S
        if time.monotonic() >= deadline:
            raise TimedOutError(
                f"after {deadline - began:.0f} s, of {change.after.shards} shards node "
                f"{change.old} is removed from {seen.out}, and node {change.new} is a voter in "
                f"{seen.voter} and has a complete ledger in {seen.ledger}: run "
                "'quorumvault-local ready' on its machine, and 'quorumvault cluster status'"
            )
        time.sleep(POLL_S)


def _checked_statuses(directory: Path, change: Change) -> dict[int, StatusReport]:
    """Refuse a change that must not begin now, and return the status of each answering node."""
    client = AdminClient.from_directory(directory, change.before.nodes)
    deadline = time.monotonic() + ELECTION_S
    statuses = client.answering()
    while plan.leaderless(plan.shards_of(statuses)) and time.monotonic() < deadline:
        time.sleep(POLL_S)
        statuses = client.answering()
    if not change.begun:
        if not statuses:
            raise UnreachableError(
                "no node answers at its admin address, so the quorum is unknown; nothing was "
                "changed"
            )
        _check(directory, change, client, statuses)
    check_level(directory, change.after, statuses)
    return statuses


def _check(
    directory: Path, change: Change, client: AdminClient, statuses: Mapping[int, StatusReport]
) -> None:
    shards = plan.shards_of(statuses)
    why = plan.obstacle(change.before, shards, change.old, plan.up(statuses))
    if why is not None:
        raise NoQuorumError(f"node {change.old} cannot be replaced now: {why}")
    check_files(change.before, client, statuses)
    why = plan.unfinished(change.before, shards)
    if why is not None and all(change.old in shard.voters for shard in shards.values()):
        # Only the replacement of a full voter has to wait. A new node that does not vote yet may
        # be replaced at once, because it may be what blocks the earlier change.
        last = change.before.retired[-1].id
        raise ConflictError(
            f"node {change.old} cannot be replaced now: {why}; complete it first with "
            f"'quorumvault member replace {last} --cluster {shell_word(directory)} --wait'"
        )


def _write(
    directory: Path, change: Change, authority: Authority, warn: Callable[[str], None]
) -> None:
    record_command(directory, "member replace", old=change.old, new=change.new)
    with translating(FILE_ERRORS):
        new_node.write_folder(directory, change.after, change.old, authority)
        save_directory(directory, change.after, warn)


def _distribute(
    directory: Path,
    cluster: ClusterFile,
    answering: Container[int],
    old: NodeEntry | None,
    report: Callable[[str], None],
) -> list[int]:
    """Send the cluster file to the members, and then to the old node.

    Return the members that did not receive it.
    """
    # Skip a newly added member that does not answer. It may not have been started yet, and its
    # folder already contains the new cluster file.
    members = [
        each.id
        for each in cluster.nodes
        if each.id in answering or not each.joined == cluster.revision > cluster.founding_revision
    ]
    client = AdminClient.from_directory(directory, cluster.nodes)
    failed = hand_out(client, cluster, members, f"revision {cluster.revision}", report)
    if old is not None:  # If the old node still runs, it stops when it reads the file.
        last = AdminClient.from_directory(directory, [old])
        if isinstance(last.call(old.id, "PUT", "/v1/cluster", encode(cluster)), bytes):
            report(f"node {old.id} was informed that it is replaced, and stops")
    return failed
