"""Turns the answers of a running cluster into findings with next steps.

Each check is a pure function. If all nodes pass a check, it gives one finding. Otherwise it gives
one finding for each node that fails.
"""

from __future__ import annotations

import statistics
from collections import Counter
from typing import TYPE_CHECKING, Final

from cluster.raft.elections import preferred_node
from cluster.transport.certificates import AUTHORITY_NOTICE_DAYS
from cluster.transport.tcp import NO_TLS
from cluster.types import NodeId, Seat, ShardId
from node.monitoring.alarms import unequal_settings
from node.monitoring.capacity import WARNING_SHARE
from node.monitoring.judge import judge as judge_cluster
from node.monitoring.verdict import NodeLocation, Silent, ranges
from quorumvault_admin import address_check, https
from quorumvault_admin.client import NEW_ACCESS, Denied
from quorumvault_admin.doctor import key_exchange, operators
from quorumvault_admin.doctor.judge import (
    CERTIFICATE_WARN_DAYS,
    deletions,
    fail,
    ok,
    too_long,
    warn,
)
from quorumvault_engines.version import describe

if TYPE_CHECKING:
    import datetime as dt
    from collections.abc import Sequence

    from node.monitoring.status_report import StatusReport
    from node.monitoring.verdict import Overview
    from quorumvault_admin.doctor.facts import Finding
    from quorumvault_admin.doctor.gather_online import NodeFacts

    Reports = Sequence[tuple[NodeFacts, StatusReport]]

CLOCK_WARN_S: Final = 2.0
CLOCK_FAIL_S: Final = 10.0
"""At this clock difference, `cluster status` reports a degraded cluster."""
ON_ITS_MACHINE: Final = "run 'quorumvault-local doctor' on its machine"
RENEW: Final = "renew its certificate (docs/operate/certificates.md)"
TEST_THE_MTU: Final = (
    "check that the node is running, then test the path with large packets"
    " (docs/runbooks/PeerLinkDown.md, Large packets)"
)
CONFIGURATION: Final = "configuration: "
"""The prefix of the alarm that a node raises when it refuses a reload (see node.reload)."""


def judge(nodes: Sequence[NodeFacts], now: dt.datetime) -> list[Finding]:
    """Check the cluster as a whole, then its listeners, then the status that each node reports."""
    found = judge_cluster(
        [NodeLocation(each.node, each.seat, each.dc) for each in nodes],
        {
            each.node: each.report or each.silences.get("admin", Silent(each.admin))
            for each in nodes
        },
    )
    reports = [(each, each.report) for each in nodes if each.report is not None]
    findings = [cluster(found), *listeners(nodes), *addresses(nodes)]
    findings += [*certificates(nodes, now), *clocks(nodes), *key_exchanges(nodes)]
    if not reports:
        return findings
    return [
        *findings,
        *readiness(found),
        *versions(reports),
        *deletions(min(report.level for _, report in reports)),
        *revisions(reports),
        *links(reports, found),
        hashes(found),
        *leaders(nodes, found),
        *disks(reports),
        *capacity(reports),
        *hsms(reports),
        *configurations(reports),
        *settings(reports),
        operators.withdrawals([report for _, report in reports]),
        backup(found),
        *operators.backup_service([report for _, report in reports]),
        *alarms(reports),
    ]


def cluster(found: Overview) -> Finding:
    """Report the verdict of `cluster status`."""
    if found.is_well:
        return ok("cluster", found.headline)
    step = "solve any problems below; quorumvault cluster status lists all reasons for this verdict"
    if found.verdict == "healthy" and found.runbooks:
        step = f"{'; '.join(found.reasons)}; follow {found.runbooks[0]}"
    kind = fail if found.verdict == "no-quorum" else warn
    return kind("cluster", found.headline, found.next_step or step)


def listeners(nodes: Sequence[NodeFacts]) -> list[Finding]:
    """Check whether every listener answers."""
    findings = []
    for name in ("client", "admin"):
        failed = [_silent_listener(each, name) for each in nodes if getattr(each, name)]
        findings += failed or [ok(f"{name} listeners", f"all {len(nodes)} answer")]
    step = "if you need it from here (metrics, console), check listen.ops"
    failed = [
        warn(f"ops listener node {each.node}", f"{each.name}: {each.ops}", step)
        for each in nodes
        if each.ops
    ]
    if failed:
        return findings + failed
    unknown = any(each.ops is None for each in nodes)
    text = "not all addresses are in the connection file" if unknown else f"all {len(nodes)} answer"
    return [*findings, ok("ops listeners", text)]


def _silent_listener(node: NodeFacts, name: str) -> Finding:
    check, error = f"{name} listener node {node.node}", getattr(node, name)
    if address_check.is_out_of_reach(tried := node.addresses.get(name, [])):
        step = "check this machine's network, or run this on a machine that has that IP version"
        return warn(check, f"{node.name} at {tried[0]}", step)
    return fail(check, f"{node.name}: {error}", _next_step(node.silences.get(name)))


def addresses(nodes: Sequence[NodeFacts]) -> list[Finding]:
    """Report each IP address that fails while another address of the same host works.

    Addresses that could not be checked are reported too. If several listeners of a node share an
    address, only the first listener's result counts, because a site may open IPv6 to clients but
    not to operators.
    """
    findings, unchecked, working = [], [], 0
    for each in nodes:
        seen: set[str] = set()
        for name, results in each.addresses.items():
            new = [result for result in results if result.address not in seen]
            seen.update(result.address for result in new)
            working += sum(result.state == "ok" for result in new)
            unchecked += address_check.unchecked(new)
            if failed := [str(x) for x in address_check.hidden_failures(results) if x in new]:
                check = f"{name} addresses node {each.node}"
                found = f"{each.name} at {'; '.join(failed)}"
                findings.append(warn(check, found, address_check.NEXT_STEP))
    if working or unchecked:
        parts = [f"{working} answer"] * bool(working)
        findings.append(ok("addresses", "; ".join([*parts, *map(str, unchecked)])))
    return findings


def key_exchanges(nodes: Sequence[NodeFacts]) -> list[Finding]:
    """Report which TLS key exchange each client listener negotiates with this machine."""
    chosen: dict[str, list[str]] = {}
    for each in nodes:
        if each.key_exchange and not each.client:
            chosen.setdefault(each.key_exchange, []).append(str(each.node))
    partners = {
        group: f"node{'s' * (len(ids) > 1)} {', '.join(ids)}" for group, ids in chosen.items()
    }
    return [key_exchange.finding(partners)] if partners else []


def _next_step(answer: Silent | None) -> str:
    if isinstance(answer, Denied):
        return f"it does not accept your certificate: {NEW_ACCESS}"
    if isinstance(answer, https.Stalled):
        return TEST_THE_MTU
    if isinstance(answer, https.Expired):
        return f"{RENEW}. Do not restart it: its open links to other nodes may still work"
    if answer and answer.bad_certificate and answer != https.CLOSED_AFTER_HANDSHAKE:
        return f"its certificate does not match its address or your ca_file: {ON_ITS_MACHINE}"
    return f"check that it runs and that no firewall blocks it: {ON_ITS_MACHINE}"


def certificates(nodes: Sequence[NodeFacts], now: dt.datetime) -> list[Finding]:
    """Check when the certificates of the client listeners and of the authorities expire."""
    findings = []
    days = {each.name: (each.not_after - now).days for each in nodes if each.not_after}
    step = "quorumvault certs renew, copy the files to the node, quorumvault-local reload"
    for each in nodes:
        left = days.get(each.name, CERTIFICATE_WARN_DAYS)
        check = f"certificate dates node {each.node}"
        if left < 0:
            findings.append(fail(check, f"{each.name}: its certificate has expired", step))
        elif left < CERTIFICATE_WARN_DAYS:
            findings.append(warn(check, f"{each.name}: {left} days left", step))
    if days and not findings:
        findings.append(ok("certificate dates", f"at least {min(days.values())} days left"))
    for each in nodes:
        if each.validity is not None:
            check = f"certificate validity node {each.node}"
            findings += too_long(check, f"the certificate of {each.name}", each.validity)
    authorities = [
        line.days_left
        for each in nodes
        if each.report is not None
        for line in each.report.certificates
        if line.name == "authority"
    ]
    if authorities:
        check, text = "authority dates", f"{min(authorities)} days left"
        step = "rotate it with 'quorumvault certs authority' (docs/operate/rotation.md)"
        good = min(authorities) >= AUTHORITY_NOTICE_DAYS
        findings.append(ok(check, text) if good else warn(check, text, step))
    return findings


def clocks(nodes: Sequence[NodeFacts]) -> list[Finding]:
    """Check each node's clock; if most are off in the same way, blame this machine's clock."""
    known = {each.node: each.clock_ahead_s for each in nodes if each.clock_ahead_s is not None}
    if not known:
        return []
    median = statistics.median(known.values()) if len(known) > 2 else 0.0
    ours = median if abs(median) > CLOCK_WARN_S else 0.0
    findings = []
    if ours:
        step = "correct it, then run this again: certificates and tokens depend on clocks"
        text = f"most nodes' clocks are {_difference(ours)} this one"
        findings.append(warn("clock of this machine", text, step))
    step = "run chrony or systemd-timesyncd there: certificates and tokens depend on clocks"
    failed = []
    for each in nodes:
        ahead = known.get(each.node, ours) - ours
        if abs(ahead) > CLOCK_WARN_S:
            text = f"{each.name}: {_difference(ahead)} the others'"
            kind = fail if abs(ahead) > CLOCK_FAIL_S else warn
            failed.append(kind(f"clock node {each.node}", text, step))
    return findings + (failed or [ok("clocks", f"within {CLOCK_WARN_S:.0f} s of each other")])


def _difference(seconds: float) -> str:
    return f"at least {abs(seconds):.0f} s {'ahead of' if seconds > 0 else 'behind'}"


def readiness(found: Overview) -> list[Finding]:
    """Check the state of each node that answers, as shown by `cluster status`."""
    failed = []
    for each in found.nodes:
        check = f"readiness node {each.node}"
        if each.state == "drained":
            step = f"when the maintenance is over: quorumvault node undrain {each.node}"
            failed.append(warn(check, f"{each.name} is drained", step))
        elif each.state in ("not ready", "cut off"):
            page = "PeerLinkDown" if each.state == "cut off" else "NodeNotReady"
            step = f"follow docs/runbooks/{page}.md; {ON_ITS_MACHINE}"
            failed.append(fail(check, f"{each.name} is {each.state}: {each.detail}", step))
    return failed or [ok("readiness", "all nodes that answer are ready")]


def versions(reports: Reports) -> list[Finding]:
    """Check whether all nodes run one version, as they do except during an upgrade."""
    nodes: dict[str, list[int]] = {}
    for _, report in reports:
        nodes.setdefault(describe(report.version, report.commit), []).append(report.node)
    if len(nodes) == 1:
        return [ok("versions", *nodes)]
    text = ", ".join(
        f"{version} on node {ranges(sorted(nodes[version]))}" for version in sorted(nodes)
    )
    return [warn("versions", text, "finish the upgrade (docs/operate/upgrade.md), or revert it")]


def revisions(reports: Reports) -> list[Finding]:
    """Check whether all nodes have the newest cluster file."""
    newest = max(report.revision for _, report in reports)
    return [
        warn(
            f"cluster file node {each.node}",
            f"{each.name} has revision {report.revision}, others have {newest}",
            "quorumvault member sync --cluster DIR",
        )
        for each, report in reports
        if report.revision < newest
    ] or [ok("cluster file", f"all nodes that answer have revision {newest}")]


def links(reports: Reports, found: Overview) -> list[Finding]:
    """Check that the nodes which answer are connected. One that is cut off gets one finding."""
    names = {each.node: each.name for each, _ in reports}
    broken = {
        (each.node, peer.node): peer.last_error or "not connected"
        for each, report in reports
        for peer in report.peers
        if not peer.connected and peer.node in names
    }
    findings = []
    for node in (each.node for each in found.nodes if each.state == "cut off"):
        if own := {ends: broken.pop(ends) for ends in list(broken) if node in ends}:
            others = ranges(sorted({end for ends in own for end in ends} - {node}))
            error = Counter(own.values()).most_common(1)[0][0]
            text = f"the links between {names[node]} and node {others} are down: {error}"
            step = "check the network of its site, and its peer port"
            findings.append(_broken_link(f"links node {node}", text, step))
    for (node, peer), error in broken.items():
        text = f"{names[node]} does not reach {names[peer]}: {error}"
        step = "check the network from the first node to the peer port of the second"
        findings.append(_broken_link(f"link node {node} to {peer}", text, step))
    return findings or [ok("peer links", "all nodes that answer reach each other")]


def _broken_link(check: str, text: str, step: str) -> Finding:
    return fail(check, text, TEST_THE_MTU if NO_TLS in text else step)


def hashes(found: Overview) -> Finding:
    """Check whether the nodes have the same state at the same index (I8)."""
    differing = [line.shard for line in found.shards if line.state_hash == "differs"]
    if differing:
        step = "follow docs/runbooks/StateHashMismatch.md; do not change any disk"
        return fail("state hashes", f"they differ in shard {ranges(differing)}", step)
    agreeing = sum(line.state_hash == "agrees" for line in found.shards)
    return ok(
        "state hashes", f"they agree in {agreeing} of {len(found.shards)} shards; none differs"
    )


def leaders(nodes: Sequence[NodeFacts], found: Overview) -> list[Finding]:
    """Check that each shard has a leader, and that its preferred node leads it if it is ready."""
    findings = []
    leaderless = [line.shard for line in found.shards if line.leader is None]
    if leaderless:
        step = "follow docs/runbooks/NoLeader.md"
        findings.append(fail("leaders", f"no node leads shard {ranges(leaderless)}", step))
    seats = {NodeId(each.node): Seat(each.seat) for each in nodes}
    ready = {each.node for each in found.nodes if each.state == "ready"}
    elsewhere = [
        line.shard
        for line in found.shards
        if line.leader is not None
        and (preferred := preferred_node(ShardId(line.shard), seats)) != line.leader
        and preferred in ready
    ]
    if elsewhere:
        step = (
            "leaders move back within half a minute, or ten minutes after a failed attempt; "
            "quorumvault leader balance moves them at once"
        )
        text = f"a node other than the preferred one leads shard {ranges(elsewhere)}"
        findings.append(warn("leaders", text, step))
    led = ", ".join(
        f"node {line.node} leads {line.leads}" for line in found.nodes if line.reachable
    )
    return findings or [ok("leaders", f"every shard has its preferred leader ({led})")]


def disks(reports: Reports) -> list[Finding]:
    """Check whether any node reports that it is short of disk space."""
    failed = []
    for each, report in reports:
        if report.room != "enough":
            free = min(report.space.disk_free, report.space.map_total - report.space.map_used)
            state = "full" if report.room == "full" else "short of space"
            text = f"the disk of {each.name} is {state}: {free >> 20} MiB free"
            step = "free space there; the node then recovers by itself (docs/runbooks/DiskFull.md)"
            kind = fail if report.room == "full" else warn
            failed.append(kind(f"disk room node {each.node}", text, step))
    return failed or [ok("disk room", "all nodes that answer have enough space")]


def capacity(reports: Reports) -> list[Finding]:
    """Check how close each node is to the fixed limits of a vault."""
    failed = []
    for each, report in reports:
        near = [f"{v:.0%} of {k}" for k, v in report.capacity.items() if v >= WARNING_SHARE]
        if near:
            text, step = (
                f"{each.name} uses {', '.join(near)}",
                "follow docs/runbooks/CapacityLimit.md",
            )
            failed.append(warn(f"capacity node {each.node}", text, step))
    return failed or [ok("capacity", f"no node has reached {WARNING_SHARE:.0%} of a limit")]


def hsms(reports: Reports) -> list[Finding]:
    """Check whether the HSMs work."""
    return [
        fail(
            f"HSM node {each.node}",
            f"{each.name}: {report.hsm.reason or 'unavailable'}",
            f"follow docs/runbooks/HSMDown.md; {ON_ITS_MACHINE}",
        )
        for each, report in reports
        if not report.hsm.healthy
    ] or [ok("HSMs", "the HSMs of all nodes that answer are working")]


def configurations(reports: Reports) -> list[Finding]:
    """Check whether a node refused to reload its configuration."""
    return [
        warn(
            f"configuration node {each.node}",
            f"{each.name} refused to reload: {report.failed_reload}",
            f"correct it, then quorumvault node reload {each.node}",
        )
        for each, report in reports
        if report.failed_reload
    ] or [ok("configurations", "no reload was refused")]


def settings(reports: Reports) -> list[Finding]:
    """Check whether the nodes agree on the settings that must be equal on all of them."""
    step = (
        "finish any rotation that is under way, or make the settings and their files equal; then "
        "run 'quorumvault node reload' for each node that you changed"
    )
    compared = {each.node: report for each, report in reports if report.settings}
    found = f"equal at the {len(compared)} nodes that report them"
    counts = Counter(name for report in compared.values() for name in report.settings)
    if partly := [name for name, count in counts.items() if count < len(compared)]:
        found += f"; older nodes do not report {', '.join(partly)}"
    differences = [warn("shared settings", text, step) for text in unequal_settings(compared)]
    return differences or [ok("shared settings", found)]


def backup(found: Overview) -> Finding:
    """Check the age of the newest backup. Only a vault on loopback addresses needs no backup."""
    if found.backup.lost_age_s is not None:
        return warn("backup", found.backup.text, "follow docs/runbooks/BackupLost.md")
    if found.backup.state in ("old", "missing"):
        return warn("backup", found.backup.text, "follow docs/runbooks/BackupOld.md")
    return ok("backup", found.backup.text)


def alarms(reports: Reports) -> list[Finding]:
    """Report the nodes' alarms, except for a refused reload, which has its own check."""
    failed = []
    for each, report in reports:
        others = [line for line in report.alarms if not line.startswith(CONFIGURATION)]
        if others:
            text, step = (
                f"{each.name}: {'; '.join(others)}",
                "docs/reference/alerts.md links to a runbook for each alarm",
            )
            failed.append(fail(f"alarms node {each.node}", text, step))
    return failed or [ok("alarms", "none")]
