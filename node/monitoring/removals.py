"""Notices a mass deletion or replacement of a tenant's keys (alerts.md, Removals).

A *removal* is the deletion or replacement of a key. The node that received the request counts it,
because only that node knows the account's name. The vault does not know how many keys a tenant has,
so it estimates the tenant's size by its logins. A node keeps the recent counts itself: Prometheus
would miss what a counter had reached before its first scrape.
"""

from __future__ import annotations

import time
from typing import TYPE_CHECKING, Final

if TYPE_CHECKING:
    from collections.abc import Callable, Iterable

Periods = dict[int, tuple[int, int]]
"""The removals and the logins of one tenant, by Unix time divided by PERIOD_S."""

PERIOD_S: Final = 300
KEPT: Final = 36
WINDOWS: Final = {"20m": (4, 5_000), "3h": (KEPT, 500)}
"""For each time window, its length in periods and a number N. Within the window, more than one
removal for every N keys in the vault is unusual."""
PER_LOGIN: Final = 10
"""More than this number of removals per login is unusual."""
ALWAYS_EXPLAINED: Final = 30
MAX_REPORTED: Final = 16
"""The status names at most this many tenants."""


class RecentRemovals:
    """The counts of one worker."""

    def __init__(self, clock: Callable[[], float] = time.time) -> None:
        self._clock = clock
        self.tenants: dict[str, Periods] = {}

    def count(self, tenant: str, removals: int = 0, logins: int = 0) -> None:
        """Add to the tenant's counts of the present period."""
        now, periods = int(self._clock() // PERIOD_S), self.tenants.get(tenant, {})
        if now not in periods:
            periods = self.tenants[tenant] = self.last(tenant, KEPT) | {now: (0, 0)}
        periods[now] = periods[now][0] + removals, periods[now][1] + logins

    def last(self, tenant: str, length: int) -> Periods:
        """Return the tenant's counts of this many periods, including the present one."""
        return _window(self.tenants.get(tenant, {}), int(self._clock() // PERIOD_S), length)

    def report(self) -> dict[str, Periods]:
        """Return the counts of the longest window."""
        return {tenant: each for tenant in self.tenants if (each := self.last(tenant, KEPT))}


def _window(periods: Periods, end: int, length: int) -> Periods:
    return {at: counts for at, counts in periods.items() if end - length < at <= end}


def total(periods: Periods) -> tuple[int, int]:
    """Return the sums of the removals and of the logins."""
    return sum(each[0] for each in periods.values()), sum(each[1] for each in periods.values())


def merged(reports: Iterable[dict[str, Periods]]) -> dict[str, Periods]:
    """Add up the counts of workers or nodes, and keep the tenants with the most removals."""
    sums: dict[str, Periods] = {}
    for report in reports:
        for tenant, periods in report.items():
            known = sums.setdefault(tenant, {})
            for at, (removals, logins) in periods.items():
                before = known.get(at, (0, 0))
                known[at] = before[0] + removals, before[1] + logins
    return {x: sums[x] for x in sorted(sums, key=lambda x: total(sums[x]))[-MAX_REPORTED:]}


def is_unusual(periods: Periods, keys: int | None) -> bool:
    """Whether any window has too many removals for the tenant's logins or for the vault's size."""
    for length, keys_for_one in WINDOWS.values():
        for end in sorted(periods)[-KEPT:]:
            removals, logins = total(_window(periods, end, length))
            beyond = removals - ALWAYS_EXPLAINED
            if beyond > PER_LOGIN * logins or (keys is not None and beyond * keys_for_one > keys):
                return True
    return False
