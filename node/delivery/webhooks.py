"""Sends a tenant's events to its webhook, normally from one node only.

Every node has every event. The leader of a shard sends first and reports its progress. The other
nodes wait, each for a different time, then ask their peers, and send if no peer does. So delivery
survives a node that dies, lacks events, or cannot reach the receiver. A lost report causes a
duplicate, never a lost event. Nodes exchange nothing while no event waits.
"""

from __future__ import annotations

import asyncio
import os
import time
from contextlib import aclosing
from dataclasses import dataclass
from typing import TYPE_CHECKING, Final

import msgspec

from cluster.duties import Duty, Supervisor
from cluster.state_machine.outbox import START, Position, end_of
from node.delivery.http import HttpClient
from node.delivery.loop import DeliveryError, ReceiverStatus, delivery
from node.delivery.progress import Progress, Report, encode_report
from quorumvault_engines.events import TEST, Event, EventData, Gap, signature
from quorumvault_engines.text import timestamp

if TYPE_CHECKING:
    from collections.abc import Callable, Iterable, Sequence

    from cluster.types import NodeId
    from node.config.delivery import Http
    from node.delivery.feed import Feed, Page
    from node.delivery.progress import ProgressFiles
    from node.monitoring.events import EventLog

BATCH_EVENTS: Final = 100
BATCH_S: Final = 10.0
"""A batch ends early after this time, so that a slow receiver does not make the duty look hung."""
REPLY_S: Final = 0.5
"""Time for peers to reply; more than a round trip between continents."""
STANDBY_S: Final = 1.0
"""Before a follower sends events itself, it waits this long times one plus its seat number. So the
leader sends first, and no two followers begin at once."""
GAP_S: Final = 60.0
"""Time for a peer that has the missing events to restart, before a gap is reported."""
SAVE_S: Final = 7.0
"""How long saving the progress is delayed, so that one write covers all steps of a delivery. A
follower takes its last step after its wait for the leader, which is 6 s for the fifth seat."""


@dataclass(frozen=True, slots=True)
class Peers:
    """What webhooks need of the cluster."""

    seat: int
    leads: Callable[[int], bool]
    ids: Callable[[], Iterable[NodeId]]
    send: Callable[[NodeId, bytes], object]


class WebhookClient(HttpClient):
    """Signs and sends events."""

    def __init__(self, target: Http, secrets: Sequence[bytes]) -> None:
        super().__init__(target)
        self._secrets = secrets

    async def send(self, event: Event) -> None:
        """Send one event; raises DeliveryError."""
        body, now = msgspec.json.encode(event), int(time.time())
        signatures = (signature(key, event.id, now, body) for key in self._secrets)
        headers = {
            "Content-Type": "application/json",
            "webhook-id": event.id,
            "webhook-timestamp": str(now),
            "webhook-signature": " ".join(signatures),
        }
        try:
            await self.post(body, headers)
        except DeliveryError as error:
            raise DeliveryError(f"{error} (event {event.id})", error.retry_after_s) from None


async def probe_webhook(tenant: str, target: Http, secrets: Sequence[bytes]) -> None:
    """Send a test event; raises DeliveryError."""
    event = Event(f"test-{os.urandom(8).hex()}", TEST, timestamp(time.time()), EventData(tenant))
    async with aclosing(WebhookClient(target, secrets)) as client:
        await client.send(event)


class Webhook:
    """Delivers one tenant's events until `stop`, each shard independently of the others."""

    def __init__(
        self,
        feed: Feed,
        client: WebhookClient,
        peers: Peers,
        events: EventLog,
        files: ProgressFiles,
        supervisor: Supervisor,
    ) -> None:
        self.feed = feed
        self.client = client
        self.peers = peers
        self.status = ReceiverStatus(f"the webhook of {feed.tenant}", events)
        self.streams: dict[int, ShardStream] = {}
        self.unsaved = asyncio.Event()
        self._saved: dict[int, Progress] = {}
        self._events = events
        self._files = files
        self._supervisor = supervisor
        now_ms, shards = int(time.time() * 1000), range(feed.cluster.shards)
        self._first = {shard: Progress(now_ms, feed.head(shard)) for shard in shards}
        """The starting position in each shard if none is saved. A new webhook gets only future
        events."""
        keeper = Duty("webhook-positions", self._keep, self._until_unsaved, subject=feed.tenant)
        self._duties = [supervisor.start(keeper)]

    async def stop(self) -> None:
        """Stop delivering, save the positions, and close the connections."""
        async with aclosing(self.client):
            while self._duties:  # the first one starts the others
                await self._duties.pop(0).stop()
            await self._save()

    async def _until_unsaved(self) -> None:
        if self.streams:
            await self.unsaved.wait()
            await asyncio.sleep(SAVE_S)

    async def _keep(self) -> None:
        if not self.streams:
            await self._start_streams()
        await self._save()

    async def _start_streams(self) -> None:
        try:
            start = self._first | await self._files.load(self.feed.tenant)
        except (OSError, ValueError, msgspec.DecodeError) as error:
            self._warn(f"cannot be read ({error}); the peers' position is used")
            start = {n: Progress(x.since_ms, self.feed.oldest(n)) for n, x in self._first.items()}
        self.streams = {shard: ShardStream(self, shard, start[shard]) for shard in self._first}
        for stream in self.streams.values():
            duty = delivery("webhooks", self.feed.tenant, stream, self.status)
            self._duties.append(self._supervisor.start(duty))

    async def _save(self) -> None:
        self.unsaved.clear()
        progress = {shard: each.progress for shard, each in self.streams.items()}
        if progress == self._saved:
            return
        try:
            await self._files.save(self.feed.tenant, progress)
            self._saved = progress
        except OSError as error:
            self._warn(f"cannot be saved ({error.strerror}); a restart may repeat events")

    def _warn(self, text: str) -> None:
        text = f"the position of the webhook of {self.feed.tenant} {text}"
        self._events.record("delivery", text, level="warning")


class ShardStream:
    """Delivers the events of one tenant in one shard to the tenant's webhook."""

    def __init__(self, webhook: Webhook, shard: int, progress: Progress) -> None:
        self._webhook = webhook
        self._feed = webhook.feed
        self.shard = shard
        self.progress = progress
        self._sleep: asyncio.Future[None] | None = None
        self._pending = False
        self._sending = False
        self._gap: Gap | None = None
        self._gap_deadline = 0.0
        self._replies: dict[NodeId, Report] = {}

    async def wait(self) -> None:
        """Wait for an event or a gap."""
        while not (self._pending or self._feed.has_more(self.shard, self.progress.position)):
            self._sleep = asyncio.get_running_loop().create_future()
            await self._sleep

    def wake(self, quiet_until: Position = START) -> None:
        """Wake the stream, so that it looks for events again.

        If it was asleep, it skips to `quiet_until`, up to which the trail has no events for it.
        """
        if self._sleep is not None and not self._sleep.done():
            self._sleep.set_result(None)
            self._advance(self.progress, quiet_until)

    async def send_next(self) -> bool:
        """Send the next events, unless a peer does."""
        before, self._pending = self.progress, True
        try:
            page = await self._feed.read(self.shard, before.position, BATCH_EVENTS)
            if page.lines:
                await self._send_events(before, page)
            elif page.gap and page.end == before.position:
                await self._pass_gap(before, page.gap)
            else:
                self._pending = self._sending = False
                self._advance(before, page.end)
        except Exception:
            self._sending = False
            raise
        return self.progress != before or not self._pending

    async def _send_events(self, before: Progress, page: Page) -> None:
        self._gap = None
        self._webhook.status.waiting(self, page.lines[0].time)
        if not self._sending and not await self._take_over(before):
            return
        ends_at = time.monotonic() + BATCH_S
        for line in page.lines:
            if self.progress != before:  # a peer is sending too
                self._sending = False
                return
            await self._webhook.client.send(self._feed.event(line))
            before = self._advance(before, line.place)
            self._sending = True
            self._report(self._webhook.peers.ids())
            if time.monotonic() >= ends_at:
                return

    async def _take_over(self, before: Progress) -> bool:
        failing = self in self._webhook.status.failing
        if not failing and not self._webhook.peers.leads(self.shard):
            await self._stand_by()
        if self.progress != before:
            return False
        self._sending = not failing  # a node that fails must not keep the others from trying
        if any(each.sending for each in await self._ask_peers()):
            self._sending = False
            return False
        return True

    async def _pass_gap(self, before: Progress, gap: Gap) -> None:
        """Leave the events to a peer that has them; report the part that all nodes lack."""
        self._sending = False
        if gap != self._gap:
            self._gap, self._gap_deadline = gap, time.monotonic() + GAP_S
            self._webhook.status.waiting(self, timestamp(time.time()))
        await self._stand_by()
        until = min([gap.until, *(each.gap_until for each in await self._ask_peers())])
        all_lack = until > 0 and end_of(until) > before.position
        if all_lack and self.progress == before and time.monotonic() >= self._gap_deadline:
            await self._webhook.client.send(self._feed.missing(Gap(gap.shard, gap.after, until)))
            self._advance(before, end_of(until))
            self._report(self._webhook.peers.ids())

    async def _stand_by(self) -> None:
        await asyncio.sleep(STANDBY_S * (1 + self._webhook.peers.seat))

    async def _ask_peers(self) -> list[Report]:
        self._replies.clear()
        self._report(self._webhook.peers.ids(), wants_reply=True)
        await asyncio.sleep(REPLY_S)
        return list(self._replies.values())

    def on_report(self, peer: NodeId, report: Report) -> None:
        """Adopt the progress of a peer."""
        self._replies[peer] = report
        self._advance(report.progress, report.progress.position)
        self.wake()
        if report.wants_reply:
            if not self._feed.has_more(self.shard, self.progress.position):
                self._advance(self.progress, self._feed.head(self.shard))
            self._report([peer])

    def _advance(self, start: Progress, position: Position) -> Progress:
        reached = Progress(start.since_ms, position)
        if self.progress.merged(reached) != self.progress:
            self.progress = reached
            self._webhook.unsaved.set()
        return reached

    def _report(self, to: Iterable[NodeId], *, wants_reply: bool = False) -> None:
        until = self._gap.until if self._gap else 0
        frame = encode_report(
            Report(self._feed.tenant, self.shard, self.progress, self._sending, until, wants_reply)
        )
        for peer in to:
            self._webhook.peers.send(peer, frame)
