"""Whether this node can serve: named checks, each with its reason (I9).

Ready means that a client with the cluster file and a valid token is served here, whether the node
leads the shard or follows. `/readyz`, the status report and the metrics show these checks;
`node.monitoring.judge` puts the reports of all nodes together.
"""

from __future__ import annotations

import time
from dataclasses import dataclass, field, replace
from typing import TYPE_CHECKING, Final

from cluster.limits import SLOW_DISK_MS
from cluster.storage.disk_space import SpaceLevel
from node.monitoring.verdict import ranges

if TYPE_CHECKING:
    from collections.abc import Callable, Mapping

    from cluster.host.status import GroupReport, HostStatus
    from cluster.storage.disk_space import Space

MAX_AGE_S: Final = 0.5
"""How long a result is reused; probes come every few seconds."""
ELECTION_S: Final = 3.0
"""How long a shard still counts as having a leader after it has lost one. Requests wait up to 8 s
for the next leader, so no client is refused during a change of leader."""
STALL_S: Final = 3.0
"""For this long a follower may apply nothing although its leader has committed more."""


@dataclass(frozen=True, slots=True)
class HealthCheck:
    """One named check."""

    name: str
    ok: bool
    detail: str
    few_shards: bool = False
    """It fails for at most half of the shards; `/readyz?exclude=few-shards` ignores that."""


@dataclass(frozen=True, slots=True)
class HealthInputs:
    """The inputs of the checks, all read at one moment.

    A field that each worker reports has no default, so that mypy reports it if `node.workers.merge`
    does not combine it. The fields with defaults are filled in after the merge.
    """

    status: HostStatus
    space: Space
    hsm: bool
    hsm_reason: str
    stopping: bool
    """The process is shutting down."""
    share_servers: int
    """Seats that can give shares, in the shard that has the fewest."""
    threshold: int
    drained: bool
    """An operator drained this node; it keeps running."""
    lost_files: tuple[str, ...]
    """Open files that are no longer at their paths, and whose data a restart would lose."""
    client_checks: tuple[HealthCheck, ...] = ()
    electing: Mapping[int, int] = field(default_factory=dict)
    """The former leader of each shard that has had none for less than ELECTION_S."""
    stalled: tuple[int, ...] = ()
    """Shards that get no entries here, as while the leader builds a snapshot."""

    @property
    def is_short(self) -> bool:
        """Whether the disk or the store is nearly full, or full."""
        return self.status.room is not SpaceLevel.ENOUGH


def checks(inputs: HealthInputs) -> tuple[HealthCheck, ...]:
    """All checks, in a fixed order."""
    status, space = inputs.status, inputs.space
    led = _reached_leaders(status).keys() | inputs.electing.keys()
    leaderless = [group.shard for group in status.groups if group.shard not in led]
    in_flight = status.batch_in_flight_ms
    free = min(space.disk_free, space.map_total - space.map_used)
    return (
        HealthCheck("serving", not (inputs.stopping or inputs.drained), _serving(inputs)),
        _files(inputs.lost_files),
        HealthCheck("hsm", inputs.hsm, "ok" if inputs.hsm else inputs.hsm_reason or "away"),
        HealthCheck(
            "raft",
            status.stepping,
            "ok" if status.stepping else f"waiting for {status.waiting_for}",
        ),
        HealthCheck(
            "quorum",
            bool(status.groups) and not leaderless,
            f"no leader reached for shard {ranges(leaderless)}" if leaderless else "ok",
            few_shards=0 < 2 * len(leaderless) <= len(status.groups),
        ),
        _caught_up(inputs),
        HealthCheck(
            "share-givers",
            inputs.share_servers >= inputs.threshold,
            f"{inputs.share_servers} of {inputs.threshold} needed",
        ),
        HealthCheck(
            "disk",
            not (status.disk_refuses or inputs.is_short),
            f"slow: a write took over {SLOW_DISK_MS} ms, the present one {in_flight:.0f} ms so far"
            if status.slow_disk
            else f"{free} bytes free{', too few' if inputs.is_short else ''}",
        ),
        HealthCheck(
            "state-hash",
            status.hash_agreement,
            "ok" if status.hash_agreement else "differs from the peers'",
        ),
        *inputs.client_checks,
    )


def _files(lost: tuple[str, ...]) -> HealthCheck:
    problem = "do not restart it, see docs/runbooks/FilesGone.md; deleted, moved or replaced: "
    return HealthCheck("files", not lost, problem + ", ".join(lost) if lost else "ok")


def _caught_up(inputs: HealthInputs) -> HealthCheck:
    problem = ""
    disk_is_cause = inputs.is_short or inputs.status.slow_disk or inputs.status.lagging_disk
    if fetching := [group.shard for group in inputs.status.groups if group.catching_up]:
        problem = f"fetching a snapshot for shard {ranges(fetching)}"
    elif inputs.stalled and not disk_is_cause:
        problem = f"waiting for the log or a snapshot of shard {ranges(inputs.stalled)}"
    return HealthCheck("caught-up", not problem, problem or "ok")


def _reached_leaders(status: HostStatus) -> dict[int, int]:
    """The leader of each shard, if this node can send to it; hearing it is not enough."""
    reached = {status.node_id, *(peer.node_id for peer in status.peers if peer.connected)}
    return {group.shard: group.leader for group in status.groups if group.leader in reached}


def _serving(inputs: HealthInputs) -> str:
    if inputs.stopping:
        return "draining"
    if not inputs.drained:
        return "ok"
    led = [group.shard for group in inputs.status.groups if group.role == "leader"]
    still = f"; leads shard {ranges(led)} until another node takes over" if led else ""
    return f"drained by an operator{still}"


class Health:
    """The checks of one node; a result is reused for MAX_AGE_S. `observe` gets each new one."""

    def __init__(
        self,
        read: Callable[[], HealthInputs],
        clock: Callable[[], float] = time.monotonic,
        observe: Callable[[tuple[HealthCheck, ...]], None] = lambda _: None,
    ) -> None:
        self._read = read
        self._observe = observe
        self._clock = clock
        self._last_led: dict[int, tuple[int, float]] = {}
        """By shard: its last known leader, and when that was seen."""
        self._progress: dict[int, tuple[int, float]] = {}
        """By shard: the applied index, and when it last rose or matched the leader's."""
        self._read_at = float("-inf")
        self._result: tuple[HealthInputs, tuple[HealthCheck, ...]] | None = None

    def current(self) -> tuple[HealthInputs, tuple[HealthCheck, ...]]:
        """The checks and their inputs, at most MAX_AGE_S old."""
        if self._result is None or self._clock() - self._read_at >= MAX_AGE_S:
            return self.refresh()
        return self._result

    def refresh(self) -> tuple[HealthInputs, tuple[HealthCheck, ...]]:
        """Like `current`, but read now: for callers that must see the effect of an earlier call."""
        inputs, now = self._read(), self._clock()
        led = _reached_leaders(inputs.status)
        self._last_led |= {shard: (leader, now) for shard, leader in led.items()}
        electing = {
            shard: leader
            for shard, (leader, seen_at) in self._last_led.items()
            if shard not in led and now - seen_at < ELECTION_S
        }
        stalled = tuple(
            group.shard
            for group in inputs.status.groups
            if group.shard in led and self._is_stalled(group, now)
        )
        inputs = replace(inputs, electing=electing, stalled=stalled)
        self._result = inputs, checks(inputs)
        self._read_at = now
        self._observe(self._result[1])
        return self._result

    def _is_stalled(self, group: GroupReport, now: float) -> bool:
        """Whether a shard lags behind its leader and has applied nothing for STALL_S.

        A shard that lags when the node starts counts as stalled at once, until it makes progress.
        """
        applied, since = self._progress.get(group.shard, (group.applied, float("-inf")))
        if group.applied > applied or group.applied >= group.leader_commit:
            since = now
        self._progress[group.shard] = group.applied, since
        return now - since >= STALL_S
