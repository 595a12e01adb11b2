"""``cluster status`` as text that fits the terminal (pure).

At 80 columns, the table has everything that an operator needs to decide what to do. A narrower
terminal drops the least important columns, a wider one shows more.
"""

from __future__ import annotations

import textwrap
from dataclasses import dataclass, field
from typing import TYPE_CHECKING, Final, NamedTuple

from msgspec.structs import asdict

from cluster.levels import UNDO_LEVEL
from node.monitoring.untrusted import cut
from node.monitoring.verdict import NodeLine, Silent
from quorumvault_cli import output, pasting
from quorumvault_engines.text import duration, size
from quorumvault_engines.version import describe

if TYPE_CHECKING:
    from collections.abc import Callable, Mapping, Sequence

    from node.monitoring.status_report import StatusReport
    from node.monitoring.verdict import Overview, ShardLine

ESSENTIAL: Final = 8
"""Columns up to this rank are essential. Before one of them is dropped, the gaps between the
columns are narrowed."""
MAX_DC: Final = 12
MAX_VERSION: Final = 40
"""At most this many characters of a version are shown."""


@dataclass(frozen=True)
class Row(NodeLine):
    """The health of a node, with details from its status report if there is one."""

    voter_in: int | None = None
    """Number of shards in which the node votes."""
    fsync_p99_ms: float | None = None
    rtt_min_ms: float | None = None
    rtt_max_ms: float | None = None
    certificate_days: int | None = None
    """Days until the first of its certificates expires."""
    alarms: list[str] = field(default_factory=list)
    room: str = "unknown"
    disk_free: int | None = None
    """Free disk space in bytes."""
    version: str = ""
    commit: str = ""
    uptime_s: float | None = None
    level: int | None = None
    levels: list[int] = field(default_factory=list)
    """The vault levels (versions of the stored formats) that the node's release supports."""
    restore_epoch: int | None = None
    admission: dict[str, object] | None = None


def rows(overview: Overview, statuses: Mapping[int, StatusReport | Silent]) -> list[Row]:
    """One row for each node."""
    return [_row(line, statuses.get(line.node)) for line in overview.nodes]


def _row(line: NodeLine, status: StatusReport | Silent | None) -> Row:
    if status is None or isinstance(status, Silent):
        return Row(**vars(line))
    rtts = [peer.rtt_ms for peer in status.peers if peer.connected and peer.rtt_ms is not None]
    return Row(
        **vars(line),
        voter_in=sum(line.node in group.voters for group in status.groups),
        fsync_p99_ms=status.fsync_p99_ms,
        rtt_min_ms=min(rtts, default=None),
        rtt_max_ms=max(rtts, default=None),
        certificate_days=min((each.days_left for each in status.certificates), default=None),
        alarms=status.alarms,
        room=status.room,
        disk_free=status.space.disk_free,
        version=cut(status.version, MAX_VERSION),
        commit=cut(status.commit, MAX_VERSION),
        uptime_s=status.uptime_s,
        level=status.level,
        levels=status.levels,
        restore_epoch=status.restore_epoch,
        admission=asdict(status.admission),
    )


def _rtt(row: Row) -> str:
    if row.rtt_min_ms is None or row.rtt_max_ms is None:
        return "-"
    low, high = f"{row.rtt_min_ms:.0f}", f"{row.rtt_max_ms:.0f}"
    return low if low == high else f"{low}-{high}"


def short_duration(ms: float | None) -> str:
    """A length of time for a narrow column: 20ms, 1.5s, 3m, 2h, 5d."""
    if ms is None:
        return "-"
    if ms < 10_000:
        return f"{ms:.0f}ms" if ms < 1000 else f"{ms / 1000:.1f}s"
    return duration(ms / 1000, ("d", "h", "m", "s")).replace(" ", "")


class Column(NamedTuple):
    """A column of the table; columns with a higher rank are dropped first."""

    title: str
    rank: int
    cell: Callable[[Row], str]


COLUMNS: Final = (
    Column("node", 0, lambda row: str(row.node)),
    Column("DC", 0, lambda row: row.dc[:MAX_DC]),
    Column("state", 0, lambda row: row.label),
    Column("leads", 1, lambda row: str(row.leads) if row.reachable or row.leads else "-"),
    Column("lag", 2, lambda row: "-" if row.lag is None else str(row.lag)),
    Column("heard", 5, lambda row: short_duration(row.heard_ms)),
    Column("fsync", 6, lambda row: short_duration(row.fsync_p99_ms)),
    Column("RTT ms", 7, _rtt),
    Column("HSM", 3, lambda row: {"working": "ok", "unknown": "-"}.get(row.hsm, row.hsm)),
    Column("cert", 8, lambda r: "-" if r.certificate_days is None else f"{r.certificate_days}d"),
    Column("alarm", 4, lambda row: str(len(row.alarms)) if row.version else "-"),
    Column("seat", 13, lambda row: str(row.seat)),
    Column("hash", 9, lambda row: row.state_hash if row.version else "-"),
    Column("disk free", 10, lambda r: "-" if r.disk_free is None else size(r.disk_free)),
    Column("room", 14, lambda row: row.room if row.version else "-"),
    Column("up", 11, lambda r: short_duration(None if r.uptime_s is None else r.uptime_s * 1000)),
    Column("version", 12, lambda row: describe(row.version, row.commit) or "-"),
)


def table(rows: Sequence[Row], width: int) -> list[str]:
    """A header and a line for each node, with as many columns as fit."""
    lines: list[str] = []
    for rank in range(len(COLUMNS), -1, -1):
        columns = [column for column in COLUMNS if column.rank <= rank]
        cells = [[column.cell(row) for column in columns] for row in rows]
        for gap in (2, 1) if rank <= ESSENTIAL else (2,):
            lines = output.table([column.title for column in columns], cells, gap)
            if max(map(len, lines)) <= width:
                return lines
    return lines


def why(overview: Overview, width: int) -> list[str]:
    """The reasons why the cluster is not healthy and the critical alarms, wrapped."""
    wrapper = textwrap.TextWrapper(max(width, 40), initial_indent="  - ", subsequent_indent="    ")
    lines: list[str] = []
    for reason in map(pasting.completed, overview.reasons):
        lines += [f"  - {reason}"] if pasting.has_command(reason) else wrapper.wrap(reason)
    return lines


def wrapped(text: str, width: int) -> list[str]:
    """A paragraph in lines that fit the terminal. Paths stay whole."""
    return textwrap.wrap(text, max(width, 40), break_long_words=False, break_on_hyphens=False)


def service_lines(overview: Overview) -> list[str]:
    """Return the lines on the number of keys, the capacity and the newest backup.

    They are preceded by the warnings that are not shown elsewhere.
    """
    keys, full = overview.keys, overview.capacity
    backup = f"backup: {overview.backup.text}"
    shown = {backup, *overview.reasons}
    return [
        *(f"warning: {alarm.text}" for alarm in overview.alarms if alarm.text not in shown),
        "keys: " + ("unknown" if keys is None else f"{keys:,}"),
        "capacity: "
        + (f"{full.used:.1%} of the limit {full.limit} is used" if full else "unknown"),
        backup,
    ]


def shards_line(overview: Overview) -> str:
    """A summary of all shards; problems of single shards are among the reasons."""
    shards = overview.shards
    if not shards:
        return "shards: unknown"
    hashes = [line.state_hash for line in shards]
    compared = len(shards) - hashes.count("unknown")
    agreement = "differ" if "differs" in hashes else "agree"
    if not compared:
        agreement = "not compared yet"
    elif compared < len(shards):
        agreement += f" ({compared} of {len(shards)} shards compared so far)"
    led = sum(line.leader is not None for line in shards)
    return f"shards: {led} of {len(shards)} have a leader; state hashes {agreement}"


def level_line(rows: Sequence[Row]) -> str:
    """The vault's level, and how far an upgrade to the next one has come."""
    level = max((row.level for row in rows if row.level is not None), default=None)
    if level is None:
        return "level: unknown"
    highest = max((each for row in rows for each in row.levels), default=level)
    if highest <= level:
        return f"level: {level}"
    if waiting := [str(row.node) for row in rows if highest not in row.levels]:
        return f"level: {level}; level {highest} waits for node {', '.join(waiting)}"
    final = " (deletions are final)" if level < UNDO_LEVEL <= highest else ""
    return f"level: {level}{final}; 'quorumvault cluster finalize' raises it to {highest}"


def build_lines(rows: Sequence[Row]) -> list[str]:
    """Which nodes run which build, if they differ. A narrow table has no column for that."""
    nodes: dict[str, list[str]] = {}
    for row in rows:
        if row.version:
            nodes.setdefault(describe(row.version, row.commit), []).append(str(row.node))
    lines = [f"build: {build} on node {', '.join(ids)}" for build, ids in nodes.items()]
    return lines if len(lines) > 1 else []


def restore_lines(rows: Sequence[Row]) -> list[str]:
    """Return a line that names the vault's last restore, if any, and nodes with older data."""
    epoch = max((row.restore_epoch or 0 for row in rows), default=0)
    if old := [str(row.node) for row in rows if row.restore_epoch not in (None, epoch)]:
        return [f"restore: {epoch}; node {', '.join(old)} still has data from before this restore"]
    return [f"restore: {epoch}"] if epoch else []


def shard_table(shards: Sequence[ShardLine]) -> list[str]:
    """Every shard, for --shards."""
    head = ("shard", "leader", "term", "commit", "applied", "min applied", "may fail", "hash")
    cells = [
        (
            each.shard,
            "none" if each.leader is None else each.leader,
            each.term,
            each.commit,
            each.applied,
            each.applied_min,
            each.tolerated,
            each.state_hash,
        )
        for each in shards
    ]
    return output.table(head, cells)
