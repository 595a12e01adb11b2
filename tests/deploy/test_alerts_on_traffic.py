"""Honest users page nobody, while attacks and outages do. `-s` prints what was sent.

The weeks take minutes each, although their rules are evaluated only every second minute. So they
are marked `search`, and the other tests are samples of them.
"""

from __future__ import annotations

import random
from collections import Counter

import pytest

from tests.support.deploy.prometheus_rules import PROMTOOLS
from tests.support.deploy.replay import replay
from tests.support.deploy.traffic import DAY, HOUR, NODES, Users, during, metrics, repeating

pytestmark = pytest.mark.slow

SIZES = {
    "tiny": Users(10_000, 0.02),
    "small": Users(1_000_000, 0.005),
    "large": Users(15_000_000, 0.02),
}
NOON = 12 * HOUR
FOR_EVER = 100 * DAY
OUTAGES = {
    "other signature": "TokensRefused",
    "expired token": "TokensRefused",
    "no key": "AccountsNotFound",
}


@pytest.fixture
def pages(tmp_path):
    def run(users, episodes, minutes, version="3", seed=1):
        scraped = metrics(users, episodes, range(minutes.start, minutes.stop), seed)
        fired = replay(scraped, minutes, version, tmp_path)
        print(dict(Counter(f"{x.receiver} {x.alert}" for x in fired)))  # noqa: T201 - the figures
        return [each for each in fired if each.receiver == "page"]

    return run


def upgrade(start):
    """The nodes restart one after the other, and only then have the newer counters."""
    yield during(0, start + 5, older=NODES)
    for node in NODES:
        yield during(start + 5 * node, 5, older=NODES[node:])
        yield during(start + 5 * node, 2, down=(node,))


def new_tenant(start):
    """Its developers try it out and get the key wrong, before its users arrive all at once."""
    yield during(start, FOR_EVER, new_tenant=0.0)
    yield repeating(start, 10, "status", 15, "new")
    yield repeating(start + 10, HOUR, "other signature", 10, "new")
    yield during(start + 2 * HOUR, FOR_EVER, new_tenant=0.5)


def reminder(start):
    """Ten times as many users try their password, and more of them have forgotten it."""
    yield during(start, 2 * HOUR, rush=10, forgetting=1.5)


def restore(start):
    """Afterwards, every account has only three guesses."""
    yield during(start, HOUR, down=NODES)
    yield during(start, FOR_EVER, guesses=3)


def nuisances(days, seed):
    """Each day has two stuck phones and a stranger who floods the vault, for up to eight hours."""
    chance = random.Random(seed)
    for day in range(days):
        forged = chance.choice(["other signature", "other issuer"])
        for call, times in (("expired token", 2), ("no key", 2), (forged, 300)):
            start = day * DAY + chance.randrange(DAY)
            yield repeating(start, chance.randrange(10, 8 * HOUR), call, times)


@pytest.mark.search
@pytest.mark.timeout(3600)
@pytest.mark.parametrize("users", [*SIZES.values(), Users(0, 0)], ids=[*SIZES, "no users"])
def test_an_honest_month_pages_nobody(pages, users):
    month = [
        *nuisances(30, seed=1),
        *upgrade(DAY + NOON),
        *new_tenant(9 * DAY + NOON),
        *reminder(10 * DAY + NOON),
        during(15 * DAY + NOON, 6 * HOUR, down=(3,)),
        *(during(15 * DAY + NOON + 20 * HOUR * node, 2, down=(node,)) for node in (1, 2, 3)),
        *restore(21 * DAY + NOON),
    ]
    assert pages(users, month, range(0, 30 * DAY, 2)) == []


@pytest.mark.sample(2)
@pytest.mark.parametrize("seed", range(3))
@pytest.mark.parametrize("users", [*SIZES.values(), Users(15_000_000, 0.005)], ids=str)
def test_an_honest_day_with_every_event_pages_nobody(pages, users, seed):
    day = [
        repeating(0, 3 * HOUR, "expired token"),
        repeating(HOUR, 3 * HOUR, "no key"),
        repeating(3 * HOUR, 3 * HOUR, "other signature", 300),
        *upgrade(HOUR),
        *new_tenant(5 * HOUR),
        *reminder(8 * HOUR),
        *restore(11 * HOUR),
    ]
    assert pages(users, day, range(16 * HOUR), "23"[seed % 2], seed) == []


@pytest.mark.sample(3)
@pytest.mark.parametrize("version", PROMTOOLS)
@pytest.mark.parametrize("hangs_up", [False, True])
@pytest.mark.parametrize("size", SIZES)
def test_a_plain_attack_pages_without_a_history(pages, size, hangs_up, version):
    attack = during(NOON, HOUR, victims=10, hangs_up=hangs_up)
    found = pages(SIZES[size], [attack], range(NOON, NOON + HOUR), version)
    first, *later = sorted(found, key=lambda each: each.alert)
    assert (first.alert, first.tenant) == ("GuessesRunningOut", "unknown" if hangs_up else "app")
    assert first.minutes.start <= NOON + 5
    assert first.minutes.stop == NOON + HOUR
    assert [each.alert for each in later] == ["LockoutSpike"]


@pytest.mark.sample(3)
@pytest.mark.parametrize("version", PROMTOOLS)
@pytest.mark.parametrize("call", OUTAGES)
def test_an_outage_of_a_large_vault_pages_in_eleven_minutes_with_hardly_a_history(
    pages, call, version
):
    outage = during(NOON, HOUR, every_call=call)
    (page,) = pages(SIZES["large"], [outage], range(NOON - 20, NOON + 2 * HOUR), version)
    assert (page.alert, page.tenant) == (OUTAGES[call], "app")
    assert page.minutes.start <= NOON + 11
    assert page.minutes.stop == NOON + HOUR


ACCIDENTS = {
    "180 of 200 at once": (Users(200, 0.02), 180, 1),
    "1 % of 10,000 in ten minutes": (SIZES["tiny"], 10, 10),
    "0.1 % of a million in a quarter of an hour": (SIZES["small"], 67, 15),
    "0.3 % of 15 million in an hour": (SIZES["large"], 750, HOUR),
}
"""The users, and how many keys are removed in each of how many minutes."""


@pytest.mark.sample(4)
@pytest.mark.parametrize("version", PROMTOOLS)
@pytest.mark.parametrize("before", [0, HOUR], ids=["at the start", "later"])
@pytest.mark.parametrize("accident", ACCIDENTS)
def test_a_mass_deletion_pages_in_five_minutes_and_for_three_hours(
    pages, accident, before, version
):
    users, removes, length = ACCIDENTS[accident]
    minutes = range(NOON - before, NOON + 5 * HOUR)
    (page,) = pages(users, [during(NOON, length, removes=removes)], minutes, version)
    assert (page.alert, page.tenant) == ("MassDeletion", "app")
    assert NOON <= page.minutes.start < NOON + 5
    assert NOON + 170 <= page.minutes.stop < minutes.stop


def test_a_nightly_job_pages_on_its_first_night_and_when_it_goes_wrong(pages):
    nights = {2 * HOUR: 110, DAY + 2 * HOUR + 20: 130, 2 * DAY + 2 * HOUR: 500}
    jobs = [during(start, 5, removes=removes) for start, removes in nights.items()]
    found = pages(SIZES["small"], jobs, range(0, 2 * DAY + 3 * HOUR, 2))
    assert [(x.alert, x.minutes.start // DAY) for x in found] == [
        ("MassDeletion", 0),
        ("MassDeletion", 2),
    ]


def test_a_nightly_job_whose_deletions_were_undone_pages_again(pages):
    jobs = [during(start, 5, removes=110) for start in (2 * HOUR, DAY + 2 * HOUR)]
    undo = during(8 * HOUR, 10, undoes=55)
    found = pages(SIZES["small"], [*jobs, undo], range(0, DAY + 3 * HOUR, 2))
    assert [x.minutes.start // DAY for x in found] == [0, 1]


@pytest.mark.search
@pytest.mark.parametrize("seed", range(3))
def test_a_small_tenant_that_loses_44_keys_an_hour_pages_within_the_hour_and_stays(pages, seed):
    attack = during(NOON, 12 * HOUR, victims=44 / HOUR)
    found = pages(Users(300 * 365, 0.02), [attack], range(6 * HOUR, DAY), seed=seed)
    paged = [each.minutes for each in found if each.alert == "GuessesRunningOut"]
    print(*paged)  # noqa: T201 - the figures
    assert NOON < paged[0].start <= NOON + HOUR
    assert paged[-1].start <= NOON + 2 * HOUR, "the long window has taken over"
    assert paged[-1].stop == DAY


@pytest.mark.search
@pytest.mark.timeout(3600)
@pytest.mark.parametrize("size", ["small", "large"])
def test_long_outages_and_repeated_or_growing_attacks_page(pages, size):
    attacks = [during(day * DAY + NOON, HOUR, victims=10) for day in (5, 6)]
    outages = [
        during(7 * DAY + NOON, 26 * HOUR, every_call="other signature"),
        during(9 * DAY + NOON, 26 * HOUR, every_call="no key"),
    ]
    growing = [during(11 * DAY + at * HOUR, HOUR, victims=3 * at / 168) for at in range(168)]
    episodes = [*nuisances(18, seed=2), *attacks, *outages, *growing]
    found = pages(SIZES[size], episodes, range(0, 18 * DAY, 2))
    print(*found, sep="\n")  # noqa: T201 - the figures

    def paged(alert, episode):
        end = episode.start + episode.length
        return [
            x.minutes for x in found if x.alert == alert and episode.start <= x.minutes[0] < end
        ]

    for attack in attacks:
        assert paged("GuessesRunningOut", attack)[0].start <= attack.start + 8
    for outage in outages:
        (minutes,) = paged(OUTAGES[outage.changes["every_call"]], outage)
        assert minutes.start <= outage.start + 12
        assert minutes.stop >= outage.start + outage.length
    assert any(x.alert == "GuessesRunningOut" and x.minutes.stop > 17 * DAY for x in found)
    assert found[0].minutes.start >= attacks[0].start
