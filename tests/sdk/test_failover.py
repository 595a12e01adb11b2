"""Which refusals a client believes, and which answers count as those of different data centers."""

from __future__ import annotations

from dataclasses import replace

import pytest

from quorumvault import errors
from quorumvault._protocol.effect import Answer
from quorumvault._protocol.failover import GET_RECORD, ask_any, ask_seats, try_to_ask
from quorumvault.conformance.wire import problem
from quorumvault_engines.api import RecordAnswer
from tests.support.sdk import python_flows
from tests.support.sdk.client import Client
from tests.support.sdk.recoveries import KEY, attempted_at, fail, registered, serve

TOKEN = problem(401, "token")

polls_directly = pytest.mark.only_python("no flow of the core can be called by itself")


@pytest.fixture
def phone():
    return Client(registered(), None, now=0.0, timeout_s=10)


def poll(phone, **options):
    """The nodes whose answers to a read count."""
    flows = python_flows.PythonFlows(phone)
    answers = flows.run(lambda session: ask_seats(session, GET_RECORD, RecordAnswer, **options))
    return sorted(each.node for each in answers)


# ---------------------------------------------------------------- any node


def test_one_endpoint_is_enough_at_a_node_that_refuses_the_pins(phone):
    phone.nodes, phone.vault.knows_pins = (1,), False
    assert phone.recover() == KEY


def test_a_wrong_password_is_reported_at_once_if_there_is_no_other_data_center(phone):
    phone.nodes = (1,)
    fail(errors.WrongPassword, phone.recover, b"typo")
    assert phone.now < 0.1


@polls_directly
def test_a_call_that_distrusts_all_nodes_is_not_worth_repeating(phone):
    def ask(session):
        for endpoint in session.nodes.trusted():
            session.nodes.distrust(endpoint)
        return ask_any(session, GET_RECORD)

    fail(errors.Tampered, python_flows.PythonFlows(phone).run, ask)


@polls_directly
def test_an_optional_request_goes_to_another_data_center(phone):
    def ask_twice(session):
        answer = yield from try_to_ask(session, GET_RECORD, besides=None)
        first = session.check(answer, RecordAnswer)
        second = yield from try_to_ask(session, GET_RECORD, besides=first)
        return first.node, second.node

    assert python_flows.PythonFlows(phone).run(ask_twice) == (1, 2)


@polls_directly
def test_an_optional_request_waits_for_a_slow_node_if_there_is_no_other(phone):
    phone.nodes = (1,)
    serve(phone.vault, record=lambda answer: replace(answer(), delay_s=2))
    flows = python_flows.PythonFlows(phone)
    assert flows.run(lambda session: try_to_ask(session, GET_RECORD, besides=None)).node == 1


def test_a_refusal_of_the_request_itself_is_believed_from_one_node(phone):
    serve(phone.vault, {1}, attempt=lambda _: problem(403, "forbidden"))
    fail(errors.Denied, phone.recover)
    assert attempted_at(phone.vault) == [1]


@pytest.mark.parametrize("known", [(409, "stale"), (423, "locked")], ids=str)
def test_an_unknown_refusal_is_reported_in_place_of_a_known_one(phone, known):
    phone.nodes = 1, 2
    phone.vault.interfere = lambda call, _: problem(*(known if call.node == 1 else (418, "new")))
    fail(errors.Refused, phone.status)


@pytest.mark.parametrize(
    ("other", "error"),
    [("down", errors.Denied), ("distrusted", errors.Denied), ("busy", errors.Unavailable)],
)
def test_a_refused_token_is_final_only_if_no_other_node_may_accept_it(phone, other, error):
    def interfere(call, answer):
        if call.step == "vault":
            return answer().but(node=1)
        return TOKEN if call.node == 1 else problem(503, "no-quorum")

    phone.nodes, phone.vault.interfere = (2, 1), interfere
    phone.has_opaque_key, phone.vault.down = (
        other != "distrusted",
        {2} if other == "down" else set(),
    )
    fail(error, phone.status)


def test_a_node_that_has_refused_the_token_is_heard_when_it_refuses_otherwise(phone):
    def interfere(call, _):
        refusal = TOKEN if phone.now < 0.1 else problem(423, "locked")
        return refusal if call.node == 1 else problem(503, "no-quorum")

    phone.vault.interfere = interfere
    fail(errors.Locked, phone.status)


# ---------------------------------------------------------------- several data centers


def test_without_signing_keys_one_refusal_ends_a_start(phone):
    phone.has_keys = False
    serve(phone.vault, {2}, start=lambda _: problem(409, "stale"))
    fail(errors.Conflict, phone.register)


@polls_directly
def test_a_refused_token_needs_exactly_two_data_centers(phone):
    serve(phone.vault, {1}, record=lambda _: TOKEN)
    assert poll(phone, seats=3, confirmed_by=1) == [2, 3, 4]
    serve(phone.vault, {1, 2}, record=lambda _: TOKEN)
    fail(errors.Denied, lambda: poll(phone, seats=3, confirmed_by=5))


@polls_directly
def test_only_a_poll_with_a_limit_of_rounds_accepts_fewer_data_centers(phone):
    phone.nodes = (1,)
    assert poll(phone, seats=3, rounds=1) == [1]
    fail(errors.Refused, lambda: poll(phone, seats=3))


@polls_directly
def test_a_node_that_answers_at_two_addresses_counts_once(phone):
    phone.leads_to = lambda node: 1 if node == 2 else node
    assert poll(phone, seats=2) == [1, 3]


@polls_directly
def test_a_seat_that_a_certificate_names_is_not_compared_with_the_tables(phone, monkeypatch):
    monkeypatch.setattr(python_flows, "Answer", lambda *facts: Answer(*facts, seat=facts[1]))
    phone.pinned = False
    serve(phone.vault, {1}, vault=lambda answer: answer().but(nodes=answer().json()["nodes"][:1]))
    assert poll(phone, seats=3) == [1, 2, 3]
