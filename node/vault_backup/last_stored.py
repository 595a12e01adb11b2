"""When a backup and the lists of ended registrations last reached the storage.

Only the backup command knows these times, so it reports them to every node. A file in the data
directory keeps the times over a restart. The node also remembers the newest backup of each storage,
because the command remembers nothing between its runs, and so cannot tell that one has vanished.
"""

from __future__ import annotations

import asyncio
import time
from contextlib import suppress
from typing import TYPE_CHECKING, Final

import msgspec
from cryptography import x509
from msgspec import Struct
from msgspec.structs import replace

from cluster.membership.cluster_file import split_address
from cluster.vault_backup.document import UnixTime  # noqa: TC001 - msgspec reads the annotations
from node.monitoring.judge import BACKUP_LOST_S
from node.vault_backup.calls import MAX_WANTED
from quorumvault_engines.durable_file import replace_file
from quorumvault_engines.inputs.values import is_loopback

if TYPE_CHECKING:
    import datetime as dt
    from pathlib import Path

    from cluster.membership.cluster_file import ClusterFile
    from node.monitoring.metrics import Metrics
    from node.vault_backup.calls import Newest, Stored

FILE_NAME: Final = "last-backup.json"
MAX_STORAGES: Final = 8
"""The storages that are remembered. The one that was reported least recently is forgotten."""


class _Loss(Struct, frozen=True):
    storage: str
    id: str
    at: UnixTime


class _Times(Struct, frozen=True):
    backup: UnixTime = 0
    ended: UnixTime = 0
    lost: UnixTime = 0
    newest: dict[str, str] = {}
    """The id of the newest backup, by storage."""
    losses: list[_Loss] = []
    """The recently lost backups that have not returned, oldest first."""


def _compared(times: _Times, found: Newest, now: int) -> tuple[_Times, list[str]]:
    """Update `times` with the backups that a report shows to be lost or present again.

    Also returns the ids of the backups whose state is still unclear, for the command to look up.
    """
    whole = {found.newest, found.previous, *found.whole.split(",")}
    gone = found.gone.split(",")
    losses = [x for x in times.losses if x.storage != found.storage or x.id not in whole]
    lost = times.lost if losses == times.losses else max((x.at for x in losses), default=0)
    losses = [each for each in losses if now - each.at < BACKUP_LOST_S]
    wanted = [x.id for x in losses if x.storage == found.storage and x.id not in gone]
    newest = dict(times.newest)
    known = newest.pop(found.storage, "")
    newest[found.storage] = found.newest or ""
    if found.lacks(known):
        if known in whole:
            newest[found.storage] = max(known, found.newest or "")
        elif known in gone:
            lost, losses = now, [*losses, _Loss(found.storage, known, now)]
        else:
            newest[found.storage] = known
            wanted.append(known)
    newest = dict(list(newest.items())[-MAX_STORAGES:])
    return replace(times, lost=lost, newest=newest, losses=losses[1 - MAX_WANTED :]), wanted


class LastStored:
    """Remembers when a backup and the lists of locks and deletions last reached the storage.

    The times are by this node's clock.
    """

    def __init__(self, directory: Path, metrics: Metrics, cluster: ClusterFile) -> None:
        self._path = directory / FILE_NAME
        self._times = _Times()
        self.certificate_end: dt.datetime | None = None
        """The expiry of the certificate with which the backup command last reported."""
        self.service: tuple[str, str] | None = None
        """The operator's name and role in the last report of a backup service."""
        is_demo = all(is_loopback(split_address(each.peer)[0]) for each in cluster.nodes)
        self._is_expected = self._path.exists() or not is_demo
        with suppress(OSError, ValueError, msgspec.DecodeError):  # The next report rewrites it.
            self._times = msgspec.json.decode(self._path.read_bytes(), type=_Times)
        metrics.gauge(
            "backup_timestamp_seconds",
            "Unix time at which the newest complete backup began, or 0.",
        ).set_function(lambda: self._times.backup)
        metrics.gauge(
            "backup_ended_timestamp_seconds",
            "Unix time at which locks and deletions were last backed up from two nodes, or 0.",
        ).set_function(lambda: self._times.ended)
        metrics.gauge(
            "backup_lost_timestamp_seconds",
            "Unix time at which the newest backup was last found to be missing or damaged, or 0.",
        ).set_function(lambda: self._times.lost)
        self._clock_offset = metrics.gauge(
            "backup_clock_offset_seconds",
            "How far the backup service's clock was ahead at its last report; 0 within 10 minutes.",
        )

    @property
    def backup_at_s(self) -> int | None:
        """When the newest backup began; 0 if there is none.

        None means that no backup is expected: the vault runs on loopback, and never had one.
        """
        return self._times.backup if self._is_expected else None

    @property
    def lost_at_s(self) -> int:
        """When a backup last vanished from its storage; 0 if none has, or if it has returned."""
        return self._times.lost

    async def update(
        self, stored: Stored, certificate: bytes, clock_offset_s: int, found: Newest
    ) -> list[str]:
        """Update and save the times from the backup command's report and certificate (DER).

        Return the backups that the command should ask the storage for by name.
        """
        self.certificate_end = x509.load_der_x509_certificate(certificate).not_valid_after_utc
        self._clock_offset.set(clock_offset_s)
        now, self._is_expected = int(time.time()), True
        times, wanted = _compared(self._times, found, now)
        self._times = replace(
            times,
            backup=0 if stored.backup_age_s is None else max(0, now - stored.backup_age_s),
            ended=now if stored.ended else times.ended,
        )
        data = msgspec.json.encode(self._times)
        with suppress(OSError):  # a full disk has its own alert
            await asyncio.to_thread(replace_file, self._path, data, concurrent=True)
        return wanted
