"""A node spreads the fetches of many key sets over time, and no issuer holds up another."""

import asyncio
from dataclasses import replace

import pytest

from node.api import key_sets
from node.api.key_sets import FETCHES_PER_TICK, PAUSE_S, REFRESH_S
from tests.support.node.verifier import node as node  # noqa: PLC0414 - a fixture
from tests.support.waiting import until

COUNT = 2 * FETCHES_PER_TICK + 1


@pytest.fixture(autouse=True)
def no_fetch_times_out(monkeypatch):
    monkeypatch.setattr(key_sets, "FETCH_S", 3600)


def adopt_many(node):
    first = next(each for each in node.config.tenants if each.name == "app")
    tenants = [
        replace(first, name=str(n), keys=replace(first.keys, url=f"{node.issuer.url}/{n}"))
        for n in range(COUNT)
    ]
    node.copies.adopt(tenants)
    node.sets.adopt(tenants)


def running(node):
    return {url for url, each in node.sets.by_url.items() if each.task and not each.task.done()}


async def fetched_in_three_ticks(node, step_s=0):
    """The URLs of the fetches that are running now, and of those that two more ticks begin."""
    batches = []
    for number in range(3):
        if number:
            node.now += step_s
            node.sets.tick()
        batches.append(running(node))
        await asyncio.gather(*(node.sets.by_url[url].task for url in batches[-1]))
    return batches


@pytest.mark.parametrize("occasion", ["start", "reload", "refresh", "outage", "tokens"])
async def test_each_url_is_fetched_once_and_few_at_a_time(node, occasion):
    await node.start()
    node.issuer.status = 500 if occasion == "outage" else 200
    adopt_many(node)
    if occasion != "start":
        await fetched_in_three_ticks(node)
        node.now += REFRESH_S if occasion == "refresh" else PAUSE_S
        if occasion == "reload":
            adopt_many(node)
        elif occasion == "tokens":
            for url in node.sets.by_url:
                node.sets.refresh(url)
        else:
            node.sets.tick()
    batches = await fetched_in_three_ticks(node)
    assert list(map(len, batches)) == [FETCHES_PER_TICK, FETCHES_PER_TICK, 1]
    assert len(set().union(*batches)) == COUNT


async def test_failing_urls_that_are_due_again_do_not_take_the_turn_of_others(node):
    await node.start()
    node.issuer.status = 500
    adopt_many(node)
    assert len(set().union(*await fetched_in_three_ticks(node, PAUSE_S))) == COUNT


async def test_saved_keys_and_waiting_calls_need_no_turn_and_hanging_urls_keep_none(node):
    await node.start()
    adopt_many(node)
    await fetched_in_three_ticks(node)
    await node.start()
    node.issuer.awake.clear()
    before = node.issuer.fetches
    adopt_many(node)
    waiting = next(iter(node.sets.by_url.keys() - running(node)))
    node.sets.refresh(waiting)
    assert waiting in running(node)
    await until(lambda: all(each.keys for each in node.sets.report()), 30)
    node.sets.tick()
    await until(lambda: node.issuer.fetches == before + COUNT, 30)
    node.issuer.awake.set()
    await node.after(0)
