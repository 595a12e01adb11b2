"""Stalls, bursts and another tenant's flood refuse no call that a full wait would serve (I14)."""

import asyncio

import pytest

from node.admission.queue import WAIT_S, CallQueue, waited_for_log
from node.admission.report import Refusals
from node.api.replica import PROPOSE_S
from node.problems import Problem
from tests.support.virtual_time import in_virtual_time, now, pass_time

CAPACITY = 6
"""The calls that the slow HSM serves in a second."""


def evenly(rate, seconds):
    return [number / rate for number in range(rate * seconds)]


def slow_hsm():
    lock = asyncio.Lock()

    async def work():
        async with lock:
            await pass_time(1 / CAPACITY)

    return work


def stalled(resource, until):
    async def work():
        seconds = min(PROPOSE_S, max(0.01, until - now()))
        await pass_time(seconds)
        if resource == "log":
            waited_for_log(seconds)

    return work


async def refused(queue, work, arrivals, tenant="a"):
    """Send a call at each of these times, and return the times of those that got no turn."""
    times = []

    async def call(number, arrival):
        await pass_time(arrival)
        try:
            async with queue.admitted(tenant, f"{tenant}{number}".encode(), lambda: False):
                await work()
        except Problem:
            times.append(arrival)

    await asyncio.gather(*(call(*each) for each in enumerate(arrivals)))
    return times


@pytest.mark.parametrize("resource", ["log", "hsm"])
@pytest.mark.parametrize("stall_s", [3, 8, 12, 18, 25, 40])
@in_virtual_time
async def test_a_call_is_served_if_a_stall_ends_within_its_wait(resource, stall_s):
    times = await refused(CallQueue(1024), stalled(resource, stall_s), evenly(5, stall_s + 10))
    assert [arrival for arrival in times if arrival + WAIT_S > stall_s + 1] == []


@pytest.mark.parametrize("period_s", [3, 4, 5, 6, 8])
@in_virtual_time
async def test_bursts_below_the_capacity_do_not_prolong_an_overload(period_s):
    bursts = [*range(31, 90, period_s)] * (CAPACITY - 1) * period_s
    times = await refused(CallQueue(1024), slow_hsm(), evenly(2 * CAPACITY, 30) + bursts)
    assert max(times) < 60


@in_virtual_time
async def test_a_tenant_and_its_burst_are_served_beside_a_lasting_flood():
    queue, work = CallQueue(1024), slow_hsm()
    of_flood, of_other = await asyncio.gather(
        refused(queue, work, evenly(3 * CAPACITY, 50)),
        refused(queue, work, evenly(1, 50) + [35] * 12, tenant="b"),
    )
    assert of_flood
    assert of_other == []


@in_virtual_time
async def test_refusals_keep_reporting_the_overload_that_extends_the_grace_period():
    queue = CallQueue(1024)
    queue.refusals = Refusals(now)
    flood = asyncio.create_task(refused(queue, slow_hsm(), evenly(2 * CAPACITY, 70)))
    await pass_time(2 * WAIT_S)
    while not flood.done():
        assert queue.report().short == "hsm"
        await pass_time(1)
