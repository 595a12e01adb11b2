"""Whether the vault can count on a node when another one fails (pure).

`cluster status` judges each node's report by this rule, and each node exports its own result as
`quorumvault_usable`, which the alerts read.
"""

from __future__ import annotations

from dataclasses import dataclass
from typing import TYPE_CHECKING, Final

from node.monitoring.client_checks import CLIENT_CHECKS

if TYPE_CHECKING:
    from collections.abc import Set as AbstractSet

    from node.monitoring.status_report import StatusReport

REPLICA_CHECKS: Final = frozenset({"hsm", "raft", "caught-up", "state-hash", "certificate"})
"""The checks that a node must pass to vote and to give shares."""


@dataclass(frozen=True)
class Fitness:
    """The facts about a node that decide whether it is usable.

    A node that is drained, or whose disk is only nearly full, is still usable.
    """

    failed_checks: AbstractSet[str]
    is_disk_full: bool
    is_stopping: bool

    @classmethod
    def of(cls, report: StatusReport) -> Fitness:
        """Read a status report."""
        passed = {name: check.ok for name, check in report.checks.items()}
        passed |= {"hsm": report.hsm.healthy, "state-hash": report.hash_agreement == "agrees"}
        failed = {name for name, ok in passed.items() if not ok}
        return cls(failed, report.room == "full", report.leaving)

    @property
    def is_sound(self) -> bool:
        """Whether the node can vote and give shares."""
        is_going = self.is_disk_full or self.is_stopping
        return not is_going and REPLICA_CHECKS.isdisjoint(self.failed_checks)

    def is_usable(self, *, takes_part: bool) -> bool:
        """Whether the node can vote, give shares and serve clients.

        `takes_part` says whether it reaches the shard's leader and has joined the shard.
        """
        return takes_part and self.is_sound and CLIENT_CHECKS.isdisjoint(self.failed_checks)
