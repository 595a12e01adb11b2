"""Which histories count as an outage, and what the page makes of a timeline."""

import pytest

from chaos.history import Event
from chaos.page.chart import Mark
from chaos.page.document import Figure, Page, Section, as_html
from chaos.timeline import Lane, NodeSpan, Span, Timeline, Wait, describe_outages, timeline_of

NODES = range(1, 6)
PHONE = 0


def request(client, node, at_s, code="", took_s=0, op="observe"):
    yield Event(at_s * 10**9, client, node, op, "invoke", "a")
    yield Event((at_s + took_s) * 10**9, client, node, op, "fail" if code else "ok", "a", code=code)


def timeline(dead=(), during=range(5, 12), others=()):
    """Twenty seconds, in which each node is read once a second."""
    history = list(others)
    for at_s in range(20):
        for node in NODES:
            history += request(node, node, at_s, "unreachable" * (node in dead and at_s in during))
    history.sort(key=lambda each: each.t_ns)
    return timeline_of(history, readers=NODES, names={}, begin_ns=0, end_ns=20 * 10**9)


@pytest.mark.parametrize(
    ("dead", "during", "outages"),
    [
        ((1, 2), range(5, 12), []),
        ((1, 2, 3), range(5, 12), ["7.0 s, from 0:05 to 0:12"]),
        (NODES, (0, 1, 18, 19), ["2.0 s, from 0:00 to 0:02", "2.0 s, from 0:18 until the end"]),
    ],
)
def test_an_outage_takes_three_nodes(dead, during, outages):
    assert describe_outages(timeline(dead, during)) == outages


def test_a_lane_has_one_span_for_each_change():
    assert timeline(dead=[1]).nodes[0].spans == (
        NodeSpan(0, 5000, "serving"),
        NodeSpan(5000, 12_000, "no answer"),
        NodeSpan(12_000, 20_000, "serving"),
    )


@pytest.mark.parametrize(
    ("code", "nodes", "outages"),
    [("hsm-unavailable", 5, (Span(2000, 9000),)), ("hsm-unavailable", 2, ()), ("locked", 5, ())],
)
def test_guesses_that_fail_at_three_nodes_are_an_outage_although_reads_work(code, nodes, outages):
    guesses = [
        x for at in range(10) for x in request(PHONE, at % nodes + 1, at, code, op="attempt")
    ]
    assert timeline(others=guesses).outages == outages


def test_waiting_for_dead_nodes_makes_a_slow_call_but_no_outage():
    call = [*request(PHONE, 3, 1, "busy"), *request(PHONE, 1, 1, "lost", 5)]
    call += [*request(PHONE, 2, 6, "lost", 5), *request(PHONE, 3, 11)]
    found = timeline(dead=(1, 2), others=call)
    assert (found.calls, found.outages) == ((Wait(1000, 11_000, 4, completed=True),), ())


def test_every_text_stays_text_and_a_long_run_stays_small():
    text, day_ms = "<script>", 86_400_000
    calls = tuple(Wait(at, at + 20, 1, completed=True) for at in range(0, day_ms, 10_000))
    shown = Timeline(day_ms, (Lane(1, text, ()),), calls, ())
    figures, sections = [Figure(text, text, text)], [Section(text, [text] * 5000, "bad")]
    faults = [Mark(0, text, 1, text)]
    html = as_html(Page(text, text, text, "bad", text, figures, shown, sections, faults))
    assert text not in html
    assert "4980 more" in html
    assert len(html) < 50_000
