"""Waits for free disk space before a node starts (ADR 0011; I4, I9).

A node that starts on a full disk would exit at its first write, and its supervisor would restart it
again and again. Instead it logs one line, answers `/livez` and `/readyz` (not ready, with the
reason) on the ops listener, and starts when there is enough space. Meanwhile it does not touch the
data directory, which another process may be using. Snapshots and the spare copy of an interrupted
move count as free space, because the node deletes them first.
"""

from __future__ import annotations

import asyncio
import os
import signal
from contextlib import AsyncExitStack, suppress
from typing import TYPE_CHECKING, Final

from aiohttp import web

from cluster.storage.data_dir import snapshot_folders
from cluster.storage.disk_space import Space, SpaceLevel, bytes_to_start, space_level
from cluster.storage.layout import leftover_bytes
from cluster.storage.snapshot_dir import snapshot_bytes
from node.listeners import Listeners

if TYPE_CHECKING:
    import socket
    from collections.abc import Callable
    from pathlib import Path

POLL_S: Final = 0.5


class StopRequested(Exception):  # noqa: N818 - not a fault
    """SIGTERM or SIGINT came while the node waited."""


def wait_for_space(directory: Path, ops: socket.socket, report: Callable[[str], None]) -> None:
    """Return when the disk of `directory`, which may not exist yet, has enough space to start.

    Returns at once when the disk cannot be read or is read-only: opening the store says why.

    Args:
        directory: the node's data directory.
        ops: the bound ops listener; stays open.
        report: called with one line if the node has to wait.

    Raises:
        StopRequested: by SIGTERM or SIGINT.

    """
    space = _shortage(directory)
    if space is None:
        return
    report(
        f"waiting for disk space: data directory {directory} has {space.disk_free} bytes free of"
        f" {space.disk_total}; the node starts by itself when {bytes_to_start(space)} are free"
    )
    asyncio.run(_wait(directory, ops))


def _shortage(directory: Path) -> Space | None:
    """The disk space if it is too little to start, else None; left-over copies count as free."""
    copies = sum(map(snapshot_bytes, snapshot_folders(directory))) + leftover_bytes(directory)
    while not os.path.exists(directory) and directory != directory.parent:  # noqa: PTH110 - no raise
        directory = directory.parent
    try:
        disk = os.statvfs(directory)
    except OSError:
        return None
    if disk.f_flag & os.ST_RDONLY:
        return None
    space = Space(0, 1, disk.f_bavail * disk.f_frsize + copies, disk.f_blocks * disk.f_frsize)
    return space if space_level(SpaceLevel.FULL, space) is SpaceLevel.FULL else None


async def _wait(directory: Path, ops: socket.socket) -> None:
    stop = asyncio.Event()
    loop = asyncio.get_running_loop()
    for number in (signal.SIGTERM, signal.SIGINT):
        loop.add_signal_handler(number, stop.set)

    async def serve(request: web.BaseRequest) -> web.Response:
        return _answer(request.path, _shortage(directory))

    async with AsyncExitStack() as closing:
        # A copy, because the node uses the original socket afterwards.
        listeners = Listeners({"ops": ops.dup()}, clients=0)
        await listeners.listen(closing, "ops", serve, None)
        while _shortage(directory) is not None:
            with suppress(TimeoutError):
                async with asyncio.timeout(POLL_S):
                    await stop.wait()
                    raise StopRequested


def _answer(path: str, space: Space | None) -> web.Response:
    match path:
        case "/livez":
            return web.Response(text="ok\n")
        case "/readyz":
            text = (
                "starting" if space is None else f"{space.disk_free} bytes free, too few to start"
            )
            return web.Response(status=503, text=f"[-] disk: {text}\nnot ready\n")
        case _:
            return web.Response(status=503, text="not started: waiting for disk space\n")
