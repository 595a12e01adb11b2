"""Makes the metrics of five nodes from a seeded model of their users, with one sample a minute.

The counts of a call are those of the real SDK (tests/system/test_call_counts.py). How often users
call, mistype and forget is an assumption.
"""

from __future__ import annotations

import math
import random
from collections import Counter, defaultdict
from dataclasses import dataclass, replace
from itertools import groupby
from typing import Any, Final

from node.monitoring.collectors import removal_metrics
from node.monitoring.removals import RecentRemovals

HOUR: Final = 60
DAY: Final = 24 * HOUR
NODES: Final = (1, 2, 3, 4, 5)
GRACE: Final = DAY
"""All times are in minutes."""
STARTS_ANEW: Final = HOUR
"""Every second user who has lost an account registers a new key after this time."""
MISTYPES: Final = 0.15
"""The chance that a user who knows the password gets one try wrong."""
REMOVALS: Final = 0.7
"""How often a year the key of an account is deleted or replaced, apart from a forgetful user's."""
PROBE: Final = "quorumvault-probe"

UNDONE: Final = 'tenant_key_changes_total{change="undone",tenant="app"}'
ACCEPTED: Final = 'tenant_tokens_total{result="accepted",tenant="$"}'
GUESSES: Final = 'tenant_guesses_total{charged="yes",tenant="$"}'
PROOFS: Final = 'tenant_proofs_total{tenant="$"}'
LAST_GUESSES: Final = 'tenant_last_guesses_total{tenant="$"}'
NOT_REGISTERED: Final = 'tenant_not_registered_total{tenant="$"}'
REFUSED: Final = 'requests_total{code="token"}'
CALLS: Final = {
    "register": {ACCEPTED: 6},
    "status": {ACCEPTED: 1},
    "right password": {ACCEPTED: 2, GUESSES: 1, PROOFS: 1},
    "wrong password": {ACCEPTED: 2, GUESSES: 1},
    "no key": {ACCEPTED: 2, NOT_REGISTERED: 2},
    "expired token": {'tenant_tokens_total{result="exp",tenant="$"}': 3, REFUSED: 3},
    "other signature": {'tenant_tokens_total{result="signature",tenant="$"}': 3, REFUSED: 3},
    "other issuer": {REFUSED: 3},
}
"""What one call of the SDK adds to the counters of all nodes together. $ is the tenant."""
NEWER: Final = ("tenant_tokens", "tenant_last_guesses", "tenant_not_registered", "exhaustions")
"""The metrics that older nodes lack."""


@dataclass(frozen=True)
class Users:
    """Each account recovers its key once a year, and half as many new accounts register."""

    accounts: int
    forgetful: float
    """The share of the recoveries that use all guesses."""


@dataclass(frozen=True)
class Conditions:
    """What holds in one minute. The tenant "app" is always there, and "new" may be added."""

    rush: float = 1.0
    """Multiplies the recoveries."""
    forgetting: float = 1.0
    """Multiplies the share of forgetful users."""
    guesses: int = 10
    new_tenant: float | None = None
    """The size of the tenant "new" in relation to "app"; None until it is configured."""
    every_call: str = ""
    """During an outage, each call of the users of "app" ends like this one of CALLS."""
    victims: float = 0.0
    """The accounts of "app" whose guesses an attacker uses up in a minute."""
    hangs_up: bool = False
    """The attacker leaves before a node can count its last guess for the tenant."""
    removes: float = 0.0
    """The keys of "app" that its backend deletes or replaces in a minute, all through one node."""
    undoes: int = 0
    """The deletions that it undoes in a minute."""
    down: tuple[int, ...] = ()
    older: tuple[int, ...] = ()
    """The nodes of a release before 0.7.0."""


@dataclass(frozen=True)
class Episode:
    """For a time, the conditions differ, or some device repeats a call."""

    start: int
    length: int
    changes: dict[str, Any]
    repeats: tuple[str, str, int] | None = None
    """A tenant, one of CALLS, and how often it is made in a minute."""


def during(start: int, length: int, **changes: Any) -> Episode:
    return Episode(start, length, changes)


def repeating(start: int, length: int, call: str, times: int = 2, tenant: str = "app") -> Episode:
    return Episode(start, length, {}, (tenant, call, times))


class _Vault:
    def __init__(self, users: Users, seed: int) -> None:
        self._users = users
        self._chance = random.Random(seed)
        self._counters: dict[int, Counter[str]] = {node: Counter() for node in NODES}
        self._exhausted: Counter[int] = Counter()
        """The accounts in their grace period, by the minute in which it ends."""
        self._starting_anew: Counter[int] = Counter()
        """The other exhausted accounts, by the minute in which they get a new key."""
        self._unapplied: dict[int, Counter[str]] = {node: Counter() for node in NODES}
        """What each node has yet to count from the log."""
        self._minute = 0
        self._recent = {node: RecentRemovals(lambda: 60 * self._minute) for node in NODES}
        self._removing = random.Random(seed)
        self.samples: dict[str, dict[int, int]] = defaultdict(dict)

    def live(self, minute: int, now: Conditions, repeated: list[tuple[str, str, int]]) -> None:
        tenants = {"app": 1.0} | ({} if now.new_tenant is None else {"new": now.new_tenant})
        calls: Counter[tuple[str, str]] = Counter()
        if up := [node for node in NODES if node not in now.down]:
            calls[PROBE, "right password"] = 6 * len(up)
            for tenant, call, times in repeated:
                # A stuck phone gets its tokens from the same issuer as the users.
                is_hit = tenant == "app" and call == "no key" and now.every_call
                calls[tenant, now.every_call if is_hit else call] += times
            for tenant, size in tenants.items():
                rate = size * self._users.accounts / (365 * DAY) * _activity(minute)
                calls.update({(tenant, k): n for k, n in self._calls(tenant, rate, now).items()})
        lost = sum(calls.pop((tenant, "lost"), 0) for tenant in tenants)
        saved = sum(calls.pop((tenant, "saved"), 0) for tenant in tenants)
        self._exhaust(minute, lost, saved, restarts=bool(now.down))
        for (tenant, call), times in calls.items():
            for name, count in (CALLS | {"last guess": {LAST_GUESSES: 1}})[call].items():
                if times:
                    self._counters[self._chance.choice(up)][name.replace("$", tenant)] += (
                        times * count
                    )
        self._minute = minute
        if up:
            self._remove(tenants, calls, now, up)
        for node in NODES:
            if node in up:
                self._scrape(minute, node, [*tenants, PROBE], is_older=node in now.older)
            else:
                self._counters[node].clear()
                self._recent[node].tenants.clear()

    def _remove(
        self,
        tenants: dict[str, float],
        calls: Counter[tuple[str, str]],
        now: Conditions,
        up: list[int],
    ) -> None:
        for tenant, size in tenants.items():
            rate = size * self._users.accounts / (365 * DAY) * _activity(self._minute)
            rate *= REMOVALS + self._users.forgetful * now.forgetting * now.rush
            is_refused = tenant == "app" and now.every_call
            removals = 0 if is_refused else self._poisson(rate, self._removing)
            recent = self._recent[self._removing.choice(up)]
            recent.count(tenant, removals, calls[tenant, "right password"])
        self._recent[up[0]].count("app", self._poisson(now.removes, self._removing))
        if now.undoes:
            self._counters[up[0]][UNDONE] += now.undoes

    def _exhaust(self, minute: int, lost: int, saved: int, *, restarts: bool) -> None:
        """In the worst case, a node that restarts leads every shard afterwards."""
        if restarts:
            self._exhausted = Counter({minute + GRACE: self._exhausted.total()})
        anew = (lost + minute % 2) // 2
        self._starting_anew[minute + STARTS_ANEW] = anew
        self._starting_anew.pop(minute, 0)
        self._exhausted[minute + GRACE] += lost - anew
        counts = {
            "exhaustions_total{}": lost + saved,
            "exhaustions_undone_total{}": saved,
            "lockouts_total{}": self._exhausted.pop(minute, 0),
        }
        for each in self._unapplied.values():
            each.update(counts)

    def _calls(self, tenant: str, rate: float, now: Conditions) -> Counter[str]:
        recoveries, registrations = self._poisson(rate * now.rush), self._poisson(rate / 2)
        if tenant == "app" and now.every_call == "no key":
            return Counter({"no key": recoveries, "register": registrations})
        if tenant == "app" and now.every_call:
            return Counter({now.every_call: recoveries + registrations})
        calls = Counter(register=registrations)
        for _ in range(recoveries):
            forgets = self._chance.random() < self._users.forgetful * now.forgetting
            typos = int(math.log(1 - self._chance.random(), MISTYPES))
            wrong = now.guesses if forgets else min(typos, now.guesses)
            calls["wrong password"] += wrong
            calls["last guess"] += wrong >= now.guesses - 1
            calls["saved"] += wrong == now.guesses - 1
            calls["lost" if wrong == now.guesses else "right password"] += 1
        victims = self._poisson(now.victims) if tenant == "app" else 0
        calls["wrong password"] += victims * now.guesses
        calls["last guess"] += 0 if now.hangs_up else victims
        calls["lost"] += victims
        return calls

    def _scrape(self, minute: int, node: int, tenants: list[str], *, is_older: bool) -> None:
        values = self._counters[node]
        values.update(self._unapplied[node])
        self._unapplied[node].clear()
        values['records{state="exhausted"}'] = self._exhausted.total() + self._starting_anew.total()
        values['records{state="active"}'] = self._users.accounts
        for tenant in tenants:
            values[f'tenant_keys{{tenant="{tenant}"}}'] = 1
            for name in (ACCEPTED, GUESSES, PROOFS, LAST_GUESSES, NOT_REGISTERED):
                values[name.replace("$", tenant)] += 0
        for name, value in values.items():
            if not (is_older and name.startswith(NEWER)):
                labelled = name.replace("{", f'{{instance="{node}",')
                self.samples[f"quorumvault_{labelled}"][minute] = value
        for family in () if is_older else removal_metrics(self._recent[node]):
            for name, labels, value, *_ in family.samples:
                pairs = "".join(f',{label}="{text}"' for label, text in labels.items())
                self.samples[f'{name}{{instance="{node}"{pairs}}}'][minute] = int(value)

    def _poisson(self, mean: float, chance: random.Random | None = None) -> int:
        chance = chance or self._chance
        count, time = 0, chance.expovariate(1)
        while time < mean:
            count, time = count + 1, time + chance.expovariate(1)
        return count


def _activity(minute: int) -> float:
    """14:00 is nine times as busy as 2:00, and the last two days of a week are quieter."""
    weekend = 0.7 if minute // DAY % 7 >= 5 else 1.0
    return weekend * (1 + 0.8 * math.cos(2 * math.pi * (minute - 14 * HOUR) / DAY))


def metrics(users: Users, episodes: list[Episode], minutes: range, seed: int) -> dict[str, str]:
    """The values of each series in promtool's notation. Minute 0 is midnight before a Monday."""
    vault = _Vault(users, seed)
    for minute in minutes:
        active = [each for each in episodes if 0 <= minute - each.start < each.length]
        now = Conditions()
        for each in active:
            now = replace(now, **each.changes)
        vault.live(minute, now, [each.repeats for each in active if each.repeats])
    return {name: _notation(values, minutes) for name, values in vault.samples.items()}


def _notation(values: dict[int, int], minutes: range) -> str:
    words = (str(values.get(at, "stale" if at - 1 in values else "_")) for at in minutes)
    runs = ((word, len(list(same))) for word, same in groupby(words))
    # "7x2" stands for three samples, but "_x2" for two gaps.
    return " ".join(word if n == 1 else f"{word}x{n - (word != '_')}" for word, n in runs)
