"""What a client has learned about the nodes of one vault, and the order in which it asks them.

Only this file changes that order. Nodes that have answered come first, so that a call stays on its
connections, and nodes that have failed come last.
"""

from __future__ import annotations

import enum
from dataclasses import dataclass
from itertools import takewhile
from typing import TYPE_CHECKING, Any, Final, Generic, TypeVar

if TYPE_CHECKING:
    from collections.abc import Collection, Iterator, Mapping

    from quorumvault._protocol.effect import Answer, NoAnswer
    from quorumvault._protocol.state import Try
    from quorumvault.errors import Obstacle
    from quorumvault_engines.api import VaultAnswer

GIVE_UP_AFTER: Final = 4
"""A call that has reached no node gives up when this many connections in a row have failed at
every endpoint, which takes about 2 s. The device then has no usable network."""
QUICK_FAILURE_S: Final = 3.0
"""Slower failures do not count towards `GIVE_UP_AFTER`, because an overloaded node may hold a
connection for 10 s before it closes it."""

T = TypeVar("T")


@dataclass(frozen=True, slots=True)
class Endpoint:
    """A node's URL for clients. If you give `node` or `seat`, the node at the URL must match."""

    url: str
    node: int | None = None
    seat: int | None = None
    dc: str | None = None


class Standing(enum.IntEnum):
    """What the client has seen of an endpoint. It asks the endpoints in this order."""

    ANSWERED = enum.auto()
    """The endpoint has answered a request, or completed a handshake."""
    CONNECTED = enum.auto()
    """The endpoint has connected too late to win a race, or has failed in an earlier call."""
    UNTRIED = enum.auto()
    FAILED = enum.auto()


@dataclass(slots=True)
class Node:
    """An endpoint and what this client has learned about it.

    Attributes:
        info, info_answer: the node's answer to GET /v1/vault, decoded and as it came.
        answered_as: the id of the node that has answered here last.
        certified_seat: the seat that the certificate of that node has named.
        failed_connections: how many connections in a row have failed quickly in this call.
        retry_at: the node is not asked before this time, which comes from its Retry-After header.
        last_error: what went wrong last, for error messages.
        distrusted: it contradicted its certificate or a pin; it is not asked again in this call.
        obstacle: the certificate or proxy problem behind the last error, if there was one.
        is_behind_cache: the node's last failure in this call was that a cache answered for it.
        has_turned_away: it has refused this call as overloaded.
        queued_at: when this call began to wait in the node's queue, if it has.

    """

    endpoint: Endpoint
    info: VaultAnswer | None = None
    info_answer: Answer | None = None
    answered_as: int | None = None
    certified_seat: int | None = None
    standing: Standing = Standing.UNTRIED
    failed_connections: int = 0
    seat: int | None = None
    retry_at: float = 0.0
    last_error: str = ""
    distrusted: bool = False
    obstacle: Obstacle | None = None
    is_behind_cache: bool = False
    has_turned_away: bool = False
    queued_at: float | None = None

    @property
    def id(self) -> int | None:
        """The id of the node that last answered here. Before any answer, it is the pinned id."""
        return self.answered_as or self.endpoint.node

    @property
    def name(self) -> str:
        """The node's name in messages."""
        url = self.endpoint.url
        return url if self.answered_as is None else f"node {self.answered_as} ({url})"


@dataclass(frozen=True, slots=True)
class Checked(Generic[T]):
    """A value and the node that it is from; `seat` is the node's data center, if known."""

    value: T
    endpoint: int
    node: int
    seat: int | None
    certified: bool = False
    """The node's certificate names the seat, so no other node has to confirm it."""

    def is_independent_of(self, other: Checked[Any]) -> bool:
        """Whether the two are from different nodes in different data centers."""
        known = self.seat is not None and other.seat is not None
        return known and self.node != other.node and self.seat != other.seat


class Nodes:
    """The endpoints of a vault, by their positions in the app's list.

    Attributes:
        accept_pins: whether a node has accepted the pins of this call; None until one has replied.

    """

    def __init__(self, endpoints: tuple[Endpoint, ...]) -> None:
        self._all = [Node(each, seat=each.seat) for each in endpoints]
        self._order = list(range(len(endpoints)))
        self.accept_pins: bool | None = None

    def __getitem__(self, endpoint: int) -> Node:
        return self._all[endpoint]

    def __iter__(self) -> Iterator[Node]:
        return iter(self._all)

    def __len__(self) -> int:
        return len(self._all)

    def begin_call(self) -> None:
        """Forget the failures of the last call."""
        self.accept_pins = None
        for each in self:
            each.distrusted, each.last_error, each.failed_connections = False, "", 0
            each.obstacle, each.has_turned_away, each.queued_at = None, False, None
            each.is_behind_cache = False

    # ------------------------------------------------------------ the order

    def trusted(self) -> list[int]:
        """The endpoints that may be asked, the nearest first."""
        return [each for each in self._order if not self[each].distrusted]

    def ready(self, now: float) -> list[int]:
        """The trusted endpoints whose Retry-After is over."""
        return [each for each in self.trusted() if self[each].retry_at <= now]

    def unknown(self) -> list[int]:
        """The trusted endpoints that have not answered GET /v1/vault."""
        return [each for each in self.trusted() if self[each].info is None]

    def other_seats(self, answers: Collection[Checked[Any] | Try]) -> list[int]:
        """The trusted endpoints, without those in the data centers of these answers."""
        ids, seats = {each.node for each in answers}, {each.seat for each in answers} - {None}

        def is_there(node: Node) -> bool:
            return node.id in ids or node.seat in seats or node.certified_seat in seats

        return [each for each in self.trusted() if not is_there(self[each])]

    def one_per_seat(self, now: float, answered: Collection[int] = ()) -> list[int]:
        """The ready endpoints of seats that have not answered. A seat's second URL comes last."""
        seats = {each: self[each].seat for each in self.ready(now)}
        wanted = [each for each, seat in seats.items() if seat not in answered]
        first = {seats[each]: each for each in reversed(wanted)}
        return sorted(wanted, key=lambda one: seats[one] is not None and first[seats[one]] != one)

    def ask_last(self, endpoint: int) -> None:
        """Ask this endpoint after all others, until it answers."""
        self[endpoint].standing = Standing.FAILED
        self._order.remove(endpoint)
        self._order.append(endpoint)

    def _promote(self, endpoint: int, standing: Standing) -> None:
        """Raise an endpoint's standing, and put it last among the endpoints of that standing."""
        if self[endpoint].standing > standing:
            self[endpoint].standing = standing
            self._order.remove(endpoint)
            better = takewhile(lambda each: self[each].standing <= standing, self._order)
            self._order.insert(len(list(better)), endpoint)

    @property
    def ranking(self) -> dict[int, Standing]:
        """Each endpoint's standing, in order. The next call passes this to `take_over`."""
        return {each: self[each].standing for each in self._order}

    def take_over(self, ranking: Mapping[int, Standing]) -> None:
        """Adopt the order of an earlier call. If that call got no answer, all nodes race again."""
        self._order = list(ranking or range(len(self)))
        was_reached = Standing.ANSWERED in ranking.values()
        for endpoint, each in enumerate(self):
            each.standing = ranking[endpoint] if was_reached else Standing.UNTRIED
            if each.standing is Standing.FAILED:
                # The endpoint stays last in the order, and this standing keeps it out of races.
                each.standing = Standing.CONNECTED

    # ------------------------------------------------------------ what happens at an endpoint

    def note_outrun(self, endpoint: int) -> None:
        """Record that the endpoint has connected, but too late to win the race.

        It is then asked before the endpoints that have not connected at all.
        """
        if self[endpoint].standing is Standing.UNTRIED:
            self._promote(endpoint, Standing.CONNECTED)

    def note_reached(self, endpoint: int, answer: Answer | None) -> None:
        """Record that the endpoint has completed a handshake, or has responded."""
        each = self[endpoint]
        each.failed_connections, each.obstacle = 0, None
        each.answered_as = each.id if answer is None else answer.node
        if answer is not None:
            each.certified_seat = answer.seat
        if answer is None or answer.status == 200:
            each.last_error = ""
            self._promote(endpoint, Standing.ANSWERED)

    def note_silence(self, reply: NoAnswer, took_s: float) -> None:
        """Record that a request has ended without a response."""
        each = self[reply.endpoint]
        # A timeout does not replace an earlier error, which says more about the cause.
        if not (reply.timeout and each.last_error):
            each.last_error, each.obstacle = reply.detail, reply.obstacle
            each.is_behind_cache = reply.cached
        has_connected = reply.sent and not reply.cannot_connect
        may_be_reachable = has_connected or reply.timeout or took_s >= QUICK_FAILURE_S
        each.failed_connections = 0 if may_be_reachable else each.failed_connections + 1
        self.ask_last(reply.endpoint)

    def note_busy(self, answer: Answer, *, is_overloaded: bool) -> None:
        """Record that the endpoint has given a temporary refusal."""
        each = self[answer.endpoint]
        each.retry_at = answer.now + (answer.retry_after or 0.0)
        self.ask_last(answer.endpoint)
        if is_overloaded:
            each.has_turned_away = True
            # Keep using this connection, because a new handshake would add to the overload.
            self._promote(answer.endpoint, Standing.ANSWERED)

    def note_queued(self, endpoint: int, now: float) -> None:
        """Record when the call first sent a request that waits in this node's queue."""
        if self[endpoint].queued_at is None:
            self[endpoint].queued_at = now

    def forget_overload(self) -> None:
        """Forget the refusals for overload, because an admitted call has priority everywhere."""
        for each in self:
            if each.has_turned_away:
                each.has_turned_away, each.retry_at = False, 0.0

    def distrust(self, endpoint: int, why: str | None = None) -> None:
        """Do not ask this endpoint again in this call."""
        each = self[endpoint]
        each.distrusted, each.last_error = True, why or each.last_error

    # ------------------------------------------------------------ all nodes together

    @property
    def have_turned_away(self) -> bool:
        """Whether two data centers, or all endpoints, have refused the call as overloaded."""
        seats = {e.certified_seat or e.seat or e.id for e in self if e.has_turned_away}
        return len(seats) > 1 or all(each.has_turned_away for each in self)

    @property
    def are_out_of_reach(self) -> bool:
        """Whether every connection keeps failing at once, as it does without a network."""
        return all(self[each].failed_connections >= GIVE_UP_AFTER for each in self.trusted())

    @property
    def are_hidden_by_cache(self) -> bool:
        """Whether a cache has answered for a node, and that node has not answered since."""
        return any(each.is_behind_cache and each.last_error for each in self)

    @property
    def obstacle(self) -> Obstacle | None:
        """The certificate or proxy problem that more than half of the nodes have, if any."""
        found = [each.obstacle for each in self]
        return next((each for each in found if 2 * found.count(each) > len(found)), None)

    @property
    def errors(self) -> str:
        """A text that lists the nodes' last errors, and groups nodes with the same error."""
        names: dict[str, list[str]] = {}
        for each in self:
            if each.last_error:
                names.setdefault(each.last_error, []).append(each.name)
        return "; ".join(
            f"{first}{f' and {len(others)} more' if others else ''}: {error}"
            for error, (first, *others) in names.items()
        )
