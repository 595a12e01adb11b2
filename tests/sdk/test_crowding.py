"""A call costs an overloaded vault little until it is admitted, and insists after that (I14)."""

from __future__ import annotations

from dataclasses import replace
from itertools import pairwise

import pytest

from quorumvault import errors
from quorumvault.conformance.vault import SEATS, HonestVault
from quorumvault.conformance.wire import problem
from tests.support.sdk.client import Client

KEY = b"k" * 32
FOR_EVER_S = 3600


@pytest.fixture
def phone(tmp_path):
    """A new device of an account that has a key. Its clock begins at zero."""
    vault = HonestVault()
    Client(vault, None).register(b"right", KEY)
    return Client(vault, tmp_path / "state", now=0.0)


def turned_away(after_s=10.0):
    return replace(problem(429, "busy").but(overloaded=True), retry_after=10, delay_s=after_s)


def after(seconds):
    return lambda _, answer: replace(answer(), delay_s=seconds)


def overload(phone, **steps):
    """Serve these steps by functions of node and answer. Returns the times of their requests."""
    times = {step: [] for step in steps}

    def interfere(call, answer):
        if call.pins:  # the warning takes the place of the vault's description
            call.step, answer = "vault", lambda: replace(turned_away(0), retry_after=0)
        honest = (lambda: answer().but(overloaded=True)) if call.path == "/v1/vault" else answer
        if call.step not in steps:
            return honest()
        times[call.step].append(phone.now)
        return steps[call.step](call.node, honest)

    phone.vault.calls.clear()
    phone.vault.interfere = interfere
    return times


def requests(phone):
    """Those that wait for a turn."""
    return [(e.step, e.node) for e in phone.vault.calls if e.step not in {"vault", "era"}]


@pytest.mark.parametrize("pinned", [True, False])
@pytest.mark.parametrize("after_s", [0, 10])
@pytest.mark.parametrize(
    ("call", "step"), [("recover", "attempt"), ("register", "start"), ("status", "record")]
)
def test_a_call_that_two_data_centers_turn_away_ends(phone, call, step, after_s, pinned):
    phone.pinned = pinned
    overload(phone, **{step: lambda *_: turned_away(after_s)})
    with pytest.raises(errors.Unavailable, match="is overloaded") as caught:
        getattr(phone, call)()
    assert (caught.value.reason, caught.value.charged) == ("busy", "no")
    assert caught.value.retry_after
    assert requests(phone) == [(step, 1), (step, 2)]
    assert phone.now < 2 * after_s + 1
    if pinned:
        assert len({each.node for each in phone.vault.calls}) == (3 if call == "register" else 2)


def test_one_node_cannot_turn_a_call_away(phone):
    overload(phone, attempt=lambda node, answer: turned_away() if node == 1 else answer())
    assert phone.recover() == KEY
    assert {node for _, node in requests(phone)} == {1, 2}


def test_overload_does_not_confirm_the_refusal_of_one_node(phone):
    overload(phone, attempt=lambda node, _: problem(423, "locked") if node == 1 else turned_away(0))
    with pytest.raises(errors.Unavailable, match="is overloaded"):
        phone.recover()


def test_an_open_copy_is_awaited_after_the_refusals(phone):
    overload(phone, attempt=lambda n, answer: after(26)(n, answer) if n == 1 else turned_away(0))
    assert phone.recover() == KEY
    assert [node for step, node in requests(phone) if step == "attempt"] == [1, 2, 3]


@pytest.mark.parametrize("call", ["recover", "register"])
def test_nothing_is_begun_without_the_time_to_finish_it(phone, call):
    overload(phone, vault=after(16))
    with pytest.raises(errors.Unavailable, match=r"is overloaded.*No node has failed") as caught:
        getattr(phone, call)()
    assert (caught.value.reason, caught.value.charged, requests(phone)) == ("busy", "no", [])


@pytest.mark.parametrize("lost", ["attempt", "proof"])
def test_a_saved_attempt_is_sent_however_late_and_waits_for_no_read(phone, lost):
    phone.status()
    overload(phone, **{lost: after(FOR_EVER_S)})
    with pytest.raises(errors.Unavailable):
        phone.recover()
    overload(phone, vault=after(20), record=lambda *_: turned_away())
    assert phone.recover() == KEY


def test_the_check_of_the_state_waits_for_its_turn(phone):
    phone.recover()
    overload(phone, record=after(8))
    assert phone.recover() == KEY
    assert requests(phone) == [("record", 1), ("attempt", 1), ("proof", 1)]
    assert [each.step for each in phone.vault.calls][-3:] == ["era", "attempt", "proof"]


def test_a_registration_goes_to_further_nodes_when_one_has_admitted_it(phone):
    phone.delete()
    times = overload(phone, start=lambda n, answer: after(9 if n == 1 else 1)(n, answer))
    assert phone.register(replace=False).confirmed
    assert [round(each) for each in times["start"]] == [0, 9, 9]
    assert len(requests(phone)) == 10


@pytest.mark.parametrize("silent", [{1}, {3}, {2, 3}], ids=str)
@pytest.mark.parametrize("layer", ["tls", "http"])
def test_silent_nodes_do_not_keep_a_registration_out_of_the_queue_of_another(phone, layer, silent):
    def serve(node, answer):
        return replace(answer(), delay_s=FOR_EVER_S if node in silent else 0.1)

    if layer == "tls":
        phone.handshake_s = lambda i: (0.02 * i, FOR_EVER_S if i + 1 in silent else 0.2)
    times = overload(phone, vault=serve, start=serve)
    assert phone.register().confirmed
    assert times["start"][0] < 1
    assert phone.now < 6


@pytest.mark.parametrize("step", ["proof", "put", "activation"])
def test_an_admitted_call_ignores_overload_and_its_retry_after(phone, step):
    overload(phone, **{step: lambda _, answer: answer() if phone.now > 1 else turned_away(0)})
    assert phone.recover() if step == "proof" else phone.register().confirmed
    assert phone.now < 4


def test_a_slow_proof_is_sent_once(phone):
    times = overload(phone, proof=after(4.5))
    assert phone.recover() == KEY
    assert len(times["proof"]) == 1


def test_silent_witnesses_are_asked_again_until_only_the_proof_has_time(phone):
    times = overload(phone, era=after(FOR_EVER_S), proof=after(7))
    assert phone.recover() == KEY
    rounds = times["era"][2 :: len(SEATS) - 1]  # the first two witnesses are asked in turn
    assert len(rounds) >= 20
    assert min(later - earlier for earlier, later in pairwise(rounds)) >= 0.7
    assert times["proof"][0] > 19


@pytest.mark.parametrize("answers", ["the first request, late", "only a later request"])
def test_a_witness_is_heard_on_its_oldest_and_on_its_newest_connection(phone, answers):
    def era(node, answer):
        if answers == "only a later request":
            return after(1.4 if phone.now > 7 else FOR_EVER_S)(node, answer)
        return after(8 if len(times["era"]) == 1 else FOR_EVER_S)(node, answer)

    times = overload(phone, era=era, proof=after(0))
    assert phone.recover() == KEY
    assert 7 < times["proof"][0] < 10


def test_witnesses_that_close_the_connection_are_asked_again(phone):
    overload(
        phone,
        attempt=lambda _, answer: answer().but(era=phone.vault.era + 1),
        era=lambda _, answer: answer() if phone.now > 12 else None,
        record=lambda _, answer: answer() if phone.now > 12 else None,
    )
    with pytest.raises(errors.Tampered, match="era"):
        phone.recover()


def test_connections_that_fail_slowly_are_no_sign_of_a_missing_network(phone):
    connect, phone.nodes = phone.connect, (1,)

    def closed_before_tls(*request):
        if phone.now > 18:
            return connect(*request)
        phone.now += 5
        return "not-connected"

    phone.connect = closed_before_tls
    assert phone.status().state == "active"


@pytest.mark.parametrize("refuses", [False, True])
@pytest.mark.parametrize("read_s", [6, 11.5])
def test_one_node_cannot_use_up_the_time_to_begin_in_two_steps(phone, read_s, refuses):
    def read(node, answer):
        if node != 1:
            return answer()
        return replace(turned_away() if refuses else answer(), delay_s=read_s, retry_after=None)

    phone.status()
    overload(phone, record=read, attempt=lambda n, answer: turned_away() if n == 1 else answer())
    assert phone.recover() == KEY


def test_an_attempt_that_is_known_to_be_counted_is_not_turned_away(phone):
    overload(phone, attempt=lambda *_: problem(503, "hsm-unavailable").but(charged="yes"))
    with pytest.raises(errors.Unavailable):
        phone.recover()
    overload(phone, attempt=lambda node, answer: answer() if node == 5 else turned_away(0))
    assert phone.recover() == KEY


def test_a_claim_of_overload_leaves_time_for_the_witnesses_of_an_earlier_release(phone):
    overload(
        phone,
        attempt=lambda _, answer: answer().but(era=phone.vault.era + 1),
        era=lambda n, _: replace(problem(404, "not-found"), delay_s=FOR_EVER_S if n == 5 else 0),
        record=after(0.5),
    )
    with pytest.raises(errors.Tampered, match="era"):
        phone.recover()
    assert "proof" not in dict(requests(phone))


def test_a_claim_of_another_account_stays_unconfirmed_when_reads_are_turned_away(phone):
    def read(node, answer):
        return answer().but(record_id="A" * 43) if node == 1 else turned_away(0)

    phone.recover()
    overload(phone, record=read)
    with pytest.raises(errors.Tampered, match="another account"):
        phone.status()


@pytest.mark.parametrize("witness_s", [0.1, 2, 5])
def test_the_proof_goes_to_the_witness_that_has_taken_over_the_attempt(phone, witness_s):
    """A node that is short of CPU time would leave a new connection waiting."""
    overload(
        phone,
        attempt=lambda node, answer: turned_away() if node == 1 else answer(),
        era=lambda node, answer: after({2: 0.1, 3: witness_s}.get(node, FOR_EVER_S))(node, answer),
    )
    assert phone.recover() == KEY
    assert requests(phone) == [("attempt", 1), ("attempt", 2), ("proof", 2)]


@pytest.mark.parametrize("attempt_s", [1, 6, 11])
def test_a_long_wait_for_the_attempt_does_not_shorten_the_search_for_a_witness(phone, attempt_s):
    def era(node, answer):
        return after(0.1 if phone.now > 17 else FOR_EVER_S)(node, answer)

    times = overload(phone, attempt=after(attempt_s), era=era, proof=after(0))
    assert phone.recover() == KEY
    assert 17 < times["era"][-1] < times["proof"][0] < times["era"][-1] + 0.2


@pytest.mark.parametrize("layer", ["tls", "http"])
def test_a_witness_that_is_late_when_the_attempt_is_answered_is_asked_again_at_once(phone, layer):
    def era(node, answer):
        return after(0.1 if phone.now > 5 else FOR_EVER_S)(node, answer)

    if layer == "tls":
        phone.handshake_s = lambda i: (0.001, FOR_EVER_S if i and phone.now < 5 else 0.01)
    times = overload(phone, attempt=after(6), era=era, proof=after(0))
    assert phone.recover() == KEY
    assert times["era"][-1] < times["proof"][0] < 7


@pytest.mark.parametrize("liar", [1, 2], ids=["the first node", "the witness that takes over"])
@pytest.mark.parametrize("nearest_witness", ["down", "silent"])
@pytest.mark.parametrize("answered_at", [20, 24, 27, 28.2, 29])
def test_a_late_answer_does_not_switch_the_era_check_off(phone, answered_at, nearest_witness, liar):
    def attempt(node, answer):
        if node != liar:
            return turned_away(0) if node < liar else after(FOR_EVER_S)(node, answer)
        return replace(answer().but(era=phone.vault.era + 1), delay_s=answered_at - phone.now)

    def era(node, answer):
        if node > 3:
            return after(0.02)(node, answer)
        return None if nearest_witness == "down" else after(FOR_EVER_S)(node, answer)

    times = overload(phone, attempt=attempt, era=era, record=after(FOR_EVER_S), proof=after(0))
    with pytest.raises(errors.Unavailable):
        phone.recover()
    assert not times["proof"]


@pytest.mark.parametrize("attempt_s", [1, 5, 10])
def test_a_late_proof_has_time_for_a_second_node(phone, attempt_s):
    def era(node, answer):
        return after(0.1 if phone.now > 19 else FOR_EVER_S)(node, answer)

    def proof(node, answer):
        return after(FOR_EVER_S if node == 1 else 0.1)(node, answer)

    overload(phone, attempt=after(attempt_s), era=era, proof=proof)
    assert phone.recover() == KEY


def test_no_witness_gets_two_requests_at_once(phone):
    overload(phone, attempt=after(6), era=lambda n, a: None if n == 2 else after(0.1)(n, a))
    assert phone.recover() == KEY
    asked = [each.node for each in phone.vault.calls if each.step == "era"]
    assert len(asked[1:]) == len(set(asked[1:]))


def test_silent_witnesses_leave_the_proof_eight_seconds_of_a_short_call(phone):
    phone.timeout_s = 12
    times = overload(phone, era=after(FOR_EVER_S), proof=after(0))
    assert phone.recover() == KEY
    assert times["proof"] == [pytest.approx(4, abs=0.1)]


def test_a_witness_that_answers_in_time_is_the_only_one_asked(phone):
    phone.now = 100.0
    times = overload(phone, era=after(1.2))
    assert phone.recover() == KEY
    assert len(times["era"]) == 1


@pytest.mark.only_python("the core adds a random time to each pause, even in tests")
def test_witnesses_that_fail_at_once_are_asked_after_pauses_that_shrink_at_the_end(phone):
    phone.timeout_s, phone.nodes = 12, (1, 2)
    times = overload(phone, era=lambda *_: None)
    assert phone.recover() == KEY
    assert times["era"] == pytest.approx([0, 1.5, 2.25, 3, 3.5, 3.75], abs=0.1)
