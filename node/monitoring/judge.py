"""The health of the cluster, judged from the status reports of its nodes (pure).

`cluster status`, `doctor --online` and the console all show this result. Operators use it to decide
which node they can switch off next, so it counts a node as working only if the node answers, votes,
has its HSM and a valid certificate, is not about to stop, and exchanges frames with the leader of
the shard. A data center that is cut off counts as a failure although its node still answers.

A node that does not answer may be running, for example behind an expired certificate. If the other
nodes use it, the vault is not down. But nothing shows that it is well, so it adds no tolerance.
"""

from __future__ import annotations

from math import inf
from statistics import median_low, mode
from typing import TYPE_CHECKING, Final, Literal

from msgspec.structs import replace

from node.monitoring.alarms import alarms, shortage
from node.monitoring.reachability import Reachability
from node.monitoring.usable import Fitness
from node.monitoring.verdict import (
    LEADER,
    BackupLine,
    Capacity,
    NodeLine,
    Overview,
    ShardLine,
    Silent,
)
from quorumvault_engines.text import duration

if TYPE_CHECKING:
    from collections.abc import Iterable, Mapping, Sequence

    from node.monitoring.status_report import GroupLine, StatusReport
    from node.monitoring.verdict import Agreement, NodeLocation, NodeState, Verdict

BACKUP_OLD_S: Final = 3 * 3600
"""As in the alert BackupOld."""
BACKUP_LOST_S: Final = 24 * 3600
"""As in the alert BackupLost. A job that deletes backups every night keeps the alarm on."""


def judge(places: Sequence[NodeLocation], answers: Mapping[int, StatusReport | Silent]) -> Overview:
    """The verdict on the cluster whose nodes are at `places`; `answers` has one for each."""
    reports = {node: each for node, each in answers.items() if not isinstance(each, Silent)}
    links = Reachability(reports, len(places))
    groups: dict[int, dict[int, GroupLine]] = {}
    for node, report in reports.items():
        for group in report.groups:
            leader = group.leader or report.electing.get(group.shard, 0)
            groups.setdefault(group.shard, {})[node] = replace(group, leader=leader)
    unseen = [each for each in places if each.node not in reports and links.gives_shares(each.node)]
    shards = [_shard_line(shard, groups[shard], reports, unseen, links) for shard in sorted(groups)]
    nodes = [_node_line(place, answers[place.node], shards, links) for place in places]
    backup = _with_loss(_backup_line(reports.values()), reports.values())
    counted = [line.keys for line in shards if line.keys is not None]
    keys = sum(counted) if shards and len(counted) == len(shards) else None
    found = alarms(nodes, reports, shards, links, backup, keys=keys)
    why = [alarm.text for alarm in found if alarm.degrades]
    verdict: Verdict = "degraded" if why else "healthy"
    if not any(line.served for line in shards):
        verdict = "no-quorum"
    limits = (each for report in reports.values() for each in report.capacity.items())
    return Overview(
        verdict=verdict,
        why=why,
        failures_tolerated=min((line.tolerated for line in shards), default=0),
        nodes=nodes,
        shards=shards,
        alarms=sorted(found, key=lambda alarm: alarm.severity != "critical"),
        backup=backup,
        keys=keys,
        capacity=max((Capacity(used, name) for name, used in limits), default=None),
    )


def _backup_line(reports: Iterable[StatusReport]) -> BackupLine:
    """Return the age of the newest backup, as the median of what the nodes report.

    The median is used because a node that was unavailable may not know of the newest backup.
    """
    ages = [
        max(0.0, each.clock_s - each.backup_at_s) if each.backup_at_s else inf
        for each in reports
        if each.backup_at_s is not None and each.clock_s is not None
    ]
    if not ages:
        return BackupLine("unknown", None, "none was reported to the nodes")
    if (age_s := median_low(ages)) == inf:
        return BackupLine("missing", None, "this vault has none")
    state: Literal["recent", "old"] = "recent" if age_s < BACKUP_OLD_S else "old"
    return BackupLine(state, int(age_s), f"the newest is {duration(age_s)} old")


def _with_loss(line: BackupLine, reports: Iterable[StatusReport]) -> BackupLine:
    """Add a recent loss of backups, if at least half of the nodes that can tell know of it."""
    ages = [
        max(0.0, each.clock_s - each.backup_lost_at_s) if each.backup_lost_at_s else inf
        for each in reports
        if each.backup_lost_at_s is not None and each.clock_s is not None
    ]
    if (age_s := median_low(ages or [inf])) >= BACKUP_LOST_S:
        return line
    text = f"{line.text}; a backup vanished from the storage {duration(age_s)} ago"
    return BackupLine(line.state, line.age_s, text, int(age_s))


def _shard_line(
    shard: int,
    groups: Mapping[int, GroupLine],
    reports: Mapping[int, StatusReport],
    unseen: Sequence[NodeLocation],
    links: Reachability,
) -> ShardLine:
    leader = _leader(groups, links)
    best = groups.get(leader) if leader is not None else None
    seen = best or max(groups.values(), key=lambda group: group.commit)
    sound = {
        node
        for node in seen.voters
        if node in groups
        and Fitness.of(reports[node]).is_sound
        and leader is not None
        and groups[node].leader  # a node that claims to lead while no other follows is no leader
        and (node == leader or links.both_ways(node, leader))
    }
    servers = [reports[node] for node in sound if groups[node].ledger_complete]
    others = [each for each in unseen if each.node in seen.voters]
    seats = {each.seat for each in servers} | {each.seat for each in others}
    majority = len(seen.voters) // 2 + 1
    threshold = links.members // 2 + 1  # cluster_file.THRESHOLD_OF_SEATS
    # A registration needs the client listeners of `threshold` share servers.
    usable = {each.seat for each in servers if Fitness.of(each).is_usable(takes_part=True)}
    counted = [
        (group.applied, group.keys)
        for node, group in groups.items()
        if group.keys is not None
        and group.leader == leader
        and not links.in_minority(node)
        and all(each.ok for name, each in reports[node].checks.items() if name == "caught-up")
    ]
    return ShardLine(
        shard=shard,
        leader=leader,
        term=seen.term,
        commit=seen.commit,
        applied=seen.applied,
        applied_min=min(group.applied for group in groups.values()),
        state_hash=_agreement([(g.hash_index, g.hash) for g in groups.values() if g.hash]),
        served=(
            leader is not None and len(sound) + len(others) >= majority and len(seats) >= threshold
        ),
        tolerated=max(0, min(len(sound) - majority, len(usable) - threshold)),
        voters=list(seen.voters),
        keys=max(counted)[1] if counted else None,
    )


def _leader(groups: Mapping[int, GroupLine], links: Reachability) -> int | None:
    """The leader, according to its own report or else to the nodes that follow it now.

    During an election two nodes may claim to lead: the one with the higher term is right. During a
    handover none may claim it: then the node that most others name counts.
    """
    claims = {node: group.term for node, group in groups.items() if group.role == LEADER}
    for node, group in groups.items():
        if group.leader not in groups and links.hears(node, group.leader):
            claims[group.leader] = max(claims.get(group.leader, 0), group.term)
    named = [group.leader for group in groups.values() if group.leader in groups]
    if not claims and len(named) > links.members // 2:
        leader = mode(named)
        return leader if groups[leader].leader and not links.in_minority(leader) else None
    return max(claims, key=lambda node: claims[node], default=None)


def _agreement(hashes: Sequence[tuple[int, str]]) -> Agreement:
    """Compare the hashes that nodes report at equal indexes (I8)."""
    by_index: dict[int, list[str]] = {}
    for index, value in hashes:
        by_index.setdefault(index, []).append(value)
    shared = [values for values in by_index.values() if len(values) > 1]
    if any(len(set(values)) > 1 for values in shared):
        return "differs"
    return "agrees" if shared else "unknown"


def _node_line(
    place: NodeLocation,
    answer: StatusReport | Silent,
    shards: Sequence[ShardLine],
    links: Reachability,
) -> NodeLine:
    heard_ms = links.heard_ms(place.node)
    leads = sum(line.leader == place.node for line in shards)
    if isinstance(answer, Silent):
        return NodeLine(
            place.node, place.seat, place.dc, reachable=False, ready=False, state="no answer",
            label="no answer", detail=answer.reason, leads=leads, lag=None, heard_ms=heard_ms,
            hsm="unknown", state_hash="unknown", problem=answer.reason,
            running=links.is_running(place.node), votes=links.is_running(place.node),
            bad_certificate=answer.bad_certificate,
        )  # fmt: skip
    state, detail = _state(answer, links)
    label = _cause(answer) if state == "not ready" else state
    if state == "ready" and answer.admission.short:
        label, detail = "overloaded", shortage(answer.admission.short)
    commits = {line.shard: line.commit for line in shards}
    lag = sum(max(0, commits[each.shard] - each.applied) for each in answer.groups)
    failed = [name for name, check in answer.checks.items() if not check.ok]
    return NodeLine(
        node=place.node,
        seat=place.seat,
        dc=place.dc,
        reachable=True,
        ready=answer.ready,
        state=state,
        label=label,
        detail=detail,
        leads=leads,
        lag=lag if all(line.leader is not None for line in shards) else None,
        heard_ms=heard_ms,
        hsm="working" if answer.hsm.healthy else "away",
        state_hash=answer.hash_agreement,
        problem=", ".join([*failed, *answer.alarms]),
        running=True,
        votes=state != "cut off" and Fitness.of(answer).is_sound,
    )


def _state(report: StatusReport, links: Reachability) -> tuple[NodeState, str]:
    """Return the state of a node that answers, such as "drained", and the reason for it."""
    if links.is_cut_off(report.node):
        reached = len(links.reached(report.node))
        return "cut off", f"it reaches only {reached} of {links.members - 1} other nodes"
    if report.draining:
        serving = report.checks.get("serving")
        return "drained", serving.detail if serving else ""
    if report.ready:
        return "ready", ""
    failed = [f"{name}: {check.detail}" for name, check in report.checks.items() if not check.ok]
    return "not ready", "; ".join(failed)


def _cause(report: StatusReport) -> str:
    """The name of the most serious reason why a node is not ready, if it has one."""
    if report.hash_agreement == "differs":
        return "state differs"
    if report.room == "full":
        return "disk full"
    if not report.hsm.healthy:
        return "HSM away"
    return "disk short" if report.room == "short" else "not ready"
