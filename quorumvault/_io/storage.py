"""One call's use of the state: it locks, loads, saves and unlocks.

A disk or an application's store can hang, and a thread cannot be stopped. So the core stops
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

from quorumvault._io.threads import Worker
from quorumvault.errors import StateFileError

if TYPE_CHECKING:
    from collections.abc import Callable

    from quorumvault._io.state_file import StateFile

UNLOCK_S: Final = 5.0
"""How long a call waits for the release of its lock, unless the storage hangs."""
_EMPTY: Final = '{"format":1}'

T = TypeVar("T")


class Storage:
    """The state during one call. The methods raise StateFileError.

    Attributes:
        hangs: the core has given up on an operation.

    """

    def __init__(self, file: StateFile, *, read_only: bool = False) -> None:
        """If no lock can be made, a call that is `read_only` saves nothing."""
        self.name, self.hangs = file.name, False
        self._file, self._read_only = file, read_only
        self._held = contextlib.ExitStack()
        self._is_locked = False
        self._worker: Worker | None = None
        self._context = contextvars.copy_context()  # the caller's, for the app's store

    async def load(self) -> str | None:
        """Take the lock without waiting, and read the state. It is `in-use` if that fails."""
        return await self._run(self._lock_and_read)

    async def save(self, text: str) -> None:
        """Replace the state."""
        if self._is_locked:
            await self._run(partial(self._file.write, text))

    def put_back(self, text: str | None) -> None:
        """Undo a write after it has ended, and do not wait for that."""
        if self._is_locked and self._file.durable:
            self._start(partial(self._file.write, text or _EMPTY))

    async def remove(self, empty: str) -> None:
        """Take the lock if the call lacks it, and remove the state."""
        await self._run(self._lock)
        await self._run(partial(self._file.erase, empty))

    def _lock(self) -> None:
        if not self._is_locked:
            # A store's own lock may be one that the same connection can take twice.
            if self._file.is_busy():
                raise self._file.in_use()
            self._held.enter_context(self._file.locked())
            self._is_locked = True

    def _lock_and_read(self) -> str | None:
        try:
            self._lock()
        except StateFileError as error:
            if error.reason == "in-use" or not self._read_only:
                raise
        return self._file.read()

    async def unlock(self) -> None:
        """Release the lock. Even a cancelled caller waits, so that its next call finds it free."""
        if self._worker is None:
            return
        released = self._start(self._held.close, is_last=True)
        until = time.monotonic() + (0.0 if self.hangs else UNLOCK_S)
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
        return await self._start(work) if self._file.durable else work()

    def _start(self, work: Callable[[], T], *, is_last: bool = False) -> asyncio.Future[T]:
        """All work of a call shares a thread, and so a database connection that is thread-local."""
        self._worker = self._worker or Worker("quorumvault-state")
        return self._worker.submit(partial(self._context.run, work), is_last=is_last)
