"""Breaks the duties or threads of a real process that has this folder in its PYTHONPATH.

While the file $DUTY_FAULTS/NAME says "fail" or "hang", every duty of that name does so, whether it
has work or not. With $THREADS set to "manager N" or "worker N", that process gets only N threads.
"""  # noqa: INP001 - Python imports it by this name

import asyncio
import itertools
import os
import threading
from contextlib import suppress
from pathlib import Path

from cluster import duties

LOOK_S = 0.1
_start_duty, _start_thread = duties.Supervisor.start, threading.Thread.start
_manager, _threads = os.getpid(), itertools.count()


def fault(duty):
    with suppress(FileNotFoundError):
        return Path(os.environ["DUTY_FAULTS"], duty.name).read_text()


def start_duty(supervisor, duty):
    wait, turn, limit_s = duty.wait, duty.turn, duty.limit_s
    work = pause_s = None

    async def real_work():
        """It includes the pause before it, so that a fault need not wait for the end of that."""
        nonlocal pause_s
        await asyncio.sleep(pause_s or 0)
        if wait is not None:
            await wait()
        pause_s = await turn()

    async def until_fault_or_end():
        nonlocal work
        if not fault(duty):
            work = work or asyncio.ensure_future(real_work())
            while not (work.done() or fault(duty)):
                await asyncio.wait([work], timeout=LOOK_S)
        duty.limit_s = LOOK_S if fault(duty) else limit_s

    async def faulty_turn():
        nonlocal work
        if fault(duty) == "fail":
            raise MemoryError("a secret")
        while fault(duty):  # noqa: ASYNC110 - another process removes the file
            await asyncio.sleep(LOOK_S)
        if work is not None and work.done():
            ended, work = work, None
            ended.result()

    duty.wait, duty.turn = until_fault_or_end, faulty_turn
    _start_duty(supervisor, duty).task.add_done_callback(lambda _: work and work.cancel())
    return duty


def start_thread(thread):
    process, allowed = os.environ["THREADS"].split()
    if (process == "manager") == (os.getpid() == _manager) and next(_threads) >= int(allowed):
        raise RuntimeError("can't start new thread")
    _start_thread(thread)


if "DUTY_FAULTS" in os.environ:
    duties.CHECK_S = duties.FIRST_PAUSE_S = duties.MAX_PAUSE_S = LOOK_S
    duties.FORGET_S = 5 * LOOK_S
    duties.Supervisor.start = start_duty
if "THREADS" in os.environ:
    threading.Thread.start = start_thread
