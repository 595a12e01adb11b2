"""Lends connections to threads, for the packages whose connections are not thread-safe.

A server or its firewall may admit only a few connections, and its refusal can look like any other
failure. So if a new connection fails while another one is open, the pool assumes such a limit and
raises no error. That is only a guess, so the pool later tries to open more connections, one at a
time and in the background.

A refused login fixes the limit at the present number of connections, because a server may ban a
user who repeats the login. If all connections are then lost and a new login succeeds, the pool
tries further logins one at a time. After a second refusal, the limit lasts until the pool is
closed.
"""

from __future__ import annotations

import contextlib
import ftplib
import logging
import math
import re
import threading
import time
from typing import TYPE_CHECKING, Final, Generic, TypeVar

from quorumvault.storage.errors import StorageError
from quorumvault.storage.failures import classify

if TYPE_CHECKING:
    from collections.abc import Callable, Iterator

T = TypeVar("T")

FIRST_PAUSE_S: Final = 30.0
"""The pause between new connections once one was refused. It doubles after each further refusal.
A firewall such as `ufw limit` blocks a device that opens six connections within this time."""
_TURNED_AWAY: Final = re.compile(r"refused|reset|closed|EOF|banner|Unable to connect|No existing")

log: Final = logging.getLogger("quorumvault.sftp")


class Pool(Generic[T]):
    """A pool of connections to one server, which begins with `first` and opens more on demand."""

    def __init__(self, first: T, connect: Callable[[], T], disconnect: Callable[[T], None]) -> None:
        self._connect, self._disconnect = connect, disconnect
        self._changed = threading.Condition()
        self._idle = [first]
        self._open_count = 1  # idle or lent
        self._opening_count = 0
        self._max_count = math.inf  # lowered by a refused login
        self._has_lifted_limit = False  # this happens only once
        self._pause_s = 0.0  # between new connections; 0 until one is refused
        self._paused_until = -math.inf

    @contextlib.contextmanager
    def one(self) -> Iterator[T]:
        """Lend a connection for one call, and discard it if the call's error may have broken it."""
        connection = self._take()
        try:
            yield connection
        except BaseException as error:
            if _is_answer(error):
                self._give_back(connection)
            else:
                self._discard(connection)  # the idle ones have probably failed too
            raise
        self._give_back(connection)

    def close(self) -> None:
        """Close the idle connections, and forget all limits. Later calls may open new ones."""
        with self._changed:
            self._max_count, self._has_lifted_limit = math.inf, False
        self._discard()

    def _discard(self, *lent: T) -> None:
        """Close the idle connections and the given ones."""
        with self._changed:
            closing, self._idle = [*self._idle, *lent], []
            self._open_count -= len(closing)
            self._pause(0)
            self._changed.notify_all()
        for each in closing:
            self._disconnect(each)

    def _take(self) -> T:
        while True:
            with self._changed:
                while not self._idle and (wait_s := self._until_connecting()) != 0:
                    self._changed.wait(wait_s)
                if self._idle:
                    return self._idle.pop()
                if pause_s := self._pause_s:
                    threading.Thread(target=self._try_again, args=[pause_s], daemon=True).start()
                self._opening_count += 1
            if not pause_s and (connection := self._open(0)) is not None:
                return connection

    def _try_again(self, pause_s: float) -> None:
        """Try to open one more connection in the background, after an earlier one was refused.

        No call depends on this attempt alone, because a firewall may stall it until the time limit.
        """
        with contextlib.suppress(Exception):  # none is open, so the next call connects by itself
            if (connection := self._open(pause_s)) is None:
                return
            with self._changed:
                if self._pause_s:
                    self._give_back(connection)
                    return
                self._open_count -= 1  # the pool was closed meanwhile
                self._changed.notify_all()
            self._disconnect(connection)

    def _open(self, earlier_pause_s: float) -> T | None:
        """Open a connection that the caller has already counted in `_opening_count`.

        Returns None if it is refused while another connection is open.
        """
        open_before = self._open_count
        try:
            connection = self._connect()
        except Exception as error:  # each package has its own exceptions
            with self._changed:
                # The connections for whose sake a login was refused may have broken meanwhile.
                if not _may_pass(error) and (limit := self._open_count or open_before):
                    self._max_count = limit
                elif self._open_count:
                    self._pause(max(FIRST_PAUSE_S, 2 * earlier_pause_s))
                else:
                    raise
            log.info("The server seems to limit its connections, so the open ones are shared.")
            return None
        else:
            with self._changed:
                if not (self._open_count or self._has_lifted_limit) and self._max_count < math.inf:
                    self._max_count, self._has_lifted_limit = math.inf, True
                self._open_count += 1
                self._max_count = max(self._max_count, self._open_count)
                if self._pause_s:
                    self._pause(FIRST_PAUSE_S)
            return connection
        finally:
            with self._changed:
                self._opening_count -= 1
                self._changed.notify_all()

    def _until_connecting(self) -> float | None:
        """The seconds until a connection may be opened, or None if waiting alone does not help."""
        is_full = self._open_count + self._opening_count >= self._max_count
        seeks_limit = self._has_lifted_limit and self._max_count == math.inf
        one_at_a_time = self._pause_s or seeks_limit
        if is_full or (one_at_a_time and self._opening_count):
            return None
        return max(0, self._paused_until - time.monotonic())

    def _pause(self, seconds: float) -> None:
        self._pause_s, self._paused_until = seconds, time.monotonic() + seconds

    def _give_back(self, connection: T) -> None:
        with self._changed:
            self._idle.append(connection)
            self._changed.notify_all()


def naming_limits(connect: Callable[[], T]) -> T:
    """Call `connect`, and explain a connection that the server rejects without a reason.

    The error then says that the server may be down or may limit its connections.
    """
    try:
        return connect()
    except StorageError:
        raise
    except Exception as error:  # each package has its own exceptions
        failure = classify(error)
        if failure.kind != "unreachable" or not _TURNED_AWAY.search(failure.text):
            raise
        hint = "The server is down, or it or its firewall has a limit on connections"
        raise ConnectionError(f"{failure.text}. {hint}") from None


def _may_pass(error: Exception) -> bool:
    """Whether a failure to connect may be temporary, unlike wrong credentials or settings."""
    if isinstance(error, StorageError):
        return False
    if isinstance(error, ftplib.error_temp):
        return str(error).startswith("421")  # 430 is a wrong password
    return classify(error).kind in {"unreachable", "timeout"}


def _is_answer(error: BaseException) -> bool:
    """Whether the server has refused a request over a connection that still works."""
    if type(error) is OSError and error.errno is None:  # paramiko's error for any other status
        return classify(error).kind not in {"unreachable", "timeout"}
    return isinstance(error, FileNotFoundError | FileExistsError | PermissionError)
