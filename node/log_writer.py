"""Writes the output of a service on a thread, so that a reader that stalls stops nothing.

Lines wait in a queue of limited size. Those that do not fit or cannot be written are dropped and
counted; when writing works again, one line tells their number.
"""

from __future__ import annotations

import io
import os
import select
import sys
import threading
from collections import deque
from contextlib import ExitStack, contextmanager, redirect_stderr, redirect_stdout, suppress
from typing import TYPE_CHECKING, Any, BinaryIO, Final, cast

if TYPE_CHECKING:
    from collections.abc import Iterator

MAX_QUEUED_BYTES: Final = 1 << 20
"""About 5,000 lines of the request log."""
DRAIN_S: Final = 1.0
"""How long a process that ends waits for the reader of its last lines."""
_DROPPED: Final = b'{"event":"log-dropped","level":"warning","lines":%d}\n'

_writers: list[LogWriter] = []


class LogWriter(io.RawIOBase):
    """A stream whose `write` never blocks or fails. It does not own the descriptor."""

    def __init__(self, descriptor: int) -> None:
        self._descriptor = descriptor
        self._queue: deque[bytes] = deque()
        self._queued_bytes = 0
        """The size of the queued lines, including those that are being written."""
        self._changed = threading.Condition()
        self.dropped = 0
        """The number of lines that were dropped since the start."""
        self._thread = threading.Thread(target=self._run, name="log", daemon=True)
        try:
            self._thread.start()
        except RuntimeError:
            super().close()
            raise
        _writers.append(self)

    def writable(self) -> bool:
        """See `io.IOBase`."""
        return True

    def fileno(self) -> int:
        """See `io.IOBase`."""
        return self._descriptor

    def write(self, data: Any) -> int:
        """Queue whole lines, or drop them."""
        lines = bytes(data)
        with self._changed:
            if self._queued_bytes + len(lines) > MAX_QUEUED_BYTES:
                self.dropped += lines.count(b"\n")
            elif lines:
                self._queue.append(lines)
                self._queued_bytes += len(lines)
                self._changed.notify_all()
        return len(lines)

    def flush(self) -> None:
        """Do nothing. The inherited method raises for a line that is logged after `close`."""

    def drain(self) -> bool:
        """Wait at most DRAIN_S until the queue is empty; returns whether it is."""
        with self._changed:
            return self._changed.wait_for(lambda: not self._queued_bytes, DRAIN_S)

    def close(self) -> None:
        """Drain the queue, give up what remains, and end the thread."""
        if not self.closed:
            drained = self.drain()
            with self._changed:
                super().close()
                self._changed.notify_all()
            _writers.remove(self)
            if drained:
                self._thread.join(DRAIN_S)

    def _run(self) -> None:
        reported = 0
        while lines := self._take():
            unwritten = self._send(lines)
            dropped = self.dropped
            if (
                not unwritten
                and dropped > reported
                and not self._send(_DROPPED % (dropped - reported))
            ):
                reported = dropped
            with self._changed:
                self.dropped += unwritten.count(b"\n")
                self._queued_bytes -= len(lines)
                self._changed.notify_all()

    def _take(self) -> bytes:
        """Wait for queued lines, and remove as many as fit into one atomic write to a pipe.

        All workers share the pipe, so longer writes could be interleaved.
        """
        with self._changed:
            self._changed.wait_for(lambda: self._queue or self.closed)
            lines = b"" if self.closed else self._queue.popleft()
            while lines and self._queue and len(lines) + len(self._queue[0]) <= select.PIPE_BUF:
                lines += self._queue.popleft()
            return lines

    def _send(self, data: bytes) -> bytes:
        """Write the data, and return the part that could not be written, as on a full disk."""
        with suppress(OSError):
            while data:
                data = data[os.write(self._descriptor, data) :]
        return data


def drain_all() -> None:
    """Give the last lines a moment to be written, before the process ends without cleaning up."""
    for writer in _writers.copy():
        writer.drain()


def dropped_lines() -> int:
    """The number of lines that the open writers of this process have dropped."""
    return sum(writer.dropped for writer in _writers)


@contextmanager
def unblocked_output() -> Iterator[None]:
    """Send `sys.stdout` and `sys.stderr` through writers. Do not fork meanwhile."""
    with ExitStack() as undo:
        for stream, redirect in ((sys.stdout, redirect_stdout), (sys.stderr, redirect_stderr)):
            try:
                writer = cast("BinaryIO", LogWriter(stream.fileno()))
            except (AttributeError, ValueError):  # it is closed, or in memory and cannot block
                continue
            except RuntimeError:  # the system refuses a thread; the line that says so must get out
                continue
            text = io.TextIOWrapper(
                writer, stream.encoding, "backslashreplace", line_buffering=True
            )
            undo.enter_context(redirect(undo.enter_context(text)))
        yield
