"""The calls of a tenant's server: read the events of its accounts by a cursor (events.md).

They take the token of a subscription, never a user's. A cursor has one position for each shard, so
any node can continue it.
"""

from __future__ import annotations

import hashlib
import hmac
import random
from typing import TYPE_CHECKING, Final

import msgspec

from cluster.decoding import Decoder
from cluster.state_machine.outbox import Position, end_of
from node.api.fields import split_query
from node.audit.trail import TrailError
from node.delivery.feed import Feed
from node.problems import Code, Problem, malformed
from quorumvault_engines.api import Bytes32
from quorumvault_engines.encoding import b64u_decode, b64u_encode
from quorumvault_engines.events import AccountKeyAnswer, Event, EventsAnswer, Gap
from quorumvault_engines.identifiers import account_key

if TYPE_CHECKING:
    from collections.abc import Callable, Collection, Sequence

    from cluster.membership.cluster_file import ClusterFile
    from node.api.operations import ApiOperation
    from node.audit.trail import Trail
    from node.config.delivery import Subscription

PAGE_EVENTS: Final = 100
_TAG_BYTES: Final = 8
_positions = Decoder(list[Position])


def _digest(token: str) -> bytes:
    return hashlib.sha256(token.encode("utf-8", "surrogateescape")).digest()


class TenantEvents:
    """Answers the requests in which a tenant's server reads the events of its accounts.

    `is_current` returns whether new events still reach this node's audit trail.
    """

    def __init__(
        self, trail: Trail, cluster: ClusterFile, record_key: bytes, is_current: Callable[[], bool]
    ) -> None:
        self._trail = trail
        self._cluster = cluster
        self._cluster_id = cluster.cluster_id
        self._shards = range(cluster.shards)
        self._record_key = record_key
        self._is_current = is_current
        self._tenants: dict[bytes, str] = {}

    def adopt(self, subscriptions: Sequence[Subscription]) -> None:
        """Accept only the tokens of these subscriptions."""
        self._tenants = {_digest(x): each.tenant for each in subscriptions for x in each.tokens}

    def tenant(self, authorization: str) -> str | None:
        """The tenant whose token is in this header."""
        scheme, _, token = authorization.partition(" ")
        return self._tenants.get(_digest(token)) if scheme.lower() == "bearer" else None

    async def answer(self, operation: ApiOperation, tenant: str, query: str) -> msgspec.Struct:
        """Answer one call; raises Problem."""
        options = split_query(query, operation.options)
        if operation.answer is AccountKeyAnswer:
            return AccountKeyAnswer(
                Bytes32(account_key(self._record_key, self._cluster_id, tenant))
            )
        feed = Feed(self._trail, self._cluster, tenant)
        positions = self._decode(feed, options.get("cursor", "oldest"))
        skip = self._skipped(options.get("skip", "all"))
        if not self._is_current():
            raise Problem(Code.NO_QUORUM, "this node may lack new events; ask another node")
        try:
            return await self._read(feed, positions, skip)
        except TrailError:
            raise Problem(Code.BUSY, "this node cannot read its trail; ask another node") from None

    async def _read(
        self, feed: Feed, positions: list[Position], skip: Collection[int]
    ) -> EventsAnswer:
        events: list[Event] = []
        gaps: list[Gap] = []
        more = False
        for shard in random.sample(self._shards, len(self._shards)):  # so that none starves
            page = await feed.read(shard, positions[shard], PAGE_EVENTS - len(events))
            events += map(feed.event, page.lines)
            positions[shard] = page.end
            if page.gap and shard in skip:
                events.append(feed.missing(page.gap))
                positions[shard], more = end_of(page.gap.until), True
            elif page.gap:
                gaps.append(page.gap)
            if len(events) == PAGE_EVENTS:
                more = True
                break
        data = msgspec.msgpack.encode(positions)
        return EventsAnswer(events, b64u_encode(self._tag(feed, data) + data), more, gaps)

    def _tag(self, feed: Feed, data: bytes) -> bytes:
        """Return the checksum of a cursor.

        Without it, a damaged cursor, or one of another vault or tenant, would skip events.
        """
        key = b"cursor 1" + self._cluster_id.bytes + feed.tenant.encode()
        return hmac.digest(key, data, "sha256")[:_TAG_BYTES]

    def _decode(self, feed: Feed, cursor: str) -> list[Position]:
        if cursor in ("oldest", "now"):
            return list(map(feed.head if cursor == "now" else feed.oldest, self._shards))
        try:
            raw = b64u_decode(cursor)
            tag, data = raw[:_TAG_BYTES], raw[_TAG_BYTES:]
            positions = _positions.decode(data) if tag == self._tag(feed, data) else []
        except (ValueError, msgspec.DecodeError):
            positions = []
        if len(positions) != len(self._shards):
            raise malformed(
                "cursor", "is not of this vault and tenant; use that of an answer, oldest or now"
            )
        return positions

    def _skipped(self, text: str) -> Collection[int]:
        choices = {str(shard): [shard] for shard in self._shards}
        choices |= {"all": list(self._shards), "none": []}
        if text not in choices:
            raise malformed("skip", "must be all, none or the number of a shard")
        return choices[text]
