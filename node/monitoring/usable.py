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
    """What a node knows about itself. A drain or a short disk leaves it usable."""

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
        """It can vote and give shares."""
        is_going = self.is_disk_full or self.is_stopping
        return not is_going and REPLICA_CHECKS.isdisjoint(self.failed_checks)

    def is_usable(self, *, takes_part: bool) -> bool:
        """Clients can use it too. `takes_part`: it reaches the leader, and has joined the shard."""
        return takes_part and self.is_sound and CLIENT_CHECKS.isdisjoint(self.failed_checks)
