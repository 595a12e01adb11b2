"""`AsyncBackup`: `Backup` for an event loop, with the same methods, arguments and errors.

The work runs in threads. A cancelled call is told to stop, and the cancellation waits until it has:
create, verify, restore and new_key stop within moments, calls to the vault within its time limit
(30 s by default).
"""

from __future__ import annotations

import asyncio
import contextlib
import functools
import inspect
import threading
from contextvars import copy_context
from itertools import islice
from typing import TYPE_CHECKING, Concatenate, Final, ParamSpec, Self, TypeVar

from quorumvault._tracebacks import hides_secrets, methods_hide_secrets
from quorumvault.backup.client import Backup
from quorumvault.backup.errors import BackupError

if TYPE_CHECKING:
    from collections.abc import AsyncIterator, Callable, Coroutine, Mapping
    from datetime import datetime
    from os import PathLike

    from quorumvault.backup.key.key_store import KeyStore
    from quorumvault.backup.key.lazy_vault import VaultMaker
    from quorumvault.backup.show import Item

P = ParamSpec("P")
T = TypeVar("T")

_BATCH: Final = 1000
"""Items that `files` gets from its thread at once."""


@hides_secrets
async def _in_thread(work: Callable[[], T], stop: threading.Event | None = None) -> T:
    """Run a call in a thread; if cancelled, set `stop` and wait until it ends."""
    try:
        loop = asyncio.get_running_loop()
    except RuntimeError:
        raise BackupError(
            "AsyncBackup needs asyncio. With Trio or another library, call Backup in a thread"
        ) from None
    # The error of a task, or of a future behind `shield`, would be reported with the password.
    running = loop.run_in_executor(None, copy_context().run, work)
    try:
        await asyncio.wait([running])
    except asyncio.CancelledError:
        if stop is not None:
            stop.set()
        while not running.done():
            with contextlib.suppress(asyncio.CancelledError):  # cancelled again
                await asyncio.wait([running])
        if not running.cancelled():
            running.exception()  # mark it as retrieved; the caller gets the cancellation
        raise
    return running.result()


def _async(
    method: Callable[Concatenate[Backup, P], T],
) -> Callable[Concatenate[AsyncBackup, P], Coroutine[object, object, T]]:
    """Wrap a method of `Backup` as a coroutine method of `AsyncBackup`."""
    stoppable = "stop" in inspect.signature(method).parameters

    @functools.wraps(method)
    async def call(self: AsyncBackup, /, *args: P.args, **kwargs: P.kwargs) -> T:
        given = kwargs.get("stop")
        stop = given if isinstance(given, threading.Event) else threading.Event()
        if stoppable:
            kwargs["stop"] = stop
        return await _in_thread(lambda: method(self._backup, *args, **kwargs), stop)

    return call


@methods_hide_secrets
class AsyncBackup:
    """See `Backup`. To stop a call, cancel its task.

    The function `vault` must return a blocking `Vault`. It and `progress` run in worker threads.
    """

    def __init__(
        self,
        storage: str | PathLike[str] | None,
        device: str | PathLike[str],
        *,
        vault: VaultMaker | None = None,
        key_store: KeyStore | None = None,
        storage_options: Mapping[str, object] | None = None,
        device_name: str | None = None,
    ) -> None:
        self._backup = Backup(
            storage,
            device,
            vault=vault,
            key_store=key_store,
            storage_options=storage_options,
            device_name=device_name,
        )

    async def __aenter__(self) -> Self:
        return self

    async def __aexit__(self, *_: object) -> None:
        await self.close()

    async def files(
        self,
        *,
        generation: int | None = None,
        at: datetime | None = None,
        device: str | None = None,
    ) -> AsyncIterator[Item]:
        """See `Backup.files`."""
        items = await _in_thread(
            lambda: iter(self._backup.files(generation=generation, at=at, device=device))
        )
        while batch := await _in_thread(lambda: [*islice(items, _BATCH)]):
            for item in batch:
                yield item

    close = _async(Backup.close)
    status = _async(Backup.status)
    guesses = _async(Backup.guesses)
    finish = _async(Backup.finish)
    abandon = _async(Backup.abandon)

    create = _async(Backup.create)
    verify = _async(Backup.verify)
    restore = _async(Backup.restore)
    new_key = _async(Backup.new_key)

    enable_with_password = _async(Backup.enable_with_password)
    make_digits = _async(Backup.make_digits)
    enable_with_digits = _async(Backup.enable_with_digits)
    recover_with_password = _async(Backup.recover_with_password)
    recover_with_digits = _async(Backup.recover_with_digits)
    change_password = _async(Backup.change_password)
    switch_to_password = _async(Backup.switch_to_password)
    switch_to_digits = _async(Backup.switch_to_digits)
    confirm_digits = _async(Backup.confirm_digits)
    show_digits = _async(Backup.show_digits)
    check_password = _async(Backup.check_password)
    devices = _async(Backup.devices)
    forget = _async(Backup.forget)
    forget_backups = _async(Backup.forget_backups)
    free_space = _async(Backup.free_space)
    disable = _async(Backup.disable)

    list = _async(Backup.list)  # defined last, because it shadows the built-in
