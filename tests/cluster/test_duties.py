"""The supervisor, in virtual time."""

import asyncio
import itertools
from contextlib import suppress

import pytest

from cluster.duties import CHECK_S, FORGET_S, TURN_S, Duty, Supervisor, until_next
from tests.support.virtual_time import in_virtual_time, now, pass_time


class Panic(BaseException):
    pass


async def fail():
    raise ValueError


@pytest.mark.parametrize("step", ["wait", "turn"])
@pytest.mark.parametrize("error", [MemoryError, Panic, asyncio.CancelledError])
@in_virtual_time
async def test_a_failing_duty_is_reported_once_and_continues_after_growing_pauses(step, error):
    said, times = [], []
    supervisor = Supervisor(lambda *line: said.append(line))

    async def broken():
        times.append(now())
        if len(times) < 8:
            raise error("a secret")
        return 1000

    steps = {"turn": lambda: pass_time(0, 1000)} | {step: broken}
    supervisor.start(Duty("sinks", subject="copy", **steps))
    await pass_time(90)
    problem = supervisor.problems()["sinks"]
    assert problem.startswith(f"the duty sinks (copy) failed with {error.__name__} at cluster/test")
    assert "secret" not in problem
    await pass_time(2)
    assert [b - a for a, b in itertools.pairwise(times)] == [1, 2, 4, 8, 16, 30, 30]
    assert said == [(problem, True), ("the duty sinks no longer fails", False)]
    assert (supervisor.problems(), supervisor.errors) == ({}, {"sinks": 7})


@in_virtual_time
async def test_a_long_turn_shows_until_it_ends_but_waiting_and_pausing_never_do():
    supervisor = Supervisor()
    supervisor.start(Duty("slow", lambda: pass_time(1000, 5000)))
    supervisor.start(Duty("idle", fail, asyncio.Event().wait))
    for moment, names in (
        (TURN_S - 1, []),
        (TURN_S + CHECK_S + 1, ["slow"]),
        (999, ["slow"]),
        (1001, []),
        (5000, []),
    ):
        await pass_time(moment - now())
        assert list(supervisor.problems()) == names


@in_virtual_time
async def test_a_pause_of_the_machine_is_no_hang():
    supervisor = Supervisor()
    supervisor.start(Duty("busy", asyncio.Event().wait))
    await pass_time(1)
    asyncio.get_running_loop()._selector.now += 86_400
    await pass_time(TURN_S / 2)
    assert not supervisor.problems()


@in_virtual_time
async def test_an_error_is_no_longer_shown_if_no_more_work_comes_or_the_duty_is_stopped():
    supervisor, work = Supervisor(), asyncio.Semaphore(1)
    supervisor.start(Duty("once", fail, work.acquire))
    always = supervisor.start(Duty("always", fail))
    await pass_time(FORGET_S + 2 * CHECK_S)
    assert list(supervisor.problems()) == ["always"]
    await always.stop()
    assert not supervisor.problems()


@in_virtual_time
async def test_many_duties_with_one_problem_log_one_line_and_survive_a_failing_log():
    said = []
    supervisor = Supervisor(lambda *line: said.append(line) or 1 / 0)
    for tenant in range(500):
        supervisor.start(Duty("webhooks", fail, subject=str(tenant)))
    await pass_time(2)
    assert (len(said), supervisor.errors) == (1, {"webhooks": 1000})


@in_virtual_time
async def test_a_duty_stops_even_if_its_turn_swallows_the_cancellation():
    async def stubborn():
        with suppress(asyncio.CancelledError):
            await pass_time(100)
        return 100

    duty = Supervisor().start(Duty("stubborn", stubborn))
    await pass_time(1)
    await asyncio.wait_for(duty.stop(), 1)
    assert now() == 1


async def turns_of(seconds: list[float], first_s: float = 0) -> list[float]:
    """When the turns of a duty with an interval of 1 s begin, if they take this long."""
    await pass_time(first_s)
    began = []
    for each in seconds:
        began.append(now())
        await pass_time(each)
        await pass_time(until_next(1))
    return began


@pytest.mark.parametrize("late_s", [0.2, 0.5, 0.99, 1.7])
@in_virtual_time
async def test_a_duty_that_runs_late_takes_fewer_turns(late_s):
    for before, after in itertools.pairwise(await turns_of([late_s] * 20)):
        assert 0.94 <= after - before - late_s <= 1.01


@in_virtual_time
async def test_idle_duties_come_to_wake_together_also_after_a_busy_time():
    idle = [0.002] * 30
    duties = turns_of(idle), turns_of(idle, first_s=0.9), turns_of([0.3, 0.7, 0.4, *idle])
    for began in await asyncio.gather(*duties):
        last = round(began[-1])
        assert began[-5:] == pytest.approx(range(last - 4, last + 1), abs=0.001)
