"""The gaps between successful requests, for the key `outage_ms` of a run's JSON report.

A gap is the time between two successful requests to the same shard, by any client at any node.
Even a healthy vault has gaps, because clients pause. `chaos.timeline` finds the outages.
"""

from __future__ import annotations

from bisect import bisect_right
from itertools import pairwise
from typing import TYPE_CHECKING, Final

if TYPE_CHECKING:
    from collections.abc import Iterable, Mapping, Sequence

    from chaos.history import Event

MS: Final = 1_000_000


class Gaps:
    """The gaps of one run.

    Args:
        history: events of phones and probes.
        shards: account → shard.
        until_ns: the end of the observation.
        since_ns: if given, the first gap begins then, and earlier requests do not count.
    """

    def __init__(
        self, history: Iterable[Event], shards: Mapping[str, int], until_ns: int, since_ns: int = 0
    ) -> None:
        successes = {shard: [since_ns] if since_ns else [] for shard in set(shards.values())}
        for event in history:
            if (
                event.phase == "ok"
                and event.account in shards
                and since_ns <= event.t_ns <= until_ns
            ):
                successes[shards[event.account]].append(event.t_ns)
        self._successes = {shard: [*sorted(each), until_ns] for shard, each in successes.items()}

    def longest_ms(self, begin_ns: int, end_ns: int) -> int:
        """The longest gap of any shard that overlaps this time, in milliseconds."""
        longest = 0
        for times in self._successes.values():
            first = max(bisect_right(times, begin_ns) - 1, 0)
            for one, next_one in pairwise(times[first:]):
                if one > end_ns:
                    break
                longest = max(longest, next_one - one)
        return longest // MS

    def spans_ms(self, times_ns: Sequence[int], end_ns: int) -> list[int]:
        """`longest_ms` from each of these times to the next, and from the last to `end_ns`."""
        return [self.longest_ms(begin, end) for begin, end in pairwise([*times_ns, end_ns])]
