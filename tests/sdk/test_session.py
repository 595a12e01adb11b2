"""What the Python SDK's session makes of single replies: pins, charges, receipts and errors."""

from __future__ import annotations

import json
from dataclasses import replace

import msgspec
import pytest

from quorumvault import errors
from quorumvault._protocol import open_attempts
from quorumvault._protocol.discovery import GET_INFO
from quorumvault._protocol.effect import Answer, NoAnswer, Request, Stage
from quorumvault._protocol.failover import GET_RECORD
from quorumvault._protocol.nodes import Checked, Endpoint, Standing
from quorumvault._protocol.phase import Phase
from quorumvault._protocol.session import Refusal, Session
from quorumvault._protocol.state import OpenAttempt, Pins, State
from quorumvault.conformance.vault import CLUSTER, PREVIOUS_CLUSTER, HonestVault
from quorumvault.conformance.wire import Reply, problem
from quorumvault_engines.api import Bytes32, Receipt, RecordAnswer

VAULT = HonestVault()
PINS = Pins(CLUSTER, Bytes32(VAULT.ake_public))
OTHER_ID = Bytes32(bytes(32))
ATTEMPT = Request("POST", "/v1/attempts", charges=True, stage=Stage.BEGINS)
WITH_PINS = replace(ATTEMPT, pins="digest")
RECEIPT = {"cluster_id": str(CLUSTER), "shard": 7, "index": 5, "version": 5, "restore_epoch": 5}


def session_of(seats=(1, 2, 3), pins=PINS, **options):
    endpoints = tuple(Endpoint(f"https://node-{at}", seat, seat) for at, seat in enumerate(seats))
    return Session(endpoints, State(pins=pins), **options)


@pytest.fixture
def session():
    return session_of(pinned=True)


def answer(reply, endpoint=0, **facts):
    plain = Answer(
        endpoint, endpoint + 1, CLUSTER, reply.status, reply.body, reply.retry_after, 9.0
    )
    return replace(plain, **facts)


def info(of=1, **lies):
    return VAULT.serve(of, "GET", "/v1/vault", None).but(**lies)


def seats(*order):
    """A table in which node 1 has the first of these seats, and so on."""
    return [{"id": at, "seat": seat, "dc": "dc"} for at, seat in enumerate(order, start=1)]


def record(**changes):
    return VAULT.serve(1, "GET", "/v1/record", None).but(receipt=RECEIPT | changes)


def receipt(**changes):
    return msgspec.json.decode(json.dumps(RECEIPT | changes), type=Receipt)


def overloaded(status, wait_s):
    return replace(problem(status, "busy").but(overloaded=True), retry_after=wait_s)


def finish(flow, result=None):
    """Give a flow the result of its only effect; returns the effect and the flow's result."""
    effect = next(flow)
    with pytest.raises(StopIteration) as done:
        flow.throw(result) if isinstance(result, Exception) else flow.send(result)
    return effect, done.value.value


# ---------------------------------------------------------------- a call


@pytest.mark.parametrize(("known", "needed"), [((1,), 1), ((1, 2), 2), ((1, 2, 3), 2)])
def test_a_confirmation_takes_two_data_centers_unless_the_app_knows_only_one(known, needed):
    session = session_of(known)
    assert [session.is_confirmed_by(each) for each in (needed - 1, needed)] == [False, True]


def test_a_session_trusts_no_pin_and_runs_argon2id_unless_it_is_told_otherwise():
    session = session_of()
    assert (session.pinned, session.hazmat_identity_ksf, session.has_read_record) == 3 * (False,)
    assert (session.durable, session.nfd_guess, session.now) == (True, True, 0)


def test_a_call_begins_without_what_the_last_one_has_seen(session):
    session.record_reply(answer(overloaded(429, 0).but(charged="yes")), ATTEMPT, 3.0)
    session.nodes.distrust(0)
    session.has_tried_password = session.has_used_saved_proof = True
    session.restore_claimed = session.other_account_claimed = True
    session.refused_by, session.limit_s = 2, 30.0
    session.begin(state := State())
    assert (session.state, session.saved, session.phase) == (state, state, Phase.UNREACHED)
    assert (session.charged, session.unavailable().reason, session.node) == ("no", "timeout", None)
    assert not any((session.has_tried_password, session.has_used_saved_proof, session.refused_by))
    assert not any((session.restore_claimed, session.other_account_claimed, session.limit_s))
    assert (session.pace.quickest_s, len(session.nodes.trusted())) == (None, 3)


def test_the_clock_never_goes_back(session):
    assert (finish(session.time_left(), (0.5, -2.0))[1], session.now) == (0, 0.5)
    assert (finish(session.sleep(1), None)[1], session.now) == (False, 0.5)
    assert (finish(session.sleep(1), 2.0)[1], session.now) == (True, 2)
    assert (finish(session.time_left(), (1.0, 0.5))[1], session.now) == (0.5, 2)
    session.record_reply(NoAnswer(0, "lost", 3.0), GET_RECORD)
    assert session.now == 3


def test_a_state_changes_only_once_it_is_saved(session):
    before, saving = session.state, session.save("Nothing has changed", registered=OTHER_ID)
    next(saving)
    with pytest.raises(errors.StateFileError, match=r"full\. Nothing has changed"):
        saving.throw(errors.StateFileError("full"))
    assert session.state == before
    effect, _ = finish(session.save("", registered=OTHER_ID))
    assert session.state == session.saved == effect.state == State(pins=PINS, registered=OTHER_ID)


@pytest.mark.parametrize("durable", [True, False])
def test_only_a_client_without_a_state_file_forgets_the_attempts_of_its_process(durable):
    session, attempt = session_of(durable=durable), OpenAttempt(b"ke1", b"secret", "yes")
    session.registration_id = b"a registration"
    session.update(attempt=attempt, earlier_attempts=(attempt,))
    open_attempts.put(session.registration_id, attempt)
    session.forget_attempts()
    assert session.state.attempts == ()
    assert open_attempts.take(session.registration_id) == [attempt] * durable


# ---------------------------------------------------------------- pins


@pytest.mark.parametrize(
    ("pinned", "pins", "is_sent", "known_seats"),
    [
        (True, PINS, True, 3),
        (False, PINS, False, 0),
        (True, Pins(CLUSTER), False, 0),
        (True, Pins(None, PINS.opaque_public_key), False, 3),
    ],
)
def test_only_complete_pins_take_the_place_of_a_description(pinned, pins, is_sent, known_seats):
    session = session_of(pins=pins, pinned=pinned)
    assert (bool(session.pins_to_send), session.known_seats) == (is_sent, known_seats)
    session.nodes.distrust(2)
    session.learn(answer(info()))
    assert (session.pins_to_send, session.known_seats) == (None, 2 if pinned else 1)


@pytest.mark.parametrize(
    ("reply", "accepted", "kind", "phase"),
    [
        (Reply(200, b"{}"), True, Answer, Phase.ADMITTED),
        (overloaded(429, 0), True, "about the pins", Phase.WAITING),
        (problem(400, "malformed"), False, "about the pins", Phase.REACHED),
        (problem(404, "not-found"), False, "about the pins", Phase.REACHED),
        (problem(404, "not-registered"), None, Refusal, Phase.REACHED),
        (problem(401, "token"), None, Refusal, Phase.REACHED),
        (overloaded(429, 1), None, NoAnswer, Phase.WAITING),
        (overloaded(500, 0), None, NoAnswer, Phase.WAITING),
        (problem(429, "busy", retry_after=0), None, NoAnswer, Phase.REACHED),
    ],
)
def test_each_response_to_the_pins(session, reply, accepted, kind, phase):
    verdict = session.record_reply(answer(reply), WITH_PINS)
    assert ("about the pins" if getattr(verdict, "about_pins", False) else type(verdict)) == kind
    assert (session.nodes.accept_pins, session.phase) == (accepted, phase)
    assert (session.pins_to_send is None) == bool(accepted)
    assert session.known_seats == (0 if accepted is False else 3)


@pytest.mark.parametrize("reply", [Reply(200, b"{}"), problem(400, "malformed")])
def test_a_response_to_a_request_without_the_pins_says_nothing_about_them(session, reply):
    session.record_reply(answer(reply), GET_RECORD)
    assert (session.nodes.accept_pins, session.phase) == (None, Phase.REACHED)


def test_pins_need_no_description(session):
    assert Pins(session.cluster_id, session.opaque_public_key) == PINS


def test_what_the_nodes_have_described_is_pinned_with_the_record():
    session = session_of(pins=Pins())
    session.learn(answer(info(2), 1))
    session.pin(OTHER_ID, "a node")
    assert session.state.pins == Pins(CLUSTER, PINS.opaque_public_key, OTHER_ID)
    for step in (
        lambda: session.pin(VAULT.record_id, "a node"),
        lambda: session.check(answer(record()), RecordAnswer),
    ):
        session.other_account_claimed = False
        with pytest.raises(errors.Tampered, match="another record"):
            step()
        assert session.other_account_claimed


# ---------------------------------------------------------------- a node's description


def test_a_description_names_the_node_and_its_seat():
    session, described = session_of((None,)), answer(info(3), node=3, seat=3)
    session.learn(described)
    node = session.nodes[0]
    assert (node.id, node.seat, node.info.node, node.info_answer) == (3, 3, 3, described)


@pytest.mark.parametrize(
    ("pinned_seat", "described", "flaw"),
    [
        (None, answer(info(2)), "contradicts its certificate"),
        (None, answer(info(cluster_id=str(PREVIOUS_CLUSTER))), "contradicts its certificate"),
        (None, answer(info(), seat=2), "contradicts its certificate"),
        (None, answer(info(node=9), node=9), "contradicts its certificate"),
        (2, answer(info(nodes=seats(3, 2, 1, 4, 5))), "the endpoint list says 2"),
    ],
)
def test_a_node_that_contradicts_its_certificate_or_its_pin_is_distrusted(
    pinned_seat, described, flaw
):
    session = session_of((pinned_seat,))
    session.learn(described)
    assert (session.nodes.trusted(), session.known_seats) == ([], 0)
    assert flaw in str(error := session.too_few_nodes(1))
    assert isinstance(error, errors.Tampered)


def test_a_node_must_name_one_seat_at_all_its_addresses():
    session = session_of((None, None, None, None, 1))
    session.nodes[4].seat = 5  # only the pin of an address that has not answered
    session.learn(answer(info(2), 3, node=2))
    session.learn(answer(info(), 0))
    session.learn(answer(info(), 1, node=1))
    session.learn(answer(info(nodes=seats(3, 2, 1, 4, 5)), 2, node=1))
    assert session.nodes.trusted() == [0, 1, 3, 4]


@pytest.mark.parametrize("known_by", ["a pin", "another node"])
@pytest.mark.parametrize(
    ("lie", "error"),
    [
        ({"cluster_id": str(PREVIOUS_CLUSTER)}, errors.Tampered),
        ({"opaque_public_key": HonestVault().ake_public}, errors.Tampered),
        ({"suite": "another"}, errors.Refused),
        ({"ksf": "another"}, errors.Refused),
    ],
)
def test_a_node_of_another_vault_or_profile_ends_the_call(known_by, lie, error):
    session = session_of(pins=PINS if known_by == "a pin" else Pins())
    if known_by == "another node":
        session.learn(answer(info(2), 1))
    certified = PREVIOUS_CLUSTER if "cluster_id" in lie else CLUSTER
    with pytest.raises(error):
        session.learn(answer(info(**lie), cluster_id=certified))


def test_a_seat_comes_from_the_certificate_or_the_pin_or_another_nodes_table():
    session = session_of((1, 5, None))
    session.learn(answer(info()))
    labels = [answer(record(), 1, seat=4), answer(record(), 1), answer(record(), 2)]
    assert [session.from_node(None, each) for each in labels] == [
        Checked(None, 1, 2, 4, certified=True),
        Checked(None, 1, 2, 5),
        Checked(None, 2, 3, 3),
    ]


# ---------------------------------------------------------------- replies


@pytest.mark.parametrize(
    ("reply", "charged", "reason"),
    [
        (answer(Reply(200, b"{}")), "yes", "timeout"),
        (answer(problem(503, "hsm-unavailable", "yes")), "yes", "hsm-unavailable"),
        (answer(problem(503, "no-quorum")), "no", "no-quorum"),
        (answer(Reply(502, b"<html>")), "unknown", "unreachable"),
        (answer(overloaded(429, 0)), "no", "busy"),
        (NoAnswer(0, "refused", 9.0), "no", "unreachable"),
        (NoAnswer(0, "late", 9.0, sent=True, timeout=True), "unknown", "timeout"),
    ],
)
@pytest.mark.parametrize("charges", [True, False])
def test_a_reply_shows_the_cost_and_the_reason(session, reply, charges, charged, reason):
    session.record_reply(reply, WITH_PINS if charges else GET_RECORD)
    error = session.unavailable()
    assert (error.charged, error.reason) == (charged if charges else "no", reason)
    assert (session.phase is Phase.ADMITTED) == (error.charged != "no")
    assert session.node == getattr(reply, "node", None)


def test_an_answer_to_a_start_admits_the_call_and_ends_the_waits_for_overload(session):
    session.record_reply(answer(overloaded(429, 5), 1), GET_RECORD)
    assert (session.nodes.ready(9.0), session.pace.is_overloaded) == ([0, 2], True)
    session.record_reply(answer(Reply(200, b"{}")), replace(ATTEMPT, charges=False), 0.5)
    assert (session.phase, session.nodes.ready(9.0)) == (Phase.ADMITTED, [1, 0, 2])
    assert (session.pace.quickest_s, session.pace.slowest_s) == (0, 0.5)


def test_a_race_shows_the_order_and_the_round_trip(session):
    session.record_reply(NoAnswer(1, "", 9.0, outrun=True), GET_INFO, 0.3)
    assert (session.phase, session.pace.round_trip_s) == (Phase.UNREACHED, 0.3)
    session.record_reply(NoAnswer(2, "", 9.0, connected=True), GET_INFO, 0.4)
    assert (session.phase, session.nodes.trusted()) == (Phase.REACHED, [2, 1, 0])


@pytest.mark.parametrize(("code", "standing"), [("token", "FAILED"), ("forbidden", "UNTRIED")])
def test_a_node_that_refuses_the_token_is_asked_last(session, code, standing):
    session.record_reply(answer(problem(401, code)), GET_RECORD)
    assert session.nodes[0].standing is Standing[standing]


# ---------------------------------------------------------------- receipts


@pytest.mark.parametrize(
    ("change", "error", "is_other_account"),
    [
        ({"cluster_id": str(PREVIOUS_CLUSTER)}, errors.Tampered, False),
        ({"shard": 8}, errors.Tampered, True),
        ({"restore_epoch": 4}, errors.RollbackDetected, False),
        ({"index": 4}, errors.RollbackDetected, False),
        ({"version": 4}, errors.RollbackDetected, False),
    ],
)
def test_a_receipt_that_goes_back_or_elsewhere_is_refused(session, change, error, is_other_account):
    with pytest.raises(error):
        session.check(answer(record(**change), known=receipt()), RecordAnswer)
    assert session.other_account_claimed == is_other_account


@pytest.mark.parametrize(
    ("change", "is_saved"),
    [({"index": 6}, True), ({"version": 6}, False), ({"restore_epoch": 6, "index": 6}, False)],
)
def test_a_later_receipt_is_saved_unless_it_claims_a_restore(session, change, is_saved):
    session.check(answer(record()), RecordAnswer)
    session.check(answer(record(**change), known=receipt()), RecordAnswer)
    assert session.state.receipt == (receipt(**change) if is_saved else receipt())
    assert session.restore_claimed == ("restore_epoch" in change)


def test_the_callers_check_comes_before_the_receipt_is_saved(session):
    def refuse(_value, who):
        raise errors.Tampered(who)

    with pytest.raises(errors.Tampered, match="node-0"):
        session.check(answer(record()), RecordAnswer, refuse)
    assert session.state.receipt is None


# ---------------------------------------------------------------- errors


def test_an_unavailable_vault_names_the_shortest_wait_that_is_still_ahead(session):
    assert session.unavailable().retry_after is None
    for endpoint, wait_s in enumerate((0, 7, 4)):
        session.record_reply(answer(problem(429, "busy", retry_after=wait_s), endpoint), GET_RECORD)
    assert session.unavailable().retry_after == 4


@pytest.mark.parametrize(
    ("replies", "begins"),
    [
        ([problem(429, "busy")], "could not answer in time (busy). node 1"),
        ([overloaded(429, 1)], "is overloaded (busy). node 1"),
        ([problem(503, "no-quorum"), overloaded(429, 1)], "is down (no-quorum). node 1"),
        ([], "could not answer in time (timeout). No node has failed"),
    ],
)
def test_an_unavailable_vault_names_its_most_informative_reason(session, replies, begins):
    for each in replies:
        session.record_reply(answer(each), GET_RECORD)
    assert str(session.unavailable()).startswith(f"the vault {begins}")


@pytest.mark.parametrize(
    ("reply", "says"),
    [(problem(503, "draining"), "draining: because"), (Reply(502, b""), "HTTP 502")],
)
def test_an_unavailable_vault_quotes_the_code_or_else_the_status(session, reply, says):
    session.record_reply(answer(reply), GET_RECORD)
    assert says in str(session.unavailable())


@pytest.mark.parametrize(
    ("cached", "is_down", "advice"),
    [(True, False, "cache of their proxy"), (True, True, "Try again"), (False, False, "Try again")],
)
def test_a_cache_is_blamed_only_if_no_node_has_named_a_cause(session, cached, is_down, advice):
    session.record_reply(NoAnswer(0, "failed", 9.0, cached=cached), GET_RECORD)
    if is_down:
        session.record_reply(answer(problem(503, "no-quorum"), 1), GET_RECORD)
    assert str(session.unavailable()).endswith(advice)


def test_an_obstacle_comes_with_its_remedy(session):
    for endpoint in (0, 1):
        session.record_reply(NoAnswer(endpoint, "407", 9.0, obstacle="proxy"), GET_RECORD)
    error = session.unavailable()
    assert (error.obstacle, str(error).endswith("Check the proxy's settings")) == ("proxy", True)


@pytest.mark.parametrize(("distrusted", "says"), [([], "add endpoints"), ([0], "URL's path")])
def test_too_few_data_centers_may_be_a_mistake_in_the_endpoint_list(distrusted, says):
    session = Session((Endpoint("https://node-1/v1"),), State())
    for endpoint in distrusted:
        session.nodes.distrust(endpoint)
    error = session.too_few_nodes(3)
    assert (type(error), says in str(error)) == (errors.Refused, True)
