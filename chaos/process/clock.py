"""Moves the wall clock of one node process; its monotonic clock stays right (I10).

`wall_clock.c`, loaded by LD_PRELOAD, adds an offset from a small shared file to every reading of
the wall clock. A drift is a series of small steps.
"""

from __future__ import annotations

import asyncio
import contextlib
import mmap
import struct
import time
from email.utils import parsedate_to_datetime
from pathlib import Path
from typing import TYPE_CHECKING, Final

import aiohttp

if TYPE_CHECKING:
    from collections.abc import Mapping

SOURCE: Final = Path(__file__).with_name("wall_clock.c")
STEP_S: Final = 0.05
"""The time between the steps of a drifting clock."""
_OFFSET: Final = struct.Struct("=q")
"""The offset in nanoseconds; must match wall_clock.c."""


class WallClock:
    """The wall clock of a node; `close` it at the end.

    Args:
        library: the compiled `wall_clock.c`.
        file: the file for the offset; it is created.
    """

    def __init__(self, library: Path, file: Path) -> None:
        file.write_bytes(bytes(_OFFSET.size))
        self.library = library
        self.file = file
        with file.open("r+b") as opened:
            self._map = mmap.mmap(opened.fileno(), _OFFSET.size)
        self._moving: asyncio.Task[None] | None = None
        self._offset_s = 0.0

    @property
    def environment(self) -> Mapping[str, str]:
        """Variables for the node's environment, besides LD_PRELOAD."""
        return {"QUORUMVAULT_CLOCK_FILE": str(self.file)}

    def jump(self, ms: int) -> None:
        """Move the clock at once."""
        self._set(self._offset_s + ms / 1000)

    def drift(self, rate: float) -> None:
        """Run the clock at this rate from now on; 1.0 keeps its offset."""
        self._stop_moving()
        if rate != 1.0:
            self._moving = asyncio.create_task(self._drift(rate))

    def reset(self) -> None:
        """Restore the machine's time."""
        self._stop_moving()
        self._set(0.0)

    def close(self) -> None:
        """Close the file."""
        self.reset()
        self._map.close()

    async def _drift(self, rate: float) -> None:
        last = time.monotonic()
        while True:
            await asyncio.sleep(STEP_S)
            now = time.monotonic()
            self._set(self._offset_s + (rate - 1.0) * (now - last))
            last = now

    def _stop_moving(self) -> None:
        if self._moving is not None:
            self._moving.cancel()
            self._moving = None

    def _set(self, offset_s: float) -> None:
        self._offset_s = offset_s
        _OFFSET.pack_into(self._map, 0, int(offset_s * 1e9))


async def ahead_s(ops: str) -> float | None:
    """How far a node's wall clock is ahead, by the Date header of an answer; None without one."""
    with contextlib.suppress(aiohttp.ClientError, TimeoutError):
        async with (
            aiohttp.ClientSession(timeout=aiohttp.ClientTimeout(total=2)) as session,
            session.get(f"http://{ops}/livez") as answer,
        ):
            return parsedate_to_datetime(answer.headers["Date"]).timestamp() - time.time()
    return None
