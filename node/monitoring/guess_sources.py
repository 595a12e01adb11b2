"""The addresses from which the most guesses, and the most refused requests, came in the last hour.

An operator needs them to stop a caller that uses up the guesses of other people, or floods a node.
An address is personal data. So it is kept only in memory, for at most an hour and without any
account, and only the admin listener shows it.
"""

from __future__ import annotations

import heapq
import time
from collections import Counter
from typing import TYPE_CHECKING, Final

from msgspec import Struct

if TYPE_CHECKING:
    from collections.abc import Callable, Iterable, Sequence

PERIOD_S: Final = 300
PERIODS: Final = 12
"""The counts of this many periods are kept, including the current one."""
MAX_KEPT: Final = 256
"""When a period has this many addresses, the less busy half of them is dropped."""
MAX_SHOWN: Final = 20


class GuessSource(Struct, gc=False):
    """What one address has sent with the tokens of one tenant."""

    tenant: str
    address: str
    guesses: int = 0
    proofs: int = 0
    """A proof follows each guess that was right."""


class RefusedSource(Struct, frozen=True):
    """How many requests of one address were refused with one error code."""

    address: str
    code: str
    requests: int


class BusiestSources(Struct, frozen=True):
    """The answer to GET /v1/guesses."""

    sources: list[GuessSource]
    refused: list[RefusedSource] = []


def busiest(sources: Iterable[GuessSource], most: int = MAX_SHOWN) -> list[GuessSource]:
    """Add up the counts of each source, and return those with the most guesses without a proof."""
    totals: dict[tuple[str, str], GuessSource] = {}
    for each in sources:
        key = each.tenant, each.address
        total = totals.setdefault(key, GuessSource(*key))
        total.guesses += each.guesses
        total.proofs += each.proofs
    return heapq.nlargest(most, totals.values(), key=lambda each: each.guesses - each.proofs)


def merged(reports: Sequence[BusiestSources]) -> BusiestSources:
    """Combine the reports of several workers or nodes."""
    refused: Counter[tuple[str, str]] = Counter()
    for each in (each for report in reports for each in report.refused):
        refused[each.address, each.code] += each.requests
    sources = busiest(each for report in reports for each in report.sources)
    return BusiestSources(sources, _most_refused(refused))


def _most_refused(counts: Counter[tuple[str, str]]) -> list[RefusedSource]:
    return [RefusedSource(*key, count) for key, count in counts.most_common(MAX_SHOWN)]


class GuessSources:
    """The counts of one worker."""

    def __init__(self, clock: Callable[[], float] = time.monotonic) -> None:
        self._clock = clock
        self._periods: dict[int, dict[tuple[str, str], GuessSource]] = {}
        self._refused: dict[int, Counter[tuple[str, str]]] = {}

    def count(self, tenant: str, address: str, *, is_proof: bool) -> None:
        """Count a guess or a proof."""
        period, key = self._period(), (tenant, address)
        sources = self._periods.setdefault(period, {})
        if key not in sources and len(sources) >= MAX_KEPT:
            kept = busiest(sources.values(), MAX_KEPT // 2)
            sources = self._periods[period] = {(each.tenant, each.address): each for each in kept}
        source = sources.setdefault(key, GuessSource(*key))
        if is_proof:
            source.proofs += 1
        else:
            source.guesses += 1

    def count_refusal(self, address: str, code: str) -> None:
        """Count a refused request. These counts are separate, so that a flood hides no guesser."""
        period = self._period()
        counts = self._refused.setdefault(period, Counter())
        if (address, code) not in counts and len(counts) >= MAX_KEPT:
            counts = self._refused[period] = Counter(dict(counts.most_common(MAX_KEPT // 2)))
        counts[address, code] += 1

    def expire(self) -> None:
        """Forget the old addresses. Call this regularly, because no further guess may arrive."""
        last_expired = self._period() - PERIODS
        self._periods = {at: each for at, each in self._periods.items() if at > last_expired}
        self._refused = {at: each for at, each in self._refused.items() if at > last_expired}

    def report(self) -> BusiestSources:
        """Return the busiest sources."""
        guessers = busiest(each for sources in self._periods.values() for each in sources.values())
        return BusiestSources(guessers, _most_refused(sum(self._refused.values(), Counter())))

    def _period(self) -> int:
        return int(self._clock() // PERIOD_S)
