"""The report of a chaos run says the same in the terminal and on the page, on any screen."""

import msgspec
import pytest
from typer.testing import CliRunner

from chaos import faults as f
from chaos.checkers import FinalState
from chaos.fault_text import describe
from chaos.page.document import as_html
from chaos.report import Done, RunReport, as_json, as_page, as_text
from chaos.scenarios import SCENARIOS
from chaos.timeline import Lane, NodeSpan, Span, Timeline
from chaos.verdict import violations
from chaos.witness import WitnessedAttempt, gathered
from quorumvault_cli.program import app
from tests.support.browser import chromium

GAP_MS = 2_600
LABELS = """() => [...document.querySelectorAll("svg text")]
  .filter((x) => x.getClientRects().length)
  .map((x) => ({text: x.textContent, ...x.getBoundingClientRect().toJSON()}))"""


def report_of(scenario):
    done = tuple(Done(each.at_ms, each.fault, "done", GAP_MS) for each in scenario.schedule)
    empty = {
        field.name: {"str": "", "dict": {}, "tuple": ()}.get(field.type.__name__, 0)
        for field in msgspec.structs.fields(RunReport)
    }
    return RunReport(**empty | {"done": done})


def timeline_of(scenario, *outages):
    length_ms = scenario.seconds * 1000 + 500
    spans = (NodeSpan(0, 9000, "no answer"), NodeSpan(9000, length_ms, "refusing"))
    lanes = tuple(Lane(node, "a-data-center-with-a-long-name", spans) for node in range(1, 6))
    return Timeline(length_ms, lanes, (), outages)


@pytest.mark.parametrize(
    ("outages", "phrases"),
    [
        ((), ["At least three nodes kept serving"]),
        ((Span(3000, 9000),), ["Longest: 6.0 s", "6.0 s, from 0:03 to 0:09"]),
    ],
)
def test_the_terminal_and_the_page_report_the_same_outages(outages, phrases):
    scenario = SCENARIOS["two-dead"]
    report, timeline = report_of(scenario), timeline_of(scenario, *outages)
    for shown in (as_text(report, timeline), as_html(as_page(report, timeline))):
        assert [each for each in phrases if each not in shown] == []
        assert "2600" not in shown
        assert "2.6 s" not in shown
    assert f'"outage_ms": {GAP_MS}' in as_json(report)


@pytest.mark.parametrize(
    ("found", "headline"),
    [
        ({}, "No rule was broken"),
        ({"skipped_checks": ("I3",)}, "No rule was broken, but some checks did not run"),
        ({"skipped_checks": ("I3",), "violations": ("I1",)}, "The checks found violations"),
    ],
)
def test_the_headline_says_if_checks_were_skipped(found, headline):
    scenario = SCENARIOS["two-dead"]
    report, timeline = msgspec.structs.replace(report_of(scenario), **found), timeline_of(scenario)
    assert as_text(report, timeline).splitlines()[0].endswith(f": {headline.lower()}")
    assert as_page(report, timeline).summary == f"{headline}."


def test_the_times_of_the_load_are_on_the_clock_of_its_outages():
    report = msgspec.structs.replace(report_of(SCENARIOS["two-dead"]), seconds=10.0)
    text = as_text(report, Timeline(47_000, (), (), (Span(1000, 37_000),)))
    assert "healing began at 0:10, and the load ended at 0:47" in text
    assert "from 0:01 to 0:37" in text


def test_each_kind_of_fault_has_its_own_sentence_that_names_its_node():
    sentences = set()
    for kind in f.KINDS:
        values = {"node": 4, "sides": ((1, 2), (3, 4, 5))}
        fault = kind(*(values.get(name, 1) for name in kind.__struct_fields__))
        assert ("node 4" in describe(fault)) == hasattr(fault, "node")
        sentences.add(describe(fault))
    assert len(sentences) == len(f.KINDS)


def test_the_list_has_one_line_for_each_scenario_with_its_faults_and_what_must_hold():
    lines = CliRunner().invoke(app, ["chaos", "list"]).stdout.splitlines()
    for line, scenario in zip(lines, SCENARIOS.values(), strict=True):
        assert line.startswith(scenario.name)
        assert line.endswith(f"{scenario.story} {scenario.must_hold}")


def overlap(one, other):
    across = min(one["right"], other["right"]) - max(one["left"], other["left"])
    down = min(one["bottom"], other["bottom"]) - max(one["top"], other["top"])
    return min(across, down) > 1


@pytest.mark.slow
def test_the_whole_chart_fits_every_screen_and_labels_its_faults(tmp_path):
    scenario = SCENARIOS["everything"]
    report = report_of(scenario)
    with chromium(tmp_path) as browser:
        page = browser.new_page()
        page.set_content(as_html(as_page(report, timeline_of(scenario, Span(3000, 9000)))))
        for width in (320, 480, 960, 1280):
            page.set_viewport_size({"width": width, "height": 800})
            assert page.evaluate("document.documentElement.scrollWidth") == width
            labels = page.evaluate(LABELS)
            assert report.faults.keys() <= {each["text"] for each in labels}
            for place, each in enumerate(labels):
                assert 0 <= each["left"] < each["right"] <= width, each
                assert [other for other in labels[:place] if overlap(each, other)] == [], each
        page.keyboard.press("Tab")
        page.keyboard.press("Enter")
        assert "0:00 to 0:09: no answer, 9.0 s" in page.locator("details").inner_text()


@pytest.mark.parametrize(("attempts", "count"), [(6, 0), (7, 1)])
@pytest.mark.parametrize("unrecorded", [(), ("ab",)])
def test_each_seat_keeps_the_limit_also_for_accounts_outside_the_load(attempts, count, unrecorded):
    shares = gathered((WitnessedAttempt("ab", 0, f"{n:02x}"), 2) for n in range(attempts))
    found = violations([], shares, FinalState(), [], 6, unrecorded)
    assert sum("seat 2 gave shares for 7 attempts" in each for each in found) == count
