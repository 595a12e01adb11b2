"""Performs the effects of a flow: requests, pauses; Argon2 and fsync in threads."""

from __future__ import annotations

import asyncio
import contextlib
import functools
import os
import random
import time
from concurrent.futures import ThreadPoolExecutor
from typing import TYPE_CHECKING, Final, TypeVar, assert_never
from uuid import uuid4

from quorumvault._background import in_thread
from quorumvault._effects import (
    Answer,
    AtPrevious,
    Compute,
    ComputeAndSend,
    Effect,
    Flow,
    NoAnswer,
    Reply,
    Request,
    Save,
    Send,
    Sleep,
    Within,
)
from quorumvault._token import Token, get_token
from quorumvault.errors import StateFileError

if TYPE_CHECKING:
    from quorumvault._state import State, StateFile
    from quorumvault._transport import Transport

JITTER: Final = 0.5
"""Largest random fraction that is added to a pause, so that clients do not retry in step."""

T = TypeVar("T")


@functools.cache
def _threads(pid: int) -> ThreadPoolExecutor:
    """Each Argon2 takes 64 MiB, so no more run than there are cores. A fork copies no threads."""
    return ThreadPoolExecutor(os.cpu_count(), f"quorumvault-{pid}")


async def _compute(effect: Compute) -> object:
    return await asyncio.get_running_loop().run_in_executor(_threads(os.getpid()), effect.run)


class FlowRunner:
    """Runs one flow until a deadline (`time.monotonic`), with one token and one request id."""

    def __init__(
        self,
        transport: Transport,
        store: StateFile,
        token: Token,
        deadline: float,
        previous: FlowRunner | None = None,
    ) -> None:
        self._transport = transport
        self._store = store
        self._deadline = deadline
        self._token_source = token
        self._token: str | None = None
        self._may_renew = callable(token)
        self._previous = previous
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

    async def _perform(self, effect: Effect) -> object:
        match effect:
            case Send():
                return await self._send(effect)
            case Compute():
                return await _compute(effect)
            case ComputeAndSend():
                return await self._compute_and_send(effect)
            case Save():
                await self._save(effect)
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

    async def _save(self, save: Save) -> None:
        """A cancelled write is undone: the caller gets no result, so its attempt stays open."""
        if not self._store.durable:
            self._store.save(save.state)
            return
        try:
            await self._write(save.state)
        except asyncio.CancelledError:
            with contextlib.suppress(StateFileError):
                await self._write(save.before)
            raise

    async def _write(self, state: State) -> None:
        await in_thread(lambda: self._store.save(state))

    async def _headers(self, request: Request) -> dict[str, str] | None:
        """None if the token function has used up the time."""
        headers = {"X-Request-Id": self.request_id}
        if not request.token:
            return headers
        if self._token is None:
            if time.monotonic() >= self._deadline:
                return None
            limit = asyncio.timeout(self._deadline - time.monotonic())
            try:
                async with limit:
                    self._token = await get_token(self._token_source)
            except TimeoutError:
                if not limit.expired():
                    raise
                return None
        return headers | {"Authorization": f"Bearer {self._token}"}

    async def _pause(self, seconds: float) -> float | None:
        wait = seconds * (1 + JITTER * random.random())  # noqa: S311 - not a secret
        if time.monotonic() + wait >= self._deadline:
            return None
        await asyncio.sleep(wait)
        return time.monotonic()

    async def _compute_and_send(self, both: ComputeAndSend) -> tuple[object, list[Reply]]:
        sending = asyncio.ensure_future(self._send(both.send))
        try:
            return await _compute(both.compute), await sending
        finally:
            sending.cancel()
            await asyncio.gather(sending, return_exceptions=True)

    async def _send(self, send: Send) -> list[Reply]:
        replies = await self._send_once(send)
        refused = any(isinstance(each, Answer) and each.status == 401 for each in replies)
        if refused and self._may_renew:  # the token may have expired during this call
            self._token, self._may_renew = None, False
            return await self._send_once(send)
        return replies

    async def _send_once(self, send: Send) -> list[Reply]:
        headers = await self._headers(send.request)
        if headers is None:
            detail = "no time was left to get the token"
            return [
                NoAnswer(each, detail, time.monotonic(), timeout=True) for each in send.endpoints
            ]
        left, request = self._deadline - time.monotonic(), send.request
        timeout_s = min(left * request.deadline_part, request.timeout_s)
        tasks = [
            asyncio.ensure_future(self._transport.send(each, request, timeout_s, headers))
            for each in send.endpoints
        ]
        replies: list[Reply] = []
        try:
            for done in asyncio.as_completed(tasks):
                replies.append(await done)
                good = sum(isinstance(each, Answer) and each.status == 200 for each in replies)
                if good >= send.enough:
                    break
        finally:
            for task in tasks:
                task.cancel()
            await asyncio.gather(*tasks, return_exceptions=True)
        return replies
