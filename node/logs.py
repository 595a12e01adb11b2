"""Structured logs: one JSON object per line, to standard error or a file (I11).

Callers log names of routes, codes, counts and node ids, but never a body, token, account name,
record id or group element. As a safeguard, values of type bytes are replaced. Each request is one
line at level info.
"""

from __future__ import annotations

import logging
import os
import time
from contextlib import suppress
from typing import TYPE_CHECKING, Any, BinaryIO, Final

import msgspec
import structlog

if TYPE_CHECKING:
    from collections.abc import Callable, MutableMapping
    from pathlib import Path

LEVELS: Final = {
    "debug": logging.DEBUG,
    "info": logging.INFO,
    "warning": logging.WARNING,
    "error": logging.ERROR,
}
OWN_LOGGERS: Final = "quorumvault."
"""Prefix of the cluster package's loggers; their arguments hold only node ids and reasons."""
_BINARY: Final = (bytes, bytearray, memoryview)
_stream: BinaryIO | None = None
_encoder = msgspec.json.Encoder(enc_hook=str)


def _without_bytes(
    _logger: object, _method: str, event: MutableMapping[str, Any]
) -> MutableMapping[str, Any]:
    for key, value in event.items():
        if isinstance(value, _BINARY):
            event[key] = "(bytes)"
    return event


class Threshold:
    """The lowest level that is logged, also for libraries."""

    def __init__(self) -> None:
        self._level = LEVELS["info"]

    def set(self, level: str) -> None:
        """Log only messages of at least this level, which is a key of LEVELS."""
        self._level = LEVELS[level]

    def __call__(
        self, _logger: object, method: str, event: MutableMapping[str, Any]
    ) -> MutableMapping[str, Any]:
        """Drop events below the level; a structlog processor."""
        if LEVELS.get(method, logging.ERROR) < self._level:
            raise structlog.DropEvent
        return event


threshold: Final = Threshold()
"""The level of this process; a reload may change it."""


def _render(_logger: object, _method: str, event: MutableMapping[str, Any]) -> bytes:
    return _encoder.encode(event)


def configure(level: str, stream: BinaryIO, node: int) -> structlog.typing.FilteringBoundLogger:
    """Set up logging for this process and return the node's logger.

    Warnings of libraries (aiohttp, asyncio) are logged in the same form. `stream` must neither
    block nor fail (`node.log_writer`).
    """
    global _stream  # noqa: PLW0603 - it belongs to the process
    _stream = stream
    threshold.set(level)
    structlog.configure(
        processors=[
            threshold,
            structlog.processors.add_log_level,
            structlog.processors.TimeStamper(fmt="iso", utc=True, key="t"),
            structlog.processors.format_exc_info,
            _without_bytes,
            _render,
        ],
        wrapper_class=structlog.make_filtering_bound_logger(logging.DEBUG),
        logger_factory=structlog.BytesLoggerFactory(stream),
        cache_logger_on_first_use=True,
    )
    logger: structlog.typing.FilteringBoundLogger = structlog.get_logger().bind(node=node)
    root = logging.getLogger()
    root.handlers = [_Bridge(logger)]
    root.setLevel(logging.WARNING)
    return logger


def reopen(stream: BinaryIO, path: Path, log: structlog.typing.FilteringBoundLogger) -> None:
    """Point `stream` at the file that now has this name; if that fails, keep the old file."""
    try:
        # Without O_NONBLOCK, a named pipe that has no reader would stop the event loop.
        new = os.open(path, os.O_WRONLY | os.O_APPEND | os.O_CREAT | os.O_NONBLOCK, 0o666)
    except OSError as error:
        log.warning("log-file", text=f"log.file was not reopened: {error}; correct it, send SIGHUP")
        return
    os.set_blocking(new, True)
    os.dup2(new, stream.fileno(), inheritable=False)  # atomic for threads that are logging
    os.close(new)


def file_alarms(path: Path | None) -> tuple[str, ...]:
    """An alarm if this process logs to a file that is no longer at `path`."""
    if path is None or _stream is None:
        return ()
    with suppress(OSError):
        if os.path.samestat(os.fstat(_stream.fileno()), path.stat()):
            return ()
    return (f"the log file {path} was deleted, moved or replaced: send SIGHUP to the node",)


class Throttle:
    """Allows at most `limit` lines a second and counts the others."""

    def __init__(self, limit: int, clock: Callable[[], float] = time.monotonic) -> None:
        self._limit = limit
        self._clock = clock
        self._second = -1
        self._count = 0
        self._omitted = 0

    def admit(self) -> bool:
        """Whether the next line may be written."""
        self._advance()
        self._count += 1
        return self._count <= self._limit

    def take_omitted(self) -> int:
        """Lines omitted in past seconds since the last call."""
        if self._count > self._limit:  # an idle node asks every second, for each kind of event
            self._advance()
        omitted, self._omitted = self._omitted, 0
        return omitted

    def _advance(self) -> None:
        second = int(self._clock())
        if second != self._second:
            self._omitted += max(0, self._count - self._limit)
            self._second, self._count = second, 0


class _Bridge(logging.Handler):
    """Logs the messages of libraries, without their arguments: these could hold secrets."""

    def __init__(self, logger: structlog.typing.FilteringBoundLogger) -> None:
        super().__init__(logging.WARNING)
        self._logger = logger

    def emit(self, record: logging.LogRecord) -> None:
        kind = record.exc_info[0].__name__ if record.exc_info and record.exc_info[0] else None
        ours = record.name.startswith(OWN_LOGGERS)
        text = record.getMessage() if ours else str(record.msg)
        self._logger.warning("library", source=record.name, text=text, error=kind)
