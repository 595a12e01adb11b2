"""What the client accepts as the agreement of data centers, as a witness, and as a signed start."""

from __future__ import annotations

import contextlib
from dataclasses import replace
from uuid import uuid4

import pytest

from quorumvault import errors
from quorumvault._protocol import operations
from quorumvault._protocol.attempt import Guess
from quorumvault._protocol.era_check import EraCheck, seat_is_certain
from quorumvault._protocol.session import Checked, Endpoint, Session
from quorumvault._protocol.state import State
from quorumvault.conformance.vault import SEATS, HonestVault
from quorumvault.conformance.wire import problem
from quorumvault_engines.identifiers import registration_id
from tests.support.sdk import python_flows
from tests.support.sdk.client import Client, restore

KEY = b"k" * 32
OTHER_ID = "A" * 43

bare_urls = pytest.mark.only_python("every endpoint of the core names its node and its seat")
keeps_order = pytest.mark.only_python("only Python keeps the order of the nodes from call to call")


@pytest.fixture
def phone():
    """A new device of an account that has a key. Its clock begins at zero."""
    vault = HonestVault()
    Client(vault, None).register()
    return Client(vault, None, now=0.0)


def honest(_call, answer):
    return answer()


def lost(_call, _answer):
    return None


def old(_call, _answer):
    return problem(404, "not-found")


def after(seconds, serve=honest):
    return lambda call, answer: replace(serve(call, answer), delay_s=seconds)


def says(**fields):
    return lambda _, answer: answer().but(**fields)


def at(nodes, serve, otherwise=honest):
    return lambda call, answer: (serve if call.node in nodes else otherwise)(call, answer)


silent = after(3600)


def serve(phone, **steps):
    """Serve these steps by functions. Returns a list of the time, step and node of each request."""
    requests = []

    def interfere(call, answer):
        requests.append((phone.now, call.step, call.node))
        return steps.get(call.step, honest)(call, answer)

    phone.vault.interfere = interfere
    return requests


def nodes_of(requests, step):
    return [node for _, each, node in requests if each == step]


def times_of(requests, step):
    """To half a second."""
    return [round(2 * time) / 2 for time, each, _ in requests if each == step]


# ---------------------------------------------------------------- agreement on the record


@pytest.fixture
def restored(phone):
    """The phone has a receipt from before a restore."""
    phone.recover()
    restore(phone.vault, phone.vault.record)
    phone.now = 0.0
    return phone


def knows_the_restore(phone) -> bool:
    return phone.state.receipt.restore_epoch == phone.vault.rules.epoch


def in_receipt(name, more):
    def lie(_call, answer):
        receipt = answer().json()["receipt"]
        return answer().but(receipt=receipt | {name: receipt[name] + more})

    return lie


LIES = {
    "state": says(state="exhausted"),
    "era": says(era=1),
    "registration": says(registration_id=OTHER_ID),
    "guesses": says(guesses_remaining=9),
    "limit": says(limit=11),
    "epoch": in_receipt("restore_epoch", 1),
    "version": in_receipt("version", 1),
}


@pytest.mark.parametrize("lie", LIES)
def test_data_centers_that_differ_in_one_fact_do_not_agree(restored, lie):
    restored.nodes = 1, 2, 3
    requests = serve(restored, record=at({3}, LIES[lie]))
    restored.status()
    assert not knows_the_restore(restored)
    assert nodes_of(requests, "record").count(3) == 4


def test_of_agreeing_answers_the_lowest_index_is_saved(restored):
    serve(restored, record=at({1}, in_receipt("index", 1000)))
    restored.status()
    assert restored.state.receipt.index <= restored.vault.index


def test_a_restore_that_brings_back_no_key_is_remembered(restored):
    restore(restored.vault, None)
    restored.status()
    assert restored.state.restore.registration_id is None


def test_a_restore_is_confirmed_once_and_other_calls_ask_one_node(restored):
    for reads in (4, 1):
        requests = serve(restored)
        restored.status()
        assert len(nodes_of(requests, "record")) == reads


def test_a_liar_is_outvoted_although_another_data_center_is_down(restored):
    serve(restored, record=at({2}, LIES["guesses"], at({5}, lost)))
    restored.status()
    assert knows_the_restore(restored)


def test_the_refusals_of_two_data_centers_do_not_prevent_agreement(restored):
    serve(restored, record=at({2, 3}, lambda *_: problem(409, "stale")))
    restored.status()
    assert knows_the_restore(restored)


def test_a_result_waits_only_three_seconds_for_the_confirmation_of_a_restore(restored):
    serve(restored, record=at({1}, honest, silent))
    restored.status()
    assert restored.now == pytest.approx(3, abs=0.1)


# ---------------------------------------------------------------- the time for witnesses


@pytest.mark.parametrize(
    ("timeout_s", "era", "eras_at", "reads_at", "proof_at"),
    [
        (30, silent, [0, 1.5, 2, 2], [4, 6, 6, 6], 8),
        (3, silent, [0, 1, 1, 1], [], 2),
        (30, old, [0, 0, 0, 0], [0, 2, 2, 2], 4),
        (3, old, [0, 0, 0, 0], [0, 1, 1, 1], 2),
        (30, at({2}, old, silent), [0, 0, 0, 0], [2, 4, 4, 4], 6),
        (30, lost, [0, 0, 0, 0], [0, 2, 2, 2], 4),
    ],
)
def test_one_witness_is_awaited_and_then_all_and_a_third_of_the_time_is_left_for_the_proof(
    phone, timeout_s, era, eras_at, reads_at, proof_at
):
    phone.timeout_s = timeout_s
    requests = serve(phone, era=era, record=silent)
    assert phone.recover() == KEY
    times = [times_of(requests, step) for step in ("era", "record", "proof")]
    assert times == [eras_at, reads_at, [proof_at]]


def test_two_witnesses_that_are_read_together_get_all_the_remaining_time(phone):
    phone.timeout_s, phone.nodes = 3, (1, 2, 3, 4)
    requests = serve(phone, era=old, record=silent)
    phone.recover()
    assert times_of(requests, "proof") == [2]


@pytest.mark.parametrize(("attempt_s", "proof_at"), [(9, 16.5), (20, 22)])
def test_a_late_answer_leaves_the_proof_its_round_trips_and_witnesses_a_fifth_of_the_time(
    phone, attempt_s, proof_at
):
    requests = serve(phone, attempt=after(attempt_s), era=silent, record=silent)
    phone.recover()
    assert times_of(requests, "proof") == [proof_at]


def test_the_time_of_a_witness_counts_from_its_request(phone):
    phone.now = 100.0
    requests = serve(phone, attempt=after(0.3), era=silent, record=silent)
    phone.recover()
    assert times_of(requests, "era")[-1] == 102


def test_under_overload_the_witness_is_asked_only_once_the_attempt_is_admitted(phone):
    phone.has_opaque_key = False
    requests = serve(phone, vault=says(overloaded=True))
    phone.recover()
    assert [step for _, step, _ in requests] == ["vault", "attempt", "era", "proof"]


def test_under_overload_a_witness_with_an_open_connection_is_asked_before_the_attempt(phone):
    def record(call, answer):
        warning = replace(problem(429, "busy").but(overloaded=True), retry_after=0)
        return warning if call.pins else answer()

    phone.recover()
    requests = serve(phone, record=record)
    phone.recover()
    assert [step for _, step, _ in requests if step != "record"] == ["era", "attempt", "proof"]


def test_under_overload_a_witness_that_has_refused_is_not_asked_again(phone):
    phone.timeout_s, phone.has_opaque_key = 12, False
    refuses = at({2}, lambda *_: problem(503, "hsm-unavailable"), silent)
    requests = serve(phone, vault=says(overloaded=True), era=refuses)
    phone.recover()
    assert nodes_of(requests, "era").count(2) == 1


# ---------------------------------------------------------------- what a witness says


replaced = says(era=2, registration_id=OTHER_ID)


@pytest.mark.parametrize(("others", "read"), [(replaced, [2, 3]), (lost, [2, 3, 4, 5])])
def test_no_proof_is_signed_for_a_key_that_a_witness_has_seen_replaced(phone, others, read):
    requests = serve(phone, era=old, record=at({2}, replaced, others))
    with pytest.raises(errors.Superseded) as caught:
        phone.recover()
    assert caught.value.charged == "yes"
    assert nodes_of(requests, "record") == read
    assert not nodes_of(requests, "proof")


@pytest.mark.parametrize(
    "record",
    [says(registration_id=OTHER_ID), says(era=0), says(era=0, registration_id=OTHER_ID)],
    ids=["registration", "era", "both"],
)
def test_a_record_that_no_later_event_explains_is_tampering(phone, record):
    requests = serve(phone, era=old, record=record)
    with pytest.raises(errors.Tampered, match="disagree"):
        phone.recover()
    assert nodes_of(requests, "record") == [2]


@pytest.mark.parametrize(
    ("record", "error"),
    [(in_receipt("version", -1), errors.RollbackDetected), (says(era="1"), errors.Tampered)],
)
def test_a_witness_whose_answer_is_refused_counts_as_one_that_has_differed(phone, record, error):
    serve(phone, era=old, record=record)
    with pytest.raises(error):
        phone.recover()
    requests = serve(phone, era=lost, record=lost)
    with pytest.raises(errors.Unavailable, match="confirms the era"):
        phone.recover()
    assert not nodes_of(requests, "proof")


def test_after_a_difference_only_a_read_of_the_record_can_confirm_the_era(phone):
    serve(phone, attempt=says(era=2))
    with pytest.raises(errors.Tampered):
        phone.recover()
    requests = serve(phone)
    assert phone.recover() == KEY
    assert not nodes_of(requests, "era")


def test_a_claim_that_the_key_was_replaced_is_saved_before_another_witness_is_asked(phone):
    def second(call, answer):
        seen.append((phone.state.attempt.charged, phone.state.attempt.disputed))
        return answer()

    seen = []
    serve(phone, era=old, record=at({2}, replaced, second))
    assert phone.recover() == KEY
    assert seen == [("yes", True)]


def test_a_witness_that_has_differed_is_read_before_one_of_an_earlier_release(phone):
    requests = serve(phone, era=at({3}, says(era=0), old))
    phone.recover()
    assert nodes_of(requests, "record") == [3]


def test_the_first_witness_of_an_earlier_release_is_the_first_to_be_read(phone):
    requests = serve(phone, era=at({2}, after(1.8, old), old))
    phone.recover()
    assert nodes_of(requests, "record") == [3]


@pytest.mark.parametrize("failure", [lost, lambda *_: problem(503, "hsm-unavailable")])
def test_a_node_that_has_failed_as_a_witness_is_asked_last_for_the_proof(phone, failure):
    requests = serve(phone, era=at({2}, failure), proof=at({1, 3}, lost))
    phone.recover()
    assert nodes_of(requests, "proof") == [1, 3, 4]


def test_a_witness_counts_although_others_have_failed_before_it(phone):
    serve(phone, attempt=says(era=2), era=old, record=at({5}, honest, lost))
    with pytest.raises(errors.Tampered):
        phone.recover()


def test_the_only_witness_is_read_after_it_has_differed(phone):
    phone.nodes = 1, 2
    serve(phone, era=says(era=0))
    assert phone.recover() == KEY


def test_a_node_cannot_confirm_its_own_era_at_the_address_of_another(phone):
    phone.leads_to = lambda node: 1 if node == 2 else node
    requests = serve(phone, attempt=says(era=2), era=old, record=at({1}, says(era=2)))
    with pytest.raises(errors.Tampered):
        phone.recover()
    assert not nodes_of(requests, "proof")


@pytest.mark.parametrize("pinned", [True, False])
def test_another_address_of_the_node_that_has_answered_is_not_asked(phone, pinned):
    phone.nodes, phone.pinned = (1, 1, 2), pinned
    requests = serve(phone)
    phone.recover()
    assert nodes_of(requests, "era") == [2]


@bare_urls
def test_the_only_node_does_not_dispute_its_own_era_from_another_address(phone):
    phone.nodes, phone.pinned = (1, 2), False
    phone.leads_to = lambda _node: 1
    requests = serve(phone, era=says(era=0))
    assert phone.recover() == KEY
    assert nodes_of(requests, "era") == [1]


@bare_urls
def test_another_node_of_the_data_center_that_has_answered_is_not_asked(phone):
    phone.endpoint = lambda node: Endpoint(f"https://node-{node}", node, 1 if node == 2 else node)
    requests = serve(phone)
    phone.recover()
    assert nodes_of(requests, "era") == [3]


@bare_urls
def test_a_node_that_does_not_say_who_it_is_gets_that_question_once(phone):
    phone.pinned = False
    requests = serve(phone, vault=at({1}, honest, lost), era=lost)
    phone.recover()
    assert nodes_of(requests, "vault") == list(SEATS)


@bare_urls
def test_while_no_node_is_known_every_other_address_may_be_a_witness(phone):
    phone.pinned, phone.endpoint = False, lambda node: Endpoint(f"https://node-{node}")
    flows = python_flows.PythonFlows(phone)
    flows.run(lambda session: EraCheck(session).ask_ahead(0))
    assert [each.send.endpoint for each in flows.unsent] == [1, 2, 3, 4]


@bare_urls
def test_a_node_that_contradicts_its_certificate_is_no_witness_even_under_overload(phone):
    phone.pinned = False
    vault = at({1}, says(node=3), says(overloaded=True))
    requests = serve(phone, vault=vault, era=at({1}, honest, silent))
    phone.recover()
    assert set(nodes_of(requests, "era")) == {3, 4, 5}


@bare_urls
def test_a_node_of_another_vault_is_no_witness(phone, monkeypatch):
    def answer_of(endpoint, node, cluster_id, *facts):
        return answer(endpoint, node, uuid4() if node == 2 else cluster_id, *facts)

    answer = python_flows.Answer
    monkeypatch.setattr(python_flows, "Answer", answer_of)
    phone.pinned = False
    serve(phone, attempt=says(era=2), era=at({2}, says(era=2)))
    with pytest.raises(errors.Tampered):
        phone.recover()


def last_nodes(phone, flow, count):
    """Those that the session would ask last after this call."""

    def run(session):
        sessions.append(session)
        return flow(session)

    sessions = []
    with contextlib.suppress(errors.Tampered):
        python_flows.PythonFlows(phone).run(run)
    return [SEATS[each] for each in sessions[0].order[-count:]]


@keeps_order
@pytest.mark.parametrize(
    ("record", "last"), [(says(era=0), [1, 2]), (says(era=2), [2]), (replaced, [2])]
)
def test_nodes_that_may_have_lied_are_asked_last(phone, record, last):
    serve(phone, era=old, record=at({2}, record))
    assert last_nodes(phone, lambda s: operations.recover(s, Guess(b"right")), len(last)) == last


@bare_urls
@pytest.mark.parametrize(
    ("pin", "answer", "is_certain"),
    [
        ((None, None), (1, 1, True), True),
        ((1, 1), (1, 1), True),
        ((None, None), (1, 1), False),
        ((2, 1), (1, 1), False),
        ((1, 2), (1, 1), False),
        ((1, None), (1, None), False),
    ],
)
def test_without_a_witness_only_a_certificate_or_a_pin_proves_a_seat(pin, answer, is_certain):
    session = Session((Endpoint("https://node", *pin),), State())
    assert seat_is_certain(session, Checked(None, 0, *answer), None) is is_certain


@bare_urls
def test_the_table_of_a_witness_proves_the_seat_that_confirms_a_registration():
    vault = HonestVault(down={3, 4})
    phone = Client(vault, None, pinned=False)
    assert not phone.register().confirmed
    vault.down, phone.nodes = set(), (3, *SEATS[:2])
    phone.recover()
    assert phone.state.unconfirmed is None


# ---------------------------------------------------------------- the start of a registration


def start_for(vault, **changes):
    """A start for another record or era, with a share that is signed for it."""

    def lie(call, answer):
        named = {"record_id": vault.record_id, "era": vault.era} | changes
        request = call.binary("request")
        new_id = registration_id(*named.values(), request, call.binary("proof_key"))
        share = vault.signed_share(call.node, new_id, request)
        return answer().but(**named, registration_id=new_id, share=share)

    return lie


def test_without_signing_keys_all_three_starts_must_name_the_same_record(phone):
    phone.has_keys = False
    serve(phone, start=at({3}, start_for(phone.vault, record_id=bytes(32))))
    with pytest.raises(errors.Tampered, match="different records"):
        phone.register()


def test_the_refusals_of_two_data_centers_end_a_start(phone):
    serve(phone, start=at({1, 2}, lambda *_: problem(403, "forbidden")))
    with pytest.raises(errors.Denied):
        phone.register()


def test_a_start_ends_at_once_when_all_seats_have_answered_without_a_signature(phone):
    phone.vault.unsigned = set(SEATS)
    with pytest.raises(errors.Tampered):
        phone.register()
    assert phone.pauses == []


def test_two_signed_starts_of_different_eras_are_no_sign_of_a_changing_record(phone):
    phone.vault.unsigned = {3, 4, 5}
    serve(phone, start=at({2}, start_for(phone.vault, era=9)))
    with pytest.raises(errors.Tampered):
        phone.register()


def test_starts_of_different_eras_are_repeated_without_waiting_for_busy_seats(phone):
    def start(call, answer):
        if call.node > 3:
            return problem(503, "overloaded", retry_after=1)
        is_first = call.node == 2 and nodes_of(requests, "start").count(2) == 1
        return start_for(phone.vault, era=0)(call, answer) if is_first else answer()

    requests = serve(phone, start=start)
    assert phone.register().confirmed


@keeps_order
def test_a_seat_whose_start_is_left_out_is_asked_last(phone):
    phone.vault.unsigned = {1}
    assert last_nodes(phone, lambda s: operations.register(s, b"new", KEY, replace=True), 1) == [1]


def test_a_witness_cannot_confirm_its_own_claim_at_another_address(phone):
    phone.nodes = 1, 2, 2, 3
    serve(phone, era=old, record=at({2}, replaced))
    assert phone.recover() == KEY
