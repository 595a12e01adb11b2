"""The order in which waiting requests are admitted: by tenant, then by account."""

from __future__ import annotations

from collections import Counter, OrderedDict
from typing import TYPE_CHECKING, Final, Generic, TypeVar

if TYPE_CHECKING:
    from collections.abc import Container

QUIET_S: Final = 10.0
NEW_CALLS: Final = 4
"""The first calls of an account, up to this number, go to the front of the line. The count starts
again after QUIET_S without a call. A change of password makes three calls."""
MAX_ACCOUNTS: Final = 16_384

T = TypeVar("T")


class Arrivals:
    """Counts each account's recent calls, to tell newcomers from accounts that keep calling.

    The newest call is admitted first, so an account that keeps calling would otherwise always win.
    """

    def __init__(self) -> None:
        self._calls: OrderedDict[bytes, tuple[float, int]] = OrderedDict()
        """The time of each account's last call, and the number of its calls."""

    def is_newcomer(self, account: bytes, now: float) -> bool:
        """Count a call of the account."""
        calls = self._calls
        while calls and (
            len(calls) >= MAX_ACCOUNTS or next(iter(calls.values()))[0] <= now - QUIET_S
        ):
            calls.popitem(last=False)
        _, earlier = calls.pop(account, (now, 0))
        calls[account] = now, earlier + 1
        return earlier < NEW_CALLS


class Lines(Generic[T]):
    """The waiting requests, in one line of accounts for each tenant.

    Tenants are served round-robin. An account has one place in its line, however many of its
    requests wait. When one of them is admitted, the account goes to the end of the line.
    """

    def __init__(self) -> None:
        self._tenants: OrderedDict[str, OrderedDict[bytes, dict[T, None]]] = OrderedDict()
        self._counts: Counter[str] = Counter()

    def __contains__(self, tenant: object) -> bool:
        return tenant in self._tenants

    def add(self, tenant: str, account: bytes, request: T, *, first: bool) -> None:
        """Let a request wait. An account that is not in the line yet becomes its first or last."""
        line = self._tenants.setdefault(tenant, OrderedDict())
        if account not in line:
            line[account] = {}
            line.move_to_end(account, last=not first)
        line[account][request] = None
        self._counts[tenant] += 1

    def remove(self, tenant: str, account: bytes, request: T) -> None:
        """Take out a request that waits."""
        line = self._tenants[tenant]
        del line[account][request]
        self._counts[tenant] -= 1
        if not line[account]:
            del line[account]
        if not line:
            del self._tenants[tenant], self._counts[tenant]

    def first_of(self, account: bytes) -> T | None:
        """The account's request that has waited longest."""
        lines = (line for line in self._tenants.values() if account in line)
        return next((request for line in lines for request in line[account]), None)

    def take_next(self, skip: Container[str] = ()) -> T | None:
        """Return the next request to admit, ignoring the tenants in `skip`.

        The caller must remove the request.
        """
        tenant = next((each for each in self._tenants if each not in skip), None)
        if tenant is None:
            return None
        line = self._tenants[tenant]
        account = next(iter(line))
        self._tenants.move_to_end(tenant)
        line.move_to_end(account)
        return next(iter(line[account]))

    def last(self) -> T | None:
        """The request at the end of the line with the most requests."""
        if not self._tenants:
            return None
        line = self._tenants[self._counts.most_common(1)[0][0]]
        return next(reversed(line[next(reversed(line))]))
