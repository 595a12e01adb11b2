"""The busiest addresses are found among many, and forgotten within an hour."""

import msgspec
import pytest

from node.monitoring.guess_sources import (
    MAX_KEPT,
    MAX_SHOWN,
    BusiestSources,
    GuessSource,
    GuessSources,
    RefusedSource,
    merged,
)


def test_a_guesser_comes_before_a_busier_address_whose_guesses_are_right():
    sources = GuessSources()
    for _ in range(100):
        sources.count("app", "proxy", is_proof=False)
        sources.count("app", "proxy", is_proof=True)
    sources.count("app", "guesser", is_proof=False)
    assert sources.report().sources == [
        GuessSource("app", "guesser", 1, 0),
        GuessSource("app", "proxy", 100, 100),
    ]


def test_a_guesser_is_found_among_more_addresses_than_are_kept():
    sources = GuessSources(lambda: 0)
    for number in range(10_000):
        address = "guesser" if number >= 5000 and number % 50 == 0 else str(number)
        sources.count("app", address, is_proof=False)
    first, *others = sources.report().sources
    assert (first.address, len(others)) == ("guesser", MAX_SHOWN - 1)
    assert first.guesses >= 99
    assert len(sources._periods[0]) <= MAX_KEPT


@pytest.mark.parametrize("counted_at", [0, 1, 299])
def test_an_address_is_forgotten_within_an_hour_without_further_guesses(counted_at):
    now = counted_at
    sources = GuessSources(lambda: now)
    sources.count("app", "guesser", is_proof=False)
    sources.count_refusal("flooder", "token")
    for minutes, is_kept in ((55, True), (60, False)):
        now = counted_at + 60 * minutes
        sources.expire()
        report = sources.report()
        assert (bool(report.sources), bool(report.refused)) == (is_kept, is_kept)


def test_a_flooder_is_found_among_many_addresses_and_hides_no_guesser():
    sources = GuessSources(lambda: 0)
    sources.count("app", "guesser", is_proof=False)
    for number in range(10_000):
        sources.count_refusal(str(number) if number % 50 else "flooder", "token")
    report = sources.report()
    assert report.sources == [GuessSource("app", "guesser", 1, 0)]
    assert report.refused[0] == RefusedSource("flooder", "token", 200)
    assert len(report.refused) == MAX_SHOWN
    assert len(sources._refused[0]) <= MAX_KEPT


def test_the_refusals_of_all_nodes_that_count_them_are_added_up():
    new = BusiestSources([], [RefusedSource("flooder", "busy", 3)])
    old = msgspec.json.decode(b'{"sources": []}', type=BusiestSources)
    assert merged([new, old, new]).refused == [RefusedSource("flooder", "busy", 6)]
