"""What the console shows while a data center is cut off, and while a node dies and comes back.

The page is opened once and never reloaded, like one on a wall screen. The nodes, the cut and the
SIGKILL are real.
"""

from __future__ import annotations

import re
from typing import TYPE_CHECKING

import pytest
from playwright.sync_api import expect

from tests.support.console.console_page import PHONE, ConsolePage

if TYPE_CHECKING:
    from playwright.sync_api import Browser

    from tests.support.system.harness import Vault5

pytestmark = pytest.mark.system

CUT = 4
DEAD = 3
UNKNOWN = "\N{EN DASH}"
SOME = re.compile("[1-9]")
HALVES = 20
"""Half lines between five nodes."""
HALVES_OF_ONE = 8
BROKEN = re.compile("does not answer|cut off|no link|no leader|stops the vault|not ready")
"""No alarm of a healthy vault matches; a busy machine may cause alarms about slowness."""


def test_the_console_shows_an_isolated_and_a_dead_data_center_and_their_return(
    console_vault: Vault5, console: ConsolePage
) -> None:
    page = console.page
    page.evaluate("window.same = true")
    console.expect_verdict("Healthy", "two more data centers may fail")
    for node in console_vault.ids:
        console.expect_node(node, "ready")
    console.expect_link_halves(up=HALVES)
    expect(page.locator("#tile-served")).to_have_text("16 of 16")
    expect(page.locator("#alarms")).not_to_contain_text(BROKEN)
    expect(page.locator("#map .link-label-bad")).to_have_count(0)
    expect(page.locator(".chart-total").first).to_have_text(SOME)
    expect(page.locator("#tile-keys")).to_have_text("1")
    expect(page.locator("#tile-used")).to_have_text("0.0 %")
    assert console.picture("dark") != console.picture("light")

    console_vault.on_loop(console_vault.cluster.wan.isolate, CUT)
    console.expect_verdict("Degraded", "clients are still served; one more data center may fail")
    console.expect_node(CUT, "cut off")
    console.expect_link_halves(up=HALVES - HALVES_OF_ONE, down=HALVES_OF_ONE)
    expect(page.locator("#why")).to_contain_text(f"node {CUT} (dublin)")
    expect(page.locator("#alarms")).to_contain_text(f"node {CUT} (dublin) is cut off")
    expect(page.locator("#map .link-label-bad")).to_have_text(["cut"] * 4)
    console.expect_no_shard_led_by(CUT)
    console.write_picture("cut")

    console_vault.on_loop(console_vault.cluster.wan.heal)
    console_vault.kill(DEAD)
    console.expect_node(DEAD, "no answer")
    console.expect_node(CUT, "ready")
    console.expect_verdict("Degraded", "clients are still served; one more data center may fail")
    console.expect_link_halves(up=HALVES - HALVES_OF_ONE, down=4, unknown=4)
    alarm = page.locator("#alarms li").filter(has_text=f"node {DEAD} (paris) does not answer")
    expect(alarm.get_by_role("link", name="NodeDown")).to_have_attribute(
        "href", "docs/runbooks/NodeDown.md"
    )
    reason = page.locator(f"#nodes tbody tr:nth-child({DEAD}) td small")
    expect(reason).to_contain_text("last answer")
    console.expect_no_shard_led_by(DEAD)
    expect(page.locator("#tile-lag")).to_have_text(UNKNOWN)
    expect(page.locator("#why")).not_to_contain_text("still hear")
    console.write_picture("dead")

    console_vault.restart(DEAD)
    console.expect_verdict("Healthy", "two more data centers may fail")
    console.expect_node(DEAD, "ready")
    console.expect_link_halves(up=HALVES)
    expect(page.locator("#alarms")).not_to_contain_text(BROKEN)
    expect(page.locator("#events")).to_contain_text(f"node {DEAD}")
    assert page.evaluate("window.same") is True  # it was never reloaded


@pytest.mark.gate
def test_a_page_that_opens_during_an_outage_shows_it_and_the_time_before_it(
    console_vault: Vault5, console: ConsolePage
) -> None:
    page = console.page
    attempts, outage = page.locator(".chart-total").first, page.locator(".chart-total").last
    expect(attempts).to_have_text(SOME)
    console_vault.kill(3, 4, 5)
    try:
        expect(outage).to_have_text(SOME)
        console.open()
        assert SOME.search(attempts.text_content())
        assert SOME.search(outage.text_content())
        expect(page.locator("#word")).to_have_text("No quorum")
        expect(page.locator("#tile-keys, #tile-lag")).to_have_text([UNKNOWN] * 2)
    finally:
        console_vault.restart(3, 4, 5)
    console.expect_verdict("Healthy", "two more data centers may fail")


@pytest.mark.gate
def test_on_a_phone_the_page_scrolls_only_vertically(
    console_vault: Vault5, browser: Browser
) -> None:
    origin = console_vault.ops_url(1)
    with ConsolePage.opened(browser, origin, viewport=PHONE, has_touch=True) as phone:
        phone.expect_verdict("Healthy", "two more data centers may fail")
        assert phone.horizontal_overflow() == 0
        cell = phone.page.locator("#matrix button").nth(3)
        cell.tap()
        expect(phone.page.locator("#matrix-hint")).to_contain_text("From node 1 (frankfurt) to")
        for summary in phone.page.locator("summary").all():
            summary.tap()
        assert phone.horizontal_overflow() == 0
