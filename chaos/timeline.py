"""What clients saw over time: the state of each node, the duration of calls, and the outages.

All of it comes from the history, so it needs no access to the nodes. *Readers* are the clients
that each read at one node again and again. A *call* is a request of another client with its
retries.

An *outage* is a period in which three nodes fail reads of the same shard, or in which no login
succeeds while calls keep failing at three other nodes. Every report takes its outages from here.
"""

from __future__ import annotations

from bisect import bisect_right
from collections import defaultdict
from itertools import groupby, pairwise
from typing import TYPE_CHECKING, Final, Literal

from msgspec import Struct
from msgspec.structs import replace

from chaos.checkers.model import ABOUT_THE_RECORD
from chaos.checkers.operations import pair

if TYPE_CHECKING:
    from collections.abc import Container, Iterable, Iterator, Mapping, Sequence

    from chaos.history import Event

MS: Final = 1_000_000
QUORUM: Final = 3
MIN_OUTAGE_MS: Final = 1_000
"""Readers ask about once a second, so they cannot measure a shorter outage."""
NO_ANSWER: Final = frozenset({"lost", "unreachable"})

Service = Literal["serving", "refusing", "no answer"]


class Span(Struct, frozen=True):
    """A period, in milliseconds since the timeline began."""

    begin_ms: int
    end_ms: int

    @property
    def length_ms(self) -> int:
        """How long it lasted."""
        return self.end_ms - self.begin_ms


class NodeSpan(Span, frozen=True):
    """A period in which a node was in one state."""

    state: Service


class Lane(Struct, frozen=True):
    """One node's row in the timeline: the periods in which it served or failed, in order."""

    node: int
    dc: str
    spans: tuple[NodeSpan, ...]


class Wait(Span, frozen=True):
    """One call, from its first request to its last."""

    requests: int
    completed: bool


class Timeline(Struct, frozen=True):
    """A drill or a run, as its clients saw it."""

    length_ms: int
    nodes: tuple[Lane, ...]
    calls: tuple[Wait, ...]
    outages: tuple[Span, ...]

    @property
    def waits_ms(self) -> list[int]:
        """How long each completed call took."""
        return [each.length_ms for each in self.calls if each.completed]

    def longest_outage_ms(self, begin_ms: int, end_ms: int) -> int:
        """The whole length of the longest outage that overlaps this period, or 0."""
        met = (x for x in self.outages if x.begin_ms <= end_ms and x.end_ms >= begin_ms)
        return max((each.length_ms for each in met), default=0)


class _Request(NodeSpan, frozen=True):
    client: int
    node: int
    shard: int | None
    is_login: bool
    """Whether the vault evaluated a guess, which needs both the Raft log and three HSMs."""
    content: tuple[str, str, str]
    """The values that identify a call. They are the same in all retries of that call."""
    is_open: bool


def service_of(*, ok: bool, code: str) -> Service:
    """Classify an answer as serving, refusing or no answer.

    An error about the record, such as a locked account, counts as serving.
    """
    if ok or code in ABOUT_THE_RECORD:
        return "serving"
    return "no answer" if code in NO_ANSWER else "refusing"


def timeline_of(
    history: Sequence[Event],
    *,
    readers: Container[int],
    one_shard_each: bool = False,
    names: Mapping[int, str],
    begin_ns: int,
    end_ns: int,
) -> Timeline:
    """Summarize the requests that began between these times; `names` has each node's location.

    `one_shard_each` says that every node has a reader for each shard. Otherwise a failed read
    counts for all shards.
    """
    length_ms = (end_ns - begin_ns) // MS
    clients = _requests(history, begin_ns, end_ns)
    reads: dict[int, list[NodeSpan]] = defaultdict(list)
    reads_of_shard: dict[int | None, dict[int, list[NodeSpan]]] = defaultdict(dict)
    calls: list[list[_Request]] = []
    for client, made in clients.items():
        if client in readers:
            node, shard = made[0].node, made[0].shard if one_shard_each else None
            reads_of_shard[shard][node] = _states(made, length_ms)
            reads[node] += reads_of_shard[shard][node]
        else:
            calls += _calls(made)
    lanes = tuple(Lane(node, names.get(node, ""), _worst(reads[node])) for node in sorted(reads))
    of_users = sorted((x for each in calls for x in each), key=lambda each: each.end_ms)
    by_shard = groupby(sorted(of_users, key=lambda x: str(x.shard)), key=lambda x: x.shard)
    groups = (of_users, *(list(requests) for _, requests in by_shard))
    unread = (x for each in reads_of_shard.values() for x in _without_quorum(each))
    outages = _merged([*unread, *(x for g in groups for x in _stuck(g, lanes))])
    return Timeline(
        length_ms,
        lanes,
        tuple(
            Wait(each[0].begin_ms, each[-1].end_ms, len(each), each[-1].state == "serving")
            for each in calls
            if len(each) > 1 or not each[0].is_open
        ),
        tuple(each for each in outages if each.length_ms >= MIN_OUTAGE_MS),
    )


def _requests(history: Sequence[Event], begin_ns: int, end_ns: int) -> dict[int, list[_Request]]:
    found: dict[int, list[_Request]] = defaultdict(list)
    shards = {each.account: each.receipt.shard for each in history if each.receipt}
    for each in pair([event for event in history if begin_ns <= event.t_ns <= end_ns])[0]:
        call, answer = each.call, each.answer
        found[call.client].append(
            _Request(
                (call.t_ns - begin_ns) // MS,
                ((end_ns if answer is None else answer.t_ns) - begin_ns) // MS,
                "no answer" if answer is None else service_of(ok=each.ok, code=each.code),
                call.client,
                call.node,
                shards.get(call.account),
                call.op == "attempt" and each.ok,
                (call.op, call.attempt_id, call.registration_id),
                is_open=answer is None,
            )
        )
    return found


def _states(reads: Sequence[_Request], length_ms: int) -> list[NodeSpan]:
    """Return the periods in which one reader found its node serving or failing.

    A failure begins when a read that fails is sent, and ends when a read is answered.
    """
    ended = [each for each in reads if not each.is_open]
    times = [each.end_ms if each.state == "serving" else each.begin_ms for each in ended]
    periods = pairwise([*times, length_ms])
    return [NodeSpan(*period, each.state) for period, each in zip(periods, ended, strict=True)]


def _overlaps(spans: Iterable[NodeSpan]) -> Iterator[tuple[int, int, Mapping[Service, int]]]:
    """Split the timeline wherever a span begins or ends.

    Yield the begin and end of each piece, and how many spans of each state cover it.
    """
    edges = sorted(x for s in spans for x in ((s.begin_ms, 1, s.state), (s.end_ms, -1, s.state)))
    counts: dict[Service, int] = defaultdict(int)
    for (begin_ms, change, state), (end_ms, _, _) in pairwise(edges):
        counts[state] += change
        if end_ms > begin_ms:
            yield begin_ms, end_ms, counts


def _worst(spans: Iterable[NodeSpan]) -> tuple[NodeSpan, ...]:
    """Merge the periods of a node's readers, taking the worst state at each moment.

    The readers may read different shards.
    """
    order: tuple[Service, ...] = ("no answer", "refusing", "serving")
    pieces = [
        NodeSpan(begin_ms, end_ms, next(state for state in order if counts[state]))
        for begin_ms, end_ms, counts in _overlaps(spans)
    ]
    runs = (list(run) for _, run in groupby(pieces, key=lambda each: each.state))
    return tuple(replace(run[0], end_ms=run[-1].end_ms) for run in runs)


def _without_quorum(reads: Mapping[int, Sequence[NodeSpan]]) -> Iterator[Span]:
    """Yield the periods in which the reads failed at too many nodes for a quorum.

    A node whose first read has not ended yet does not count as failed.
    """
    for begin_ms, end_ms, counts in _overlaps(span for spans in reads.values() for span in spans):
        failed = counts["refusing"] + counts["no answer"]
        if counts["serving"] < QUORUM and failed >= min(QUORUM, len(reads)):
            yield Span(begin_ms, end_ms)


def _calls(made: Sequence[_Request]) -> list[list[_Request]]:
    calls = [[made[0]]]
    for before, each in pairwise(made):
        if before.state == "serving" or before.content != each.content:
            calls.append([])
        calls[-1].append(each)
    return calls


def _stuck(requests: Iterable[_Request], lanes: Sequence[Lane]) -> Iterator[Span]:
    """Yield the outages that reads do not show, as when three HSMs are gone or slow.

    `requests` must be sorted by their end times. A failed request counts until its client is
    served, or until anybody logs in. It does not count if its node fails reads too, because another
    node would have served the call.
    """
    by_node = {lane.node: lane.spans for lane in lanes}
    failed: dict[tuple[int, int], int] = {}  # since when a client has failed at a node
    login_ms = 0
    for each in requests:
        begin_ms = max(each.begin_ms, login_ms)
        if each.state != "serving":
            spans = by_node.get(each.node, ())
            place = bisect_right(spans, each.end_ms, key=lambda span: span.begin_ms)
            if place and spans[place - 1].state != "serving":
                continue
            failed.setdefault((each.client, each.node), begin_ms)
            begin_ms = min(failed.values())
        if len({node for _, node in failed}) >= QUORUM:
            yield Span(begin_ms, each.end_ms)
        if each.is_login:
            failed, login_ms = {}, each.end_ms
        elif each.state == "serving":
            failed = {key: since for key, since in failed.items() if key[0] != each.client}


def _merged(spans: Iterable[Span]) -> list[Span]:
    merged: list[Span] = []
    for each in sorted(spans, key=lambda span: span.begin_ms):
        if merged and each.begin_ms - merged[-1].end_ms < MIN_OUTAGE_MS:
            merged[-1] = Span(merged[-1].begin_ms, max(merged[-1].end_ms, each.end_ms))
        else:
            merged.append(each)
    return merged


def clock(ms: float) -> str:
    """A time on the timeline, such as `1:05`."""
    minutes, rest = divmod(int(ms) // 1000, 60)
    return f"{minutes}:{rest:02d}"


def duration(ms: float) -> str:
    """A length of time, such as `40 ms` or `12.5 s`."""
    return f"{ms:.0f} ms" if ms < 1000 else f"{ms / 1000:.1f} s"


def describe_outages(timeline: Timeline) -> list[str]:
    """One line for each outage."""
    return [
        f"{duration(each.length_ms)}, from {clock(each.begin_ms)} "
        + ("until the end" if each.end_ms >= timeline.length_ms else f"to {clock(each.end_ms)}")
        for each in timeline.outages
    ]
