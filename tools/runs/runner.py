"""Runs parts side by side, each with its own log, and stops them when it is interrupted."""

from __future__ import annotations

import contextlib
import math
import os
import re
import shlex
import signal
import time
from collections.abc import Callable, Iterator, Sequence
from pathlib import Path

from tools.runs import leftovers
from tools.runs.parts import Part
from tools.runs.results import (
    FAILED,
    PASSED,
    Result,
    has_failure,
    judge,
    not_passed,
    progress,
)

PROGRESS_S = 60
WATCH_S = 2
"""How often the logs are searched for a failed test, so that a killed run does not forget it."""
TEARDOWN_S = 180
"""How long interrupted tests may take to remove what they have created."""
SUPERVISED = ("setpriv", "--pdeathsig=INT")
"""A part is interrupted even if the runner is killed."""
HUNG_S = 8 * 3600
"""A part that has written nothing for this long is killed. No test has a longer time limit."""
INTERRUPTIONS = (signal.SIGINT, signal.SIGTERM, signal.SIGHUP)
LOCAL_SETTINGS = re.compile(
    "ARGS|MINUTES|MAKEFLAGS|MFLAGS|MAKELEVEL|CARGO_TARGET_DIR|WASM_PROFILE"
    "|PYTHONPATH|PYTEST_.*|QUORUMVAULT_.*|FORCE_COLOR|PY_COLORS"
)
"""No part inherits these. They could select other tests or code, or hide a result in its log."""


def say(text: str) -> None:
    """Print a line. The terminal may be gone, and the cleanup must still go on."""
    with contextlib.suppress(OSError):
        print(text, flush=True)  # noqa: T201


class Runner:
    """Runs parts in the checkout `folder`.

    It calls `on_result` when a part ends, and also at the part's first failed test.
    """

    def __init__(
        self, folder: Path, logs: Path, on_result: Callable[[Part, Result], None] = lambda *_: None
    ) -> None:
        self.results: dict[str, Result] = {}
        self.stopped: list[Part] = []
        """The parts that were still running at the time limit or at an interruption."""
        self._on_result = on_result
        self.was_interrupted = False
        self._folder, self._logs, self._began = folder, logs, time.monotonic()
        self._running: dict[int, tuple[Part, float]] = {}
        """Each running part and the time of its start, by the id of its process."""
        # Under nohup, a closed terminal must not interrupt the run.
        self._signals = {each for each in INTERRUPTIONS if signal.getsignal(each) != signal.SIG_IGN}
        self._signals.add(signal.SIGCHLD)

    @property
    def seconds(self) -> float:
        return time.monotonic() - self._began

    def run(self, parts: Sequence[Part], at_once: int = 1, limit_s: float = math.inf) -> None:
        """Return when no further part can run, the time is over, or a signal has arrived."""
        self._logs.mkdir(parents=True, exist_ok=True)
        mask = signal.pthread_sigmask(signal.SIG_BLOCK, self._signals)
        with leftovers.removed():
            try:
                self._run(parts, at_once, limit_s)
            finally:
                self._stop()
        while signal.sigtimedwait(self._signals, 0):
            pass  # A repeated Ctrl-C must not suppress the table.
        signal.pthread_sigmask(signal.SIG_SETMASK, mask)

    def _run(self, parts: Sequence[Part], at_once: int, limit_s: float) -> None:
        report_at: float = PROGRESS_S
        while self.seconds < limit_s and not self.was_interrupted:
            for part in self._ready(parts)[: at_once - len(self._running)]:
                self._start(part)
            if not self._running:
                return
            self._wait(until_s=min(self.seconds + WATCH_S, limit_s))
            for part, exit_code, seconds in self._ended():
                self._record(part, judge(exit_code, self._read_log(part), seconds))
            self._report_failed_tests()
            if self.seconds >= report_at and self._running:
                report_at = self.seconds + PROGRESS_S
                self._kill_hung_parts()
                logs = {part.name: self._read_log(part) for part, _ in self._running.values()}
                self._say("; ".join(f"{name}: {progress(log)}" for name, log in logs.items()))

    def _kill_hung_parts(self) -> None:
        for pid, (part, _) in self._running.items():
            if time.time() - self._log(part).stat().st_mtime > HUNG_S:
                self._say(f"{part.name} hangs, and is killed")
                os.killpg(pid, signal.SIGKILL)

    def _report_failed_tests(self) -> None:
        for part, began in self._running.values():
            if part.name not in self.results and has_failure(self._read_log(part)):
                self._record(part, Result(FAILED, self.seconds - began))

    def _ready(self, parts: Sequence[Part]) -> list[Part]:
        failed = set(not_passed(self.results, self.results))
        running = {part.name for part, _ in self._running.values()}
        begun = running | self.results.keys()
        waiting = [each for each in parts if each.name not in begun and not failed & {*each.needs}]
        unfinished = running | {part.name for part in waiting}
        return [each for each in waiting if not unfinished & {*each.needs, *each.after}]

    def _start(self, part: Part) -> None:
        self._say(f"{part.name} begins")
        pid = os.posix_spawnp(
            SUPERVISED[0],
            [*SUPERVISED, "env", f"--chdir={self._folder}", *part.command],
            {name: text for name, text in os.environ.items() if not LOCAL_SETTINGS.fullmatch(name)},
            file_actions=[
                (os.POSIX_SPAWN_OPEN, 0, os.devnull, os.O_RDONLY, 0),
                (
                    os.POSIX_SPAWN_OPEN,
                    1,
                    self._log(part),
                    os.O_WRONLY | os.O_CREAT | os.O_TRUNC,
                    0o644,
                ),
                (os.POSIX_SPAWN_DUP2, 1, 2),
            ],
            setsid=True,
            setsigmask=(),
            setsigdef=(*INTERRUPTIONS, signal.SIGQUIT, signal.SIGPIPE, signal.SIGXFSZ),
        )
        self._running[pid] = part, self.seconds

    def _wait(self, until_s: float) -> None:
        """Wait until a child ends, an interruption arrives or the run has lasted this long."""
        received = signal.sigtimedwait(self._signals, max(0, until_s - self.seconds))
        if received and received.si_signo in INTERRUPTIONS:
            self.was_interrupted = True

    def _ended(self) -> Iterator[tuple[Part, int, float]]:
        for pid, exit_code in leftovers.reap():
            if pid in self._running:
                part, began = self._running.pop(pid)
                yield part, exit_code, self.seconds - began

    def _record(self, part: Part, result: Result) -> None:
        self.results[part.name] = result
        self._on_result(part, result)
        self._say(f"{part.name} {result.outcome}")
        if result.outcome != PASSED:
            say(self.advice(part))

    def advice(self, part: Part) -> str:
        """Say where the log of a part is, and how to run the part again."""
        command = f"cd {shlex.quote(str(self._folder))} && {shlex.join(part.command)}"
        return f"  The log of {part.name} is {self._log(part)}. To repeat it:\n    {command}"

    def _stop(self) -> None:
        """Interrupt the running parts. A test that fails because of that does not count."""
        for pid, (part, _) in self._running.items():
            self.stopped.append(part)
            self._say(f"{part.name} is stopped, and may take {TEARDOWN_S} s to clean up")
            os.killpg(pid, signal.SIGINT)
        deadline_s = self.seconds + TEARDOWN_S
        while self._running and self.seconds < deadline_s:
            self._wait(until_s=deadline_s)
            list(self._ended())

    def _log(self, part: Part) -> Path:
        return self._logs / (re.sub(r"[^\w.-]+", "-", part.name) + ".log")

    def _read_log(self, part: Part) -> str:
        return self._log(part).read_text(encoding="utf-8", errors="replace")

    def _say(self, text: str) -> None:
        say(f"{self.seconds / 60:5.1f} min  {text}")
