"""Alarms for operators: each problem of a cluster once, with its runbook (pure).

The thresholds are those of the alert rules (deploy/prometheus/rules.yml), but without their delays:
an alarm shows the present state, while an alert fires only when a problem lasts.
"""

from __future__ import annotations

from collections import Counter
from dataclasses import replace
from itertools import combinations
from statistics import median_low
from typing import TYPE_CHECKING, Final

from cluster import duties
from cluster.raft.alarms import critical_runbook
from cluster.transport.certificates import AUTHORITY_NOTICE_DAYS
from node.monitoring import removals
from node.monitoring.untrusted import cut
from node.monitoring.verdict import OVERLOADED, SYNC, Alarm, ranges, restart_advice, unseen
from quorumvault_engines.text import printable
from quorumvault_engines.version import describe

if TYPE_CHECKING:
    from collections.abc import Iterator, Mapping, Sequence

    from node.monitoring.reachability import Reachability
    from node.monitoring.status_report import StatusReport
    from node.monitoring.verdict import BackupLine, NodeLine, ShardLine

LAG_ENTRIES: Final = 5_000
RTT_MS: Final = 400
FSYNC_MS: Final = 500
LOOP_MS: Final = 1_000
"""The alarm threshold for the longest delay of the event loop within 10 s. It equals the election
timeout. The alert's threshold is lower, because the alert uses a percentile."""
CPU_WAIT: Final = 0.5
CPU_LOOP_MS: Final = 250
"""A node is short of CPU time if it exceeds both CPU_WAIT and this delay of its event loop. On a
machine that is merely busy, a node waits often, but never for long."""
CLOCK_S: Final = 10
"""How far a node's clock may differ from the others before an alarm. This is longer than collecting
the reports takes, and well below the tolerance for the times in tokens."""
MIN_CLOCKS: Final = 3
"""Of two clocks that differ, either may be the wrong one."""
TICKET_DAYS: Final = 30
PAGE_DAYS: Final = 7
LATE_SHARE: Final = 0.25
"""A public certificate's renewal is overdue only if at most this fraction of its lifetime is left.
ACME clients renew a certificate when a third or a half is left."""
MAX_LINE: Final = 200

WITH_OWN_ALARM: Final = frozenset({"files", "hsm", "serving", "disk", "state-hash"})
"""Checks whose failure has an alarm of its own."""
NEED_MAJORITY: Final = frozenset({"raft", "quorum", "share-givers"})
"""The checks that always fail on a node that cannot reach a majority."""
SHORTAGES: Final = {
    "hsm": "the HSMs are at their limit",
    "cpu": "CPU time is short",
    "log": "disks or links are too slow",
}


def alarms(
    nodes: Sequence[NodeLine],
    reports: Mapping[int, StatusReport],
    shards: Sequence[ShardLine],
    links: Reachability,
    backup: BackupLine,
    *,
    keys: int | None,
) -> list[Alarm]:
    """All alarms; each text has at most MAX_LINE characters."""
    answering = [node for node in nodes if node.reachable]
    found = [*_of_silent(nodes)]
    found += [*_of_shards(shards), *_of_links(answering, reports, links)]
    found += _of_clocks(answering, reports)
    found += _of_readiness(nodes, shards, links)
    found += _of_refused_tenants([reports[node.node] for node in answering if node.ready], links)
    found += [*_of_overload(reports), *_of_authority(reports)]
    found += _of_disks(reports, links)
    newest = max((report.revision for report in reports.values()), default=0)
    level = max((report.level for report in reports.values()), default=0)
    leaderless = {line.shard for line in shards if line.leader is None}
    for node in answering:
        report = reports[node.node]
        covered = WITH_OWN_ALARM
        if links.in_minority(node.node):
            covered |= NEED_MAJORITY
        unled = {group.shard for group in report.groups if not group.leader}
        if unled and unled <= leaderless:  # the alarm about the shards already covers this
            covered |= {"quorum"}
        if (certificate := report.checks.get("certificate")) and not certificate.ok:
            covered |= {"client-listener"}  # its handshake fails for the same reason
        others = [
            f"{name} ({check.detail})"
            for name, check in report.checks.items()
            if not check.ok and name not in covered
        ]
        found += _of_replica(node, report, shards)
        found += _of_node(node, report)
        if others:
            text = f"{node.name} is not ready: {', '.join(others)}"
            found.append(Alarm("warning", text, "NodeNotReady"))
        found += _of_cluster_file(node, report, newest, level)
        found += _of_host(node, report)
        found += _of_performance(node, report, shards)
        found += _of_tenants(node, report)
        found += _of_certificates(node, report)
    # A thief can choose the node, so the weakest settings are the vault's.
    found += [Alarm("critical", text, "SettingsDiffer") for text in unequal_settings(reports)]
    found += [*_of_backup(backup), *_of_removals(reports, keys)]
    versions = sorted({describe(report.version, report.commit) for report in reports.values()})
    if len(versions) > 1:
        text = f"the nodes run different versions: {', '.join(versions)}"
        found.append(Alarm("warning", text, "VersionsMixed", degrades=False))
    return list(dict.fromkeys(replace(each, text=cut(each.text, MAX_LINE)) for each in found))


def unequal_settings(reports: Mapping[int, StatusReport]) -> Iterator[str]:
    """Yield messages about the settings that must be equal on all nodes, but differ.

    Settings that differ between the same groups of nodes share one message.
    """
    nodes: dict[str, dict[str, list[int]]] = {}
    for node in sorted(reports):
        for name, digest in reports[node].settings.items():
            nodes.setdefault(name, {}).setdefault(digest, []).append(node)
    names: dict[str, list[str]] = {}
    for name, groups in nodes.items():
        if len(groups) > 1:
            sides = " and ".join(f"node {ranges(each)}" for each in groups.values())
            names.setdefault(sides, []).append(name)
    for sides, each in names.items():
        yield f"node.toml must be equal in {', '.join(each)}, but differs between {sides}"


def shortage(resource: str) -> str:
    """Say that this resource is short."""
    return SHORTAGES.get(resource, f"{resource} is short")


def _of_silent(nodes: Sequence[NodeLine]) -> Iterator[Alarm]:
    for node in nodes:
        if not node.reachable:
            yield Alarm("critical", f"{node.name} does not answer: {node.detail}", "NodeDown")
    for text in restart_advice(nodes):
        yield Alarm("critical", text, "NodeDown")


def _of_backup(backup: BackupLine) -> Iterator[Alarm]:
    """Yield the alarms about lost, old or missing backups.

    They do not mark the vault as degraded, because it serves as before and may be restarted.
    """
    if backup.lost_age_s is not None:
        yield Alarm("critical", f"backup: {backup.text}", "BackupLost", degrades=False)
    if backup.state in ("old", "missing"):
        yield Alarm("warning", f"backup: {backup.text}", "BackupOld", degrades=False)


def _of_removals(reports: Mapping[int, StatusReport], keys: int | None) -> Iterator[Alarm]:
    """Yield an alarm for each tenant with unusually many deleted or replaced keys.

    The alarm lasts three hours. It does not mark the vault as degraded, because that would hold up
    restarts.
    """
    for tenant, periods in removals.merged(each.removals for each in reports.values()).items():
        if removals.is_unusual(periods, keys):
            count = f"{removals.total(periods)[0]:,} keys of tenant {printable(tenant)}"
            text = f"{count} were deleted or replaced within the last three hours"
            yield Alarm("critical", text, "MassDeletion", degrades=False)


def _of_overload(reports: Mapping[int, StatusReport]) -> Iterator[Alarm]:
    """Yield one alarm for each resource whose shortage makes nodes refuse calls.

    The alarm does not mark the vault as degraded, because the rolling restart that adds capacity
    waits for a healthy vault at each step.
    """
    nodes: dict[str, list[int]] = {}
    for node in sorted(reports):
        if resource := reports[node].admission.short:
            nodes.setdefault(resource, []).append(node)
    for resource, each in nodes.items():
        text = f"the vault is turning calls away at node {ranges(each)}: {shortage(resource)}"
        yield Alarm("critical", text, OVERLOADED, degrades=False)


def _of_shards(shards: Sequence[ShardLine]) -> Iterator[Alarm]:
    leaderless = [line.shard for line in shards if line.leader is None]
    if leaderless:
        yield Alarm("critical", f"no leader for shard {ranges(leaderless)}", "NoLeader")
    weak = [line.shard for line in shards if line.leader is not None and not line.served]
    if weak:
        text = f"the leader of shard {ranges(weak)} reaches too few working voters"
        yield Alarm("critical", text, "ShareGiversShort")
    odd = [line.shard for line in shards if line.state_hash == "differs"]
    if odd:
        text = f"state hashes differ in shard {ranges(odd)}"
        yield Alarm("critical", text, "StateHashMismatch")
    if any(line.served and line.tolerated == 0 for line in shards):
        text = "the next node that fails stops the vault"
        yield Alarm("critical", text, "QuorumAtRisk", degrades=False)


def _of_readiness(
    nodes: Sequence[NodeLine], shards: Sequence[ShardLine], links: Reachability
) -> Iterator[Alarm]:
    """Yield an alarm if Raft works, but too few nodes are ready to serve clients.

    Nodes that are running but sent no report are assumed to be ready.
    """
    ready, needed = sum(node.ready for node in nodes), links.members // 2 + 1
    if ready + len(unseen(nodes)) < needed and shards and all(line.served for line in shards):
        text = f"{ready} of {links.members} nodes are ready, and clients need {needed}"
        yield Alarm("critical", text, "ClientsRefused")


def _of_refused_tenants(ready: Sequence[StatusReport], links: Reachability) -> Iterator[Alarm]:
    """Yield an alarm for each tenant whose tokens too few of the ready nodes can verify."""
    lacking: Counter[str] = Counter()
    for report in ready:
        lacking.update({each.name for each in report.jwks_failures if not each.keys})
    for name, count in sorted(lacking.items()):
        if len(ready) - count <= links.members // 2 < len(ready):
            cause = f"{len(ready) - count} of {len(ready)} ready nodes have its keys"
            text = f"the users of tenant {printable(name)} are refused: {cause}"
            yield Alarm("critical", text, "TenantRefused")


def _of_disks(reports: Mapping[int, StatusReport], links: Reachability) -> Iterator[Alarm]:
    """Yield an alarm if the nodes with fast disks are no longer a majority.

    A call waits only for the fastest majority, so fewer slow disks do not delay it.
    """
    lagging = sorted(node for node, report in reports.items() if report.lagging_disk)
    if not lagging or len(reports) - len(lagging) > links.members // 2:
        return
    if all(_is_short_of_cpu(reports[node]) for node in lagging):
        text = f"every call waits for node {ranges(lagging)}, where CPU time is short"
        yield Alarm("warning", text, "CpuShort")
    else:
        text = f"every call waits for a slow disk: writes take {FSYNC_MS} ms or more"
        yield Alarm("warning", f"{text} on node {ranges(lagging)}", "DiskSlow")


def _of_links(
    answering: Sequence[NodeLine], reports: Mapping[int, StatusReport], links: Reachability
) -> Iterator[Alarm]:
    """One alarm for a node that does not reach a majority, else one for each broken link."""
    for node in answering:
        if node.state == "cut off":
            yield Alarm("critical", f"{node.name} is cut off: {node.detail}", "PeerLinkDown")
        elif links.in_minority(node.node):
            reached = len(links.reached(node.node))
            text = f"{node.name} reaches only {reached} of {links.members - 1} other nodes"
            yield Alarm("warning", text, "NodeDown")
    connected = [node for node in answering if not links.in_minority(node.node)]
    for one, other in combinations(connected, 2):
        there, back = links.failure(one.node, other.node), links.failure(other.node, one.node)
        text = ""
        if there and back:
            text = f"no link between {one.name} and {other.name}: {there}"
        elif there:
            text = f"no link from {one.name} to {other.name}: {there}"
        elif back:
            text = f"no link from {other.name} to {one.name}: {back}"
        if text:
            yield Alarm("warning", text, "PeerLinkDown")
        elif (rtt_ms := links.rtt_ms(one.node, other.node)) > RTT_MS:
            text = f"the link between {one.name} and {other.name} is slow: {rtt_ms:.0f} ms"
            causes = _of_cpu(one, reports[one.node]) + _of_cpu(other, reports[other.node])
            yield from causes or [Alarm("warning", text, "PeerSlow", degrades=False)]


def _is_short_of_cpu(report: StatusReport) -> bool:
    return report.cpu_wait > CPU_WAIT and report.loop_lag_ms > CPU_LOOP_MS


def _of_cpu(node: NodeLine, report: StatusReport) -> list[Alarm]:
    """Return an alarm if the node is short of CPU time.

    It replaces the node's other alarms about slowness, because such a node measures everything as
    slow.
    """
    if not _is_short_of_cpu(report):
        return []
    text = (
        f"{node.name} is short of CPU time: it waits for a core {report.cpu_wait:.0%} of the time"
    )
    return [Alarm("warning", text, "CpuShort", degrades=False)]


def _of_clocks(
    answering: Sequence[NodeLine], reports: Mapping[int, StatusReport]
) -> Iterator[Alarm]:
    """Compare the nodes with each other, because the clock of whoever asks may be wrong too."""
    clocks = {n.name: at for n in answering if (at := reports[n.node].clock_s) is not None}
    if len(clocks) < MIN_CLOCKS:
        return
    middle = median_low(clocks.values())
    for name, at in clocks.items():
        if abs(at - middle) > CLOCK_S:
            off = f"{abs(at - middle):.0f} s {'ahead of' if at > middle else 'behind'} the others"
            yield Alarm(
                "warning",
                f"{name}: its clock is {off}; synchronise it, tokens depend on it",
                "ClockSkew",
            )


def _of_cluster_file(
    node: NodeLine, report: StatusReport, revision: int, level: int
) -> Iterator[Alarm]:
    """Yield an alarm if the node's cluster file has an old revision, and one for an old level.

    `revision` and `level` are the highest of all nodes.
    """
    if report.revision < revision:
        text = f"has revision {report.revision} of the cluster file, but others have {revision}"
        if needs_sync := report.level == level:  # otherwise the next alarm names the command
            text += f": {SYNC}"
        yield Alarm("warning", f"{node.name} {text}", "ChangeUnfinished", needs_sync=needs_sync)
    if report.level < level:
        text = f"is at level {report.level}, others {level}: run 'quorumvault cluster finalize'"
        yield Alarm("warning", f"{node.name} {text}", "ChangeUnfinished")


def _of_tenants(node: NodeLine, report: StatusReport) -> Iterator[Alarm]:
    for each in report.jwks_failures:
        state = "uses saved keys" if each.keys else "has no keys"
        text = f"{node.name} {state} of tenant {each.name}: jwks_url {each.error}"
        yield Alarm("warning", printable(text), "IssuerUnavailable", degrades=not each.keys)


def _of_replica(
    node: NodeLine, report: StatusReport, shards: Sequence[ShardLine]
) -> Iterator[Alarm]:
    """Yield alarms about the shards in which the node does not vote, or gives no shares."""
    mute = [s.shard for s in shards if s.leader is not None and node.node not in s.voters]
    if mute:
        text = f"{node.name} has no vote in shard {ranges(mute)}"
        yield Alarm("warning", text, "ChangeUnfinished")
    young = [g.shard for g in report.groups if not g.ledger_complete and g.shard not in mute]
    if young:
        where = f"in shard {ranges(sorted(young))}: its ledger is not complete"
        yield Alarm("warning", f"{node.name} gives no shares yet {where}", "ChangeUnfinished")


def _of_node(node: NodeLine, report: StatusReport) -> Iterator[Alarm]:
    """The alarms about files, HSM, drain, disk and state hash of one node."""
    if (files := report.checks.get("files")) and not files.ok:
        yield Alarm("critical", f"{node.name}: {files.detail}", "FilesGone")
    elif report.halted:
        text = f"{node.name} halted when its store was gone. The store is back: restart the node"
        text += " unless its supervisor does so within a minute"
        yield Alarm("critical", text, "FilesGone")
    if not report.hsm.healthy:
        reason = f" ({report.hsm.reason})" if report.hsm.reason else ""
        yield Alarm("warning", f"{node.name}: HSM away{reason}", "HSMDown")
    if report.draining:
        serving = report.checks.get("serving")
        text = f"{node.name}: {serving.detail if serving else 'drained'}"
        yield Alarm("warning", text, "DrainedLong")
    disk = report.checks.get("disk")
    if report.room == "full":
        yield Alarm("critical", f"{node.name}: its disk is full", "DiskFull")
    elif report.room == "short":
        yield Alarm("warning", f"{node.name}: its disk is short of space", "DiskFull")
    elif disk is not None and not disk.ok:
        yield Alarm("warning", f"{node.name}: its disk is {disk.detail}", "DiskSlow")
    if report.hash_agreement == "differs":
        text = f"{node.name}: its state hash differs from its peers'"
        yield Alarm("critical", text, "StateHashMismatch")


def _of_host(node: NodeLine, report: StatusReport) -> Iterator[Alarm]:
    """The alarms that the node itself reports."""
    for text in report.alarms:
        if text.startswith(duties.ALARM):
            yield Alarm("warning", f"{node.name}: {text}", "DutyFailing")
        elif runbook := critical_runbook(text):
            yield Alarm("critical", f"{node.name}: alarm: {text}", runbook)
        else:
            is_reload = report.failed_reload and text.endswith(report.failed_reload)
            runbook = "ConfigurationRefused" if is_reload else "NodeAlarm"
            yield Alarm("warning", f"{node.name}: alarm: {text}", runbook)


def _of_performance(
    node: NodeLine, report: StatusReport, shards: Sequence[ShardLine]
) -> Iterator[Alarm]:
    commits = {line.shard: line.commit for line in shards}
    lag = max((commits[group.shard] - group.applied for group in report.groups), default=0)
    if lag > LAG_ENTRIES:
        text = f"{node.name} is {lag} entries behind in a shard"
        yield Alarm("warning", text, "ReplicaLags", degrades=False)
    if report.loop_lag_ms > LOOP_MS:
        text = f"{node.name}: its event loop was {report.loop_lag_ms / 1000:.1f} s late"
        yield from _of_cpu(node, report) or [
            Alarm("warning", text, "EventLoopSlow", degrades=False)
        ]
    disk = report.checks.get("disk")
    if (report.fsync_p99_ms or 0.0) > FSYNC_MS and (disk is None or disk.ok):
        text = f"{node.name}: its disk is slow: the p99 of fsync is {report.fsync_p99_ms:.0f} ms"
        yield from _of_cpu(node, report) or [Alarm("warning", text, "DiskSlow", degrades=False)]


def _of_authority(reports: Mapping[int, StatusReport]) -> Iterator[Alarm]:
    """One alarm for the whole vault. In the last 30 days, each node has its own instead."""
    lines = (line for report in reports.values() for line in report.certificates)
    days = min((each.days_left for each in lines if each.name == "authority"), default=0)
    if TICKET_DAYS <= days < AUTHORITY_NOTICE_DAYS:
        text = f"the CA expires within {days + 1} days, and every app needs the next one by then"
        yield Alarm("warning", text, "AuthorityExpires", degrades=False)


def is_renewal_late(days_left: int, share_left: float | None) -> bool:
    """Whether a public certificate should have been renewed by now.

    The remaining fraction of its lifetime counts too, because it may be valid for only a few days.
    """
    return days_left < PAGE_DAYS and (share_left is None or share_left <= LATE_SHARE)


def _of_certificates(node: NodeLine, report: StatusReport) -> Iterator[Alarm]:
    ends: list[tuple[str, int]] = [(each.name, each.days_left) for each in report.certificates]
    public = report.public_certificate_days_left
    if public is not None and is_renewal_late(public, report.public_certificate_share_left):
        ends.append(("public", public))
    for name, days in ends:
        if days >= TICKET_DAYS:
            continue
        within = f"{days + 1} days" if days else "a day"
        left = "has expired" if days < 0 else f"expires within {within}"
        text = f"{node.name}: its {name} certificate {left}"
        if days < PAGE_DAYS:
            yield Alarm("critical", text, "CertificateExpiresSoon", degrades=False)
        else:
            yield Alarm("warning", text, "CertificateExpires", degrades=False)
