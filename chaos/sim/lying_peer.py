"""Asks every node for shares all the time, whether or not an attempt was charged (I1-I3).

This is what a lying peer can do: ask for shares of attempts that nobody charged. It asks for recent
attempts in the current era and the one before, whenever the record changes at the node and every
`EVERY_NS`.
"""

from __future__ import annotations

from functools import partial
from typing import TYPE_CHECKING

from chaos.sim.units import MS
from cluster.types import Era

if TYPE_CHECKING:
    from collections.abc import Sequence

    from chaos.sim.api import SimApi
    from chaos.sim.clients import ClientAccount
    from chaos.sim.node import SimNode
    from chaos.sim.world import World

EVERY_NS = 400 * MS
LATEST = 6
"""How many of an account's newest attempts are asked for."""


class LyingPeer:
    """Plays a dishonest node, which keeps asking every node for shares of recent attempts."""

    def __init__(self, world: World, api: SimApi, accounts: Sequence[ClientAccount]) -> None:
        self._world, self._api, self._accounts = world, api, accounts
        world.process_watchers.append(self._on_start_or_end)
        self._ask_all_nodes()

    def _on_start_or_end(self, node: SimNode, what: str) -> None:
        if what == "started":
            for who in self._accounts:
                node.worker_for(who.record_id).running.watch(
                    who.record_id, partial(self._ask_for_shares, node, who)
                )

    def _ask_all_nodes(self) -> None:
        for node in self._world.alive:
            if node.backlog is None:
                for who in self._accounts:
                    node.guard(partial(self._ask_for_shares, node, who))
        self._world.at(EVERY_NS, self._ask_all_nodes)

    def _ask_for_shares(self, node: SimNode, who: ClientAccount) -> None:
        record, _ = node.worker_for(who.record_id).running.view(who.record_id)
        if record is None:
            return
        for attempt in who.attempts[-LATEST:]:
            for era in (record.era, max(0, record.era - 1)):
                self._api.ask_for_share(node, who.record_id, Era(era), attempt.id)
