"""Wakes only the webhook streams that new lines of the trail concern.

A vault may have hundreds of webhooks. If each looked at every new line, one tenant's event would
cost a read and a write for every other tenant. So a stream sleeps through the events of others, and
its position falls behind. That is harmless until the trail is pruned up to that position, which
would then look like lost events. So pruning wakes the streams that it passes.
"""

from __future__ import annotations

import asyncio
from typing import TYPE_CHECKING, Final

from cluster.state_machine.outbox import START
from node.audit.database import GAP_TENANT
from node.audit.trail import TrailError

if TYPE_CHECKING:
    from collections.abc import Iterable, Iterator, Mapping

    from node.audit.database import State
    from node.audit.trail import Trail
    from node.delivery.webhooks import ShardStream, Webhook

RETRY_S: Final = 1.0


async def wake_streams(trail: Trail, webhooks: Mapping[str, Webhook]) -> None:
    """Run until the task is cancelled. `webhooks` is by tenant, and may change meanwhile."""
    seen = trail.state
    while True:
        await trail.wait(seen.seq)
        if not webhooks:
            seen = trail.state
            continue
        try:
            state, changed = await trail.changes(seen.seq)
        except TrailError:  # the recorder reports a trail that fails
            await asyncio.sleep(RETRY_S)
            continue
        for stream in _concerned(webhooks, changed, seen, state):
            stream.wake(quiet_until=seen.positions.get(stream.shard, START))
        seen = state


def _concerned(
    webhooks: Mapping[str, Webhook], changed: Iterable[tuple[str, int]], before: State, now: State
) -> Iterator[ShardStream]:
    for tenant, shard in changed:
        for name in webhooks if tenant == GAP_TENANT else [tenant]:
            if name in webhooks and (stream := webhooks[name].streams.get(shard)):
                yield stream
    if now.pruned != before.pruned:
        for webhook in webhooks.values():
            for shard, stream in webhook.streams.items():
                if stream.progress.position < now.pruned.get(shard, START):
                    yield stream
