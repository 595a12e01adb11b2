"""The cluster file and the node certificates of a restored vault."""

from __future__ import annotations

import secrets
import time
from functools import partial
from typing import TYPE_CHECKING, Final

from msgspec import UNSET
from msgspec.structs import replace

from cluster.levels import HIGHEST_LEVEL
from cluster.membership.cluster_file import (
    MAX_FILE_BYTES,
    ClusterFileError,
    at_level,
    encode,
    parse,
    save,
    split_address,
)
from node import withdrawals
from quorumvault_admin.certs import key_pair
from quorumvault_admin.create import issue_for_node
from quorumvault_admin.errors import ConflictError, InvalidInputError, translating
from quorumvault_admin.restore.known_until import known_until
from quorumvault_admin.restore.restore_set import next_epoch
from quorumvault_engines.inputs import InputError
from quorumvault_engines.inputs.values import check_destination, join_address, parse_host

if TYPE_CHECKING:
    from collections.abc import Sequence
    from pathlib import Path

    from cluster.membership.cluster_file import ClusterFile, NodeEntry
    from cluster.transport.certificates import Authority
    from quorumvault_admin.clock import ClockCheck
    from quorumvault_admin.restore.choice import Choice
    from quorumvault_admin.vault_backup.repository import Repository

LISTENERS: Final = ("peer", "client", "admin", "ops")
MAX_TAKEN_EPOCHS: Final = 50
"""The most epochs that a restore skips because the storage has a restore file for them.

The number of epochs is limited. Without this cap, a malicious storage could make one restore use
them all up.
"""


def move_seats(cluster: ClusterFile, hosts: Sequence[str]) -> tuple[NodeEntry, ...]:
    """Return the members after applying each SEAT=HOST in `hosts`; the ports stay the same."""
    nodes = {str(entry.seat): entry for entry in cluster.nodes}
    given: dict[str, str] = {}
    for text in hosts:
        what = f"--host {text!r}"
        seat, _, host = (part.strip() for part in text.partition("="))
        if seat not in nodes or not host:
            raise InputError(f"{what}: write SEAT=HOST, where SEAT is from 1 to {len(nodes)}")
        if seat in given:
            raise InputError(f"{what}: seat {seat} is given twice; give each seat only one host")
        given[seat], host = what, parse_host(host, what, keep_dot=True)
        check_destination(host, what)
        ports = {name: split_address(getattr(nodes[seat], name))[1] for name in LISTENERS}
        addresses = {name: join_address(host, port) for name, port in ports.items()}
        nodes[seat] = replace(nodes[seat], **addresses)
    peers = [split_address(each.peer) for each in nodes.values()]
    for seat, what in given.items():
        if peers.count(split_address(nodes[seat].peer)) > 1:
            raise InputError(f"{what}: another seat has this host; give each seat its own")
    return tuple(nodes.values())


def cluster_file(
    repository: Repository,
    before: ClusterFile,
    nodes: tuple[NodeEntry, ...],
    chosen: Choice,
    *,
    again: bool,
    moved: bool,
) -> ClusterFile:
    """Return the cluster file of the restored vault.

    If `before` already describes a restore from the same files to the same hosts, it is returned
    unless `again` is set. So repeating the command does not invalidate tokens that are enrolled.
    """
    last = before.restore
    pinned = partial(chosen.backups.pinned, chosen.lists, chosen.left_out, moved=moved)
    if last is not UNSET and not again:
        repeated = replace(pinned(last.epoch, last.nonce), time=last.time)
        if (repeated, nodes) == (last, before.nodes):
            return before
    epoch = _free_epoch(repository, before)
    # A clock that is behind must not shorten the new week of the hidden keys.
    now = max(int(time.time()), known_until(chosen.backups, chosen.lists) or 0)
    restore = replace(pinned(epoch, secrets.token_hex(16)), time=now)
    # A backup may have records of a higher level than its cluster file
    # states, so a restored vault always has the highest level (docs/spec/versions.md, Finalizing).
    after = replace(at_level(before, HIGHEST_LEVEL), nodes=nodes, restore=restore)
    if len(data := encode(after)) > MAX_FILE_BYTES:
        count = len(chosen.lists) + len(chosen.left_out)
        raise InvalidInputError(
            f"cluster.json cannot name the {count:,} lists of locks and deletions that"
            " came after this backup: use a newer backup, or leave a seat out with --without"
        )
    with translating({ClusterFileError: InvalidInputError}):
        return parse(data, "of the restored vault")


def _free_epoch(repository: Repository, before: ClusterFile) -> int:
    """Return an epoch that no earlier restore has used.

    Two lives with the same epoch would accept each other's proofs and certificates.
    """
    first = next_epoch(before.epoch, time.time())
    for epoch in range(first, first + MAX_TAKEN_EPOCHS):
        if repository.storage.size(repository.restore_name(epoch)) is None:
            return epoch
    raise ConflictError(
        f"the storage has files of {MAX_TAKEN_EPOCHS} restores that are newer than cluster.json, "
        f"starting with {repository.restore_name(first)}: use the newest cluster.json, or remove "
        "those files if the restores never happened"
    )


def check_clock(clock: ClockCheck, chosen: Choice) -> None:
    """Check this machine's clock against the dates of the certificates in the backups.

    The certificates in the cluster directory are not enough, because the directory may be an old
    copy.
    """
    # A certificate was valid when its node signed, even if a fast clock had issued it.
    clock.against_certificates(
        {
            f"the certificate in backup {each.summary.id}": each.certificate.not_valid_before_utc
            for each in chosen.backups.sources
        }
    )


def write_node_folders(directory: Path, authority: Authority, cluster: ClusterFile) -> None:
    """Give each member a new certificate and key, and the withdrawals, in `nodes/<id>/`."""
    for entry in cluster.nodes:
        folder = directory / "nodes" / str(entry.id)
        folder.mkdir(mode=0o700, parents=True, exist_ok=True)
        key_pair.exchange(folder, issue_for_node(authority, cluster, entry))
        withdrawals.add(folder, withdrawals.read(directory))
        if (folder / "cluster.json").exists():  # `member replace` left a copy here
            save(folder / "cluster.json", cluster)
