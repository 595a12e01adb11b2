"""Combines the reports of all workers into the report of one node.

Counts are added up. Of states, the worst one is reported. Each function takes one report from each
worker, in the order of their shards, and names every field of the result, so that mypy notices a
new field that is not combined.
"""

from __future__ import annotations

from collections import defaultdict
from statistics import mode
from typing import TYPE_CHECKING, Final, TypeVar

from msgspec import Struct
from msgspec.structs import astuple
from prometheus_client.core import Metric

from cluster.host.status import HostStatus, PeerReport
from cluster.raft.alarms import most_important
from cluster.storage.disk_space import Space, SpaceLevel
from cluster.transport.links import LinkReport
from node.admission.report import AdmissionReport
from node.monitoring.health import HealthInputs
from node.monitoring.worker_report import ListenerReport

if TYPE_CHECKING:
    from collections.abc import Callable, Iterable, Sequence

    from prometheus_client.samples import Sample

S = TypeVar("S", bound=Struct)
T = TypeVar("T")

NOT_SUMMED: Final[dict[str, Callable[[Iterable[float]], float]]] = {
    "quorumvault_build_info": max,
    "python_info": max,
    "process_start_time_seconds": min,
    "process_open_fds": max,
    "process_max_fds": min,
}


def summed(parts: Sequence[S]) -> S:
    """Add up structs whose fields are all counters."""
    return type(parts[0])(*map(sum, zip(*map(astuple, parts), strict=True)))


def health_inputs(parts: Sequence[HealthInputs]) -> HealthInputs:
    """Combine the inputs of the health checks."""
    if len(parts) == 1:
        return parts[0]
    worst_hsm = min(parts, key=lambda each: each.hsm)
    return HealthInputs(
        status=host_status([each.status for each in parts]),
        space=space([each.space for each in parts]),
        hsm=worst_hsm.hsm,
        hsm_reason=worst_hsm.hsm_reason,
        stopping=parts[0].stopping,
        drained=parts[0].drained,
        share_servers=min(each.share_servers for each in parts),
        threshold=parts[0].threshold,
        lost_files=tuple(path for each in parts for path in each.lost_files),
    )


def host_status(parts: Sequence[HostStatus]) -> HostStatus:
    """Combine the statuses into that of a host with all shards."""
    if len(parts) == 1:
        return parts[0]
    peers = _grouped((each.peers for each in parts), lambda peer: peer.node_id)
    return HostStatus(
        node_id=parts[0].node_id,
        incarnation=parts[0].incarnation,
        stopping=parts[0].stopping,
        drained=parts[0].drained,
        revision=min(each.revision for each in parts),
        stepping=all(each.stepping for each in parts),
        waiting_for=_first(each.waiting_for for each in parts),
        hsm=all(each.hsm for each in parts),
        groups=tuple(group for each in parts for group in each.groups),
        peers=tuple(map(_peer, peers)),
        hash_agreement=all(each.hash_agreement for each in parts),
        alarms=tuple(most_important(dict.fromkeys(text for each in parts for text in each.alarms))),
        counters=summed([each.counters for each in parts]),
        batch_in_flight_ms=max(each.batch_in_flight_ms for each in parts),
        proposals=sum(each.proposals for each in parts),
        room=max((each.room for each in parts), key=list(SpaceLevel).index),
        halted=any(each.halted for each in parts),
        slow_disk=any(each.slow_disk for each in parts),
        disk_refuses=any(each.disk_refuses for each in parts),
        lagging_disk=any(each.lagging_disk for each in parts),
    )


def _peer(parts: Sequence[PeerReport]) -> PeerReport:
    return PeerReport(
        node_id=parts[0].node_id,
        seat=parts[0].seat,
        connected=all(each.connected for each in parts),
        rtt_ms=longest(each.rtt_ms for each in parts),
        last_contact_ms=longest(each.last_contact_ms for each in parts),
        hsm=all(each.hsm for each in parts),
        share_server_shards=sum(each.share_server_shards for each in parts),
        reluctant=any(each.reluctant for each in parts),
    )


def space(parts: Sequence[Space]) -> Space:
    """Combine the space of all stores.

    The node is full as soon as one store is. So `map_total` is the total size of all stores at the
    moment when the first one fills up, if they keep growing in the same proportion.
    """
    used = sum(each.map_used for each in parts)
    total = min(each.map_total * max(1, used) // max(1, each.map_used) for each in parts)
    disk = min(parts, key=lambda each: each.disk_free)
    return Space(used, total, disk.disk_free, disk.disk_total)


def links(parts: Sequence[tuple[LinkReport, ...]]) -> tuple[LinkReport, ...]:
    """Combine the workers' reports of links; a peer is connected if every worker reaches it."""
    if len(parts) == 1:
        return parts[0]
    return tuple(
        LinkReport(
            peer=same[0].peer,
            backlog_bytes=sum(each.backlog_bytes for each in same),
            connects=sum(each.connects for each in same),
            drops=sum(each.drops for each in same),
            frames=sum(each.frames for each in same),
            bytes=sum(each.bytes for each in same),
            failures=sum(each.failures for each in same),
            received_bytes=sum(each.received_bytes for each in same),
            connected=all(each.connected for each in same),
            last_error=_first(each.last_error for each in same),
        )
        for same in _grouped(parts, lambda link: link.peer)
    )


def listeners(parts: Sequence[tuple[ListenerReport, ...]]) -> tuple[ListenerReport, ...]:
    """Combine the workers' reports of listeners; a listener is full if it is full in any worker."""
    if len(parts) == 1:
        return parts[0]
    return tuple(
        ListenerReport(
            name=same[0].name,
            open=sum(each.open for each in same),
            limit=sum(each.limit for each in same),
            closed={why: sum(each.closed[why] for each in same) for why in same[0].closed},
            is_full=any(each.is_full for each in same),
        )
        for same in _grouped(parts, lambda listener: listener.name)
    )


def admission(parts: Sequence[AdmissionReport]) -> AdmissionReport:
    """Combine the workers' reports of their load; a node is overloaded if any worker is.

    The result names the resource that most of the overloaded workers lack.
    """
    short = [each.short for each in parts if each.short]
    return AdmissionReport(
        short=mode(short) if short else None,
        running=sum(each.running for each in parts),
        waiting=sum(each.waiting for each in parts),
        turned_away={
            name: sum(each.turned_away[name] for each in parts) for name in parts[0].turned_away
        },
    )


def metrics(parts: Sequence[list[Metric]]) -> list[Metric]:
    """Combine the series that have the same name and labels; most are added up."""
    if len(parts) == 1:
        return parts[0]
    merged = []
    for same in _grouped(parts, lambda family: family.name):
        family = Metric(same[0].name, same[0].documentation, same[0].type)
        combine = NOT_SUMMED.get(family.name, sum)
        family.samples = [
            series[0]._replace(value=combine(each.value for each in series))
            for series in _grouped((each.samples for each in same), _series)
        ]
        merged.append(family)
    return merged


def longest(times: Iterable[float | None]) -> float | None:
    """The longest of the times, or None if no worker has a measurement."""
    return max((each for each in times if each is not None), default=None)


def _series(sample: Sample) -> object:
    return sample.name, frozenset(sample.labels.items())


def _first(texts: Iterable[str]) -> str:
    return next(filter(None, texts), "")


def _grouped(parts: Iterable[Iterable[T]], key: Callable[[T], object]) -> Iterable[list[T]]:
    groups: defaultdict[object, list[T]] = defaultdict(list)
    for part in parts:
        for item in part:
            groups[key(item)].append(item)
    return groups.values()
