"""Estimates how many calls a worker can run at once and still answer each of them soon.

When a resource is saturated, the wait for it grows in proportion to the number of running calls
(Little's law). So each finished call gives an estimate: if 6 calls were running and this one waited
twice as long as we accept, then 3 calls fit. The limit follows the lowest estimate among the three
resources, and that resource is the one that is short.

The accepted waits are far above those of a calm vault, because calls that run together share fsyncs
and messages. A limit that kept the latency near its minimum would halve the vault's capacity.
"""

from __future__ import annotations

import statistics
from collections import deque
from typing import Final, Literal, NamedTuple

Resource = Literal["hsm", "cpu", "log"]
"""`log` stands for what a commit needs: the disks of three nodes, and the links between them."""
TOO_LONG_S: Final = 7.0
MARGIN_S: Final = 3.0
"""The spare calls fade out as a wait comes within MARGIN_S of TOO_LONG_S. A call that waits longer
at each of its steps does not end within a client's default time limit."""


class _Target(NamedTuple):
    wait_s: float
    """The wait for the resource that we accept."""
    spare: int
    """The number of calls that is added to the estimate, so that a resource that is slow even
    without load still gets work. The addition also makes nodes that share a resource converge on
    equal parts of it."""

    def estimate(self, running: float, waited_s: float) -> float:
        """How many calls fit, if one of `running` calls has waited this long."""
        margin = min(1.0, max(0.0, TOO_LONG_S - waited_s) / MARGIN_S)
        return max(1.0, self.spare * margin + running * self.wait_s / max(waited_s, 1e-6))


TARGETS: Final[dict[Resource, _Target]] = {
    "hsm": _Target(wait_s=1.5, spare=1),
    "log": _Target(wait_s=3.0, spare=4),
    "cpu": _Target(wait_s=0.15, spare=4),
}
"""The accepted wait for each resource. Those for `hsm` and `log` are well below the deadlines for
shares and for a commit. That for `cpu` is the delay of the event loop, and is well below the
election timeout."""
LATE_S: Final = 0.05
"""A worker whose ticks are delayed by more than this has no CPU time to spare."""
FIRST_LIMIT: Final = 4
MAX_GROWTH: Final = 4
"""An estimate is trusted up to this multiple of the calls that were running."""
MAX_HSM_EXCESS: Final = 2
"""While the HSMs are the bottleneck, the limit for new calls drops at once to this multiple of the
number of calls that they can serve, but not below the number of running calls."""
MEMORY_S: Final = 2.0
"""The limit follows the estimates of about this period. If calls take longer, it falls within one
round of calls, and rises within two."""
RECENT_COMMITS: Final = 9
STALLED_FACTOR: Final = 4
"""A long commit is ignored if it takes this many times the median of the recent commits. Overload
slows all commits, so a single slow one means that its shard's leader is slow or missing."""
LAG_SMOOTHING: Final = 0.1


class CallLimit:
    """The limit of one worker. It has no clock: the caller reports all durations."""

    def __init__(self, *, for_new_calls: bool = False) -> None:
        self._for_new_calls = for_new_calls
        self.calls: float = FIRST_LIMIT
        self.short: Resource = "cpu"
        """The resource that sets the limit."""
        self._lag_s = self._log_s = self._hsm_s = 0.0
        self._commits_s: deque[float] = deque(maxlen=RECENT_COMMITS)

    def tick(self, late_s: float) -> None:
        """Record by how much the event loop has delayed a tick."""
        self._lag_s += LAG_SMOOTHING * (late_s - self._lag_s)

    def learn(self, running: float, took_s: float, log_s: float, places: int = 1) -> None:
        """Learn from a request that took `took_s`, of which it waited `log_s` for commits.

        `running` is the number of calls that ran at that time. This request counted as `places` of
        them.
        """
        if log_s:
            self._commits_s.append(log_s)
        is_long = log_s > TARGETS["log"].wait_s
        was_stalled = is_long and log_s > STALLED_FACTOR * statistics.median(self._commits_s)
        if not was_stalled:  # otherwise the waits of the previous request stand in
            # A peer gives its share when its own disk has the charge, which can take as long again
            # as the commit. Only the time beyond that is put down to the HSMs.
            self._log_s, self._hsm_s = log_s, took_s - 2 * log_s
        waits_s = {"hsm": self._hsm_s, "log": self._log_s, "cpu": self._lag_s}
        estimates = {name: TARGETS[name].estimate(running, waits_s[name]) for name in TARGETS}
        lowest = min(estimates, key=estimates.__getitem__)
        # A delayed event loop lengthens the other waits too.
        self.short = "cpu" if self._lag_s > LATE_S else lowest
        estimate = min(estimates[lowest], FIRST_LIMIT + MAX_GROWTH * running)
        # A request counts by the time that it took. Otherwise a flood of requests that are refused
        # at once would raise the limit for the expensive ones.
        most = 1.0 if estimate < self.calls else 0.5
        weight = min(took_s / MEMORY_S, most) * places / running
        self.calls *= (estimate / self.calls) ** weight
        if self._for_new_calls and self.short == "hsm":
            # A sudden overload must not fill the places of a faster time.
            self.calls = min(self.calls, max(running, MAX_HSM_EXCESS * estimates["hsm"]))
