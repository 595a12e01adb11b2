"""Metrics that are read at each scrape, from the parts of a node that keep their own counts."""

from __future__ import annotations

import copy
from functools import partial
from typing import TYPE_CHECKING, Final, get_args

from prometheus_client.core import (
    CounterMetricFamily,
    GaugeMetricFamily,
    SummaryMetricFamily,
)
from prometheus_client.registry import Collector

from cluster.storage.disk_space import SpaceLevel
from hsm.requests import Operation, OperationStats
from node.monitoring.capacity import used_shares
from node.monitoring.removals import WINDOWS, RecentRemovals, total
from node.monitoring.usable import Fitness

if TYPE_CHECKING:
    import datetime as dt
    from collections.abc import Callable, Iterable, Iterator, Mapping, Sequence

    from prometheus_client.core import Metric

    from cluster.duties import Supervisor
    from cluster.host.status import HostStatus
    from cluster.membership.cluster_file import ClusterFile
    from cluster.transport.links import LinkReport
    from hsm.requests import HsmStats
    from node.admission.report import AdmissionReport
    from node.config.running import RunningConfig
    from node.monitoring.health import HealthCheck, HealthInputs
    from node.monitoring.status_report import TenantLine
    from node.monitoring.worker_report import Activity, ListenerReport

    Samples = Iterable[tuple[tuple[object, ...], float]]  # pairs of label values and number


class ScrapeCollector(Collector):
    """Calls a function at each scrape.

    It has no `describe`: when it is registered, the parts have not started.
    """

    def __init__(self, collect: Callable[[], Iterable[Metric]]) -> None:
        self._collect = collect

    def collect(self) -> Iterable[Metric]:
        """The metrics now."""
        return self._collect()


def with_label(metric: Metric, name: str, value: str) -> Metric:
    """Return a copy of a metric whose samples have one more label."""
    labelled = copy.copy(metric)
    labelled.samples = [one._replace(labels=one.labels | {name: value}) for one in metric.samples]
    return labelled


def _metric(
    kind: type[GaugeMetricFamily | CounterMetricFamily],
    name: str,
    text: str,
    value: Samples | float,
    *labels: str,
) -> Metric:
    """A metric with one number, or with one for each combination of labels."""
    family = kind(f"quorumvault_{name}", text, labels=labels)
    for values, number in [((), value)] if isinstance(value, int | float) else value:
        family.add_metric([str(each) for each in values], float(number))
    return family


_gauge = partial(_metric, GaugeMetricFamily)
_counter = partial(_metric, CounterMetricFamily)


def loop_metrics(activity: Activity) -> Iterator[Metric]:
    """Yield the delay of the event loop and the wait for a core, both of the worst worker.

    The histogram of all workers hides a slow one, because it has fewer ticks than the others.
    """
    text = "Longest delay of any worker's event loop in the last 10 s."
    yield _gauge("loop_late_max_seconds", text, activity.loop_lag_ms / 1000)
    text = "Largest fraction of the last 10 s in which a worker's event loop waited for a core."
    yield _gauge("cpu_wait_ratio", text, activity.cpu_wait)


def duty_metrics(supervisor: Supervisor) -> Iterator[Metric]:
    """The state of the duties of one process."""
    errors, problems = supervisor.errors, supervisor.problems()
    text = "Processes in which this duty fails or hangs."
    yield _gauge("duty_failing", text, [((name,), name in problems) for name in errors], "duty")
    text = "Unexpected errors after which this duty was started again."
    yield _counter("duty_errors", text, [((name,), errors[name]) for name in errors], "duty")


def _is_usable(inputs: HealthInputs, checks: Sequence[HealthCheck]) -> bool:
    failed = {check.name for check in checks if not check.ok}
    status = inputs.status
    # A leader that is cut off passes the check `quorum` until it steps down.
    has_majority = 2 * sum(peer.connected for peer in status.peers) >= len(status.peers)
    takes_part = has_majority and "quorum" not in failed and not _shards_joining(status)
    fitness = Fitness(failed, status.room is SpaceLevel.FULL, inputs.stopping)
    return fitness.is_usable(takes_part=takes_part)


def _shards_joining(status: HostStatus) -> int:
    return sum(status.node_id not in g.voters or not g.ledger_complete for g in status.groups)


def health_metrics(inputs: HealthInputs, checks: Sequence[HealthCheck]) -> Iterator[Metric]:
    """The health checks and their inputs."""
    status, space = inputs.status, inputs.space
    is_draining = inputs.stopping or inputs.drained
    for name, text, number in (
        ("ready", "1 when the node can serve.", all(check.ok for check in checks)),
        (
            "usable",
            "1 when the vault can count on this node if another one fails.",
            _is_usable(inputs, checks),
        ),
        ("hsm_up", "1 when the HSM works.", inputs.hsm),
        ("draining", "1 when the node is drained or stopping: it refuses requests.", is_draining),
        (
            "share_givers",
            "Seats that can give shares; the minimum over all shards.",
            inputs.share_servers,
        ),
        ("share_threshold", "Seats that an evaluation needs.", inputs.threshold),
        ("disk_free_bytes", "Free bytes on the disk of the store.", space.disk_free),
        ("disk_size_bytes", "Size of the disk of the store.", space.disk_total),
        ("store_used_bytes", "Bytes used in the store.", space.map_used),
        ("store_size_bytes", "Bytes to which the store may grow.", space.map_total),
        ("disk_slow", "1 while a disk write takes over 2 s, and for 10 s after.", status.slow_disk),
    ):
        yield _gauge(name, text, number)
    passed = [((check.name,), check.ok) for check in checks]
    yield _gauge("check", "1 when this check of /readyz passes.", passed, "check")
    text = "Used fraction of each fixed limit, in the fullest shard or store."
    shares = [((limit,), share) for limit, share in used_shares(inputs).items()]
    yield _gauge("capacity_used_ratio", text, shares, "limit")
    rooms = [((room.value,), room is status.room) for room in SpaceLevel]
    yield _gauge(
        "disk_room",
        "Free disk space: 1 for the current state (enough, short or full), 0 for the others.",
        rooms,
        "room",
    )


def admission_metrics(report: AdmissionReport) -> Iterator[Metric]:
    """Whether the node is turning calls away, and why."""
    text = "1 while the node turns calls away because this resource (hsm, cpu or log) is short."
    short = [((name,), name == report.short) for name in report.turned_away]
    yield _gauge("overloaded", text, short, "resource")
    text = "Requests and connections that got no turn in time, by the resource that was short."
    counts = [((name,), count) for name, count in report.turned_away.items()]
    yield _counter("turned_away", text, counts, "resource")
    text = "Client requests that wait for their turn. The other requests in flight are running."
    yield _gauge("requests_waiting", text, report.waiting)


def log_metrics(dropped: int) -> Iterator[Metric]:
    """The lines that the log has lost."""
    text = "Log lines that were dropped, because their reader stalled or the disk was full."
    yield CounterMetricFamily("quorumvault_log_lines_dropped", text, dropped)


def hsm_metrics(stats: HsmStats) -> Iterator[Metric]:
    """Requests to the HSM, and its sessions."""
    seconds = SummaryMetricFamily(
        "quorumvault_hsm_request_seconds",
        "Duration of HSM requests, including the time in the queue.",
        labels=["operation"],
    )
    operations: tuple[Operation, ...] = get_args(Operation)
    failed = []
    for name in operations:
        one = stats.operations.get(name, OperationStats())
        seconds.add_metric([name], count_value=one.done + one.failed, sum_value=one.seconds)
        failed.append(((name,), one.failed))
    yield seconds
    yield _counter("hsm_errors", "HSM requests that failed.", failed, "operation")
    yield _gauge("hsm_waiting", "HSM requests in the queue.", stats.waiting)
    for counter, text, number in (
        ("busy", "HSM requests refused because the queue was full.", stats.busy),
        ("sessions_lost", "Times that the HSM became unavailable.", stats.lost),
        ("sessions_reopened", "Times that the HSM became available again.", stats.reopened),
    ):
        yield _counter(f"hsm_{counter}", text, number)


def link_metrics(links: Iterable[LinkReport]) -> Iterator[Metric]:
    """Traffic and failures of the links, by peer."""
    reports = tuple(links)
    for name, text, field in (
        ("sent_bytes", "Bytes sent to the peer.", "bytes"),
        ("received_bytes", "Bytes received from the peer.", "received_bytes"),
        ("sent_frames", "Frames sent to the peer.", "frames"),
        ("dropped_frames", "Frames dropped because the send buffer was full.", "drops"),
        ("connects", "Times that the link to the peer was established.", "connects"),
        ("errors", "Links lost, and attempts to connect that failed.", "failures"),
    ):
        yield _counter(
            f"peer_{name}", text, [((link.peer,), getattr(link, field)) for link in reports], "peer"
        )
    backlog = [((link.peer,), link.backlog_bytes) for link in reports]
    yield _gauge("peer_backlog_bytes", "Bytes in the send buffer.", backlog, "peer")


def listener_metrics(listeners: Iterable[ListenerReport]) -> Iterator[Metric]:
    """Incoming connections, by listener."""
    reports = tuple(listeners)
    yield _gauge(
        "connections",
        "Open connections.",
        [((each.name,), each.open) for each in reports],
        "listener",
    )
    yield _gauge(
        "connections_limit",
        "The most connections that the listener keeps open.",
        [((each.name,), each.limit) for each in reports],
        "listener",
    )
    yield _counter(
        "connections_cut",
        "Connections that the node closed because of a timeout or the connection limit.",
        [((each.name, why), count) for each in reports for why, count in each.closed.items()],
        "listener",
        "reason",
    )


def tenant_metrics(tenants: Sequence[TenantLine]) -> Iterator[Metric]:
    """The keys that verify tokens."""
    keys = [((each.name,), each.keys) for each in tenants]
    yield _gauge("tenant_keys", "Keys with which the tenant's tokens are verified.", keys, "tenant")
    yield _gauge(
        "tenant_jwks_failing",
        "1 when the last fetch of a jwks_url of the tenant failed.",
        [((each.name,), bool(each.error)) for each in tenants],
        "tenant",
    )


def removal_metrics(recent: RecentRemovals) -> Iterator[Metric]:
    """Yield each tenant's recent key removals and logins, for the alert MassDeletion."""
    totals = {
        (tenant, window): total(recent.last(tenant, length))
        for tenant in recent.tenants
        for window, (length, _) in WINDOWS.items()
    }
    for place, (name, what) in enumerate(
        (("removals", "Deletions and replacements of keys"), ("logins", "Accepted proofs"))
    ):
        text = f"{what} at this node in the window (20m or 3h), which moves every five minutes."
        samples = [(labels, counts[place]) for labels, counts in totals.items()]
        yield _gauge(f"tenant_recent_{name}", text, samples, "tenant", "window")


def certificate_metrics(running: RunningConfig, backup: dt.datetime | None) -> Iterator[Metric]:
    """When the certificates in use expire; for several authorities, the earliest date."""
    pair = running.pair
    ends = {
        "node": pair.first_to_expire.not_valid_after_utc,
        "authority": min(each.not_valid_after_utc for each in pair.authorities),
    }
    if backup is not None:  # The backup service has no metrics of its own.
        ends["backup"] = backup
    if running.public is not None:
        ends["public"] = running.public.chain[0].not_valid_after_utc
    yield _gauge(
        "tls_not_after_timestamp_seconds",
        "When the certificate in use expires, as Unix time.",
        [((name,), end.timestamp()) for name, end in ends.items()],
        "certificate",
    )
    starts = {"node": pair.first_to_expire.not_valid_before_utc}
    if running.public is not None:
        starts["public"] = running.public.chain[0].not_valid_before_utc
    yield _gauge(
        "tls_not_before_timestamp_seconds",
        "When the certificate in use became valid, as Unix time.",
        [((name,), start.timestamp()) for name, start in starts.items()],
        "certificate",
    )


def agreement_metrics(cluster: ClusterFile, settings: Mapping[str, str]) -> Iterator[Metric]:
    """What must be equal on all nodes. `settings` has a digest of each shared setting."""
    yield _gauge("cluster_revision", "Revision of this node's cluster file.", cluster.revision)
    yield _gauge("cluster_level", "Level in this node's cluster file.", cluster.level)
    text = "1, labelled with a digest of each setting that must be equal on all nodes."
    digests = [(labels, 1) for labels in settings.items()]
    yield _gauge("setting_info", text, digests, "setting", "digest")


def host_metrics(status: HostStatus) -> Iterator[Metric]:
    """The Raft host."""
    yield from _shard_metrics(status)
    connected = [((peer.node_id,), peer.connected) for peer in status.peers]
    yield _gauge("peer_connected", "1 when the link is up.", connected, "peer")
    rtts = [((p.node_id,), p.rtt_ms / 1000) for p in status.peers if p.rtt_ms is not None]
    yield _gauge("peer_rtt_seconds", "Round-trip time to the peer.", rtts, "peer")
    for name, text, number in (
        (
            "stepping",
            "1 when this node has passed its startup checks and takes part in Raft.",
            status.stepping,
        ),
        ("incarnation", "Number of starts of this node.", status.incarnation),
        (
            "state_hash_agreement",
            "1 normally; 0 when this node's state hash differs from that of its peers.",
            status.hash_agreement,
        ),
        ("host_alarms", "Active alarms of the Raft layer.", len(status.alarms)),
        (
            "shards_joining",
            "Shards in which this node has no vote yet, or cannot give shares yet.",
            _shards_joining(status),
        ),
        ("proposals_open", "This node's proposals that await a result.", status.proposals),
        (
            "disk_batch_seconds",
            "How long the current disk write has been running.",
            status.batch_in_flight_ms / 1000,
        ),
    ):
        yield _gauge(name, text, number)
    for field in status.counters.__struct_fields__:
        name, text = COUNTERS.get(
            field, (f"host_{field}", f"Raft host: {field.replace('_', ' ')} since its start.")
        )
        yield _counter(name, text, getattr(status.counters, field))


COUNTERS: Final = {
    "exhaustions": (
        "exhaustions",
        "Accounts that used their last guess, whether it was right or wrong, in the whole vault.",
    ),
    "exhaustions_undone": (
        "exhaustions_undone",
        "Last guesses that a proof, a registration or a deletion followed within two minutes.",
    ),
    "lockouts": (
        "lockouts",
        "Accounts locked because their guesses ran out, in the whole vault.",
    ),
    "budget_violations": (
        "budget_violations",
        "Log entries that contradict this node's own count of guesses. Must stay 0.",
    ),
}
"""Name and help text of the metric for each counter of the host."""


def _shard_metrics(status: HostStatus) -> Iterator[Metric]:
    groups = status.groups
    for name, text in (
        ("term", "Raft term of the shard."),
        ("commit", "Index of the last committed log entry."),
        ("applied", "Index of the last log entry applied here."),
        ("first_index", "Index of the first entry in the log."),
        ("last_index", "Index of the last entry in the log."),
        ("records", "Records in the shard, whatever their state."),
    ):
        samples = [((group.shard,), getattr(group, name)) for group in groups]
        yield _gauge(f"raft_{name}", text, samples, "shard")
    yield _gauge(
        "records",
        "Records in the whole vault. The state none means no active registration.",
        [((group.shard, state), n) for group in groups for state, n in group.states.items()],
        "shard",
        "state",
    )
    text = "Deleted keys that an undo can still bring back, in the whole vault."
    yield _gauge("hidden_keys", text, [((x.shard,), x.hidden_keys) for x in groups], "shard")
    for name, text, flags in (
        (
            "catching_up",
            "1 while this node fetches a snapshot.",
            [group.catching_up for group in groups],
        ),
        ("leader", "1 when this node leads the shard.", [g.role == "leader" for g in groups]),
        (
            "leader_known",
            "1 when this node knows the leader of the shard.",
            [bool(group.leader) for group in groups],
        ),
    ):
        samples = [((g.shard,), flag) for g, flag in zip(groups, flags, strict=True)]
        yield _gauge(f"raft_{name}", text, samples, "shard")
    yield _counter(
        "raft_leader_changes",
        "Changes of the shard's leader that this node has seen.",
        [((group.shard,), group.leader_changes) for group in groups],
        "shard",
    )
    yield _gauge(
        "raft_lag_entries",
        "Log entries that the peer lacks. Only the shard's leader reports this.",
        [((group.shard, peer), lag) for group in groups for peer, lag in group.lags.items()],
        "shard",
        "peer",
    )
