"""The console with keyboard, themes and zoom, without answers, and with hostile texts."""

from __future__ import annotations

import json
from typing import TYPE_CHECKING, Any

import pytest
from playwright.sync_api import expect

from tests.support.console.console_page import DESKTOP, PHONE, probe

if TYPE_CHECKING:
    from tests.support.console.console_page import ConsolePage

pytestmark = pytest.mark.system  # one of them starts the vault, too

HOSTILE = '<img src=x onerror="window.hit=1"><b>x</b>'
LEAST_CONTRAST = 4.5
"""WCAG 2.2, 1.4.3, for text of usual size."""
MOST_STOPS = 60
ALL_EVENTS = """async () => {
  const { nodes } = await (await fetch("state.json")).json();
  const count = ({ textContent }) => Number(/^(\\d+) changes within/.exec(textContent)?.[1] ?? 1);
  const rows = [...document.querySelectorAll("#events .text")].reduce((n, x) => n + count(x), 0);
  return rows > 0 && rows === Math.min(500, nodes[0].view.status.events);
}"""
"""The rows stand for all events of the node."""
FSYNC_MS, FSYNC_SHOWN = (0.4, 487.0), ("0.4 ms", "487 ms")
STALE_MS = 8000
DRAWN_FOR = """(width) => innerWidth === width && ["map", "traffic"].every((id) => {
  const box = document.getElementById(id);
  return Number(box.querySelector("svg").getAttribute("width")) === Math.floor(box.clientWidth);
})"""
"""The drawings have the width of the present window."""
NARROW = (640, 360, 320)
"""Pixels: a desktop window at a zoom of 200 %, a phone, and the minimum of WCAG 2.2 (1.4.10)."""


@pytest.mark.gate
def test_the_tab_key_reaches_every_control_and_leaves_the_page(console: ConsolePage) -> None:
    page = console.page
    stops: list[dict[str, Any]] = []
    while len(stops) < MOST_STOPS:
        page.keyboard.press("Tab")
        stop = page.evaluate(probe("focus"))
        if stop is None:
            break
        stops.append(stop)
    assert len(stops) < MOST_STOPS
    assert stops[0]["tag"] == "A"  # skips to the verdict
    assert [stop["name"] for stop in stops if not stop["ring"]] == []
    reached = {(stop["tag"], stop["name"]) for stop in stops}
    assert reached >= {
        ("INPUT", "theme"),
        ("BUTTON", "matrix"),
        ("SELECT", "events-level"),
        ("BUTTON", "events-pause"),
    }
    assert sum(stop["tag"] == "SUMMARY" for stop in stops) == page.locator("summary").count()
    assert sum(stop["tag"] == "BUTTON" for stop in stops) == 2  # the matrix has one tab stop


@pytest.mark.gate
def test_arrow_keys_move_in_the_matrix_and_show_the_details(console: ConsolePage) -> None:
    page = console.page
    page.locator("#matrix button").first.focus()
    told = page.locator("#matrix-hint")
    expect(told).to_contain_text("From node 1 (frankfurt) to node 2 (amsterdam)")
    page.keyboard.press("ArrowRight")
    expect(told).to_contain_text("From node 1 (frankfurt) to node 3 (paris)")
    page.keyboard.press("ArrowDown")
    expect(told).to_contain_text("From node 2 (amsterdam) to node 3 (paris)")
    page.keyboard.press("ArrowDown")  # skips the diagonal
    expect(told).to_contain_text("From node 4 (dublin) to node 3 (paris)")
    expect(told).to_contain_text(" ms, heard ")
    page.keyboard.press("ArrowDown")
    page.keyboard.press("ArrowDown")  # this was the last row
    expect(told).to_contain_text("From node 5 (stockholm) to node 3 (paris)")


@pytest.mark.gate
def test_the_chosen_theme_is_applied_at_once_and_kept(console: ConsolePage) -> None:
    page = console.page
    background = "getComputedStyle(document.documentElement).backgroundColor"
    light = page.evaluate(background)
    page.locator("#theme input:checked").focus()
    page.keyboard.press("ArrowRight")  # light
    assert page.evaluate(background) == light
    page.keyboard.press("ArrowRight")  # dark
    dark = page.evaluate(background)
    assert dark != light
    console.open()
    assert page.evaluate(background) == dark
    assert page.locator("#theme input:checked").input_value() == "dark"


@pytest.mark.gate
def test_in_the_worst_state_all_text_has_contrast_and_fits(
    console: ConsolePage,
) -> None:
    page = console.page
    console.change_answers(_worse)
    expect(page.locator("#map .tile[data-tone=bad]")).to_have_count(2)
    for summary in page.locator("summary").all():
        summary.click()
    for scheme in ("light", "dark"):
        page.emulate_media(color_scheme=scheme, reduced_motion="reduce")
        contrasts = page.evaluate(probe("contrast"))
        assert len(contrasts) > 150
        assert [each for each in contrasts if each[0] < LEAST_CONTRAST] == []
    for width in NARROW:
        page.set_viewport_size({"width": width, "height": 600})
        page.wait_for_function(DRAWN_FOR, arg=width)
        assert console.horizontal_overflow() == 0, width


@pytest.mark.gate
def test_a_poll_moves_nothing_and_reuses_every_row(console: ConsolePage) -> None:
    page = console.page
    turns = [0]
    console.change_answers(lambda state: _healthy(state, turns[-1]))

    def show_turn(number: int) -> None:
        turns.append(number)
        console.poll(1)
        expect(page.locator("#nodes tbody tr").first).to_contain_text(FSYNC_SHOWN[number])
        console.drawn()

    console.use_fake_clock()
    show_turn(1)
    show_turn(0)
    page.evaluate("""() => {
      window.rows = [...document.querySelectorAll("#nodes tr, #shards li, #map g, #matrix td")];
      window.moved = [];
      window.note = (entries) => {
        const parts = entries.flatMap((each) => each.sources);
        window.moved.push(...parts.map(({ node }) => node?.parentElement?.innerText ?? "gone"));
      };
      window.moves = new PerformanceObserver((list) => window.note(list.getEntries()));
      window.moves.observe({ type: "layout-shift" });
    }""")
    show_turn(1)
    show_turn(0)
    assert page.evaluate("window.rows.every((row) => row.isConnected)")
    assert page.evaluate("window.rows.length") > 60
    page.evaluate("window.note(window.moves.takeRecords())")
    assert page.evaluate("window.moved") == []


def test_without_answers_the_page_turns_stale_and_recovers(console: ConsolePage) -> None:
    page = console.page
    console.allowed_messages += ["ERR_INTERNET_DISCONNECTED", "ERR_INCOMPLETE_CHUNKED"]
    console.use_fake_clock()
    console.expect_verdict("Healthy", "two more data centers may fail")
    page.wait_for_function(ALL_EVENTS)
    page.context.set_offline(True)
    console.advance(STALE_MS)
    expect(page.locator("#word")).to_contain_text("Stale since")
    expect(page.locator("#tolerance")).to_contain_text("it was healthy then")
    assert page.locator("body").get_attribute("data-stale") == ""
    page.context.set_offline(False)
    console.poll(1)
    console.expect_verdict("Healthy", "two more data centers may fail")
    expect(page.locator("body")).not_to_have_attribute("data-stale", "")
    page.wait_for_function(ALL_EVENTS)


@pytest.mark.gate
def test_the_page_reloads_when_a_script_did_not_load(console: ConsolePage) -> None:
    page = console.page
    console.allowed_messages.append("ERR_FAILED")
    page.route("**/map.js", lambda route: route.abort(), times=1)
    console.use_fake_clock()


@pytest.mark.gate
def test_the_page_turns_stale_after_an_answer_that_it_cannot_render(console: ConsolePage) -> None:
    page = console.page
    console.allowed_messages.append("TypeError")
    console.use_fake_clock()
    console.change_answers(lambda state: state.pop("shards"))
    for _ in range(4):
        console.poll(1)
    expect(page.locator("#word")).to_contain_text("Stale since")
    expect(page.locator("#tolerance")).to_contain_text("this page cannot show the answer")


def test_html_from_a_node_is_shown_as_text(console: ConsolePage) -> None:
    """A compromised node must not be able to run code in the page."""
    page = console.page
    console.change_answers(_hostile)
    expect(page.locator("#nodes tbody tr b").first).to_have_text(HOSTILE)
    expect(page.locator("#alarms")).to_contain_text(HOSTILE)
    expect(page.locator("#why")).to_contain_text(HOSTILE)
    page.locator("#matrix button").nth(9).focus()
    expect(page.locator("#matrix-hint")).to_contain_text(HOSTILE)
    for summary in page.locator("summary").all():
        summary.click()
    assert page.locator("img[src=x]").count() == 0
    assert page.evaluate("window.hit") is None


def test_html_in_an_event_is_shown_as_text(console: ConsolePage) -> None:
    page = console.page
    event = {"seq": 1, "t": "2026-01-01T00:00:00.000Z", "level": "error", "kind": "alarm"}
    stream = f"id: 1\nevent: alarm\ndata: {json.dumps(event | {'text': HOSTILE})}\n\n"
    page.route(
        "**/console/events?*",
        lambda route: route.fulfill(body=stream, headers={"Content-Type": "text/event-stream"}),
    )
    console.open()
    expect(page.locator("#events .text").first).to_have_text(HOSTILE)
    assert page.locator("img[src=x]").count() == 0
    assert page.evaluate("window.hit") is None


@pytest.mark.gate
def test_events_can_be_paused_and_filtered(console: ConsolePage) -> None:
    page = console.page
    rows = page.locator("#events li")
    expect(rows.filter(has_text="started").first).to_be_visible()
    level = page.get_by_label("Level")
    level.select_option("errors")
    expect(rows.filter(has_text="info")).to_have_count(0)
    level.select_option("all")
    pause = page.locator("#events-pause")
    pause.click()
    expect(pause).to_have_attribute("aria-pressed", "true")
    expect(pause).to_contain_text("Resume")
    pause.click()
    expect(pause).to_have_text("Pause")


def _healthy(state: dict[str, Any], turn: int) -> None:
    """A healthy cluster, with short numbers in one turn and long ones in the other."""
    state |= {"verdict": "healthy", "failures_tolerated": 2, "why": [], "alarms": []}
    state["keys"] = 12_345_678 * turn
    for node in state["nodes"]:
        node |= {"state": "ready", "label": "ready", "detail": "", "ready": True}
        node |= {"leads": (0, 16)[turn], "lag": 4321 * turn, "heard_ms": (3.0, 98765.0)[turn]}
        node["view"]["history"][-1]["attempts"] = 123456 * turn
        status = node["view"]["status"]
        status |= {"ready": True, "fsync_p99_ms": FSYNC_MS[turn], "uptime_s": (3.0, 1e7)[turn]}
        status["space"]["disk_free"] = (9 << 20, 9 << 40)[turn]
        for peer in status["peers"]:
            peer |= {"connected": True, "rtt_ms": (0.2, 399.0)[turn]}
            peer |= {"last_contact_ms": (3.0, 98765.0)[turn]}
    for shard in state["shards"]:
        shard |= {"leader": 1 + 4 * turn, "agree": "agrees"}


def _hostile(state: dict[str, Any]) -> None:
    state["name"] = HOSTILE
    state["why"] = [HOSTILE]
    state["alarms"] = [{"severity": "critical", "text": HOSTILE, "runbook": HOSTILE}]
    for node in state["nodes"]:
        node |= {"dc": HOSTILE, "label": HOSTILE, "detail": HOSTILE}
        status = node["view"]["status"]
        status["version"] = HOSTILE
        for peer in status["peers"]:
            peer |= {"connected": False, "rtt_ms": None, "last_error": HOSTILE}
    state["nodes"][2] |= {"reachable": False, "view": None, "reason": HOSTILE}


def _worse(state: dict[str, Any]) -> None:
    """Every tone at once: a silent node, one cut off, one without HSM, one drained."""
    nodes = state["nodes"]
    state |= {"verdict": "degraded", "failures_tolerated": 0, "why": ["node 3 (paris) is away"] * 8}
    state["alarms"] = [
        {"severity": severity, "text": f"{severity} words", "runbook": "NodeDown"}
        for severity in ("critical", "warning")
    ]
    reason = "connection refused, " + "very " * 30 + "long"
    nodes[2] |= {"reachable": False, "view": None, "lag": None, "hsm": "unknown"}
    for peer in nodes[3]["view"]["status"]["peers"]:
        peer |= {"connected": False, "rtt_ms": None, "last_error": "no pong"}
    for node, label, detail in (
        (1, "HSM away", "hsm: token not found"),
        (2, "no answer", reason),
        (3, "cut off", "it reaches only 0 of 4 other nodes"),
        (4, "drained", "drained by an operator"),
    ):
        nodes[node] |= {"label": label, "detail": detail, "ready": False}
    state["shards"][5]["leader"] = None
    state["shards"][6]["applied_min"] -= 6000


def test_no_alarm_is_clipped(console: ConsolePage) -> None:
    alarms = [{"severity": "warning", "text": f"alarm {n}", "runbook": ""} for n in range(30)]
    console.change_answers(lambda state: state.update(alarms=alarms))
    rows = console.page.locator("#alarms li")
    expect(rows).to_have_count(len(alarms))
    for size in (DESKTOP, PHONE):
        console.page.set_viewport_size(size)
        row, panel = (
            rows.last.bounding_box(),
            console.page.locator(".panel:has(#alarms)").bounding_box(),
        )
        assert row["y"] + row["height"] <= panel["y"] + panel["height"]


@pytest.mark.parametrize(
    ("runbook", "word", "text"),
    [
        ("Overloaded", "Overloaded", "the vault is turning calls away at node 2"),
        ("MassDeletion", "Mass deletion", "180 keys of tenant app were deleted or replaced"),
    ],
)
def test_the_banner_names_an_urgent_alarm_that_does_not_degrade_the_vault(
    console: ConsolePage, runbook: str, word: str, text: str
) -> None:
    alarms = [{"severity": "critical", "text": text, "runbook": runbook}]
    console.change_answers(
        lambda state: state.update(verdict="healthy", failures_tolerated=2, why=[], alarms=alarms)
    )
    console.expect_verdict(word, "two more data centers may fail")
    expect(console.page.locator("#why")).to_have_text(text)
