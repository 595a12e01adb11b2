"""Keeps the backups of two histories of a vault apart (docs/spec/vault-backup.md, Histories).

The backup command cannot decrypt backups. It compares their unencrypted summaries itself, and asks
the nodes to compare the records.
"""

from __future__ import annotations

import threading
from typing import TYPE_CHECKING, Final

import msgspec

from cluster.state_machine.restore import AGREEING_SEATS
from cluster.vault_backup.comparison import Relation, totals_contradict
from cluster.vault_backup.manifest import reaches
from node.monitoring.untrusted import Unintelligible, decode
from node.vault_backup import calls
from quorumvault_admin.client import CALL_TIMEOUT_S
from quorumvault_admin.errors import AdminError, ConflictError, DegradedError
from quorumvault_admin.https import StreamLimits

if TYPE_CHECKING:
    from collections.abc import Callable, Sequence

    from cluster.vault_backup.manifest import BackupSummary
    from quorumvault_admin.client import AdminClient
    from quorumvault_admin.vault_backup.repository import Repository, VaultBackup

GUIDE: Final = "docs/operate/backups.md#two-histories"


class OtherHistoryError(ConflictError):
    """A node's vault is not the one whose backups are in the storage."""


def contradict(one: BackupSummary, other: BackupSummary) -> bool:
    """Whether the summaries prove that two backups are of different histories, or one is forged."""
    return one.epoch == other.epoch and any(map(totals_contradict, one.shards, other.shards))


def continues(newer: BackupSummary, older: BackupSummary) -> bool:
    """Whether `newer` has all changes of `older`, as far as the summaries show."""
    return reaches(newer.indices, older.indices) and not contradict(newer, older)


class HistoryCheck:
    """Compares nodes with stored backups, for one run. Several threads may use it."""

    def __init__(self, client: AdminClient, repository: Repository, nodes: Sequence[int]) -> None:
        self._client = client
        self._repository = repository
        self._nodes = nodes
        self._lock = threading.Lock()
        self._references: list[BackupSummary] | None = None

    def references(self, backups: Sequence[VaultBackup] | None = None) -> list[BackupSummary]:
        """Return the backups with which nodes are compared: the most advanced of up to three nodes.

        The result of the first call is cached. Make that call before a node confirms its state with
        a quorum, so that an honest node is sure to have all changes of these backups. A caller that
        has just read the stored `backups` can pass them.
        """
        with self._lock:
            if self._references is None:
                stored = self._repository.backups() if backups is None else backups
                whole = [each.manifest.summary for each in stored if each.manifest]
                # A backup without records fits every history, so it must not outvote the others.
                whole = [each for each in whole if each.records] or whole
                best: dict[int, BackupSummary] = {}
                for each in sorted(whole, key=lambda each: sum(each.indices), reverse=True):
                    best.setdefault(each.node, each)
                self._references = list(best.values())[: AGREEING_SEATS + 1]
            return self._references

    def require(self, node: int, fits: Callable[[BackupSummary], bool]) -> None:
        """Refuse a node whose state is from another history than the stored backups.

        `fits` says whether the node's state agrees with a backup, and is called for each backup
        that `references` returns. The node is refused if it conflicts with two of them, or with the
        only one. Two conflicts are required so that one forged backup among honest ones cannot stop
        further backups.
        """
        references = self.references()
        others = [each for each in references if not fits(each)]
        if others and len(others) >= min(AGREEING_SEATS, len(references)):
            raise OtherHistoryError(
                f"the vault on {self._client.label(node)} does not continue backup {others[0].id},"
                " so its nodes may have been installed again without the users' keys: stop them and"
                " run 'quorumvault cluster restore', or back up this vault to another folder"
                f" ({GUIDE})"
            )

    def relation(
        self, node: int, backup: BackupSummary, limit_s: float = calls.COMPARE_S
    ) -> Relation:
        """Ask a node how its state relates to a backup; raises AdminError.

        The node compares the backup's shard that has the most records with its own copy of that
        shard.
        """
        file = max(backup.shards, key=lambda each: each.records)

        def ask(head: bytes, limit_s: float) -> Relation:
            body = msgspec.json.encode(calls.Compare(backup.id, backup.epoch, file, head))
            limits = StreamLimits(read_s=limit_s, total_s=limit_s, size=calls.MAX_BODY_BYTES)
            answer = b"".join(self._client.stream(node, calls.Compare.PATH, body, limits))
            try:
                return decode(answer, calls.Compared).relation
            except Unintelligible as error:
                raise DegradedError(f"{self._client.label(node)}: {error}; check it") from error

        relation = ask(b"", CALL_TIMEOUT_S)
        if relation is Relation.UNKNOWN:
            return ask(self._repository.shard_head(backup.id, file.shard), limit_s)
        return relation

    def verdict(self, backup: BackupSummary) -> Relation:
        """Ask the nodes whether the vault continues the history of a backup.

        The result is BEHIND if too few nodes answer and have caught up with the backup.
        """
        needed, answers = min(AGREEING_SEATS, len(self._nodes)), []
        for node in self._nodes:
            try:
                answers.append(self.relation(node, backup))
            except AdminError:  # Ask this node last from now on, because it may be slow to fail.
                self._nodes = sorted(self._nodes, key=node.__eq__)
            if answers.count(Relation.CONTINUES) == needed:
                return Relation.CONTINUES
        if Relation.CONTRADICTS in answers:
            return Relation.CONTRADICTS
        enough = len(answers) - answers.count(Relation.BEHIND) >= needed
        return Relation.UNKNOWN if enough else Relation.BEHIND
