"""Which histories count as an outage, and what the page makes of a timeline."""

from itertools import combinations, product

import pytest

from chaos.history import Event, Seen
from chaos.page.chart import Mark
from chaos.page.document import Figure, Page, Section, as_html
from chaos.timeline import Lane, NodeSpan, Span, Timeline, Wait, describe_outages, timeline_of

NODES = range(1, 6)
PHONE = 0


def request(client, node, at_s, code="", took_s=0, op="observe", shard=0):
    account, receipt = f"in-shard-{shard}", None if code else Seen("", shard, 1, 1, 0)
    yield Event(at_s * 10**9, client, node, op, "invoke", account)
    answer = (client, node, op, "fail" if code else "ok", account)
    yield Event((at_s + took_s) * 10**9, *answer, code=code, receipt=receipt)


def login(client, node, at_s, code="", took_s=0, shard=0):
    return list(request(100 + client, node, at_s, code, took_s, "attempt", shard))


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


@pytest.mark.parametrize("failing", list(combinations(product(NODES, (0, 1)), 2)), ids=str)
def test_reads_are_an_outage_only_if_three_nodes_fail_for_the_same_shard(failing):
    """Node 5 is dead. If a link is cut, each of its ends fails for the shards of the other."""
    history = []
    for at_s, node, shard in product(range(8), NODES, (0, 1)):
        fails = 2 <= at_s < 6 and (node == 5 or (node, shard) in failing)
        history += request(10 * shard + node, node, at_s, "no-quorum" * fails, shard=shard)
    period = {"begin_ns": 0, "end_ns": 8 * 10**9}
    found = timeline_of(history, readers=range(20), one_shard_each=True, names={}, **period)
    (first, shard), (second, other_shard) = failing
    is_outage = shard == other_shard and 5 not in (first, second)
    assert found.outages == (Span(2000, 6000),) * is_outage


def test_a_lane_has_one_span_for_each_change():
    assert timeline(dead=[1]).nodes[0].spans == (
        NodeSpan(0, 5000, "serving"),
        NodeSpan(5000, 12_000, "no answer"),
        NodeSpan(12_000, 20_000, "serving"),
    )


@pytest.mark.parametrize(
    ("code", "nodes", "outages"),
    [("hsm-unavailable", 5, (Span(0, 9000),)), ("hsm-unavailable", 2, ()), ("locked", 5, ())],
)
def test_guesses_that_fail_at_three_nodes_are_an_outage_although_reads_work(code, nodes, outages):
    guesses = [
        x for at in range(10) for x in request(PHONE, at % nodes + 1, at, code, op="attempt")
    ]
    assert timeline(others=guesses).outages == outages


@pytest.mark.parametrize("shards", [(0, 0, 0), (0, 1, 2)])
def test_logins_that_hang_are_an_outage_from_the_first_request_to_the_first_success(shards):
    logins = [
        event
        for phone, shard in enumerate(shards)
        for at, code, took in ((1, "", 0), (2, "lost", 8), (10, "", 7))
        for event in login(phone, phone + 1, at, code, took, shard)
    ]
    assert timeline(others=logins).outages == (Span(2000, 17_000),)


@pytest.mark.parametrize(("other_shard", "outages"), [(1, (Span(2000, 14_000),)), (0, ())])
def test_logins_hide_no_outage_of_another_shard(other_shard, outages):
    stuck = [x for node in (1, 2, 3) for x in login(0, node, 4 * node - 2, "lost", 4)]
    served = [x for at in range(20) for x in login(1, 4, at, shard=other_shard)]
    assert timeline(others=[*login(0, 1, 0), *stuck, *served]).outages == outages


def test_failures_of_a_client_that_was_served_in_between_are_no_outage():
    calls = []
    for node in NODES:
        calls += [*request(PHONE, node, 3 * node, "busy"), *request(PHONE, node, 3 * node + 1)]
    assert timeline(others=calls).outages == ()


@pytest.mark.parametrize(("period", "ms"), [((0, 4999), 0), ((0, 5000), 7000), ((13_000,) * 2, 0)])
def test_a_period_gets_the_whole_outage_that_it_overlaps(period, ms):
    assert timeline(dead=NODES).longest_outage_ms(*period) == ms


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
