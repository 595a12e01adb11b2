"""Performs the effects of a flow: requests, pauses; Argon2 and fsync in threads."""

from __future__ import annotations

import asyncio
import dataclasses
import functools
import os
import random
import time
from concurrent.futures import ThreadPoolExecutor
from typing import TYPE_CHECKING, Final, TypeVar, assert_never, cast
from uuid import uuid4

from quorumvault._effects import (
    Answer,
    AtPrevious,
    Begin,
    Compute,
    Effect,
    Flow,
    Join,
    NoAnswer,
    Reply,
    Request,
    Save,
    Send,
    Sleep,
    Within,
)
from quorumvault._token import Token, get_token
from quorumvault.errors import Unavailable

if TYPE_CHECKING:
    from collections.abc import Awaitable, Sequence

    from quorumvault._storage import Storage
    from quorumvault._transport import Transport

JITTER: Final = 0.5
"""Largest random fraction that is added to a pause, so that clients do not retry in step."""

T = TypeVar("T")


@functools.cache
def _threads(pid: int) -> ThreadPoolExecutor:
    """Each Argon2 takes 64 MiB, so no more run than there are cores. A fork copies no threads."""
    return ThreadPoolExecutor(os.cpu_count(), f"quorumvault-{pid}")


async def _compute(effect: Compute, deadline: float) -> object:
    running = asyncio.get_running_loop().run_in_executor(_threads(os.getpid()), effect.run)
    return await _in_time(running, deadline, "Argon2id")


async def _in_time(work: Awaitable[T], deadline: float, what: str) -> T:
    """The result of work on this device, or an error that names `what` has used up the time."""
    limit = asyncio.timeout(deadline - time.monotonic())
    try:
        async with limit:
            return await work
    except TimeoutError:
        if not limit.expired():
            raise
    raise Unavailable(
        f"{what} did not finish within the time limit", reason="timeout", charged="no"
    )


async def _cancel(tasks: Sequence[asyncio.Task[T]]) -> None:
    for task in tasks:
        task.cancel()
    await asyncio.gather(*tasks, return_exceptions=True)


def _has_status(reply: Reply, status: int) -> bool:
    return isinstance(reply, Answer) and reply.status == status


class FlowRunner:
    """Runs one flow until a deadline (`time.monotonic`), with one token and one request id."""

    def __init__(
        self,
        transport: Transport,
        storage: Storage,
        token: Token,
        deadline: float,
        previous: FlowRunner | None = None,
    ) -> None:
        self._transport = transport
        self._storage = storage
        self._deadline = deadline
        self._token_source = token
        self._token: str | None = None
        self._may_renew = callable(token)
        self._token_lock = asyncio.Lock()
        self._previous = previous
        self._begun: list[asyncio.Task[object]] = [] if previous is None else previous._begun  # noqa: SLF001
        self.request_id: str = uuid4().hex if previous is None else previous.request_id

    async def run(self, flow: Flow[T]) -> T:
        """Perform the flow's effects and return its result; their errors are raised in the flow."""
        try:
            effect = next(flow)
            while True:
                try:
                    result = await self._perform(effect)
                except Exception as error:  # noqa: BLE001 - the flow handles it
                    effect = flow.throw(error)
                else:
                    effect = flow.send(result)
        except StopIteration as done:
            value: T = done.value
            return value
        finally:
            flow.close()
            await _cancel(self._begun)

    async def _perform(self, effect: Effect) -> object:
        match effect:
            case Send():
                return await self._send(effect, self._deadline)
            case Compute():
                return await _compute(effect, self._deadline)
            case Begin() | Join():
                return await self._perform_ahead(effect)
            case Save():
                await self._storage.save(effect)
                return None
            case AtPrevious() | Within():
                return await self._perform_inner(effect)
            case Sleep():
                return await self._pause(effect.seconds)
            case _:
                assert_never(effect)

    async def _perform_inner(self, outer: AtPrevious | Within) -> object:
        if isinstance(outer, Within):
            return await self.perform_until(outer.effect, outer.deadline)
        if self._previous is None:
            raise RuntimeError("there is no previous vault")  # the flow has checked
        return await self._previous.perform_until(outer.effect, self._deadline)

    async def perform_until(self, effect: Effect, deadline: float) -> object:
        """Perform one effect, until this deadline or that of the call."""
        of_call, self._deadline = self._deadline, min(self._deadline, deadline)
        try:
            return await self._perform(effect)
        finally:
            self._deadline = of_call

    async def _headers(self, request: Request, deadline: float) -> dict[str, str] | None:
        """None if no time is left to ask for the token."""
        headers = {"X-Request-Id": self.request_id}
        if not request.token:
            return headers
        if self._token is None:
            if time.monotonic() >= deadline:
                return None
            await _in_time(self._get_token(), deadline, "the app's token function")
        return headers | {"Authorization": f"Bearer {self._token}"}

    async def _get_token(self) -> None:
        async with self._token_lock:
            self._token = self._token or await get_token(self._token_source)

    async def _pause(self, seconds: float) -> float | None:
        wait = seconds * (1 + JITTER * random.random())  # noqa: S311 - not a secret
        if time.monotonic() + wait >= self._deadline:
            return None
        await asyncio.sleep(wait)
        return time.monotonic()

    async def _perform_ahead(self, effect: Begin | Join) -> object:
        if isinstance(effect, Join):
            return await cast("asyncio.Task[object]", effect.handle)
        work = effect.effect
        if isinstance(work, Compute):
            self._begun.append(asyncio.create_task(_compute(work, self._deadline)))
        else:
            await self._headers(work.request, self._deadline)  # the token function may raise
            self._begun.append(asyncio.create_task(self._send(work, self._deadline)))
        return self._begun[-1]

    async def _send(self, send: Send, deadline: float) -> list[Reply]:
        is_first_token = self._may_renew
        replies = await self._send_once(send, deadline)
        good = {each.endpoint: each for each in replies if _has_status(each, 200)}
        refused = len(good) < send.enough and any(_has_status(each, 401) for each in replies)
        if not (refused and is_first_token):
            return replies
        if self._may_renew:  # the token may have expired during this call
            self._token, self._may_renew = None, False
        rest = tuple(each for each in send.endpoints if each not in good)
        again = dataclasses.replace(send, endpoints=rest, enough=send.enough - len(good))
        return [*good.values(), *await self._send_once(again, deadline)]

    async def _send_once(self, send: Send, deadline: float) -> list[Reply]:
        headers = await self._headers(send.request, deadline)
        if headers is None:
            detail = "no time was left to get the token"
            return [
                NoAnswer(each, detail, time.monotonic(), timeout=True) for each in send.endpoints
            ]
        left, request = deadline - time.monotonic(), send.request
        timeout_s = min(left * request.deadline_part, request.timeout_s)
        tasks = [
            asyncio.ensure_future(self._transport.send(each, request, timeout_s, headers))
            for each in send.endpoints
        ]
        replies: list[Reply] = []
        try:
            for done in asyncio.as_completed(tasks):
                replies.append(await done)
                if sum(_has_status(each, 200) for each in replies) >= send.enough:
                    break
        finally:
            await _cancel(tasks)
        return replies
