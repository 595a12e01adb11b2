"""The order in which waiting requests get their turn: by tenant, then by account."""

from __future__ import annotations

from collections import Counter, OrderedDict
from typing import TYPE_CHECKING, Generic, TypeVar

if TYPE_CHECKING:
    from collections.abc import Container

T = TypeVar("T")


class Lines(Generic[T]):
    """One line of accounts for each tenant. Tenants take turns.

    An account has one place in its line, however many of its requests wait. After its turn it goes
    to the end, so a flood from one account delays another account by one request at most.
    """

    def __init__(self, *, newest_first: bool) -> None:
        self._newest_first = newest_first
        self._tenants: OrderedDict[str, OrderedDict[bytes, dict[T, None]]] = OrderedDict()
        self._counts: Counter[str] = Counter()

    def __len__(self) -> int:
        return self._counts.total()

    def __contains__(self, tenant: object) -> bool:
        return tenant in self._tenants

    def add(self, tenant: str, account: bytes, request: T) -> None:
        """Let a request wait."""
        line = self._tenants.setdefault(tenant, OrderedDict())
        if account not in line:
            line[account] = {}
            line.move_to_end(account, last=not self._newest_first)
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

    def take_turn(self, skip: Container[str] = ()) -> T | None:
        """The request whose turn it is, outside the tenants in `skip`. The caller removes it."""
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
