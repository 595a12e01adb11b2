"""Shows what each data center of the demo vault says about the user, and stops and starts them.

A real back end has nothing like this.
"""

from __future__ import annotations

import asyncio
from dataclasses import dataclass
from typing import TYPE_CHECKING, Final, Literal

import aiohttp
import msgspec
from aiohttp import web
from msgspec import Struct

from clients.example.server.site import read_json

if TYPE_CHECKING:
    from collections.abc import Callable

    from chaos.local.cluster import ProcessCluster, ProcessNode

ANSWER_TIMEOUT: Final = aiohttp.ClientTimeout(total=1.5)
"""Without a majority a node waits for one, and the page should not wait with it."""


class Record(Struct):
    """The fields of `GET /v1/record` that the page shows."""

    state: str
    limit: int
    guesses_remaining: int | None = None


class DataCenter(Struct):
    """One node, and its own answer."""

    id: int
    name: str
    status: Literal["stopped", "starting", "waiting", "ready"]
    record: Record | None = None


class Switch(Struct, forbid_unknown_fields=True):
    """The body of `PUT /demo/data-centers/{id}`."""

    running: bool


@dataclass
class DataCenters:
    """The routes below `/demo`; `session` trusts the vault's authority."""

    cluster: ProcessCluster
    session: aiohttp.ClientSession
    token: Callable[[], str]

    def __post_init__(self) -> None:
        self._switching = asyncio.Lock()

    def routes(self) -> list[web.RouteDef]:
        """The routes, for `add_routes`."""
        return [
            web.get("/demo/data-centers", self._list),
            web.put("/demo/data-centers/{id:[1-5]}", self._switch),
        ]

    async def _list(self, _: web.Request) -> web.Response:
        answers = await asyncio.gather(*map(self._ask, self.cluster.nodes.values()))
        return web.json_response(body=msgspec.json.encode(answers))

    async def _ask(self, node: ProcessNode) -> DataCenter:
        found = DataCenter(node.id, node.entry.dc.title(), "waiting")
        try:
            async with self.session.get(
                f"https://{node.entry.client}/v1/record",
                headers={"Authorization": f"Bearer {self.token()}"},
                timeout=ANSWER_TIMEOUT,
            ) as answer:
                if answer.ok:
                    found.record = msgspec.json.decode(await answer.read(), type=Record)
                    found.status = "ready"
        except aiohttp.ClientError:
            found.status = "starting" if node.running else "stopped"
        except TimeoutError:
            pass
        return found

    async def _switch(self, request: web.Request) -> web.Response:
        node = self.cluster.nodes[int(request.match_info["id"])]
        wanted = await read_json(request, Switch)
        async with self._switching:
            if not wanted.running:
                await self.cluster.kill(node.id)
            elif not node.running:
                await self.cluster.spawn(node.id)
        return web.json_response(None)
