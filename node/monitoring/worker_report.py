"""What each worker reports to worker 0, which combines the reports into the node's status."""

from __future__ import annotations

from typing import TYPE_CHECKING, Literal, NamedTuple

from msgspec import Struct

if TYPE_CHECKING:
    from cluster.transport.links import LinkReport
    from node.admission.report import AdmissionReport
    from node.hardening import ListenerName
    from node.monitoring.health import HealthInputs
    from node.monitoring.removals import Periods
    from node.monitoring.status_report import Counts

CloseReason = Literal["handshake", "request", "room", "refused"]
"""Why the node closed a connection: the TLS handshake or a request did not arrive in time, the
listener was full and made room for a newer connection, or it was full and refused this
connection."""


class ListenerReport(Struct, frozen=True):
    """The connection counts of one listener, for metrics and events."""

    name: ListenerName
    open: int
    limit: int
    closed: dict[CloseReason, int]
    """Connections that the node closed since its start, by reason."""
    is_full: bool
    """The listener closed or refused a connection in the last minute because it had no room."""


class WorkerState(NamedTuple):
    """The state of one worker. Worker 0 asks for it once a second."""

    health: HealthInputs
    links: tuple[LinkReport, ...]
    listeners: tuple[ListenerReport, ...]
    admission: AdmissionReport
    counts: Counts
    failing_duties: tuple[tuple[str, str], ...] = ()
    """The name and the problem of each duty that fails or hangs."""


class Activity(NamedTuple):
    """A worker's timings and recent removals, fetched only for status, metrics and console."""

    fsync_p99_ms: float | None
    loop_lag_ms: float
    cpu_wait: float
    removals: dict[str, Periods]
