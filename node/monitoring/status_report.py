"""The status of one node, as `GET /v1/status` returns it. It holds no secrets and no accounts.

A new field needs a default: during an upgrade, nodes of an older version do not send it.
"""

from __future__ import annotations

from typing import Literal

from msgspec import Struct, field

from cluster.levels import FIRST_LEVEL


class CheckReport(Struct, frozen=True):
    """One readiness check."""

    ok: bool
    detail: str


class HsmReport(Struct, frozen=True):
    """Whether the node's HSM works, and the reason if it does not."""

    healthy: bool
    reason: str


class GroupLine(Struct, frozen=True):
    """One shard as this node sees it."""

    shard: int
    role: str
    leader: int
    term: int
    commit: int
    applied: int
    last_index: int
    records: int
    hash_index: int
    hash: str
    voters: tuple[int, ...]
    learners: tuple[int, ...]
    revision: int
    ledger_complete: bool
    lags: dict[int, int]
    """Leader only: number of entries that each other node is behind."""
    keys: int | None = None
    """Records that are active."""


class PeerLine(Struct, frozen=True):
    """One other node as this node sees it."""

    node: int
    seat: int
    connected: bool
    rtt_ms: float | None
    last_contact_ms: float | None
    hsm: bool
    share_giver: bool
    dc: str
    last_error: str
    """Why the link to that node is down; empty if it is up or was not tried yet."""


class SpaceReport(Struct, frozen=True):
    """Free and used space, in bytes."""

    map_used: int
    map_total: int
    disk_free: int
    disk_total: int


class LimitsReport(Struct, frozen=True):
    """The limits that the node applies to the requests of clients."""

    concurrent_requests: int
    account_per_minute: int
    """0: no limit."""
    body_bytes: int


class CertificateLine(Struct, frozen=True):
    """One certificate in use."""

    name: Literal["node", "authority"]
    subject: str
    not_after: str
    """RFC 3339, UTC."""
    days_left: int
    """Whole days; negative when it has expired."""


class TenantLine(Struct, frozen=True):
    """The keys of one tenant."""

    name: str
    keys: int
    error: str
    """Why the last fetch of its `jwks_url` failed; empty if none did."""


class AdmissionLine(Struct, frozen=True):
    """A node's `AdmissionReport`, as the status shows it.

    Resources are plain strings here, because a later version may add one.
    """

    short: str | None = None
    running: int = 0
    waiting: int = 0
    turned_away: dict[str, int] = {}


class StatusReport(Struct, frozen=True):
    """GET /v1/status."""

    node: int
    seat: int
    dc: str
    cluster_id: str
    version: str
    revision: int
    ready: bool
    checks: dict[str, CheckReport]
    incarnation: int
    hsm: HsmReport
    draining: bool
    groups: list[GroupLine]
    peers: list[PeerLine]
    hash_agreement: Literal["agrees", "differs"]
    space: SpaceReport
    alarms: list[str]
    uptime_s: float
    certificates: list[CertificateLine]
    fsync_p99_ms: float | None
    """The 99th percentile of the last 1,000 batches; null before the first."""
    loop_lag_ms: float
    """The longest delay in the last 10 s."""
    log_level: str
    limits: LimitsReport
    room: str
    """Free disk space: enough, short or full."""
    commit: str = ""
    """The commit that the program was built from; empty if unknown."""
    failed_reload: str = ""
    """Why the last reload was refused; empty when it was accepted, or there was none."""
    leaving: bool = False
    """The node is stopping."""
    events: int = 0
    """Sequence number of the newest event (GET /v1/events)."""
    clock_s: float | None = None
    """The node's wall clock, as Unix time."""
    jwks_failures: list[TenantLine] = []
    """The first few tenants whose keys cannot be fetched."""
    public_certificate_days_left: int | None = None
    level: int = FIRST_LEVEL
    """The level in this node's cluster file."""
    levels: list[int] = field(default_factory=lambda: [FIRST_LEVEL])
    """The levels that its program knows."""
    restore_epoch: int = 0
    """0 unless the vault was restored."""
    electing: dict[int, int] = {}
    """The former leader of each shard whose election has just begun."""
    workers: int = 1
    """The number of its processes."""
    halted: bool = False
    """Whether the node has halted because its store's files disappeared. It then sends nothing to
    its peers until it is restarted."""
    backup_at_s: int | None = None
    """When the newest stored backup began, by `clock_s`. 0: there is none; None: not known."""
    settings: dict[str, str] = {}
    """A digest of each setting that must be equal on all nodes."""
    capacity: dict[str, float] = {}
    """The share of each fixed limit that is used (`node.monitoring.capacity`)."""
    admission: AdmissionLine = field(default_factory=AdmissionLine)
    lagging_disk: bool = False
    """Its writes have repeatedly taken 0.5 s or more within the last 30 s."""
    backup_lost_at_s: int | None = None
    """When a backup last vanished from its storage, by `clock_s`. 0: never; None: not known."""
    public_certificate_share_left: float | None = None
    """The share of the public certificate's lifetime that is left."""
    cpu_wait: float = 0.0
    """The largest share of the last 10 s in which a worker's event loop waited for a core."""
    removals: dict[str, dict[int, tuple[int, int]]] = {}
    """The `Periods` of the busiest tenants (`node.monitoring.removals`)."""
    backup_service: tuple[str, str] | None = None
    """The operator's name and role in the backup service's last report since this node's start."""
    withdrawals: str = ""
    """A digest of the list of withdrawn operators; empty if no operator is withdrawn."""


class Counts(Struct, frozen=True):
    """Totals since the process started."""

    attempts: int
    """Charges that this node proposed and that were applied, whatever their outcome."""
    lockouts: int
    """Records that became locked. All nodes apply the same log, so each counts all of them."""
    requests: int
    """Client requests answered by this node."""
    errors: int
    """Client requests answered with an HTTP status of 500 or more."""
    exhaustions: int = 0
    """How many accounts of the whole vault have used their last guess. An account is subtracted
    again if its exhaustion is undone soon afterwards."""


class Bucket(Struct):
    """What was added to a node's `Counts` in one period (`node.monitoring.history`)."""

    start: int
    """Unix time."""
    attempts: int = 0
    exhaustions: int = 0
    errors: int = 0
    unready_s: float | None = None
    """For how long the node was not ready; None while it starts."""


class NodeView(Struct, frozen=True):
    """GET /console/node.json: what one node reports of itself."""

    status: StatusReport
    counts: Counts
    name: str
    """The name of the cluster."""
    history: tuple[Bucket, ...] = ()
