"""Runs the calls of a `Client` over a `Link`, in virtual time."""

from __future__ import annotations

import asyncio
import contextlib
from functools import partial

import pytest

from quorumvault._io.messages import Race
from tests.support.sdk.rust_core import PythonCore, RustCore, endpoint_of
from tests.support.virtual_time import new_loop, pass_time

ARGON2_S = 0.5


@contextlib.contextmanager
def over(link, client):
    """Make one call in this block. At its end, the requests that are under way still arrive."""
    kind = {PythonCore: _Python, RustCore: _Core}[client.implementation]
    with (
        asyncio.Runner(loop_factory=new_loop, debug=False) as running,
        pytest.MonkeyPatch.context() as patch,
    ):
        loop = running.get_loop()
        loop.run_until_complete(pass_time(client.now))
        patch.setattr(client, "implementation", partial(kind, link=link, loop=loop))
        patch.setattr(client.vault, "down", set(link.dead))
        try:
            yield
        finally:
            client.now = loop.time()
            loop.run_until_complete(pass_time(60))


class _Core(RustCore):
    def __init__(self, client, link, loop) -> None:
        super().__init__(client)
        self.link, self.loop = link, loop
        self.tasks: dict[int, asyncio.Task] = {}
        self.finished = asyncio.Queue()

    def _run(self, operation, **arguments):
        try:
            return super()._run(operation, **arguments)
        finally:
            for task in self.tasks.values():
                task.cancel()

    def _start_and_cancel(self, step) -> None:
        for each in step["cancel"]:
            self.tasks[each].cancel()
        for effect in step["start"]:
            self.tasks[effect["id"]] = self.loop.create_task(self._report(effect))

    def _finish_one(self) -> dict:
        finished = self.loop.run_until_complete(self.finished.get())
        self.client.now = self.loop.time()
        return finished

    async def _report(self, effect) -> None:
        if effect["type"] == "send":
            result = await self._request(effect)
        else:
            await pass_time(ARGON2_S if effect["type"] == "stretch" else effect.get("ms", 0) / 1000)
            result = self._work_on_device(effect)
        self.finished.put_nowait({"id": effect["id"], "result": result})

    async def _request(self, effect) -> dict:
        vault, node = self.client.vault, self.client.nodes[endpoint_of(effect)]
        race, path = effect.get("race"), "/" + effect["url"].split("/", 3)[3]
        reply = await self.link.send(
            vault,
            node,
            (effect["method"], path, effect["body"] and effect["body"].encode()),
            limit_s=effect["timeout_ms"] / 1000,
            race=race and self.races.setdefault(race["id"], Race(race["places"])),
            connect_only=effect.get("connect_only"),
        )
        if isinstance(reply, str):
            return {"type": "no-answer", "cause": reply}
        return {
            "type": "answer",
            "certificate": self._certificate(vault, node),
            "may_be_repeated": self.may_be_repeated,
            "status": reply.status,
            "body": reply.body.decode(),
        }


class _Python(_Core, PythonCore):
    pass
