"""With the seats' signing keys, TLS keys and two seats cannot choose a registration's OPRF key."""

from __future__ import annotations

import itertools
import json
import logging
import os

import pytest

from chaos.conformance.stand_ins import StandIns
from chaos.conformance.vault import PREVIOUS_CLUSTER, SEATS, HonestVault, random_element
from chaos.conformance.wire import Reply, problem
from quorumvault import connection, errors
from quorumvault_engines import identifiers
from quorumvault_engines.encoding import b64u_decode, b64u_encode
from tests.support.sdk.client import Client
from tests.support.sdk.core_library import CoreError, invoke

KEY = b"k" * 32
PAIRS = list(itertools.combinations(SEATS, 2))


@pytest.fixture
def vault():
    return HonestVault()


def nodes_of(vault, step):
    return [call.node for call in vault.calls if call.step == step]


def at_start(nodes, lie):
    return lambda call, answer: (
        lie(call, answer) if call.step == "start" and call.node in nodes else answer()
    )


@pytest.mark.parametrize("relays", [False, True], ids=["forged share", "true share"])
@pytest.mark.parametrize("pair", PAIRS, ids=str)
def test_two_seats_that_pose_as_any_third_get_no_record(pair, relays):
    for third in set(SEATS) - set(pair):
        vault = HonestVault()
        stand_ins = StandIns(vault, pair)
        stand_ins.relays, vault.interfere = relays, stand_ins.answer
        says = "do not combine" if relays else f"signing key of seat {third} does not verify"
        with pytest.raises(errors.Tampered, match=says):
            Client(vault, None, nodes=(*pair, third)).register()
        assert nodes_of(vault, "put") == []


@pytest.mark.parametrize("pair", PAIRS, ids=str)
def test_two_seats_that_pose_as_all_others_get_no_record(vault, pair):
    stand_ins = StandIns(vault, pair)
    vault.interfere = stand_ins.answer
    for relays in (False, True):
        stand_ins.relays = relays
        with pytest.raises(errors.Tampered, match="nothing was registered"):
            Client(vault, None).register()
    assert nodes_of(vault, "put") == []


@pytest.mark.parametrize("pair", PAIRS, ids=str)
def test_two_seats_that_lie_alone_are_left_out(vault, pair):
    vault.interfere = at_start(pair, StandIns(vault, pair).answer)
    Client(vault, None).register()
    assert Client(vault, None).recover() == KEY


def test_the_same_stand_ins_deceive_a_client_without_keys(vault):
    vault.interfere = StandIns(vault, ()).answer
    assert Client(vault, None, has_keys=False).register().confirmed
    with pytest.raises(errors.WrongPassword):
        Client(vault, None).recover()


def test_a_change_of_password_is_checked_too(vault):
    phone = Client(vault, None)
    phone.register(b"old")
    vault.interfere = StandIns(vault, (1, 2)).answer
    with pytest.raises(errors.Tampered):
        phone.change_password(b"old", b"new")
    assert phone.recover(b"old") == KEY


def test_a_key_does_not_move_to_stand_ins(vault):
    old = HonestVault(cluster_id=PREVIOUS_CLUSTER)
    Client(old, None).register()
    vault.interfere = StandIns(vault, (1, 2)).answer
    assert Client(vault, None, previous=old).recover() == KEY
    assert nodes_of(vault, "start") != []
    assert nodes_of(vault, "put") == []
    assert Client(old, None).recover() == KEY


def other_id(call, reply, **changes):
    """A consistent answer for another record or era, with a share that is signed for it."""
    named = {"record_id": b64u_decode(reply.json()["record_id"]), "era": 0} | changes
    new_id = identifiers.registration_id(
        named["record_id"], named["era"], call.binary("request"), call.binary("proof_key")
    )
    return named | {"registration_id": new_id}


def with_share(vault, call, reply, fields):
    share = vault.signed_share(call.node, fields["registration_id"], call.binary("request"))
    return reply.but(**fields, share=share)


def in_share(name, value):
    return lambda _v, _c, reply: reply.but(share=reply.json()["share"] | {name: value})


def share_of_next_seat(vault, call, reply):
    new_id = b64u_decode(reply.json()["registration_id"])
    return reply.but(share=vault.signed_share(call.node % 5 + 1, new_id, call.binary("request")))


def share_of_earlier_start(vault, call, reply):
    return reply.but(share=vault.signed_share(call.node, os.urandom(32), call.binary("request")))


def share_under_own_key(vault, call, reply):
    return reply.but(share=StandIns(vault, [call.node]).vault.start(call).json()["share"])


LIES = {
    "no json": lambda *_: Reply(200, b"<html>"),
    "refusal": lambda *_: problem(409, "stale"),
    "forbidden": lambda *_: problem(403, "forbidden"),
    "registration id": lambda _v, _c, reply: reply.but(registration_id=bytes(32)),
    "public key": lambda _v, _c, reply: reply.but(response=random_element() * 2),
    "evaluation": lambda vault, _c, reply: reply.but(response=random_element() + vault.ake_public),
    "era": lambda v, c, reply: with_share(v, c, reply, other_id(c, reply, era=9)),
    "record": lambda v, c, reply: with_share(v, c, reply, other_id(c, reply, record_id=bytes(32))),
    "null share": lambda _v, _c, reply: reply.but(share=None),
    "element": in_share("element", random_element()),
    "identity": in_share("element", bytes(32)),
    "point": in_share("point", random_element()),
    "proof": in_share("proof", bytes(64)),
    "signature": in_share("signature", bytes(64)),
    "short signature": in_share("signature", bytes(63)),
    "share of the next seat": share_of_next_seat,
    "share of an earlier start": share_of_earlier_start,
    "share under its own key": share_under_own_key,
}


@pytest.mark.parametrize("lie", LIES)
def test_one_seat_that_lies_at_the_start_does_not_stop_a_registration(lie):
    for liar in (1, 3):
        vault = HonestVault()
        vault.interfere = at_start(
            {liar}, lambda call, answer, vault=vault: LIES[lie](vault, call, answer())
        )
        assert Client(vault, None).register().confirmed
        assert liar not in nodes_of(vault, "put")
        assert Client(vault, None).recover() == KEY


@pytest.mark.parametrize("lie", sorted(LIES.keys() - {"refusal", "forbidden"}))
def test_a_liar_among_the_only_three_seats_gets_nothing_registered(vault, lie):
    vault.down = {4, 5}
    vault.interfere = at_start({2}, lambda call, answer: LIES[lie](vault, call, answer()))
    with pytest.raises(errors.Conflict if lie == "era" else errors.Tampered):
        Client(vault, None).register()
    assert nodes_of(vault, "put") == []


@pytest.mark.parametrize("down", PAIRS, ids=str)
def test_any_two_data_centers_may_be_down(vault, down):
    vault.down = set(down)
    Client(vault, None).register()
    vault.down = set()
    assert Client(vault, None).recover() == KEY


def test_a_liar_and_a_silent_seat_leave_three_that_agree(vault):
    vault.down, vault.unsigned = {4}, {1}
    Client(vault, None).register()
    assert nodes_of(vault, "put") == [2, 3, 5]


def test_the_check_sends_no_further_request():
    vaults = {has_keys: HonestVault() for has_keys in (False, True)}
    for has_keys, vault in vaults.items():
        phone = Client(vault, None, has_keys=has_keys)
        phone.register(b"old")
        phone.change_password(b"old", b"new")
    without, signed = ([(c.step, c.node) for c in each.calls] for each in vaults.values())
    assert signed == without


def test_a_wrong_key_is_named_by_its_seat_which_is_not_counted(vault, caplog):
    vault.signing_keys = (
        vault.signing_keys[0],
        HonestVault().signing_keys[1],
        *vault.signing_keys[2:],
    )
    with caplog.at_level(logging.WARNING, "quorumvault"):
        assert Client(vault, None).register().confirmed
    assert ["signing key of seat 2 does not verify" in each for each in caplog.messages] == [True]
    assert nodes_of(vault, "put") == [1, 3, 4]


def test_nodes_that_cannot_sign_are_named_with_the_advice_to_upgrade(vault):
    vault.unsigned = {1, 2, 5}
    with pytest.raises(errors.Tampered) as caught:
        Client(vault, None).register()
    for seat in SEATS:
        named = f"no signed share for seat {seat}; tell the operator" in str(caught.value)
        assert named == (seat in vault.unsigned)


def test_a_client_without_keys_registers_at_nodes_that_cannot_sign(vault):
    vault.unsigned = set(SEATS)
    assert Client(vault, None, has_keys=False).register().confirmed
    assert Client(vault, None).recover() == KEY


def test_a_record_that_changes_during_the_start_does_not_stop_it(vault):
    Client(vault, None).register(b"old")
    moved = []

    def move_on(_call, answer):
        if not moved:
            moved.append(Client(vault, None).recover(b"old"))
        return answer()

    vault.interfere = at_start({2}, move_on)
    vault.down = {4, 5}
    Client(vault, None).register(b"new")
    assert Client(vault, None).recover(b"new") == KEY


@pytest.mark.parametrize(
    ("change", "says"),
    [
        (lambda _: [], "has 0 keys"),
        (lambda keys: keys[:4], "has 4 keys"),
        (lambda keys: [*keys, keys[0]], "has 6 keys"),
        (lambda keys: [*keys[:4], keys[1]], "same key for seats 2 and 5"),
        (lambda keys: [*keys[:2], "A" * 43, *keys[3:]], "seat 3 is not an Ed25519 public key"),
        (lambda keys: [*keys[:4], keys[4][:-1]], "signing_keys|binary value"),
        (lambda keys: [*keys[:4], None], "signing_keys|expected"),
        (lambda keys: keys[0], "signing_keys|expected"),
    ],
)
def test_a_connection_file_with_unusable_keys_is_refused(
    vault, tmp_path, each_client, change, says
):
    def read(keys):
        endpoint = {"node": 1, "seat": 1, "dc": "a", "url": "https://a:1"}
        fields = {"cluster_id": str(vault.cluster_id), "name": "test", "endpoints": [endpoint]}
        text = json.dumps(fields | {"ca_file": "ca.pem", "tenant": None, "signing_keys": keys})
        if each_client == "core":
            return invoke("read_connection", source={"text": text, "platform_trust": True})
        (tmp_path / "connection.json").write_text(text)
        return connection.read(tmp_path / "connection.json")

    keys = [b64u_encode(key) for key in vault.signing_keys]
    read(keys)
    with pytest.raises((connection.ConnectionFileError, CoreError), match=says):
        read(change(keys))


@pytest.mark.parametrize("busy_answers", [1, 3])
def test_busy_seats_are_awaited_when_another_seat_cannot_sign(vault, busy_answers):
    def busy(call, answer):
        is_busy = nodes_of(vault, "start").count(call.node) <= busy_answers
        return problem(503, "overloaded", retry_after=1) if is_busy else answer()

    vault.unsigned, vault.interfere = {1}, at_start({4, 5}, busy)
    assert Client(vault, None).register().confirmed
    assert Client(vault, None).recover() == KEY


def test_a_busy_seat_is_asked_again_after_the_wait_for_a_silent_one(vault):
    def busy_or_silent(call, answer):
        if call.node == 5:
            return "timeout"
        is_busy = nodes_of(vault, "start").count(4) <= 2
        return problem(503, "overloaded", retry_after=1) if is_busy else answer()

    vault.unsigned, vault.interfere = {1}, at_start({4, 5}, busy_or_silent)
    assert Client(vault, None).register().confirmed


def test_seats_that_stay_busy_make_the_vault_unavailable_and_not_tampered(vault, caplog):
    busy = problem(503, "overloaded", retry_after=1)
    vault.unsigned, vault.interfere = {1}, at_start({4, 5}, lambda *_: busy)
    with caplog.at_level(logging.WARNING, "quorumvault"), pytest.raises(errors.Unavailable):
        Client(vault, None).register()
    assert "no signed share for seat 1; tell the operator" in caplog.text


@pytest.mark.parametrize("lie", sorted(LIES.keys() - {"refusal", "forbidden"}))
def test_a_seat_that_is_left_out_is_named_in_the_log(vault, caplog, lie):
    vault.interfere = at_start({2}, lambda call, answer: LIES[lie](vault, call, answer()))
    with caplog.at_level(logging.WARNING, "quorumvault"):
        Client(vault, None).register()
    # Honest nodes name different eras while another device changes the record.
    assert ["node 2" in each for each in caplog.messages] == [True] * (lie != "era")
