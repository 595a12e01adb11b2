"""One call's use of the state: it locks, loads, saves and unlocks, each within a time limit.

A disk or an application's store can hang, and a thread cannot be stopped. So the call stops
waiting, while the operation goes on in the background. The lock is released only after that
operation has ended, because a late write must never replace the state of a later call.
"""

from __future__ import annotations

import asyncio
import contextlib
import contextvars
import time
from functools import partial
from typing import TYPE_CHECKING, Final, TypeVar

from quorumvault._io.state_file import StateFile
from quorumvault._io.threads import Worker
from quorumvault.errors import StateFileError

if TYPE_CHECKING:
    from collections.abc import Callable

    from quorumvault._protocol.effect import Save
    from quorumvault._protocol.state import State

LOCK_POLL_S: Final = 0.02
LEAST_TIME_S: Final = 5.0
"""An operation gets this long even after the deadline, because a call that has run out of time
still saves what it has learned."""
SUSPENDED_S: Final = 1.0
"""A timer that is this late shows that the process has not been running."""

T = TypeVar("T")


class Storage:
    """The state during one call, which ends at `deadline` (`time.monotonic`)."""

    def __init__(self, file: StateFile, deadline: float) -> None:
        self._file, self._deadline = file, deadline
        self._held = contextlib.ExitStack()
        self._worker: Worker | None = None
        self._hangs = False
        self._context = contextvars.copy_context()  # the caller's, for the app's store

    async def lock(self, *, read_only: bool = False) -> None:
        """Wait for the lock. If none can be made, a call that is `read_only` works on a copy."""
        while True:
            try:
                return await self._run(self._take_lock)
            except StateFileError as error:
                in_use = error.reason == "in-use"
                if in_use and time.monotonic() + LOCK_POLL_S < self._deadline:
                    await asyncio.sleep(LOCK_POLL_S)
                    continue
                if in_use or not read_only:
                    raise
            state, self._file = await self.load(), StateFile(None)
            self._file.save(state)

    def _take_lock(self) -> None:
        # A store's own lock may be one that the same connection can take twice.
        if self._file.is_busy():
            raise self._file.in_use()
        self._held.enter_context(self._file.locked())

    async def load(self) -> State:
        """See `StateFile.load`."""
        return await self._run(self._file.load)

    async def save(self, save: Save) -> None:
        """A cancelled write is undone: the caller gets no result, so its attempt stays open."""
        try:
            await self._run(lambda: self._file.save(save.state))
        except asyncio.CancelledError:
            self._start(lambda: self._file.save(save.before))
            raise

    async def remove(self, *, force: bool) -> None:
        """See `StateFile.remove`."""
        await self._run(lambda: self._file.remove(force=force))

    async def unlock(self) -> None:
        """Release the lock. Even a cancelled caller waits, so that its next call finds it free."""
        if self._worker is None:
            return
        released = self._start(self._held.close, is_last=True)
        until = time.monotonic() + (0.0 if self._hangs else LEAST_TIME_S)
        cancelled: asyncio.CancelledError | None = None
        while not released.done() and time.monotonic() < until:
            try:
                await asyncio.wait([released], timeout=until - time.monotonic())
            except asyncio.CancelledError as error:
                cancelled = error
        if released.cancel():  # this ends only the wait
            self._file.is_busy = self._worker.is_running
        if cancelled is not None:
            raise cancelled

    async def _run(self, work: Callable[[], T]) -> T:
        if not self._file.durable:
            return work()
        if not self._hangs:
            until = max(self._deadline, time.monotonic() + LEAST_TIME_S)
            running = self._start(work)
            try:
                await asyncio.wait([running], timeout=until - time.monotonic())
                if time.monotonic() > until + SUSPENDED_S:  # the storage has not had its time
                    await asyncio.wait([running], timeout=LEAST_TIME_S)
                if running.done():
                    return running.result()
            finally:
                running.cancel()  # this ends only the wait
            self._hangs = True
        raise StateFileError(f"{self._file.name} did not answer within the time limit; try again")

    def _start(self, work: Callable[[], T], *, is_last: bool = False) -> asyncio.Future[T]:
        """All work of a call shares a thread, and so a database connection that is thread-local."""
        self._worker = self._worker or Worker("quorumvault-state")
        return self._worker.submit(partial(self._context.run, work), is_last=is_last)
