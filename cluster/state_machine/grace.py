"""Measures the grace period of full records, after which the leader of the shard locks them.

A user may have typed the right password on the last guess and lost the answer. So the period runs
only while enough share servers are up to answer again. It is monotonic time of the leader; a new
leader starts at zero (I10: the clock decides when Expire is proposed, not what it does).
"""

from __future__ import annotations

from typing import TYPE_CHECKING

from cluster.limits import SECOND

if TYPE_CHECKING:
    from collections.abc import Sequence

    from cluster.state_machine.apply import StateMachine
    from cluster.types import RecordId, ShardId


class Grace:
    """Elapsed grace period of each full record in the shards that this node leads."""

    def __init__(self, grace_s: float, machine: StateMachine, shards: Sequence[int]) -> None:
        self._grace_ns = int(grace_s * SECOND)
        self._machine = machine
        self._elapsed: dict[int, dict[RecordId, tuple[int, int]]] = {shard: {} for shard in shards}
        """Per shard: record -> (era, elapsed ns)."""

    def not_leader(self, shard: ShardId) -> None:
        """Forget the elapsed times: the next leader starts at zero."""
        self._elapsed[shard].clear()

    def pass_time(self, shard: ShardId, elapsed_ns: int) -> list[tuple[RecordId, int]]:
        """Add `elapsed_ns` to every full record; return (record, era) of those to expire.

        A record is returned again after another grace period, in case its Expire was lost.
        """
        full = self._machine.full[shard]
        counted = self._elapsed[shard]
        if not full and not counted:
            return []
        over: list[tuple[RecordId, int]] = []
        fresh: dict[RecordId, tuple[int, int]] = {}
        for record_id, era in full.items():
            known_era, elapsed = counted.get(record_id, (-1, 0))
            elapsed = elapsed + elapsed_ns if known_era == era else 0
            if elapsed >= self._grace_ns:
                over.append((record_id, era))
                elapsed = 0
            fresh[record_id] = (era, elapsed)
        self._elapsed[shard] = fresh
        return over
