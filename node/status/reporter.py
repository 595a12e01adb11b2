"""Makes the status report of this node (`GET /v1/status`)."""

from __future__ import annotations

import datetime as dt
import time
from typing import TYPE_CHECKING, Final, Literal

import msgspec

from cluster.levels import LEVELS
from node.config import shared_settings
from node.monitoring.capacity import used_shares
from node.monitoring.status_report import (
    AdmissionLine,
    CertificateLine,
    CheckReport,
    GroupLine,
    HsmReport,
    LimitsReport,
    NodeView,
    PeerLine,
    SpaceReport,
    StatusReport,
)
from quorumvault_engines._engines import __version__
from quorumvault_engines.version import commit

if TYPE_CHECKING:
    from collections.abc import Callable, Iterable, Sequence

    from cryptography import x509

    from node.config.cluster_updates import RunningClusterFile
    from node.monitoring.events import EventLog
    from node.monitoring.status_report import TenantLine
    from node.monitoring.worker_report import Activity
    from node.reload import Reloader
    from node.status.overview import Overview
    from node.vault_backup.last_stored import LastStored
    from node.withdrawals import RunningWithdrawals

MAX_ERROR: Final = 200
"""A link's error is cut to this many characters, because the peer may have chosen its text."""
MAX_SUBJECT: Final = 256
"""Characters of a certificate's subject that are shown."""
MAX_JWKS_FAILURES: Final = 8
"""The status names at most this many tenants whose keys could not be fetched, because a network
outage affects all tenants. Tenants that have no keys at all come first."""


def certificate_lines(
    own: x509.Certificate, authorities: Iterable[x509.Certificate], now: dt.datetime
) -> list[CertificateLine]:
    """The certificates in use, for the status; `now` needs a time zone."""

    def line(name: Literal["node", "authority"], one: x509.Certificate) -> CertificateLine:
        end = one.not_valid_after_utc
        return CertificateLine(
            name=name,
            subject=one.subject.rfc4514_string()[:MAX_SUBJECT],
            not_after=end.isoformat().replace("+00:00", "Z"),
            days_left=(end - now) // dt.timedelta(days=1),
        )

    return [line("node", own), *(line("authority", each) for each in authorities)]


def share_left(certificate: x509.Certificate, now: dt.datetime) -> float:
    """Return the fraction of the certificate's lifetime that is left."""
    end = certificate.not_valid_after_utc
    return round((end - now) / max(end - certificate.not_valid_before_utc, dt.timedelta(0, 1)), 4)


class Reporter:
    """Makes the status reports of one node."""

    def __init__(
        self,
        cluster_file: RunningClusterFile,
        reloader: Reloader,
        overview: Overview,
        events: EventLog,
        tenants: Callable[[], Sequence[TenantLine]],
        last_stored: LastStored,
        withdrawn: RunningWithdrawals,
    ) -> None:
        self._last_stored = last_stored
        self._withdrawn = withdrawn
        self._tenants = tenants
        self._cluster_file = cluster_file
        self._entry = cluster_file.current.node(reloader.running.config.node_id)
        self._reloader = reloader
        self._overview = overview
        self._events = events
        self._started_at = time.monotonic()
        self._digests: tuple[object, dict[str, str]] = (None, {})

    async def view(self) -> NodeView:
        """The status and the counts, for the console."""
        overview, name = self._overview, self._cluster_file.current.name
        await overview.refresh()
        status = self._report(overview.activity())
        return NodeView(status, overview.counts, name, tuple(overview.history.buckets))

    async def report(self) -> StatusReport:
        """The status of this node now."""
        return (await self.view()).status

    def shared_settings(self) -> dict[str, str]:
        """A digest of each setting that must be equal on all nodes, computed once per reload."""
        running = self._reloader.running
        if self._digests[0] is not running:
            digests = shared_settings.digests(running.config, running.pair.authorities)
            self._digests = running, digests
        return self._digests[1]

    def _report(self, activity: Activity) -> StatusReport:
        inputs, checks = self._overview.health.refresh()
        status, space, running = inputs.status, inputs.space, self._reloader.running
        config, limits = running.config, running.config.limits
        dcs = {entry.id: entry.dc for entry in self._cluster_file.current.nodes}
        errors = {link.peer: link.last_error for link in self._overview.links}
        failing = sorted((each for each in self._tenants() if each.error), key=lambda t: t.keys)
        now, public = dt.datetime.now(dt.UTC), running.public
        return StatusReport(
            node=self._entry.id,
            seat=self._entry.seat,
            dc=self._entry.dc,
            cluster_id=str(self._cluster_file.current.cluster_id),
            version=__version__,
            commit=commit(),
            revision=self._cluster_file.current.revision,
            level=self._cluster_file.current.level,
            levels=list(LEVELS),
            restore_epoch=self._cluster_file.current.epoch,
            ready=all(check.ok for check in checks),
            checks={check.name: CheckReport(check.ok, check.detail) for check in checks},
            incarnation=status.incarnation,
            hsm=HsmReport(inputs.hsm, inputs.hsm_reason),
            draining=inputs.stopping or inputs.drained,
            electing=dict(inputs.electing),
            workers=config.workers,
            halted=status.halted,
            lagging_disk=status.lagging_disk,
            backup_at_s=self._last_stored.backup_at_s,
            backup_lost_at_s=self._last_stored.lost_at_s,
            backup_service=self._last_stored.service,
            withdrawals=self._withdrawn.digest,
            settings=self.shared_settings(),
            capacity=used_shares(inputs),
            admission=msgspec.convert(
                self._overview.admission, AdmissionLine, from_attributes=True
            ),
            leaving=inputs.stopping,
            groups=msgspec.convert(status.groups, list[GroupLine], from_attributes=True),
            peers=[
                PeerLine(
                    node=peer.node_id,
                    seat=peer.seat,
                    connected=peer.connected,
                    rtt_ms=peer.rtt_ms,
                    last_contact_ms=peer.last_contact_ms,
                    hsm=peer.hsm,
                    share_giver=peer.share_server_shards > 0,
                    dc=dcs.get(peer.node_id, ""),
                    last_error=errors.get(peer.node_id, "")[:MAX_ERROR],
                )
                for peer in status.peers
            ],
            hash_agreement="agrees" if status.hash_agreement else "differs",
            space=SpaceReport(space.map_used, space.map_total, space.disk_free, space.disk_total),
            alarms=[
                *status.alarms,
                *self._reloader.alarms,
                *self._overview.failing_duties.values(),
            ],
            uptime_s=round(time.monotonic() - self._started_at, 1),
            certificates=certificate_lines(
                running.pair.first_to_expire, running.pair.authorities, now
            ),
            fsync_p99_ms=activity.fsync_p99_ms,
            loop_lag_ms=activity.loop_lag_ms,
            cpu_wait=activity.cpu_wait,
            removals=activity.removals,
            log_level=config.log.level,
            limits=LimitsReport(
                limits.concurrent_requests, limits.account_per_minute, limits.body_bytes
            ),
            room=status.room.value,
            failed_reload=self._reloader.failed,
            events=self._events.newest,
            clock_s=round(now.timestamp(), 3),
            jwks_failures=failing[:MAX_JWKS_FAILURES],
            public_certificate_days_left=(
                (public.chain[0].not_valid_after_utc - now).days if public else None
            ),
            public_certificate_share_left=share_left(public.chain[0], now) if public else None,
        )
