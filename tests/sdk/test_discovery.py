"""Which nodes the Python SDK connects to at the start of a call, and which it asks who they are."""

from __future__ import annotations

from dataclasses import replace

import pytest

from quorumvault import errors
from quorumvault._protocol.discovery import describe, discover, is_identified
from quorumvault._protocol.effect import Answer, NoAnswer
from quorumvault._protocol.phase import Phase
from quorumvault.conformance.vault import CLUSTER, HonestVault
from tests.support.sdk.scripted_call import ScriptedCall

VAULT = HonestVault()


def description(endpoint, now=0.1, *, of=None):
    body = VAULT.serve(of or endpoint + 1, "GET", "/v1/vault", None).body
    return Answer(endpoint, endpoint + 1, CLUSTER, 200, body, None, now)


def outrun(endpoint, now):
    return NoAnswer(endpoint, "outrun", now, outrun=True)


def connected(endpoint, now):
    return NoAnswer(endpoint, "connected", now, connected=True)


def handshakes(call):
    """The times at which connections were opened ahead."""
    return [each.began for each in call.sent if each.send.request.connect_only]


# ---------------------------------------------------------------- the race


def test_a_list_with_too_few_endpoints_is_refused_before_any_request():
    call = ScriptedCall((1, 2))
    with pytest.raises(errors.Refused):
        call.run(discover(call.session, 3))
    assert call.sent == []


@pytest.mark.parametrize("reason", ["no pins", "a node was reached", "a connection is open"])
def test_there_is_no_race_with(reason):
    call = ScriptedCall(pinned=reason != "no pins")
    if reason == "a node was reached":
        call.session.advance(Phase.REACHED)
    if reason == "a connection is open":
        call.session.nodes.note_reached(0, None)
    call.replies = [description(0)]
    call.run(discover(call.session, 1))
    assert handshakes(call) == []


def test_a_tie_among_the_nodes_that_can_be_reached_leads_to_handshakes_with_all():
    call = ScriptedCall(pinned=True)
    call.now = 5.0
    losers = [outrun(2, 5.010), outrun(3, 5.011), outrun(4, 5.012)]
    call.replies = [NoAnswer(1, "refused", 5.0), *losers, connected(2, 5.2), description(2, 5.3)]
    call.run(discover(call.session, 1))
    assert handshakes(call) == pytest.approx(5 * [5] + 3 * [5 + 2 * 0.012 + 0.075])


def test_one_loser_is_no_tie():
    call = ScriptedCall((1, 2), pinned=True)
    call.replies = [outrun(1, 0.01), connected(0, 1.0), description(0, 1.1)]
    call.run(discover(call.session, 1))
    assert handshakes(call) == [0, 0]


# ---------------------------------------------------------------- descriptions


@pytest.mark.parametrize(
    ("pinned", "has_order", "asked"), [(True, False, 1), (False, False, 5), (False, True, 3)]
)
def test_without_pins_several_nodes_are_asked_at_once(pinned, has_order, asked):
    call = ScriptedCall(pinned=pinned)
    for endpoint in range(5 * has_order):
        call.session.nodes.note_outrun(endpoint)
    call.replies = [description(each) for each in range(3)]
    call.run(describe(call.session, 3))
    assert [each.began for each in call.sent] == asked * [0]


def test_nobody_is_asked_once_enough_data_centers_are_known():
    call = ScriptedCall()
    call.session.learn(description(0))
    call.run(describe(call.session, 1))
    assert call.sent == []


def test_a_node_that_has_failed_is_asked_again_after_a_pause():
    call = ScriptedCall((1,))
    call.replies = [NoAnswer(0, "lost", 0.0, sent=True), description(0)]
    call.run(describe(call.session, 1))
    assert [each.began for each in call.sent] == [0, 0.2]


@pytest.mark.parametrize(
    ("pinned", "certified_seat", "known_as", "is_asked", "is_known"),
    [
        (True, 1, None, False, True),
        (True, 2, None, True, True),
        (False, 1, None, True, True),
        (False, 1, "described", False, True),
        (False, 1, "distrusted", False, False),
    ],
)
def test_a_node_must_describe_itself_unless_the_pins_prove_who_it_is(
    pinned, certified_seat, known_as, is_asked, is_known
):
    call = ScriptedCall(pinned=pinned)
    if known_as:
        call.session.learn(description(0, of=2 if known_as == "distrusted" else 1))
    call.replies = [description(0)]
    answer = replace(description(0), seat=certified_seat)
    assert (call.run(is_identified(call.session, answer)), bool(call.sent)) == (is_known, is_asked)
