"""Refuses requests whatever the load is: of an account that sends too many, or during a drain.

A request that is refused here was not proposed, so its problem has `charged: no` (I12). Requests
that are running continue.
"""

from __future__ import annotations

import time
from typing import TYPE_CHECKING, Final

from node.problems import Code, Problem

if TYPE_CHECKING:
    from collections.abc import Callable

WINDOW_S: Final = 60.0
MAX_ACCOUNTS: Final = 100_000
"""The most accounts whose request rate is tracked at once. They take about 10 MB."""


class AccountRate:
    """Limits the requests of each account at this node by a token bucket (GCRA).

    A full bucket has `per_minute` requests and refills evenly; 0: no limit.
    """

    def __init__(self, per_minute: int, clock: Callable[[], float] = time.monotonic) -> None:
        self._per_minute = per_minute
        self._clock = clock
        self._full_at: dict[bytes, float] = {}
        """When each account's bucket is full again."""

    def retune(self, per_minute: int) -> None:
        """Change the limit; earlier requests still count."""
        self._per_minute = per_minute

    def admit(self, account: bytes) -> None:
        """Count one request of the account.

        Raises:
            Problem: 429 with the seconds to wait.

        """
        if self._per_minute == 0:
            return
        now = self._clock()
        step = WINDOW_S / self._per_minute
        full_at = max(self._full_at.get(account, now), now) + step
        excess = full_at - now - WINDOW_S
        if excess > step * 1e-6:
            raise Problem(
                Code.BUSY,
                f"this account has sent {self._per_minute} requests within a minute; wait",
                retry_after_s=max(1, round(excess + 0.5)),
            )
        if account not in self._full_at and len(self._full_at) >= MAX_ACCOUNTS:
            self._forget(now)
        self._full_at[account] = full_at

    def _forget(self, now: float) -> None:
        """Forget the accounts with full buckets, or, if there are none, the oldest half."""
        kept = {account: at for account, at in self._full_at.items() if at > now}
        if len(kept) >= MAX_ACCOUNTS:
            newest = sorted(kept.items(), key=lambda item: item[1])[MAX_ACCOUNTS // 2 :]
            kept = dict(newest)
        self._full_at = kept


DRAIN_RETRY_S = 5
"""Long enough for a restart of this node: some clients know no other one."""


class Intake:
    """Refuses new requests while the node drains, or while its disk is nearly full or slow."""

    def __init__(self) -> None:
        self.stopping = False
        """Whether the process is shutting down."""
        self.drained = False
        """Whether an operator has drained the node. The process keeps running."""
        self.disk_short = False
        self.disk_slow = False
        self.halted = False
        """Whether the node has halted because the files of its store have disappeared."""

    def set_drained(self, *, drained: bool) -> None:
        """Record that an operator has drained the node, or has ended the drain."""
        self.drained = drained

    def check(self) -> None:
        """Raises Problem (503 draining or 429 busy) if new requests are refused."""
        if self.stopping or self.drained:
            code, why = Code.DRAINING, "is shutting down" if self.stopping else "is drained"
        elif self.halted:
            code, why = Code.BUSY, "has lost its store"
        elif self.disk_short:
            code, why = Code.BUSY, "is short of disk space"
        elif self.disk_slow:
            code, why = Code.BUSY, "has a slow disk"
        else:
            return
        raise Problem(code, f"this node {why}; ask another node", retry_after_s=DRAIN_RETRY_S)
