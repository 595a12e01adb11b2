"""Who gets a turn when more calls arrive than a worker can serve (I14), in virtual time."""

import asyncio
import math
import random
from collections import Counter

import pytest

from node.admission.call_time import DEVICE_S, HALF_LIFE_S, CallTime
from node.admission.limit import FIRST_LIMIT, CallLimit
from node.admission.queue import REGISTRATION_PLACES, WAIT_S, CallQueue, waited_for_log
from node.admission.report import LATELY_S, Refusals
from node.evaluation.combine import COLLECT_S
from node.problems import Charged, Code, Problem
from tests.support.virtual_time import in_virtual_time, now, pass_time


class Callers:
    """Requests of one second at a queue with one place. "a1" is account 1 of tenant a."""

    def __init__(self, most=1024):
        self.queue = CallQueue(most)
        self.queue.refusals = Refusals(now)
        self.queue._new.limit.calls, self.queue._continuing.limit.short = 1, "hsm"
        self.queue._new.limit.learn = self.queue._continuing.limit.learn = lambda *_: None
        self.begun, self.order, self.refused, self.tasks = set(), [], [], []

    async def _request(self, name, seconds, left_s=math.inf):
        try:
            async with self.queue.admitted(
                name[0], name.encode(), lambda: name in self.begun, left_s=left_s
            ):
                self.order.append(name)
                await pass_time(seconds)
        except Problem as problem:
            self.refused.append(name)
            return problem

    async def send(self, names, seconds=1, left_s=math.inf):
        self.tasks += [
            asyncio.create_task(self._request(name, seconds, left_s)) for name in names.split()
        ]
        await pass_time(0.001)

    async def flood(self, seconds):
        """Send four calls a second, each from a new account of tenant a."""
        for _ in range(4 * seconds):
            await self.send(f"a{len(self.tasks)}")
            await pass_time(0.249)

    async def overload(self):
        """Afterwards the queue is idle but overloaded, and a call needs 1 s and DEVICE_S."""
        await self.send("c-first")
        await self.queue.until_idle()
        self.order.clear()
        for caller in range(3):
            self.queue.refusals.count(caller, "cpu")

    async def refusal(self, name, left_s=math.inf):
        """The wait of a request that gets no turn, and its Retry-After."""
        began = now()
        problem = await self._request(name, 1, left_s)
        assert (problem.code, problem.charged, problem.overloaded) == (Code.BUSY, Charged.NO, True)
        return round(now() - began), problem.retry_after_s

    async def served(self):
        await self.queue.until_idle()
        return " ".join(self.order)


@pytest.mark.parametrize(
    ("sent", "begun", "served"),
    [
        pytest.param("a0 a1 a2 a3", "", "a0 a3 a2 a1", id="the newest call goes first"),
        pytest.param("a0 a1 b1 a2 a3 b2", "", "a0 a3 b2 a2 b1 a1", id="tenants take turns"),
        pytest.param("a0 a1 a2 a2 a2", "", "a0 a2 a1 a2 a2", id="an account has one place"),
        pytest.param("a0 a1 a2 a1", "", "a0 a2 a1 a1", id="asking again does not move it up"),
        pytest.param("a0 a1 a2", "a1", "a0 a1 a2", id="a call that has begun goes first"),
        pytest.param("a0 a1 a1 a1 a1 a2", "a1 a2", "a0 a1 a2 a1 a1 a1", id="one of an account"),
    ],
)
@in_virtual_time
async def test_the_order_of_turns(sent, begun, served):
    callers = Callers()
    callers.begun.update(begun.split())
    await callers.send(sent)
    assert await callers.served() == served


@in_virtual_time
async def test_a_flood_of_repeats_delays_only_the_new_calls_of_its_own_tenant():
    callers, flood = Callers(), [f"a{n}" for n in range(5 * FIRST_LIMIT)]
    callers.begun.update([*flood, "b-proof"])
    await callers.send(" ".join(flood) + " a-new b-new b-proof")
    await callers.served()
    assert callers.order.index("b-new") == FIRST_LIMIT
    assert callers.order.index("b-proof") <= FIRST_LIMIT + 2
    assert callers.order[-1] == "a-new"


@in_virtual_time
async def test_a_waiting_request_goes_first_once_its_call_has_begun_at_another_node():
    callers = Callers()
    await callers.send("a0 a1 a2")
    callers.begun.add("a1")
    callers.queue.reconsider(b"a1")
    assert await callers.served() == "a0 a1 a2"


@pytest.mark.parametrize(("places", "at_once"), [(1, FIRST_LIMIT), (REGISTRATION_PLACES, 1)])
@in_virtual_time
async def test_a_call_with_more_places_leaves_room_for_fewer_others(places, at_once):
    queue = CallQueue(1024)

    async def call(account):
        async with queue.admitted("tenant", account, lambda: False, places):
            await pass_time(1)

    calls = asyncio.gather(*(call(bytes([number])) for number in range(6)))
    await pass_time(0.5)
    assert queue.running == at_once
    await calls


@in_virtual_time
async def test_a_request_without_a_turn_is_refused_uncharged_after_its_wait():
    callers = Callers()
    await callers.send("a0 a1", seconds=60)
    problem = await callers.tasks[1]
    assert (problem.code, problem.charged, problem.overloaded) == (Code.BUSY, Charged.NO, True)
    assert (now(), callers.order) == (pytest.approx(WAIT_S), ["a0"])


@in_virtual_time
async def test_a_new_calls_wait_and_its_retry_after_add_up_to_the_time_limit_of_a_call():
    callers = Callers()
    await callers.send("c0", seconds=100)
    assert await callers.refusal("a-new") == (WAIT_S, 30 - WAIT_S)


@pytest.mark.parametrize("begins_while_waiting", [False, True])
@in_virtual_time
async def test_a_call_that_has_begun_keeps_its_whole_wait_under_overload(begins_while_waiting):
    callers = Callers()
    callers.begun.update(f"c{n}" for n in range(FIRST_LIMIT))
    await callers.send(" ".join([*callers.begun, "c-new"]), seconds=100)
    await callers.flood(30)
    refusal = asyncio.create_task(callers.refusal("a-repeat"))
    if begins_while_waiting:
        await pass_time(0.5)
    callers.begun.add("a-repeat")
    callers.queue.reconsider(b"a-repeat")
    await callers.flood(WAIT_S)
    assert await refusal == (WAIT_S, 0)


@pytest.mark.parametrize(("sent", "is_overloaded"), [("a1 " * 50, False), ("a1 a2 a3", True)])
@in_virtual_time
async def test_only_refusals_of_several_accounts_are_reported_as_overload(sent, is_overloaded):
    callers = Callers()
    await callers.send(f"a0 {sent}", seconds=60)
    await pass_time(WAIT_S)
    report = callers.queue.report()
    assert (report.short is not None) == is_overloaded
    assert sum(report.turned_away.values()) == len(sent.split())
    await pass_time(LATELY_S)
    assert callers.queue.report().short is None


@pytest.mark.parametrize(
    ("ahead", "left_s", "is_served"), [("", 0.9, False), ("", 1.1, True), ("a0", 1.1, False)]
)
@in_virtual_time
async def test_an_overloaded_worker_begins_a_call_only_if_it_can_end_in_time(
    ahead, left_s, is_served
):
    callers = Callers()
    await callers.overload()
    await callers.send(ahead)
    await callers.send("a1", left_s=left_s + DEVICE_S)
    assert ("a1" in await callers.served()) == is_served


@in_virtual_time
async def test_a_late_call_is_refused_uncharged_and_the_next_one_gets_its_place():
    callers = Callers()
    await callers.overload()
    await callers.send("a0 a1")
    assert await callers.refusal("a2", left_s=3) == (1, 30 - WAIT_S)
    assert (await callers.served(), round(now())) == ("a0 a1", 3)


@pytest.mark.parametrize("left_s", [-5, 0.001, 6])
@in_virtual_time
async def test_a_worker_that_is_slow_but_not_overloaded_ignores_deadlines(left_s):
    callers = Callers()
    await callers.send("a0 a1 a2", seconds=4, left_s=left_s)
    assert await callers.served() == "a0 a2 a1"


@in_virtual_time
async def test_a_call_that_has_begun_is_never_late_with_or_without_priority():
    callers = Callers()
    await callers.overload()
    callers.begun.add("a1")
    await callers.send("a0")
    await callers.send("a1", seconds=5, left_s=0.001)
    await callers.send("a1", left_s=0.001)
    assert await callers.served() == "a0 a1 a1"


@pytest.mark.parametrize("left_s", [8, 10**4])
@in_virtual_time
async def test_a_deadline_gains_no_better_place(left_s):
    callers = Callers()
    await callers.overload()
    await callers.send("a0 a1")
    await callers.send("a2", left_s=left_s)
    await callers.send("a3")
    assert await callers.served() == "a0 a3 a2 a1"


@in_virtual_time
async def test_late_calls_are_counted_but_do_not_keep_a_worker_overloaded():
    callers = Callers()
    await callers.overload()
    for number in range(round(LATELY_S)):
        await callers.refusal(f"a{number}", left_s=0.001)
        await pass_time(1.001)
    report = callers.queue.report()
    assert (report.short, sum(report.turned_away.values())) == (None, 3 + LATELY_S)


def test_the_time_for_a_call_follows_the_slowest_requests_and_fades():
    call_time = CallTime()
    call_time.learn(0, 2, began_a_call=True)
    call_time.learn(0, 6, began_a_call=False)
    for began_a_call in (True, False):
        call_time.learn(0, 0.001, began_a_call=began_a_call)
    assert call_time.needed_s(0) == 2 + DEVICE_S + 6
    assert call_time.needed_s(HALF_LIFE_S) == 1 + DEVICE_S + 3


@pytest.mark.parametrize("flood", ["a1 " * 100, " ".join(f"a{n}" for n in range(100))])
@in_virtual_time
async def test_a_full_queue_does_not_grow_and_keeps_no_other_tenant_out(flood):
    callers = Callers(most=8)
    await callers.send(f"c0 b1 {flood} b2")
    assert callers.queue.running + callers.queue.waiting == 8
    await callers.served()
    assert {"b1", "b2"} <= set(callers.order)
    assert len(callers.refused) == 95


@pytest.mark.parametrize("seed", range(20))
@in_virtual_time
async def test_no_place_is_lost_whenever_clients_leave(seed):
    callers, choice = Callers(most=12), random.Random(seed).choice
    names = [f"{tenant}{n}" for tenant in "ab" for n in range(6)]
    for _ in range(150):
        callers.begun ^= {choice(names)}
        request = callers._request(choice(names), choice([0, 1, 12]))
        callers.tasks.append(asyncio.create_task(request))
        await pass_time(choice([0, 0, 1]))
        choice(callers.tasks[-20:]).cancel()
    await asyncio.wait(callers.tasks)
    assert not [task for task in callers.tasks if not task.cancelled() and task.exception()]
    await callers.served()
    queue = callers.queue
    assert (queue._with_priority, queue._new.taken, queue._continuing.taken) == (set(), 0, 0)


async def offer(queues, work, rate, seconds, *, repeats=False):
    """Returns the durations of the admitted calls that ended in the second half."""
    durations, tasks, until = [], [], now() + seconds

    async def call(number):
        async with queues[number % len(queues)].admitted("t", b"%d" % number, lambda: repeats):
            began = now()
            await work()
        if until - seconds / 2 < now() <= until:
            durations.append(now() - began)

    while now() < until:
        tasks.append(asyncio.create_task(call(len(tasks))))
        await pass_time(1 / rate)
    results = Counter(map(type, await asyncio.gather(*tasks, return_exceptions=True)))
    return durations, results[Problem]


def shared_resource(name, capacity):
    lock = asyncio.Lock()

    async def work():
        began = now()
        async with lock:
            await pass_time(1 / capacity)
        if name == "log":
            waited_for_log(now() - began)

    return work


@pytest.mark.slow
@pytest.mark.parametrize("load", [0.8, 2, 5])
@pytest.mark.parametrize("nodes", [1, 5])
@pytest.mark.parametrize(
    ("name", "capacity"), [("hsm", 1), ("hsm", 6), ("log", 2), ("log", 6)], ids=str
)
@in_virtual_time
async def test_the_limit_keeps_any_resource_busy_and_its_wait_short(name, capacity, nodes, load):
    queues = [CallQueue(1024) for _ in range(nodes)]
    durations, refused = await offer(queues, shared_resource(name, capacity), load * capacity, 120)
    assert len(durations) / 60 >= 0.95 * min(load, 1) * capacity
    assert max(durations) < COLLECT_S
    assert bool(refused) == (load > 1)
    assert {queue._new.limit.short for queue in queues} == {name}


@pytest.mark.parametrize("earlier_limit", [FIRST_LIMIT, 100, 300])
@in_virtual_time
async def test_a_sudden_overload_does_not_fill_the_places_of_a_faster_time(earlier_limit):
    queues, hsm, durations = [CallQueue(1024) for _ in range(5)], shared_resource("hsm", 6), []

    async def work():
        began = now()
        await hsm()
        durations.append(now() - began)

    for queue in queues:
        queue._new.limit.calls = earlier_limit
    await offer(queues, work, 30, 20)
    assert max(durations) < 2 * COLLECT_S  # so a client's first repeat gets the answer


@pytest.mark.parametrize("commit_s", [0.01, 0.5, 2])
@in_virtual_time
async def test_commits_that_are_slow_whatever_the_load_turn_no_call_away(commit_s):
    async def work():
        await pass_time(commit_s)
        waited_for_log(commit_s)
        await pass_time(commit_s / 2)  # a peer's disk

    queue = CallQueue(1024)
    await offer([queue], work, 10, 60)
    assert (await offer([queue], work, 10, 20))[1] == 0


@in_virtual_time
async def test_a_storm_of_repeats_is_limited_like_new_calls():
    queues = [CallQueue(1024) for _ in range(5)]
    durations, _ = await offer(queues, shared_resource("hsm", 3), 6, 120, repeats=True)
    assert len(durations) >= 0.95 * 3 * 60
    assert max(durations) < COLLECT_S


@pytest.mark.parametrize(("shards", "stall_s"), [(16, 8), (5, 8), (5, 4)])
@in_virtual_time
async def test_a_stalled_shard_turns_no_call_of_another_away(shards, stall_s):
    choose = random.Random(1).randrange

    async def work():
        commit_s = 0.05 if choose(shards) else stall_s
        await pass_time(commit_s)
        waited_for_log(commit_s)

    queue = CallQueue(1024)
    await offer([queue], work, 20, 30)
    assert (await offer([queue], work, 20, 60))[1] == 0


@in_virtual_time
async def test_an_account_that_keeps_coming_back_is_not_always_the_newest():
    callers = Callers()
    await callers.send("a0 a1")
    while now() < WAIT_S + 1:
        served = len(callers.order)
        await callers.send("a-flood")
        await pass_time(0.11)
        if len(callers.order) == served:
            callers.tasks[-1].cancel()
    assert callers.order[1] == "a1"


@pytest.mark.parametrize(
    ("waiting", "newcomer", "refused"),
    [("a5", "a-new", "a-new"), ("a5", "a6", "a6"), ("a5", "b-new", "a5"), ("a-new", "a5", "a-new")],
)
@in_virtual_time
async def test_who_is_refused_when_the_queue_is_full(waiting, newcomer, refused):
    callers = Callers(most=6)
    callers.begun.update(f"a{n}" for n in range(1, 7))
    await callers.send(f"a0 a1 a2 a3 a4 {waiting} {newcomer}")
    await callers.served()
    assert callers.refused == [refused]


def test_a_late_event_loop_lowers_the_limit_and_is_named():
    limit = CallLimit()
    limit.calls = 100
    for _ in range(2000):
        limit.tick(0.5)
        limit.learn(limit.calls, 1, 0.5)
    assert (limit.short, limit.calls < 2 * FIRST_LIMIT) == ("cpu", True)


def test_a_late_event_loop_does_not_cut_the_limit_as_slow_hsms_would():
    limits = CallLimit(), CallLimit(for_new_calls=True)
    for limit in limits:
        limit.calls = 100
        limit.tick(1)
        limit.learn(20, 8, 0.5)
    assert limits[0].calls == limits[1].calls


def test_requests_that_end_at_once_do_not_raise_the_limit():
    limit = CallLimit()
    for _ in range(100):
        limit.learn(2, 3, 0)
        for _ in range(30):
            limit.learn(2, 0.001, 0)
    assert round(limit.calls) == 2
