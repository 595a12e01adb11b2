"""Carries a client's request to the worker that has its shard, and the answer back.

The worker with the connection reads the request, verifies the token, and logs and counts the
answer. The owner of the shard does the rest. A request is sent once. Once it has left, only the
owner's answer can say that it was not charged (I12). If the client disconnects, the owner cancels
the request.

A request is not sent if the socket to the owner is closed or holds 128 MiB of unread data. It is
then refused as `busy`, and not charged. If the socket closes after the request was sent, or
ANSWER_S passes, the answer is `draining`, and `charged` is `unknown` for an attempt.
"""

from __future__ import annotations

import asyncio
from typing import TYPE_CHECKING, Final

from msgspec import Struct
from msgspec.structs import asdict

from cluster.workers import worker_of
from node.api.tokens import Caller  # noqa: TC001 - msgspec reads the annotations
from node.problems import Charged, Code, Problem
from node.workers.channel import Channel, ChannelError, NotSentError
from quorumvault_engines.identifiers import shard_of

if TYPE_CHECKING:
    from collections.abc import Awaitable, Callable
    from contextlib import AsyncExitStack

    from node.api.operations import ApiOperation
    from node.workers.mesh import MeshEnds

ANSWER_S: Final = 40.0
"""Limit for the owner's answer. Unless it hangs, a request waits 10 s and runs 24 s at most."""


class Call(Struct, array_like=True, gc=False):
    """A client's request, as one worker forwards it to another.

    Text from the client travels as bytes, because it need not be UTF-8.
    """

    method: str
    target: bytes
    """Path and query."""
    caller: Caller | bytes
    """The verified caller. For a call of a tenant's server it is the raw Authorization header,
    because only worker 0 can check that."""
    body: bytes
    sent_after_ns: int
    """See `node.listeners.sent_after_ns`; all workers have the same monotonic clock."""
    deadline: float
    """When the client will give up, on that clock; infinite if it has not said so."""


class _Refusal(Struct, array_like=True, gc=False):
    """The fields of a `Problem`."""

    code: Code
    cause: str
    next_step: str
    charged: Charged
    guesses_remaining: int | None
    retry_after_s: int | None
    allow: str | None
    bearer_error: str | None
    claim: str
    overloaded: bool


class _Reply(Struct, array_like=True, gc=False):
    result: bytes | _Refusal


class Forwarder:
    """One worker's end of the channels for client requests."""

    def __init__(
        self, ends: MeshEnds, total_shards: int, perform: Callable[[Call], Awaitable[bytes]]
    ) -> None:
        """`perform` answers the call of another worker, or raises Problem."""
        self.index = ends.index
        self._ends = ends
        self._total_shards = total_shards
        self._perform = perform
        self._channels = {worker: Channel(Call, self._serve) for worker in ends.calls}

    async def open(self, closing: AsyncExitStack) -> None:
        """Serve the other workers until `closing` ends it."""
        for worker, channel in self._channels.items():
            await channel.open(self._ends.calls[worker])
            closing.callback(channel.close)

    def owner(self, record_id: bytes) -> int:
        """The worker that has the record."""
        shards = self._total_shards
        return worker_of(shard_of(record_id, shards), self._ends.count, shards)

    async def ask(self, worker: int, operation: ApiOperation, call: Call) -> bytes:
        """The body of the worker's answer; raises Problem."""
        try:
            async with asyncio.timeout(ANSWER_S):
                result = (await self._channels[worker].ask(call, _Reply)).result
        except NotSentError:
            detail = f"worker {worker} of this node takes no requests; ask another node"
            raise Problem(Code.BUSY, detail) from None
        except (ChannelError, TimeoutError):  # the worker has ended or hangs, which ends the node
            detail = f"worker {worker} of this node did not answer; ask another node"
            raise Problem(Code.DRAINING, detail, charged=charged_if_lost(operation)) from None
        if isinstance(result, _Refusal):
            raise Problem(**asdict(result))
        return result

    async def _serve(self, call: Call) -> _Reply:
        try:
            return _Reply(await self._perform(call))
        except Problem as problem:
            return _Reply(_Refusal(**vars(problem)))


def charged_if_lost(operation: ApiOperation | None) -> Charged:
    """Return `charged` for a request whose outcome is unknown. Only an attempt can be charged."""
    return Charged.UNKNOWN if operation is not None and operation.name == "attempt" else Charged.NO
