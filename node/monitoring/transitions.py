"""The events that follow from the difference between two observations of a node (pure).

A node observes itself once a second. Leaders and links have counters, so a change that was undone
between two observations is recorded too. Changes of the HSM and actions of operators are recorded
where they happen.
"""

from __future__ import annotations

from typing import TYPE_CHECKING, NamedTuple

from cluster.storage.disk_space import SpaceLevel
from node.monitoring.client_checks import CLIENT_CHECKS, NOT_CHECKED

if TYPE_CHECKING:
    from collections.abc import Iterator, Mapping, Sequence

    from cluster.host.status import GroupReport, HostStatus
    from cluster.transport.links import LinkReport
    from node.monitoring.events import Kind, Level
    from node.monitoring.health import HealthCheck
    from node.monitoring.worker_report import ListenerReport


class Observation(NamedTuple):
    """A node at one moment."""

    status: HostStatus
    checks: tuple[HealthCheck, ...]
    links: tuple[LinkReport, ...]
    alarms: tuple[str, ...]
    """The texts of the alarms that the Raft host and the configuration have raised."""
    listeners: tuple[ListenerReport, ...] = ()


class Transition(NamedTuple):
    """An event to be recorded; see `EventLog.record`."""

    kind: Kind
    text: str
    level: Level = "info"
    shard: int | None = None
    peer: int | None = None


def transitions(before: Observation | None, now: Observation) -> Iterator[Transition]:
    """All changes; for the first observation (`before` is None) all that is abnormal."""
    yield from _readiness(before, now)
    yield from _links(before, now.links)
    yield from _leaders(before, now.status)
    yield from _disk(before, now.status)
    yield from _listeners(() if before is None else before.listeners, now.listeners)
    yield from _alarms(() if before is None else before.alarms, now.alarms)
    if before is not None:
        yield from _counters(before.status, now.status)
    agreed = before is None or before.status.hash_agreement
    if agreed and not now.status.hash_agreement:
        yield Transition("hash", "the state hash of this node differs from its peers'", "error")
    elif not agreed and now.status.hash_agreement:
        yield Transition("hash", "the state hash of this node agrees with its peers' again")


def _readiness(before: Observation | None, now: Observation) -> Iterator[Transition]:
    failing = [f"{check.name} ({check.detail})" for check in now.checks if not check.ok]
    was = None if before is None else all(check.ok for check in before.checks)
    new_cause = before is not None and _client_faults(now) - _client_faults(before)
    if failing and (was is not False or new_cause):
        yield Transition("not-ready", f"not ready: {', '.join(failing)}", "warning")
    elif not failing and was is not True:
        yield Transition("ready", "ready: every check passes")


def _client_faults(seen: Observation) -> frozenset[str]:
    """Return the names of the failed checks for faults that stop clients although Raft works.

    These faults have no events of their own.
    """
    failed = {each.name for each in seen.checks if not each.ok and each.detail != NOT_CHECKED}
    if "certificate" in failed:
        failed.discard("client-listener")  # its handshake fails for the same reason
    return CLIENT_CHECKS & failed


def _leaders(before: Observation | None, status: HostStatus) -> Iterator[Transition]:
    known: Mapping[int, GroupReport] = {}
    if before is not None:
        known = {group.shard: group for group in before.status.groups}
    for group in status.groups:
        old = known.get(group.shard)
        old_leader = 0 if old is None else old.leader
        changes = group.leader_changes - (0 if old is None else old.leader_changes)
        if group.leader != old_leader:
            if not group.leader:
                text = f"no leader known, after node {old_leader}"
                yield Transition("leader", text, "warning", shard=group.shard)
                continue
            who = "this node" if group.leader == status.node_id else f"node {group.leader}"
            after = f", after node {old_leader}" if old_leader else ""
            yield Transition("leader", f"{who} leads{after}, term {group.term}", shard=group.shard)
        elif group.leader and changes > 0:
            text = f"node {group.leader} leads again, term {group.term}"
            yield Transition("leader", text, shard=group.shard)


def _links(before: Observation | None, links: Sequence[LinkReport]) -> Iterator[Transition]:
    known = {} if before is None else {link.peer: link for link in before.links}
    for link in links:
        old = known.get(link.peer)
        was_up = old is not None and old.connected
        came = link.connects - (0 if old is None else old.connects)
        first = link.failures > 0 and (old is None or old.failures == 0)
        if link.connected and not was_up:
            yield Transition("peer-up", f"the link to node {link.peer} is up", peer=link.peer)
        elif link.connected and came > 0:
            text = f"the link to node {link.peer} was lost and is up again"
            yield Transition("peer-up", text, "warning", peer=link.peer)
        elif not link.connected and (was_up or came > 0 or first):
            text = f"the link to node {link.peer} is down: {link.last_error or 'lost'}"
            yield Transition("peer-down", text, "warning", peer=link.peer)
    for peer in sorted(known.keys() - {link.peer for link in links}):
        yield Transition("peer-down", f"node {peer} is no longer a member", peer=peer)


def _disk(before: Observation | None, status: HostStatus) -> Iterator[Transition]:
    room = SpaceLevel.ENOUGH if before is None else before.status.room
    if status.room is not room:
        text = {
            SpaceLevel.ENOUGH: "the disk has enough free space again",
            SpaceLevel.SHORT: "the disk is short of space: this node takes no new requests",
            SpaceLevel.FULL: "the disk is full: this node accepts no writes",
        }[status.room]
        yield Transition("room", text, "info" if status.room is SpaceLevel.ENOUGH else "warning")
    was_slow = before is not None and before.status.slow_disk
    if status.slow_disk and not was_slow:
        yield Transition(
            "slow-disk",
            "the disk is slow: this node takes new requests only if it is needed",
            "warning",
        )
    elif was_slow and not status.slow_disk:
        yield Transition("slow-disk", "the disk is fast enough again")


def _listeners(
    before: Sequence[ListenerReport], now: Sequence[ListenerReport]
) -> Iterator[Transition]:
    were = {each.name for each in before if each.is_full}
    for each in now:
        if each.is_full and each.name not in were:
            text = f"the {each.name} listener is full ({each.limit} connections): it closes those"
            yield Transition("connections", f"{text} that are idle longest", "warning")
        elif not each.is_full and each.name in were:
            yield Transition(
                "connections", f"the {each.name} listener has not been full for a minute"
            )


def _alarms(before: Sequence[str], now: Sequence[str]) -> Iterator[Transition]:
    for text in now:
        if text not in before:
            yield Transition("alarm", text, "error")
    for text in before:
        if text not in now:
            yield Transition("alarm-cleared", text)


def _counters(before: HostStatus, now: HostStatus) -> Iterator[Transition]:
    for field, text in (("lasting_exhaustions", "left without a guess"), ("lockouts", "locked")):
        if (count := getattr(now.counters, field) - getattr(before.counters, field)) > 0:
            what = "1 account was" if count == 1 else f"{count} accounts were"
            yield Transition("lockouts", f"{what} {text}", "warning")
    for field, text in (
        ("snapshots_built", "built for a node that is far behind"),
        ("snapshots_installed", "installed: this node was far behind"),
    ):
        count = getattr(now.counters, field) - getattr(before.counters, field)
        if count > 0:
            yield Transition("snapshot", f"{count} {text}")
    failed = now.counters.snapshots_failed - before.counters.snapshots_failed
    if failed > 0:
        yield Transition("snapshot", f"{failed} failed; tried again", "warning")
