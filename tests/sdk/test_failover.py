"""Which refusals a client believes, and which answers count as those of different data centers."""

from __future__ import annotations

from dataclasses import replace

import pytest

from chaos.conformance.wire import problem
from quorumvault import Endpoint, errors
from quorumvault_engines._engines import CoreMemory
from tests.support.sdk.client import Client
from tests.support.sdk.recoveries import KEY, attempted_at, fail, registered, serve

TOKEN = problem(401, "token")


@pytest.fixture
def phone():
    return Client(registered(), None, now=0.0, timeout_s=10)


# ---------------------------------------------------------------- any node


def test_one_endpoint_is_enough_at_a_node_that_refuses_the_pins(phone):
    phone.nodes, phone.vault.knows_pins = (1,), False
    assert phone.recover() == KEY


def test_a_wrong_password_is_reported_at_once_if_there_is_no_other_data_center(phone):
    phone.nodes = (1,)
    fail(errors.WrongPassword, phone.recover, b"typo")
    assert phone.now < 0.1


def test_a_call_that_distrusts_all_nodes_is_not_worth_repeating(phone):
    phone.pinned = False
    serve(phone.vault, vault=lambda answer: answer().but(node=9))
    fail(errors.Tampered, phone.status)


def test_an_optional_request_goes_to_another_data_center_and_waits_if_that_is_slow(phone, caplog):
    phone.nodes = 1, 2
    serve(phone.vault, {2}, record=lambda answer: replace(answer(), delay_s=2))
    phone.delete()
    assert ([each.node for each in phone.vault.calls], caplog.text) == ([1, 1, 2], "")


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


def test_a_refused_token_needs_exactly_two_data_centers(phone):
    serve(phone.vault, {1}, start=lambda _: TOKEN)
    assert phone.register().confirmed
    serve(phone.vault, {1, 2}, start=lambda _: TOKEN)
    fail(errors.Denied, phone.register)


def test_a_node_that_answers_at_two_addresses_counts_once(phone):
    phone.pinned, phone.leads_to = False, lambda node: 1 if node == 2 else node
    phone.endpoint = lambda node: Endpoint(f"https://node-{node}")
    phone.register()
    assert {each.node for each in phone.vault.calls if each.step == "start"} == {1, 3, 4}


@pytest.mark.parametrize("is_certified", [True, False])
def test_only_a_seat_that_no_certificate_names_is_compared_with_the_tables(phone, is_certified):
    phone.pinned, phone.certifies_seats = False, is_certified
    serve(phone.vault, {1}, vault=lambda answer: answer().but(nodes=answer().json()["nodes"][:1]))
    if is_certified:
        assert phone.register().confirmed
    else:
        assert "which node is in which" in str(fail(errors.Tampered, phone.register))


# ---------------------------------------------------------------- later calls


def test_a_node_that_was_silent_during_a_failed_call_is_asked_last_by_the_next_one(phone):
    phone.memory, phone.has_keys = CoreMemory(), False

    def interfere(call, answer):
        if call.node == 4:
            return problem(409, "stale")
        return replace(answer(), delay_s=3600 if call.node == 1 else 0)

    phone.vault.interfere = interfere
    fail(errors.Conflict, phone.register)
    serve(phone.vault)
    phone.status()
    assert phone.vault.calls[-1].node == 2


def test_a_later_call_keeps_to_the_wait_that_a_node_has_asked_for(phone):
    phone.memory, phone.nodes = CoreMemory(), (1,)
    serve(phone.vault, record=lambda _: problem(429, "busy", retry_after=15))
    fail(errors.Unavailable, phone.status)
    serve(phone.vault)
    phone.timeout_s = 60
    phone.status()
    assert (phone.now >= 15, len(phone.vault.calls)) == (True, 2)


def test_a_malformed_answer_to_a_read_has_cost_no_guess(phone):
    serve(phone.vault, record=lambda answer: answer().but(era="x"))
    assert fail(errors.Tampered, phone.status).charged == "no"
