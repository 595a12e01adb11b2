"""The pure modules of the console, run in the browser from a real node."""

from __future__ import annotations

import re
from pathlib import Path
from typing import TYPE_CHECKING, Any

import pytest

from node.console import files
from node.monitoring import alarms, events, history, removals
from tests.support import ROOT
from tests.support.console.console_page import ConsolePage, probe

if TYPE_CHECKING:
    from collections.abc import Iterator

    from playwright.sync_api import Browser

    from tests.support.system.harness import Vault5

FOLDER = ROOT / "node" / "console" / "static"


def counted(console: ConsolePage, answers: list[tuple[float, dict[int, Any]]]) -> Any:
    return console.page.evaluate(probe("rates"), [f"{console.origin}/console/rates.js", answers])


NOW = 1_000_000


@pytest.fixture(scope="module")
def console(console_vault: Vault5, browser: Browser) -> Iterator[ConsolePage]:
    """One window for all tests, which do not change the page."""
    with ConsolePage.opened(browser, console_vault.ops_url(1)) as console:
        yield console


def told(
    *unready_s: float | None, now: int = NOW, run: int = 1, exhaustions=(0, 0, 0)
) -> list[Any]:
    """A node's answer, with one attempt in each of its last buckets."""
    buckets = [
        {"start": now - 10 * age, "attempts": 1, "errors": 0, "unready_s": seconds}
        | {"exhaustions": exhaustions[age]}
        for age, seconds in enumerate(reversed(unready_s))
    ]
    return [run, now, buckets]


WELL, OUT, NEW = told(0, 0, 0), told(0, 7, 0), told()
HISTORIES = {
    "five nodes": ([[WELL] * 5], {"attempts": 15, "outage": 0, "partial": 0}),
    "an outage": ([[OUT] * 5], {"outage": 7}),
    "one node is cut off": ([[OUT, *[WELL] * 4]], {"outage": 0}),
    "three are dead": ([[OUT, OUT, *[None] * 3]], {"attempts": 6, "outage": 7, "partial": 3}),
    "one node is paused": ([[None, *[WELL] * 4]], {"outage": 0, "partial": 3, "shaded": 0}),
    "most nodes are paused": ([[WELL, WELL, *[None] * 3]], {"shaded": 3}),
    "a node starts in an outage": ([[told(None, None, 0), *[OUT] * 4]], {"outage": 7}),
    "a clock is wrong": ([[told(0, 7, 0, now=NOW + 60), *[OUT] * 4]], {"outage": 7, "partial": 0}),
    "two have just started": ([[*[OUT] * 3, NEW, NEW]], {"attempts": 9, "outage": 7, "partial": 3}),
    "nothing is known": ([[NEW] * 5], {"attempts": None, "exhaustions": None, "outage": None}),
    "a node dies": ([[WELL] * 5, [None, *[WELL] * 4]], {"attempts": 15, "partial": 0}),
    "a node restarts": ([[WELL] * 5, [told(None, run=2), *[WELL] * 4]], {"attempts": 16}),
    "nodes apply a last guess at different times": (
        [[told(0, 0, 0, exhaustions=(1, 0, 0)), told(0, 0, 0, exhaustions=(0, 1, 0)), *[WELL] * 3]],
        {"exhaustions": 1},
    ),
}


@pytest.mark.parametrize("case", HISTORIES)
def test_the_histories_of_the_nodes_make_that_of_the_vault(console: ConsolePage, case: str) -> None:
    answers, wanted = HISTORIES[case]
    found = counted(console, [(NOW, dict(enumerate(nodes, 1))) for nodes in answers])
    assert found == found | wanted


def test_only_the_last_fifteen_minutes_are_kept(console: ConsolePage) -> None:
    found = counted(console, [(at, {1: told(0, now=at)}) for at in range(NOW, NOW + 2000, 10)])
    assert (found["kept"], found["attempts"]) == (90, 90)


def test_the_page_has_the_buckets_of_the_nodes() -> None:
    source = (FOLDER / "rates.js").read_text()
    assert f"BUCKET_MS = {history.BUCKET_S * 1000:_};" in source
    assert f"BUCKETS = {history.BUCKETS};" in source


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
        f"> {removals.ALWAYS_EXPLAINED} + {removals.PER_LOGIN} * sum by (vault, tenant, window)",
        *(
            f'{{window="{window}"}} > on (vault) group_left {removals.ALWAYS_EXPLAINED}'
            f" + quorumvault:keys:median / {keys}\n"
            for window, (_, keys) in removals.WINDOWS.items()
        ),
    ],
)
def test_console_alarms_and_prometheus_alerts_use_the_same_threshold(rule: str) -> None:
    assert rule in (ROOT / "deploy" / "prometheus" / "rules.yml").read_text()
    assert "const EXHAUSTIONS = 20;" in (FOLDER / "app.js").read_text()


def test_every_file_of_the_console_is_served_and_small() -> None:
    served = files.load()
    assert set(served) == {path.name for path in FOLDER.iterdir()}
    assert sum(len(file.body) for file in served.values()) < 120_000


def test_no_two_regions_have_the_same_name(console: ConsolePage) -> None:
    """A screen reader lists the regions by name."""
    names = re.findall(r'- region "(.*)"', console.page.locator("body").aria_snapshot())
    assert "List of events" in names
    assert len(names) == len(set(names))


def test_the_elections_of_one_minute_share_a_row(console: ConsolePage) -> None:
    told = [(0, "peer-down"), (1, "leader"), (2, "alarm"), (3, "leader"), (70, "leader")]
    newest_first = [
        {"t": f"2026-01-01T00:0{at // 60}:{at % 60:02}Z", "kind": kind, "text": f"{kind} {at}"}
        for at, kind in reversed(told)
    ]
    script = "async ([module, events]) => (await import(module)).foldElections(events)"
    rows = console.page.evaluate(script, [f"{console.origin}/console/events.js", newest_first])
    folded = "2 changes within a minute; the last: leader 3"
    assert [each["text"] for each in rows] == ["leader 70", "alarm 2", folded, "peer-down 0"]
