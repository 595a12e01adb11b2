"""Locks, loads, saves and unlocks the account's saved state on behalf of one call.

A disk or an application's store can hang, and a thread cannot be stopped. So the core stops
waiting, while the operation goes on in the background. The lock is released only after that
operation has ended, because a delayed write must never replace the state of a later call.
"""

from __future__ import annotations

import asyncio
import contextlib
import contextvars
import time
from collections import deque
from functools import partial
from typing import TYPE_CHECKING, Final, TypeVar

from quorumvault._io.threads import Worker
from quorumvault.errors import StateFileError

if TYPE_CHECKING:
    from collections.abc import Callable

    from quorumvault._io.state_file import StateFile

UNLOCK_S: Final = 5.0
"""How long a call waits for its lock to be released. It does not wait if the storage hangs."""
_EMPTY: Final = '{"format":1}'

T = TypeVar("T")


class Storage:
    """One call's access to the account's saved state. The methods raise StateFileError.

    Attributes:
        hangs: the core has given up on an operation.
        has_closed_attempt: the last save has closed the attempt of a wrong password.

    """

    def __init__(self, file: StateFile, *, read_only: bool = False) -> None:
        """Prepare one call. A `read_only` call works without a lock, but then saves nothing."""
        self.name, self.is_durable = file.name, file.durable
        self.hangs = self.has_closed_attempt = False
        self._versions: deque[str | None] = deque(maxlen=2)
        """The state before and after the last save."""
        self._file, self._read_only = file, read_only
        self._held = contextlib.ExitStack()
        self._is_locked = False
        self._worker: Worker | None = None
        self._context = contextvars.copy_context()  # the caller's, for the app's store

    async def load(self) -> str | None:
        """Take the lock without waiting, and read the state.

        If somebody else holds the lock, the error has the reason `in-use`.
        """
        self._versions.append(await self._run(self._lock_and_read))
        return self._versions[-1]

    async def save(self, text: str) -> None:
        """Replace the state."""
        if self._is_locked:
            await self._run(partial(self._file.write, text))
            self._versions.append(text)

    def put_back(self, text: str | None) -> None:
        """Queue a write that restores this earlier state after the running write, and return."""
        if self._is_locked and self._file.durable:
            self._start(partial(self._file.write, text or _EMPTY))

    async def reopen_attempt(self) -> None:
        """Restore the state from before the last save, if that save closed a wrong guess.

        Call it after `unlock`, if the caller will never learn that the password was wrong. Its next
        call with that password then continues the attempt, and costs no second guess.
        """
        if not (self.has_closed_attempt and self.is_durable):
            return
        again, before, after = Storage(self._file), self._versions[0], self._versions[-1]

        def undo() -> None:
            with contextlib.suppress(StateFileError):  # This costs no more than the guess.
                if again._lock_and_read() == after:  # or else another call has used the state
                    self._file.write(before or _EMPTY)

        again._start(undo)
        await again.unlock()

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
        """Release the lock, and wait until it is free.

        Even a cancelled caller waits, so that its next call can take the lock.
        """
        if self._worker is None:
            return
        unlocked = self._start(self._held.close, is_last=True)
        until = time.monotonic() + (0.0 if self.hangs else UNLOCK_S)
        cancelled: asyncio.CancelledError | None = None
        while not unlocked.done() and time.monotonic() < until:
            try:
                await asyncio.wait([unlocked], timeout=until - time.monotonic())
            except asyncio.CancelledError as error:
                cancelled = error
        if unlocked.cancel():  # this ends only the wait
            self._file.is_busy = self._worker.is_running
        if cancelled is not None:
            raise cancelled

    async def _run(self, work: Callable[[], T]) -> T:
        return await self._start(work) if self._file.durable else work()

    def _start(self, work: Callable[[], T], *, is_last: bool = False) -> asyncio.Future[T]:
        """Queue work in the call's storage thread.

        A call uses only one thread, so the app's store can use a thread-local database connection.
        """
        self._worker = self._worker or Worker("quorumvault-state")
        return self._worker.submit(partial(self._context.run, work), is_last=is_last)
