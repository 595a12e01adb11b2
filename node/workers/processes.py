"""Forks the workers of a node, and makes all of them end together.

The kernel kills a worker when the manager ends, and the manager ends when a worker does. A worker
that fails prints nothing: it sends its reason to the manager, so that a node has one last line and
one exit code. That message and those of the start use a pipe that needs no event loop.
"""

from __future__ import annotations

import asyncio
import gc
import os
import signal
import socket
import time
import traceback
from contextlib import suppress
from dataclasses import dataclass
from itertools import chain
from multiprocessing.connection import Pipe
from typing import TYPE_CHECKING, Final, NamedTuple, NoReturn

from cluster import fatal
from cluster.fatal import EXIT_FATAL, end_process
from node.exits import (
    EXIT_OK,
    EXIT_UNEXPECTED,
    StartRefused,
    code_for,
    explaining_refused_threads,
)
from node.hardening import end_with_parent
from node.log_writer import drain_all, unblocked_output
from quorumvault_engines.running_time import waits

if TYPE_CHECKING:
    from collections.abc import Callable, Iterator
    from contextlib import AsyncExitStack
    from multiprocessing.connection import Connection

    from node.workers.group import WorkerGroup

EXIT_S: Final = 8.0
"""How long the workers may take to close their stores and HSM sessions."""
REASON_S: Final = 1.0
"""How long the manager waits for the reason of a worker whose channel has closed."""


class _End(NamedTuple):
    line: str
    exit_code: int


@dataclass(frozen=True)
class Parent:
    """A forked worker's connection to worker 0, the manager, which has forked it."""

    pipe: Connection
    control: socket.socket
    """For the `WorkerGroup`."""

    def wait_for_start(self) -> int | None:
        """Wait until the manager lets this worker open its store.

        Returns the incarnation, which numbers the starts of the node, or None if the manager has
        given up.
        """
        incarnation: int | None = self.pipe.recv()
        return incarnation

    def report_fatal(self, line: str) -> None:
        """Write the rest of the log, and have the manager end the node with this line."""
        drain_all()
        self.pipe.send(_End(line, EXIT_FATAL))

    def report_open(self, audit_head: bytes) -> None:
        """Tell the manager that this worker's store is open.

        `audit_head` is the store's copy of the number and hash of the audit trail's last line.
        """
        self.pipe.send(audit_head)


@dataclass
class _Child:
    index: int
    pid: int
    pipe: Connection
    control: socket.socket
    exit_code: int | None = None

    def receive(self) -> bytes | _End:
        """The next message, or how the process ended without one; blocks."""
        try:
            message: bytes | _End = self.pipe.recv()
        except (EOFError, ConnectionError):
            code = self.wait()
            how = f"with exit code {code}" if code >= 0 else f"by signal {-code}"
            line = f"worker {self.index} (process {self.pid}) ended {how}; start the node again"
            return _End(line, EXIT_FATAL if code else EXIT_OK)
        return message

    def wait(self) -> int:
        if self.exit_code is None:
            self.exit_code = os.waitstatus_to_exitcode(os.waitpid(self.pid, 0)[1])
        return self.exit_code

    def end_within(self, timeouts: Iterator[float]) -> _End:
        for wait_s in chain(timeouts, [0.0]):  # another worker may have used up the time
            while self.pipe.poll(wait_s):
                if isinstance(message := self.receive(), _End):
                    return message
        return _End(f"worker {self.index} (process {self.pid}) hangs and is killed", EXIT_FATAL)

    def end_node(self) -> NoReturn:
        end_process(self.end_within(waits(time.monotonic, REASON_S)).line)


class Children:
    """The worker processes that worker 0 has forked; there are none in a node with one worker."""

    def __init__(self) -> None:
        self._children: list[_Child] = []

    def fork(self, index: int, work: Callable[[int, Parent], None]) -> None:
        """Run `work` in a new process. Call it before any thread, loop, store or HSM is in use.

        Raises:
            StartRefused: the system refuses another process.

        """
        gc.freeze()  # a collection would write to the pages that the processes share
        manager = os.getpid()
        try:
            (pipe, their_pipe), (control, their_control) = Pipe(), socket.socketpair()
            pid = os.fork()
        except OSError as error:
            raise StartRefused(
                f"worker {index} cannot be started ({error.strerror}); raise the limits on"
                " processes and open files, or lower workers",
                code_for(error),
            ) from error
        self._children.append(_Child(index, pid, pipe, control))
        if pid == 0:
            for child in self._children:
                child.pipe.close()
                child.control.close()
            self._children.clear()
            _run_child(index, manager, Parent(their_pipe, their_control), work)
        their_pipe.close()
        their_control.close()

    def start(self, incarnation: int) -> None:
        """Let the workers open their stores."""
        for child in self._children:
            with suppress(ConnectionError):  # `wait_until_open` tells why
                child.pipe.send(incarnation)

    def wait_until_open(self) -> list[bytes]:
        """Wait until every forked worker has opened its store; raises StartRefused if one fails.

        Returns each store's copy of the number and hash of the audit trail's last line, by which
        the node notices lost lines.
        """
        heads = []
        for child in self._children:
            if isinstance(message := child.receive(), _End):
                raise StartRefused(*message)
            heads.append(message)
        return heads

    async def connect(self, group: WorkerGroup, closing: AsyncExitStack) -> None:
        """Add the workers to the group.

        From then on, the node exits if one of them does, until `closing` stops them.
        """
        loop = asyncio.get_running_loop()
        closing.callback(group.close)
        for child in self._children:
            # A worker whose disk hangs cannot exit, so its channel stays open.
            loop.add_reader(child.pipe.fileno(), child.end_node)
            closing.callback(loop.remove_reader, child.pipe.fileno())
            await group.connect(child.index, child.control, child.end_node)

    def close(self) -> str:
        """Wait until the workers have ended, or kill them after EXIT_S; returns why one failed."""
        children, self._children = self._children, []
        timeouts, failure = waits(time.monotonic, EXIT_S), ""
        for child in children:
            child.control.close()
            with suppress(ConnectionError):
                child.pipe.send(None)
        for child in children:
            end = child.end_within(timeouts)
            if end.exit_code:
                failure = failure or end.line
            if child.exit_code is None:
                os.kill(child.pid, signal.SIGKILL)
                child.wait()
            child.pipe.close()
        return failure


def _run_child(
    index: int, manager: int, parent: Parent, work: Callable[[int, Parent], None]
) -> NoReturn:
    """Run `work` in the forked process, and then exit.

    It must never return, because the process would then continue with the manager's code.
    """
    code = EXIT_UNEXPECTED
    try:
        end_with_parent(manager)
        # A terminal and systemd signal all processes, but only the manager knows the order.
        for number in (signal.SIGTERM, signal.SIGINT, signal.SIGHUP):
            signal.signal(number, signal.SIG_IGN)
        fatal.report_with(parent.report_fatal)
        with explaining_refused_threads():
            work(index, parent)
        code = EXIT_OK
    except StartRefused as refused:
        parent.pipe.send(_End(str(refused), refused.exit_code))
    except OSError as error:
        parent.pipe.send(_End(str(error), code_for(error)))
    except Exception:  # noqa: BLE001 - the outermost place of this process
        with unblocked_output():
            traceback.print_exc()
    finally:
        os._exit(code)
