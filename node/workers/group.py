"""Calls a method in one worker of the node, or in all.

Each worker provides its objects by class, so `group.each(Host.balance)` reaches every Raft host.
The manager can call all workers; another worker only itself and the manager. Calls to one worker
arrive in the order in which they were made. A call to the own process is a plain call.

Arguments and results are pickled, as in `multiprocessing`: only processes that the node has forked
have an end of these sockets, and bytes from the network are never unpickled.
"""

from __future__ import annotations

import asyncio
import pickle
from functools import partial
from inspect import iscoroutine, iscoroutinefunction
from typing import TYPE_CHECKING, Any, Concatenate, Final, ParamSpec, TypeVar, overload

from cluster.fatal import end_process
from cluster.types import HostStopped
from node.refusals import BackupRefused
from node.workers.channel import Channel, ChannelError
from node.workers.pickling import dumps

if TYPE_CHECKING:
    import socket
    from collections.abc import Callable, Coroutine

P = ParamSpec("P")
T = TypeVar("T")

MANAGER: Final = 0
"""The worker that starts the others, and runs the parts that a node has only once."""
PASSED_ON: Final = (BackupRefused, HostStopped)
"""The exceptions that are raised again in a caller in another process. Any other exception reaches
it as a ChannelError."""
MAX_MESSAGE_BYTES: Final = (1 << 32) - 1
"""The size limit for a message between workers. The largest message is a shard's journal of
endings, with 41 bytes for each ended registration."""


class WorkerGroup:
    """All workers, as one of them sees them. After `close`, calls to others raise HostStopped."""

    def __init__(self, index: int = MANAGER, count: int = 1) -> None:
        self.index = index
        self.count = count
        self._objects: dict[str, object] = {}
        self._channels: dict[int, Channel] = {}
        self._closed = False
        self.provide(WorkerGroup, self)

    def provide(self, kind: type[T], instance: T) -> None:
        """Let `instance` take this worker's calls of the methods of `kind`."""
        self._objects[kind.__name__] = instance

    async def connect(self, index: int, end: socket.socket, on_lost: Callable[[], None]) -> None:
        """Talk to another worker over one end of a socket pair."""
        channel = Channel(bytes, self._handle, on_lost, max_bytes=MAX_MESSAGE_BYTES)
        self._channels[index] = channel
        await channel.open(end)

    def close(self) -> None:
        """Close the channels. In the manager, this tells the other workers to stop."""
        self._closed = True
        for channel in self._channels.values():
            channel.close()

    @overload
    async def call(
        self,
        index: int,
        method: Callable[Concatenate[Any, P], Coroutine[Any, Any, T]],
        *args: P.args,
        **kwargs: P.kwargs,
    ) -> T: ...
    @overload
    async def call(
        self,
        index: int,
        method: Callable[Concatenate[Any, P], T],
        *args: P.args,
        **kwargs: P.kwargs,
    ) -> T: ...
    async def call(self, index: int, method: Callable[..., Any], *args: Any, **kwargs: Any) -> Any:
        """The result in one worker. Cancelling the call cancels it there."""
        message = method.__qualname__, args, kwargs
        if index == self.index:
            result = self._bind(*message)()
            return await result if iscoroutine(result) else result
        try:
            answer = await self._channels[index].ask(dumps(message), bytes)
        except ChannelError:
            if self._closed:
                raise HostStopped("this node is stopping") from None
            raise
        result = pickle.loads(answer)  # noqa: S301 - see the top of this file
        if isinstance(result, PASSED_ON):
            raise result
        return result

    @overload
    async def each(
        self,
        method: Callable[Concatenate[Any, P], Coroutine[Any, Any, T]],
        *args: P.args,
        **kwargs: P.kwargs,
    ) -> list[T]: ...
    @overload
    async def each(
        self, method: Callable[Concatenate[Any, P], T], *args: P.args, **kwargs: P.kwargs
    ) -> list[T]: ...
    async def each(self, method: Callable[..., Any], *args: Any, **kwargs: Any) -> list[Any]:
        """The results in all workers, in the order of their shards."""
        calls = [self.call(index, method, *args, **kwargs) for index in range(self.count)]
        return await asyncio.gather(*calls) if self.count > 1 else [await calls[0]]

    def tell(
        self,
        index: int,
        method: Callable[Concatenate[Any, P], None],
        *args: P.args,
        **kwargs: P.kwargs,
    ) -> None:
        """Call a method in one worker without waiting for the result.

        If the call cannot be sent to another worker, or fails there, the node exits.
        """
        message = method.__qualname__, args, kwargs
        if index == self.index:
            self._bind(*message)()
        elif not self._closed:
            data = dumps((WorkerGroup._run_or_end.__qualname__, (message[0], dumps(message)), {}))
            if not self._channels[index].tell(data):
                end_process(f"worker {index} takes no messages; start the node again")

    def tell_all(
        self, method: Callable[Concatenate[Any, P], None], *args: P.args, **kwargs: P.kwargs
    ) -> None:
        """Tell every worker; if the call raises in the manager, no other worker gets it."""
        for index in range(self.count):
            self.tell(index, method, *args, **kwargs)

    async def settle(self) -> None:
        """Wait until every worker has done what it was told."""
        await self.each(WorkerGroup._nothing)

    def _nothing(self) -> None:
        pass

    def _bind(self, name: str, args: tuple[Any, ...], kwargs: dict[str, Any]) -> Callable[[], Any]:
        kind, method = name.split(".")
        return partial(getattr(self._objects[kind], method), *args, **kwargs)

    def _run_or_end(self, name: str, data: bytes) -> None:
        try:
            # Unpickling can fail too: it loads the certificates of a reload.
            self._bind(*pickle.loads(data))()  # noqa: S301 - see the top of this file
        except HostStopped:
            pass  # the node is stopping
        except Exception as error:  # noqa: BLE001 - the workers would differ from now on
            end_process(f"{name} raised {type(error).__name__}; start the node again")

    def _handle(self, data: bytes) -> bytes | Coroutine[Any, Any, bytes]:
        call = self._bind(*pickle.loads(data))  # noqa: S301 - see the top of this file
        if iscoroutinefunction(call):
            return _pickled(call)
        try:
            return dumps(call())
        except PASSED_ON as error:
            return dumps(error)


async def _pickled(call: Callable[[], Coroutine[Any, Any, object]]) -> bytes:
    try:
        return dumps(await call())
    except PASSED_ON as error:
        return dumps(error)
