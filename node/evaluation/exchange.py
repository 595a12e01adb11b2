"""Carries requests for shares and their answers between nodes.

All messages for one link in one iteration of the event loop are sent as one frame. Requests to this
node itself use the same code without the network. Unless it is cancelled, every request gets
exactly one answer: a share, a refusal, or `unreachable` when the link is down.
"""

from __future__ import annotations

import asyncio
import itertools
import secrets
from typing import TYPE_CHECKING, Final, assert_never

import msgspec

from node.evaluation.messages import (
    MAX_MESSAGES,
    Answer,
    Ask,
    AttemptAsk,
    AttemptShare,
    CancelAsk,
    Declined,
    Message,
    RegistrationAsk,
    RegistrationShare,
    decode_frame,
    encode_frame,
)
from node.refusals import Reason

if TYPE_CHECKING:
    from collections.abc import Callable

    from cluster.types import NodeId
    from node.evaluation.share_service import ShareService
    from node.monitoring.metrics import Metrics

MAX_TASKS_PER_PEER: Final = 4096
"""Requests of one peer in progress; more are declined as busy."""


class Exchange:
    """One node's end of the share protocol; used on the event loop.

    Args:
        node_id: of this node.
        service: answers the requests of other nodes.
        send: queues a frame to the peer's worker of a shard; False if the link is down or full.
        metrics: counts frames that do not decode.
        route: the shard for `send`, given peer and record id; None if another worker of this node
            has the record.

    """

    def __init__(
        self,
        node_id: NodeId,
        service: ShareService,
        send: Callable[[NodeId, bytes, int | None], bool],
        metrics: Metrics,
        route: Callable[[NodeId, bytes], int | None],
    ) -> None:
        self._node_id = node_id
        self._service = service
        self._send = send
        self._route = route
        self._metrics = metrics
        # Random, so that no answer to a request from before a restart is taken for a new one.
        self._numbers = itertools.count(secrets.randbits(48))
        self._asked: dict[int, tuple[NodeId, Callable[[NodeId, Answer], None], int | None]] = {}
        self._tasks: dict[tuple[NodeId, int], asyncio.Task[None]] = {}
        self._load: dict[NodeId, int] = {}
        self._outbox: dict[tuple[NodeId, int | None], list[Message]] = {}
        self._closed = False

    def ask(
        self,
        to: NodeId,
        make: Callable[[int], Ask],
        answered: Callable[[NodeId, Answer], None],
    ) -> int:
        """Send a request; `answered` is called once, later. Returns the number of the request."""
        number = next(self._numbers)
        message = make(number)
        shard = self._route(to, message.record_id)
        self._asked[number] = (to, answered, shard)
        if to == self._node_id:
            self._serve(to, message)
        else:
            self._post(to, shard, message)
        return number

    def cancel(self, number: int) -> None:
        """Cancel a request; does nothing if it is answered already."""
        asked = self._asked.pop(number, None)
        if asked is None:
            return
        to, _, shard = asked
        if to == self._node_id:
            self._drop(to, number)
        else:
            self._post(to, shard, CancelAsk(number))

    def on_frame(self, sender: NodeId, payload: bytes) -> None:
        """Handle a frame from an authenticated peer; a malformed one is dropped and counted."""
        try:
            messages = decode_frame(payload)
        except msgspec.DecodeError:
            self._metrics.bad_service_frames.inc()
            return
        for message in messages:
            self._take(sender, message)

    def on_link_down(self, peer: NodeId) -> None:
        """Answer open requests to the peer with `unreachable`, and drop those that it made."""
        for number in [n for n, (to, _, _) in self._asked.items() if to == peer]:
            self._unreachable(number)
        for asker, number in [key for key in self._tasks if key[0] == peer]:
            self._drop(asker, number)

    def close(self) -> None:
        """Drop all requests."""
        self._closed = True
        self._asked.clear()
        for asker, number in list(self._tasks):
            self._drop(asker, number)

    def _take(self, sender: NodeId, message: Message) -> None:
        match message:
            case AttemptAsk() | RegistrationAsk():
                self._serve(sender, message)
            case CancelAsk():
                self._drop(sender, message.ask)
            case AttemptShare() | RegistrationShare() | Declined():
                self._answer(sender, message)
            case _:
                assert_never(message)

    def _answer(self, sender: NodeId, answer: Answer) -> None:
        asked = self._asked.get(answer.ask)
        if asked is None or asked[0] != sender:
            return  # cancelled meanwhile, or not the node that was asked
        del self._asked[answer.ask]
        asked[1](sender, answer)

    def _serve(self, asker: NodeId, ask: Ask) -> None:
        key = (asker, ask.ask)
        if self._closed or key in self._tasks:
            return
        shard = self._route(asker, ask.record_id)
        if shard is None:
            self._reply(asker, shard, Declined(ask.ask, Reason.NOT_A_GIVER))
            return
        if self._load.get(asker, 0) >= MAX_TASKS_PER_PEER:
            self._reply(asker, shard, Declined(ask.ask, Reason.BUSY))
            return
        self._load[asker] = self._load.get(asker, 0) + 1
        task = asyncio.get_running_loop().create_task(self._work(asker, shard, ask))
        self._tasks[key] = task
        task.add_done_callback(lambda _task: self._done(key, shard))

    async def _work(self, asker: NodeId, shard: int, ask: Ask) -> None:
        match ask:
            case AttemptAsk():
                answer = await self._service.attempt(ask)
            case RegistrationAsk():
                answer = await self._service.registration(ask)
            case _:
                assert_never(ask)
        if (asker, ask.ask) in self._tasks:
            self._reply(asker, shard, answer)

    def _done(self, key: tuple[NodeId, int], shard: int) -> None:
        self._load[key[0]] -= 1
        task = self._tasks.pop(key, None)
        if task is None or task.cancelled():
            return
        error = task.exception()
        if error is not None:
            asyncio.get_running_loop().call_exception_handler(
                {"message": "giving a share failed", "exception": error, "task": task}
            )
            self._reply(key[0], shard, Declined(key[1], Reason.REFUSED))

    def _drop(self, asker: NodeId, number: int) -> None:
        task = self._tasks.get((asker, number))
        if task is not None:
            task.cancel()

    def _reply(self, asker: NodeId, shard: int | None, answer: Answer) -> None:
        if asker == self._node_id:  # answer later, because `ask` has not returned the number yet
            asyncio.get_running_loop().call_soon(self._answer, asker, answer)
        else:
            self._post(asker, shard, answer)

    def _post(self, to: NodeId, shard: int | None, message: Message) -> None:
        waiting = self._outbox.setdefault((to, shard), [])
        if not waiting:
            asyncio.get_running_loop().call_soon(self._flush, to, shard)
        waiting.append(message)

    def _flush(self, to: NodeId, shard: int | None) -> None:
        messages = self._outbox.pop((to, shard), [])
        for start in range(0, len(messages), MAX_MESSAGES):
            part = messages[start : start + MAX_MESSAGES]
            if self._send(to, encode_frame(part), shard):
                continue
            for message in part:
                if isinstance(message, AttemptAsk | RegistrationAsk):
                    self._unreachable(message.ask)

    def _unreachable(self, number: int) -> None:
        asked = self._asked.pop(number, None)
        if asked is not None:
            to, answered, _ = asked
            answered(to, Declined(number, Reason.UNREACHABLE))
