"""What the Python SDK remembers of each node, and the order in which it asks them."""

from __future__ import annotations

from uuid import UUID

import pytest

from quorumvault._protocol.effect import Answer, NoAnswer
from quorumvault._protocol.nodes import Checked, Endpoint, Node, Nodes, Standing


def nodes_in(*seats):
    """Endpoints in these seats. The node at position 0 has the id 10, and so on."""
    return Nodes(tuple(Endpoint(f"url-{at}", 10 + at, seat) for at, seat in enumerate(seats)))


@pytest.fixture
def nodes():
    return nodes_in(1, 2, 3, 4, 5)


def answer(endpoint, status=200, retry_after=None, *, node=None, seat=None):
    return Answer(endpoint, node or 10 + endpoint, UUID(int=1), status, b"", retry_after, 7.0, seat)


def fail(nodes, endpoint, took_s=0.0, detail="refused", **facts):
    nodes.note_silence(NoAnswer(endpoint, detail, 7.0, **facts), took_s)


def turn_away(nodes, endpoint):
    nodes.note_busy(answer(endpoint, 429, 3), is_overloaded=True)


# ---------------------------------------------------------------- the order


def test_nodes_are_asked_by_their_standing_and_then_as_they_earned_it(nodes):
    fail(nodes, 0)
    for endpoint in (4, 0):
        nodes.note_outrun(endpoint)
    nodes.note_reached(3, None)
    nodes.note_reached(2, answer(2))
    nodes.note_reached(3, answer(3))
    nodes.note_reached(1, answer(1, 409))
    assert list(nodes.ranking.items()) == [
        (3, Standing.ANSWERED),
        (2, Standing.ANSWERED),
        (4, Standing.CONNECTED),
        (1, Standing.UNTRIED),
        (0, Standing.FAILED),
    ]


def test_a_busy_node_goes_last_unless_the_vault_is_overloaded(nodes):
    for endpoint in (0, 1, 2):
        nodes.note_reached(endpoint, None)
    nodes.note_busy(answer(0, 503), is_overloaded=False)
    turn_away(nodes, 1)
    assert nodes.trusted() == [2, 1, 3, 4, 0]
    assert nodes.ready(7.0) == nodes.ready(9.9) == [2, 3, 4, 0]
    assert nodes.ready(10.0) == nodes.trusted()


def test_an_admitted_call_forgets_only_the_waits_for_overload(nodes):
    nodes.note_busy(answer(0, 429, 3), is_overloaded=False)
    for endpoint in (1, 2):
        turn_away(nodes, endpoint)
    nodes.forget_overload()
    assert (nodes.ready(0.0), nodes.have_turned_away) == ([1, 2, 3, 4], False)


def test_further_addresses_of_a_seat_come_after_all_other_seats():
    nodes = nodes_in(1, 1, None, None, 2, 2, 3)
    assert nodes.one_per_seat(0.0) == [0, 2, 3, 4, 6, 1, 5]
    assert nodes.one_per_seat(0.0, {1, 3}) == [2, 3, 4, 5]


def test_a_node_shares_a_seat_by_its_id_its_pin_or_its_certificate():
    nodes = nodes_in(None, 1, None, None, 2)
    nodes.note_reached(2, answer(2, seat=1))
    assert nodes.other_seats([Checked(None, 0, 10, 1)]) == [3, 4]
    assert nodes.other_seats([Checked(None, 0, 10, None)]) == [2, 1, 3, 4]


@pytest.mark.parametrize(
    ("one", "other", "are_independent"),
    [
        ((1, 1), (2, 2), True),
        ((1, 1), (1, 2), False),
        ((1, 1), (2, 1), False),
        ((1, 1), (2, None), False),
    ],
)
def test_independent_answers_have_two_nodes_and_two_known_seats(one, other, are_independent):
    one, other = Checked(None, 0, *one), Checked(None, 1, *other)
    assert one.is_independent_of(other) == other.is_independent_of(one) == are_independent


# ---------------------------------------------------------------- from call to call


def test_a_call_begins_with_the_order_of_the_last_one(nodes):
    nodes.note_reached(3, None)
    fail(nodes, 0)
    later = nodes_in(1, 2, 3, 4, 5)
    later.take_over(nodes.ranking)
    assert later.trusted() == [3, 1, 2, 4, 0]
    assert later.ranking == nodes.ranking | {0: Standing.CONNECTED}


def test_all_nodes_race_again_after_a_call_that_reached_none(nodes):
    nodes.note_outrun(3)
    fail(nodes, 0)
    for ranking, order in ((nodes.ranking, [3, 1, 2, 4, 0]), ({}, [0, 1, 2, 3, 4])):
        nodes.take_over(ranking)
        assert list(nodes.ranking.items()) == [(each, Standing.UNTRIED) for each in order]


def test_a_call_begins_without_the_failures_of_the_last_one(nodes):
    assert nodes.accept_pins is None
    fail(nodes, 0, obstacle="proxy")
    nodes.note_busy(answer(0, 429), is_overloaded=True)
    nodes.note_queued(0, 7.0)
    nodes.distrust(0)
    nodes.accept_pins = True
    nodes.begin_call()
    assert nodes[0] == Node(nodes[0].endpoint, standing=Standing.ANSWERED, seat=1, retry_at=7.0)
    assert nodes.accept_pins is None


# ---------------------------------------------------------------- what happens at an endpoint


def test_an_endpoint_has_the_pinned_node_until_another_answers(nodes):
    nodes.note_reached(0, None)
    assert nodes[0].name == "node 10 (url-0)"
    nodes.note_reached(0, answer(0, node=16))
    nodes.note_reached(0, None)
    assert nodes[0].id == 16


@pytest.mark.parametrize(("reply", "error"), [(None, ""), (answer(0), ""), (answer(0, 503), "bad")])
def test_any_response_ends_a_row_of_failures_and_a_success_clears_the_error(nodes, reply, error):
    fail(nodes, 0, detail="bad", obstacle="proxy")
    nodes.note_reached(0, reply)
    assert (nodes[0].failed_connections, nodes[0].obstacle, nodes[0].last_error) == (0, None, error)


@pytest.mark.parametrize(
    ("last", "count"),
    [
        ({"took_s": 2.9}, 2),
        ({"took_s": 3.0}, 0),
        ({"sent": True}, 0),
        ({"timeout": True}, 0),
        ({"sent": True, "cannot_connect": True}, 2),
    ],
)
def test_only_a_quick_failure_to_connect_counts_in_a_row(nodes, last, count):
    fail(nodes, 0)
    fail(nodes, 0, **last)
    assert nodes[0].failed_connections == count


def test_the_deadline_does_not_hide_an_earlier_cause(nodes):
    seen = []
    for detail, timeout in (("late", True), ("refused", False), ("late", True)):
        fail(nodes, 0, detail=detail, timeout=timeout)
        seen.append(nodes[0].last_error)
    assert seen == ["late", "refused", "refused"]


def test_a_call_stands_in_a_queue_since_its_first_request_there(nodes):
    for now in (1.0, 2.0):
        nodes.note_queued(0, now)
    assert nodes[0].queued_at == 1.0


def test_a_distrusted_node_is_not_asked_and_keeps_its_error_unless_there_is_a_reason(nodes):
    for endpoint, why in ((0, None), (1, "it lies")):
        fail(nodes, endpoint)
        nodes.distrust(endpoint, why)
    nodes[2].info = "a description"
    assert (nodes.trusted(), nodes.unknown()) == ([2, 3, 4], [3, 4])
    assert [each.last_error for each in nodes][:2] == ["refused", "it lies"]


# ---------------------------------------------------------------- all nodes together


@pytest.mark.parametrize(
    ("seats", "certified", "refusing", "is_final"),
    [
        ((1, 2, 3), None, 1, False),
        ((1, 2, 3), None, 2, True),
        ((1, 1, 3), None, 2, False),
        ((1, 1), None, 2, True),
        ((None, None, None), None, 2, True),
        ((None, None, None), 1, 2, False),
    ],
)
def test_two_data_centers_or_all_endpoints_turn_a_call_away(seats, certified, refusing, is_final):
    nodes = nodes_in(*seats)
    for endpoint in range(refusing):
        nodes.note_reached(endpoint, answer(endpoint, 429, seat=certified))
        turn_away(nodes, endpoint)
    assert nodes.have_turned_away == is_final


def test_the_vault_is_out_of_reach_after_four_failures_at_each_trusted_node():
    nodes = nodes_in(1, 2, 3)
    nodes.distrust(2)
    for endpoint in 4 * [0, 1]:
        assert not nodes.are_out_of_reach
        fail(nodes, endpoint)
    assert nodes.are_out_of_reach


@pytest.mark.parametrize(("count", "obstacle"), [(0, None), (2, None), (3, "proxy")])
def test_an_obstacle_is_named_if_more_than_half_of_the_nodes_have_it(count, obstacle):
    nodes = nodes_in(1, 2, 3, 4)
    for endpoint in range(count):
        fail(nodes, endpoint, obstacle="proxy")
    assert nodes.obstacle == obstacle


def test_a_cache_hides_a_node_until_that_node_answers_or_fails_in_another_way(nodes):
    for endpoint in (0, 1):
        fail(nodes, endpoint, cached=True)
    nodes.note_reached(0, answer(0))
    assert nodes.are_hidden_by_cache
    fail(nodes, 1)
    assert not nodes.are_hidden_by_cache


def test_a_new_call_forgets_the_caches(nodes):
    fail(nodes, 0, cached=True)
    nodes.begin_call()
    assert not nodes[0].is_behind_cache
