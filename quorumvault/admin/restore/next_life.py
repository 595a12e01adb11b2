"""The cluster file and the certificates of a restored vault.

The order of writing is storage, certificates, `cluster.json`. Until the last step the directory
describes the old vault, so an interrupted command can be run again.
"""

from __future__ import annotations

import secrets
import time
from typing import TYPE_CHECKING, Final

from msgspec import UNSET
from msgspec.structs import replace

from cluster.backup.document import time_of
from cluster.levels import HIGHEST_LEVEL
from cluster.membership.cluster_file import (
    ClusterFileError,
    at_level,
    encode,
    parse,
    save,
    split_address,
)
from cluster.transport.certificates import CertificateError
from quorumvault.admin.audit.commands import record_command
from quorumvault.admin.certs import key_pair
from quorumvault.admin.create import issue_for_node
from quorumvault.admin.members.new_node import save_directory
from quorumvault.admin.restore.restore_set import DAY_S, next_epoch
from quorumvault.cli.exits import Exit, Failure, failing
from quorumvault_engines.inputs import InputError
from quorumvault_engines.inputs.values import join_address, parse_host

if TYPE_CHECKING:
    from collections.abc import Sequence
    from pathlib import Path

    from cluster.membership.cluster_file import ClusterFile, NodeEntry
    from cluster.transport.certificates import Authority
    from quorumvault.admin.restore.choice import Choice
    from quorumvault.admin.vault_backup.repository import Repository

LISTENERS: Final = ("peer", "client", "admin", "ops")
MAX_TAKEN_EPOCHS: Final = 50
"""The most epochs to skip, so that an untrusted storage cannot use them all up."""


def moved(cluster: ClusterFile, hosts: Sequence[str]) -> tuple[NodeEntry, ...]:
    """The members with the --host options applied; their ports are unchanged."""
    nodes = {str(entry.seat): entry for entry in cluster.nodes}
    given: dict[str, str] = {}
    for text in hosts:
        what = f"--host {text!r}"
        seat, _, host = (part.strip() for part in text.partition("="))
        if seat not in nodes or seat in given or not host:
            raise InputError(f"{what}: write SEAT=HOST, once for a seat from 1 to {len(nodes)}")
        given[seat], host = what, parse_host(host, what)
        if host in {"0.0.0.0", "::"}:  # noqa: S104 - refused
            raise InputError(f"{what}: give the address at which the other nodes reach this one")
        ports = {name: split_address(getattr(nodes[seat], name))[1] for name in LISTENERS}
        addresses = {name: join_address(host, port) for name, port in ports.items()}
        nodes[seat] = replace(nodes[seat], **addresses)
    for seat, what in given.items():
        if [each.peer for each in nodes.values()].count(nodes[seat].peer) > 1:
            raise InputError(f"{what}: another seat has this host; give each seat its own")
    return tuple(nodes.values())


def cluster_file(
    repository: Repository,
    before: ClusterFile,
    nodes: tuple[NodeEntry, ...],
    chosen: Choice,
    *,
    again: bool,
) -> ClusterFile:
    """The file of the restored vault; `before` itself if an earlier run made the same choice."""
    backups, last = chosen.backups, before.restore
    if last is not UNSET and not again:
        repeated = backups.pinned(chosen.lists, last.epoch, last.nonce)
        if (repeated, nodes) == (last, before.nodes):
            return before
    epoch = _free_epoch(repository, before, chosen)
    restore = backups.pinned(chosen.lists, epoch, secrets.token_hex(16))
    # A backup may have records above the level of its cluster file (versions.md, Finalizing).
    after = replace(at_level(before, HIGHEST_LEVEL), nodes=nodes, restore=restore)
    with failing({ClusterFileError: Exit.USAGE}):
        return parse(encode(after), "of the restored vault")


def _free_epoch(repository: Repository, before: ClusterFile, chosen: Choice) -> int:
    """Pick an unused epoch: lives sharing one would accept each other's proofs and certificates."""
    now, newest = time.time(), max(each.summary.id for each in chosen.backups.sources)
    if now < time_of(newest) - DAY_S:
        raise Failure(
            f"backup {newest} is in the future of this machine's clock, from which the restore "
            "takes its number: set the clock, or if it is right, choose another with --backup",
            Exit.USAGE,
        )
    first = next_epoch(before.epoch, now)
    for epoch in range(first, first + MAX_TAKEN_EPOCHS):
        if repository.storage.size(repository.restore_name(epoch)) is None:
            return epoch
    raise Failure(
        f"the storage names {MAX_TAKEN_EPOCHS} restores that cluster.json does not know, from "
        f"{repository.restore_name(first)} on: use the newest cluster.json, or remove false ones",
        Exit.CONFLICT,
    )


def write(
    directory: Path,
    repository: Repository,
    authority: Authority,
    chosen: Choice,
    before: ClusterFile,
    after: ClusterFile,
) -> None:
    """Pin the backups, and bring the directory from `before` to `after`."""
    repository.storage.put(repository.restore_name(after.epoch), encode(after))
    repository.pin(chosen.backups.backups, chosen.lists)
    record_command(directory, "cluster restore", epoch=after.epoch, life=str(after.life_id))
    with failing({CertificateError: Exit.USAGE, ClusterFileError: Exit.USAGE}):
        for entry in after.nodes:
            folder = directory / "nodes" / str(entry.id)
            folder.mkdir(mode=0o700, parents=True, exist_ok=True)
            key_pair.exchange(folder, issue_for_node(authority, after, entry))
            if (folder / "cluster.json").exists():  # written by `member replace`
                save(folder / "cluster.json", after)
        if after != before:
            save(directory / f"cluster.before-{after.epoch}.json", before)
        save_directory(directory, after)
