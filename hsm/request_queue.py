"""Hands requests from event loops to the PKCS#11 thread, and the answers back.

A hand-over between threads costs more than a request. So a loop wakes the thread once for all
requests of one round, and the thread wakes the loop once for all answers. Finished answers never
wait for anything slow: a slow device, a stamp, or the pause for a busy device.

Requests are served in the order of their arrival, but some get a head start (I14). A stamp always
goes first, because an election waits for it. Sealing and unsealing are short, and they complete
calls on which the vault has already spent work. So they overtake requests for shares, but cannot
starve them.

There is no lock: a deque is thread-safe, and each flag is cleared before the queue is read, so a
race can only cause a needless wake-up.
"""

from __future__ import annotations

import asyncio
import contextlib
import math
import time
from collections import defaultdict, deque
from typing import TYPE_CHECKING, Any, Final, TypeAlias, TypeVar

from hsm.errors import HsmBusy
from hsm.requests import OperationStats

if TYPE_CHECKING:
    from collections.abc import Callable

    from hsm.module import Module
    from hsm.probe import SeatKeys
    from hsm.requests import HsmStats, Operation
    from hsm.token import OpenToken

_T = TypeVar("_T")
Work: TypeAlias = "Callable[[OpenToken, SeatKeys], object]"
_Answer: TypeAlias = "tuple[asyncio.Future[Any], object, Exception | None]"

MAX_WAITING: Final = 4096
"""The most requests in the queue. This bounds the memory if peers send more requests than honest
nodes would admit."""
HEAD_START_S: Final[dict[Operation, float]] = {
    "write_stamp": math.inf,
    "seal": 3.0,
    "unseal": 3.0,
    "subset_prfs": 0.0,
}
BATCH_S: Final = 0.01
"""After this time a batch ends: its answers are delivered, and timers and other tokens run."""


class RequestQueue:
    """The waiting requests of one token. `run` executes one of them, on the PKCS#11 thread."""

    def __init__(self, module: Module, run: Callable[[Work], object], stats: HsmStats) -> None:
        self.fast_device = module.in_process
        """Whether the device signs in microseconds."""
        self._module = module
        self._run = run
        self._stats = stats
        self._waiting: dict[Operation, deque[tuple[asyncio.Future[Any], Work, float]]] = {
            operation: deque() for operation in HEAD_START_S
        }
        self._answers: dict[asyncio.AbstractEventLoop, list[_Answer]] = defaultdict(list)
        self._waking_loop: asyncio.AbstractEventLoop | None = None
        """The event loop that has scheduled a wake-up of the PKCS#11 thread for the end of its
        current iteration, if any."""
        self._posted = False

    def __len__(self) -> int:
        return sum(map(len, self._waiting.values()))

    def submit(
        self, operation: Operation, work: Callable[[OpenToken, SeatKeys], _T]
    ) -> asyncio.Future[_T]:
        """Queue a request of the running loop; raises HsmBusy, LoadedBeforeFork."""
        if operation != "write_stamp" and len(self) >= MAX_WAITING:
            self._stats.busy += 1
            raise HsmBusy(len(self))
        loop = asyncio.get_running_loop()
        if self._waking_loop is not loop:
            self._module.check_process()
            self._waking_loop = loop
            loop.call_soon(self._after_round)
        future: asyncio.Future[_T] = loop.create_future()
        self._waiting[operation].append((future, work, time.monotonic()))
        return future

    def _after_round(self) -> None:
        self._waking_loop = None
        self._post_batch()

    def _post_batch(self) -> None:
        if len(self) and not self._posted:
            self._posted = True
            self._module.thread.post(self._serve_batch, before_pause=self._deliver)

    def _next_operation(self) -> Operation | None:
        ranks = [(x[0][2] - HEAD_START_S[name], name) for name, x in self._waiting.items() if x]
        return min(ranks)[1] if ranks else None

    def _serve_batch(self) -> None:
        self._posted = False
        counters = self._stats.operations
        deadline = time.monotonic() + BATCH_S
        while operation := self._next_operation():
            future, work, since = self._waiting[operation].popleft()
            if future.cancelled():
                continue
            slow = operation == "write_stamp" or not self.fast_device
            if slow:
                self._deliver()
            counter = counters.get(operation) or counters.setdefault(operation, OperationStats())
            try:
                answer: _Answer = (future, self._run(work), None)
                counter.done += 1
            except Exception as error:  # noqa: BLE001 - the caller of the request gets it
                answer = (future, None, error)
                counter.failed += 1
            self._answers[future.get_loop()].append(answer)
            now = time.monotonic()
            counter.seconds += now - since
            if slow or now > deadline:
                break
        self._post_batch()
        self._deliver()

    def _deliver(self) -> None:
        while self._answers:
            loop, answers = self._answers.popitem()
            with contextlib.suppress(RuntimeError):  # the loop is closed
                loop.call_soon_threadsafe(_resolve, answers)


def _resolve(answers: list[_Answer]) -> None:
    for future, result, error in answers:
        if future.done():
            continue
        if error is None:
            future.set_result(result)
        else:
            future.set_exception(error)
