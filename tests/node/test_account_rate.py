"""A node admits a limited number of requests for one account."""

from __future__ import annotations

from types import SimpleNamespace

import pytest

from node.admission.intake import AccountRate
from node.problems import Problem


def test_the_rate_limit_refills_evenly_and_forgets_idle_accounts(monkeypatch):
    from node.admission import intake

    monkeypatch.setattr(intake, "MAX_ACCOUNTS", 10)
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
