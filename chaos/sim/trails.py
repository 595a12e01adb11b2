"""Checks the account events. A simulated node has no audit trail, so its store keeps them."""

from __future__ import annotations

from typing import TYPE_CHECKING

from chaos.checkers import audit
from cluster.state_machine.outbox import START, decode_event, rows_after
from node.audit.lines import lines_of

if TYPE_CHECKING:
    from collections.abc import Mapping, Sequence

    from chaos.checkers import Violation
    from chaos.history import Event
    from chaos.sim.world import World
    from cluster.ports import ReadView
    from node.audit.lines import Line


def check_trails(
    world: World, history: Sequence[Event], records: Mapping[str, bytes]
) -> list[Violation]:
    """Compare the stored events with the history. Call it once all applied entries are durable."""

    def stored(store: ReadView) -> list[Line]:
        rows = (row for shard in range(world.shards) for row in rows_after(store, shard, START))
        return [line for _, value in rows for line in lines_of(decode_event(value), 0)]

    trails = {
        int(node.id): [line for each in node.workers for line in stored(each.store)]
        for node in world.alive
    }
    earlier = [
        line for node in world.machines for disk in world.disks(node) for line in stored(disk)
    ]
    return audit.check(history, records, trails, earlier, world.limit)
