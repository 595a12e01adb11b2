"""A node admits a limited number of requests at once, and of requests for one account."""

from __future__ import annotations

from types import SimpleNamespace

import pytest

from node.api.admission import AccountRate, RequestSlots
from node.problems import Code, Problem


def test_request_slots_are_always_released():
    slots = RequestSlots(1)
    with pytest.raises(RuntimeError), slots:
        raise RuntimeError
    with slots, pytest.raises(Problem) as raised, slots:
        pass
    assert raised.value.code is Code.BUSY
    assert slots.taken == 0


async def test_until_idle_waits_for_the_last_request():
    slots = RequestSlots(2)
    await slots.until_idle()
    with slots:
        assert not slots._idle.is_set()
    await slots.until_idle()


def test_the_rate_limit_refills_evenly_and_forgets_idle_accounts(monkeypatch):
    from node.api import admission

    monkeypatch.setattr(admission, "MAX_ACCOUNTS", 10)
    clock = SimpleNamespace(now=0.0)
    rate = AccountRate(6, lambda: clock.now)
    for _ in range(6):
        rate.admit(b"a")
    with pytest.raises(Problem) as raised:
        rate.admit(b"a")
    assert raised.value.retry_after_s == 10
    clock.now = 10.0
    rate.admit(b"a")
    with pytest.raises(Problem):
        rate.admit(b"a")
    for n in range(100):
        rate.admit(b"%d" % n)
    assert len(rate._full_at) <= 10
    clock.now = 1000.0
    for n in range(10):
        rate.admit(b"new %d" % n)
    assert set(rate._full_at) <= {b"new %d" % n for n in range(10)}


def test_a_rate_limit_of_zero_means_no_limit():
    rate = AccountRate(0)
    for _ in range(1000):
        rate.admit(b"a")
