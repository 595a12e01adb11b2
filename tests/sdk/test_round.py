"""When the Python SDK's `Round` sends a copy of its request, and how long it waits."""

from __future__ import annotations

from dataclasses import replace

import pytest

from quorumvault import errors
from quorumvault._protocol.discovery import GET_INFO
from quorumvault._protocol.effect import Answer, NoAnswer, Request, Stage
from quorumvault._protocol.failover import GET_RECORD
from quorumvault._protocol.phase import Phase
from quorumvault._protocol.round import Round
from quorumvault.conformance.vault import CLUSTER, SEATS
from tests.support.sdk.scripted_call import ScriptedCall

ALL = range(len(SEATS))
ATTEMPT = Request("POST", "/v1/attempts", charges=True, stage=Stage.BEGINS)


@pytest.fixture
def call():
    return ScriptedCall()


@pytest.fixture
def waiting(call):
    call.session.record_overload()
    return call


@pytest.mark.parametrize(("sent", "charged"), [(ATTEMPT, "unknown"), (GET_RECORD, "no")])
def test_the_end_of_a_round_cancels_its_copies_which_may_yet_be_counted(call, sent, charged):
    with Round(call.session, sent) as requests:
        call.run(requests.send(ALL, 2))
    assert [each.is_cancelled for each in call.sent] == [True, True]
    assert call.session.charged == charged


def test_a_copy_at_a_node_that_is_no_candidate_any_more_is_replaced(call):
    requests = Round(call.session, GET_RECORD)
    for candidates in ([0, 1], [0, 1], [1]):
        call.run(requests.send(candidates, 1))
    assert call.asked == [0, 1]


def test_a_copy_may_have_another_form(call):
    variant = replace(ATTEMPT, body=b"another")
    call.run(Round(call.session, ATTEMPT).send_to(0, variant))
    assert call.sent[0].send.request == variant


@pytest.mark.parametrize(("places", "race"), [(None, None), (4, 4), (5, None)])
def test_untried_nodes_race_only_for_fewer_places_than_they_are(call, places, race):
    requests = Round(call.session, GET_INFO)
    assert [call.run(requests.send_to_untried(ALL, places)) for _ in range(2)] == [5, 0]
    assert {each.send.race and each.send.race.places for each in call.sent} == {race}


def test_a_call_ends_when_all_nodes_are_distrusted(call):
    for each in ALL:
        call.session.nodes.distrust(each)
    with pytest.raises(errors.Tampered):
        call.run(Round(call.session, GET_INFO).pause())


def test_only_a_call_that_has_reached_no_node_ends_for_want_of_a_network(call):
    for each in call.session.nodes:
        each.failed_connections = 4
    with pytest.raises(errors.Unavailable, match="cannot be reached"):
        call.run(Round(call.session, GET_INFO).pause())
    call.session.advance(Phase.REACHED)
    call.run(Round(call.session, GET_INFO).pause())
    assert call.now == 0.2


# ---------------------------------------------------------------- a cache


@pytest.mark.parametrize(
    ("sent", "cached", "copies"),
    [
        (GET_RECORD, True, [(0, False), (1, False), (0, True), (1, True)]),
        (GET_RECORD, False, [(0, False), (1, False)]),
        (ATTEMPT, True, [(0, False), (1, False)]),
    ],
)
def test_only_a_cached_read_is_repeated_and_only_after_the_other_nodes(call, sent, cached, copies):
    call.replies = [NoAnswer(each, "failed", 0.0, cached=cached) for each in (0, 1, 0, 1)]
    requests = Round(call.session, sent)
    while call.run(requests.next([0, 1])):
        pass
    assert [(each.send.endpoint, each.send.request.waits_for_cache) for each in call.sent] == copies


@pytest.mark.parametrize(("sent", "waits"), [(GET_RECORD, True), (ATTEMPT, False)])
def test_only_a_read_waits_for_a_cache_that_the_call_has_met(call, sent, waits):
    call.session.record_reply(NoAnswer(0, "a cache", 0.0, cached=True), GET_INFO)
    call.run(Round(call.session, sent).send_to(0))
    assert call.sent[0].send.request.waits_for_cache == waits


# ---------------------------------------------------------------- an overloaded vault


@pytest.mark.parametrize(
    ("sent", "now", "copies"),
    [
        (ATTEMPT, 15, 1),
        (ATTEMPT, 16, 0),
        (replace(ATTEMPT, must_be_sent=True), 16, 1),
        (GET_RECORD, 16, 3),
    ],
)
def test_a_waiting_call_begins_at_one_node_and_only_with_time_to_finish(waiting, sent, now, copies):
    waiting.now = now
    waiting.run(Round(waiting.session, sent).send(ALL, 3))
    assert len(waiting.sent) == copies


@pytest.mark.parametrize(
    ("must_be_sent", "reply", "stays_owed"),
    [
        (True, NoAnswer(0, "refused", 0.0), True),
        (True, Answer(0, 1, CLUSTER, 503, b'{"charged":"no"}', None, 0.0), False),
        (False, NoAnswer(0, "refused", 0.0), False),
    ],
)
def test_a_saved_attempt_is_owed_until_a_node_responds(waiting, must_be_sent, reply, stays_owed):
    requests = Round(waiting.session, replace(ATTEMPT, must_be_sent=must_be_sent))
    waiting.replies = [reply]
    waiting.run(requests.next([0]))
    waiting.now = 16.0
    assert waiting.run(requests.may_send()) == stays_owed


@pytest.mark.parametrize(
    ("earlier", "sent", "ends_at"),
    [
        (GET_RECORD, ATTEMPT, 12),
        (GET_RECORD, GET_RECORD, 16),
        (GET_INFO, ATTEMPT, 16),
        (ATTEMPT, ATTEMPT, 16),
        (GET_RECORD, GET_INFO, 9),
    ],
)
def test_an_attempt_shares_its_patience_with_a_read_in_the_same_queue(
    waiting, earlier, sent, ends_at
):
    waiting.run(Round(waiting.session, earlier).send([0], 1))
    waiting.now = 4.0
    assert waiting.run(Round(waiting.session, sent).next([0])) is None
    assert waiting.now == ends_at
