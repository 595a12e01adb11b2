"""The supervisor of a process's long-lived work (docs/runbooks/DutyFailing.md).

A duty waits for work and then does it, again and again; each repetition is an *iteration*. After an
unexpected error, it is reported and continues after a pause. An iteration that takes too long is
reported too. It is not cancelled, because it may only be slow, and a thread that it waits for
cannot be stopped anyway.

Raft and the store must not continue after an error, so their calls go through
`cluster.host.failstop`, which ends the process.
"""

from __future__ import annotations

import asyncio
import traceback
from contextlib import asynccontextmanager, suppress
from dataclasses import dataclass, field
from pathlib import PurePath
from typing import TYPE_CHECKING, Final, NamedTuple

from cluster import threads
from quorumvault_engines.running_time import RunningClock, waits

if TYPE_CHECKING:
    from collections.abc import AsyncIterator, Awaitable, Callable

FIRST_PAUSE_S: Final = 1.0
MAX_PAUSE_S: Final = 30.0
TURN_S: Final = 120.0
"""The usual time limit for one iteration of a duty. It is twice what a name lookup and a request
may take together, so a server that is unavailable never makes a duty look hung."""
FORGET_S: Final = 2 * MAX_PAUSE_S
"""An error is shown until an iteration succeeds, but at most this long, because more work may
never come."""
CHECK_S: Final = 5.0
CATCH_UP: Final = 0.05
"""The fraction of its interval by which a periodic duty may shorten a pause to stay on schedule."""
ALARM: Final = "the duty "
"""Each text about a duty begins with these words."""


def until_next(interval_s: float) -> float:
    """Return the pause before the next iteration of a periodic duty.

    All duties aim at multiples of their interval on one clock, so an idle process seldom wakes. A
    duty that is behind its schedule catches up only a little in each iteration. So it runs less
    often while the process lacks CPU time, and then gradually returns to its schedule.
    """
    return interval_s - min(_loop_time() % interval_s, CATCH_UP * interval_s)


def _loop_time() -> float:
    return asyncio.get_running_loop().time()


@asynccontextmanager
async def running_timeout(limit_s: float) -> AsyncIterator[None]:
    """Like `asyncio.timeout`, but without the time in which this process was stopped."""
    loop, timeouts = asyncio.get_running_loop(), waits(_loop_time, limit_s)
    timer: asyncio.TimerHandle

    def check() -> None:
        nonlocal timer
        if (wait_s := next(timeouts, None)) is None:
            limit.reschedule(loop.time())
        else:
            timer = loop.call_later(wait_s, check)

    async with asyncio.timeout(None) as limit:
        timer = loop.call_later(next(timeouts, 0), check)
        try:
            yield
        finally:
            timer.cancel()


@dataclass(eq=False)
class Duty:
    """A piece of long-lived work, which `Supervisor.start` runs.

    Attributes:
        name: the kind of work, which becomes the label of a metric.
        turn: runs one iteration and handles the failures that it expects. It may return the
            seconds to pause afterwards.
        wait: returns when there is work, however long that takes.
        limit_s: an iteration that takes longer counts as hung.
        subject: tells duties of one name apart, such as a tenant's name.

    """

    name: str
    turn: Callable[[], Awaitable[float | None]]
    wait: Callable[[], Awaitable[object]] | None = None
    limit_s: float = TURN_S
    subject: str = ""
    task: asyncio.Task[None] | None = field(default=None, init=False)
    is_cancelled: bool = field(default=False, init=False)

    def __str__(self) -> str:
        return f"{ALARM}{self.name} ({self.subject})" if self.subject else f"{ALARM}{self.name}"

    def cancel(self) -> None:
        """End the duty without waiting for it."""
        self.is_cancelled = True
        if self.task is not None:
            self.task.cancel()

    async def stop(self) -> None:
        """End the duty, and wait until it has cleaned up."""
        self.cancel()
        if self.task is not None:
            await asyncio.wait([self.task])


class _Problem(NamedTuple):
    text: str
    seen_at: float


class Supervisor:
    """Runs the duties of one process on its event loop.

    `report(text, is_problem)` is called when a problem begins or ends. A node may have thousands
    of duties of one name, so a problem that they share is reported once.
    """

    def __init__(self, report: Callable[[str, bool], object] = lambda *_: None) -> None:
        self._report = report
        self._clock = RunningClock(_loop_time, TURN_S, CHECK_S)
        self._now = 0.0
        """The time on `_clock` when the duties were last checked."""
        self._deadlines: dict[Duty, float] = {}
        self._problems: dict[str, dict[Duty, _Problem]] = {}
        self._running: set[Duty] = set()
        """References to the running duties. The event loop itself does not keep a waiting task
        alive."""
        self.errors: dict[str, int] = {}
        """The number of unexpected errors, for each name that has been started."""

    def start(self, duty: Duty) -> Duty:
        """Run the duty until it is cancelled or stopped."""
        if not self.errors:
            self._check()
        self.errors.setdefault(duty.name, 0)
        self._problems.setdefault(duty.name, {})
        duty.task = asyncio.create_task(self._run(duty), name=str(duty))
        return duty

    def problems(self) -> dict[str, str]:
        """Return, for each duty name that has a problem, a description of one failure or hang."""
        return {
            name: next(f"{duty} {problem.text}" for duty, problem in found.items())
            for name, found in self._problems.items()
            if found
        }

    async def _run(self, duty: Duty) -> None:
        self._running.add(duty)
        retry_s = FIRST_PAUSE_S
        try:
            while not duty.is_cancelled:  # an iteration may swallow the cancellation
                try:
                    pause_s, retry_s = await self._run_once(duty), FIRST_PAUSE_S
                except (GeneratorExit, KeyboardInterrupt, SystemExit):
                    raise
                except BaseException as error:  # includes a panic of Rust, and a cancelled future
                    is_ending = duty.task is not None and duty.task.cancelling()
                    if is_ending and isinstance(error, asyncio.CancelledError):
                        raise
                    self.errors[duty.name] += 1
                    self._show(duty, _describe(error))
                    pause_s, retry_s = retry_s, min(2 * retry_s, MAX_PAUSE_S)
                if pause_s is not None and not duty.is_cancelled:
                    await asyncio.sleep(pause_s)
        finally:
            self._running.discard(duty)
            self._problems[duty.name].pop(duty, None)

    async def _run_once(self, duty: Duty) -> float | None:
        if duty.wait is not None:
            await duty.wait()
        self._deadlines[duty] = self._now + duty.limit_s
        try:
            pause_s = await duty.turn()
        finally:
            del self._deadlines[duty]
        self._clear(duty)
        return pause_s

    def _check(self) -> None:
        asyncio.get_running_loop().call_later(until_next(CHECK_S), self._check)
        self._now = self._clock.now()
        for duty, deadline in self._deadlines.items():
            if self._now > deadline:
                self._show(duty, f"hangs: its work has taken more than {duty.limit_s:g} s")
        for found in self._problems.values():
            for duty in [each for each in found if self._now > found[each].seen_at + FORGET_S]:
                self._clear(duty)

    def _show(self, duty: Duty, text: str) -> None:
        found = self._problems[duty.name]
        is_new = all(each.text != text for each in found.values())
        found[duty] = _Problem(text, self._now)
        if is_new:
            with suppress(Exception):  # a log that fails must not end the duty
                self._report(f"{duty} {text}", True)

    def _clear(self, duty: Duty) -> None:
        found = self._problems[duty.name]
        if found.pop(duty, None) and not found:
            self._report(f"{ALARM}{duty.name} no longer fails", False)


def _describe(error: BaseException) -> str:
    """Name the error's class and place. Its message is left out, because it may quote a secret."""
    if threads.is_refusal(error):
        return f"failed: {threads.REFUSED}"
    *_, (frame, line) = traceback.walk_tb(error.__traceback__)
    file = "/".join(PurePath(frame.f_code.co_filename).parts[-2:])
    return f"failed with {type(error).__name__} at {file}:{line}"
