"""The pure modules of the console, run in the browser from a real node."""

from __future__ import annotations

import re
from pathlib import Path
from typing import TYPE_CHECKING, Any

import pytest

from node.console import files
from node.monitoring import alarms, events
from tests.support import ROOT
from tests.support.console.console_page import ConsolePage, probe

if TYPE_CHECKING:
    from collections.abc import Iterator

    from playwright.sync_api import Browser

    from tests.support.system.harness import Vault5

FOLDER = ROOT / "node" / "console" / "static"


def counted(console: ConsolePage, answers: list[tuple[float, dict[int, tuple[Any, ...]]]]) -> Any:
    return console.page.evaluate(probe("rates"), [f"{console.origin}/console/rates.js", answers])


START = 1_000_000


@pytest.fixture(scope="module")
def console(console_vault: Vault5, browser: Browser) -> Iterator[ConsolePage]:
    """One window for all tests, which do not change the page."""
    with ConsolePage.opened(browser, console_vault.ops_url(1)) as console:
        yield console


def test_attempts_are_summed_over_the_nodes_and_a_lockout_is_counted_once(
    console: ConsolePage,
) -> None:
    found = counted(
        console,
        [
            (START, {1: (1, 500, 7), 2: (1, 90, 7)}),
            (START + 2, {1: (1, 503, 8), 2: (1, 92, 8)}),
            (START + 4, {1: (1, 504, 9), 2: (1, 92, 9)}),
        ],
    )
    # Counts from before the page was opened are ignored. The node whose lockouts count is chosen at
    # the first difference, so that difference is ignored too.
    assert found == found | {"attempts": 6, "lockouts": 1, "unseen": 89}


def test_a_restarted_node_makes_no_spike_and_no_negative_number(console: ConsolePage) -> None:
    found = counted(
        console,
        [
            (START, {1: (1, 10_000, 50)}),
            (START + 2, {1: (1, 10_004, 50)}),
            (START + 4, {1: (None, 0, 0)}),
            (START + 12, {1: (2, 3, 0)}),
            (START + 14, {1: (2, 8, 0)}),
        ],
    )
    assert found == found | {"attempts": 9, "lockouts": 0, "most": 5}


def test_counts_after_a_gap_are_spread_over_the_gap(console: ConsolePage) -> None:
    found = counted(console, [(START, {1: (1, 0, 0)}), (START + 100, {1: (1, 1000, 0)})])
    assert found["attempts"] == 1000
    assert found["most"] == 100


def test_only_the_last_fifteen_minutes_are_kept(console: ConsolePage) -> None:
    rounds = [(START + 450 * i, {1: (1, 45 * i, 0)}) for i in range(192)]
    found = counted(console, rounds)
    assert found["buckets"] <= 90
    assert found["attempts"] == pytest.approx(90, abs=2)
    assert found["unseen"] == 0


def test_the_page_keeps_500_events_and_starts_again_after_a_restart_of_the_node(
    console: ConsolePage,
) -> None:
    found = console.page.evaluate(probe("events"), f"{console.origin}/console/events.js")
    assert found["first"]["rows"] == 500
    assert "text 700" in found["first"]["newest"]
    assert found["same"] == 1
    assert found["urls"] == ["events?after=0", "events?after=0"]
    assert found["newest"].endswith("text 1")


def test_the_page_listens_to_every_kind_of_event() -> None:
    source = (FOLDER / "events.js").read_text()
    listed = re.search(r"const KINDS = \[(.*?)\]", source, re.DOTALL)
    assert listed is not None
    assert re.findall(r'"([a-z-]+)"', listed[1]) == list(events.KINDS)


def test_every_runbook_that_an_alarm_names_exists() -> None:
    named = re.findall(r'"([A-Z]+[a-z]+[A-Z]\w+)"', Path(alarms.__file__).read_text())
    assert len(set(named)) > 15
    for name in named:
        assert (ROOT / "docs" / "runbooks" / f"{name}.md").is_file(), name


@pytest.mark.parametrize(
    "rule",
    [
        f"quorumvault_raft_lag_entries) > {alarms.LAG_ENTRIES}",
        f"quorumvault_peer_rtt_seconds > {alarms.RTT_MS / 1000}",
        f"> {alarms.FSYNC_MS / 1000}",
        f"time() < {alarms.TICKET_DAYS} * 86400",
        f"time() < {alarms.PAGE_DAYS} * 86400",
        "quorumvault:accounts_lost:increase15m > 20 + 4 * max_over_time",
    ],
)
def test_console_alarms_and_prometheus_alerts_use_the_same_threshold(rule: str) -> None:
    assert rule in (ROOT / "deploy" / "prometheus" / "rules.yml").read_text()
    assert "const LOCKOUTS = 20;" in (FOLDER / "app.js").read_text()


def test_every_file_of_the_console_is_served_and_small() -> None:
    served = files.load()
    assert set(served) == {path.name for path in FOLDER.iterdir()}
    assert sum(len(file.body) for file in served.values()) < 120_000


def test_no_two_regions_have_the_same_name(console: ConsolePage) -> None:
    """A screen reader lists the regions by name."""
    names = re.findall(r'- region "(.*)"', console.page.locator("body").aria_snapshot())
    assert "List of events" in names
    assert len(names) == len(set(names))
