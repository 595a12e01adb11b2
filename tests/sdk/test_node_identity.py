"""What a client checks before it counts a node as a data center, or keeps a receipt."""

from __future__ import annotations

from dataclasses import replace

import pytest

from chaos.conformance.vault import PREVIOUS_CLUSTER, HonestVault
from chaos.conformance.wire import problem
from cluster.transport.certificates import node_uri
from quorumvault import Endpoint, errors
from quorumvault_engines._engines import CoreMemory
from tests.support.sdk.client import Client
from tests.support.sdk.recoveries import KEY, fail, registered, serve
from tests.support.sdk.served_vault import open_vault


@pytest.fixture
def phone():
    """It has a new state, and knows the ids of three nodes, but not their seats."""
    return Client(registered(), None, nodes=(1, 2, 3), pinned=False)


def steps(phone) -> set[str]:
    return {call.step for call in phone.vault.calls}


def table(*seats: int) -> list[dict]:
    return [{"id": node, "seat": seat, "dc": "x"} for node, seat in enumerate(seats, start=1)]


# ---------------------------------------------------------------- a node's description


@pytest.mark.parametrize(
    ("known_by", "lie", "flaw"),
    [
        (None, {"node": 2}, "another node or vault"),
        (None, {"cluster_id": str(PREVIOUS_CLUSTER)}, "another node or vault"),
        (None, {"nodes": table(1, 2)}, "another seat than"),
        ("certificate", {"nodes": table(1, 2, 4, 3, 5)}, "another seat than"),
        ("pin", {"nodes": table(1, 2, 4, 3, 5)}, "another seat than"),
    ],
)
def test_a_node_that_contradicts_its_certificate_or_its_pin_is_not_used(phone, known_by, lie, flaw):
    phone.nodes, phone.has_opaque_key = (3,), False
    phone.pinned, phone.certifies_seats = known_by == "pin", known_by == "certificate"
    serve(phone.vault, vault=lambda answer: answer().but(**lie))
    assert flaw in str(fail(errors.Tampered, phone.recover))
    assert steps(phone) == {"vault"}


def test_a_node_must_name_one_seat_at_all_its_addresses(phone):
    phone.nodes, tables = (1, 2, 2), iter([table(1, 2, 3, 4, 5), table(1, 3, 2, 4, 5)])
    serve(phone.vault, {2}, vault=lambda answer: answer().but(nodes=next(tables)))
    assert "another seat at another address" in str(fail(errors.Tampered, phone.register))
    assert steps(phone) == {"vault"}


@pytest.mark.parametrize("liar", [1, 3])
@pytest.mark.parametrize(
    ("lie", "error"),
    [
        ({"opaque_public_key": HonestVault().ake_public}, errors.Tampered),
        ({"suite": "another"}, errors.Refused),
        ({"ksf": "another"}, errors.Refused),
    ],
    ids=["key", "suite", "ksf"],
)
def test_one_node_with_another_key_or_profile_ends_a_registration(phone, liar, lie, error):
    serve(phone.vault, {liar}, vault=lambda answer: answer().but(**lie))
    fail(error, phone.register)
    assert steps(phone) == {"vault"}


def test_bare_urls_must_lead_to_one_vault(served):
    served.certify(3, uri=node_uri(PREVIOUS_CLUSTER, 3))
    serve(served.vault, {3}, vault=lambda answer: answer().but(cluster_id=str(PREVIOUS_CLUSTER)))
    with open_vault(served, endpoints=[served.urls[node] for node in (1, 2, 3)]) as vault:
        assert "not the pinned one" in str(fail(errors.Tampered, vault.register, "right"))
    assert {call.step for call in served.vault.calls} == {"vault"}


def test_without_known_seats_the_pins_of_a_state_do_not_replace_a_description(phone):
    phone.recover()
    phone.vault.calls.clear()
    phone.status()
    assert phone.vault.calls[0].step == "vault"


def test_a_later_call_asks_a_node_again_that_the_last_one_has_distrusted(phone):
    phone.nodes, phone.memory = (1,), CoreMemory()
    serve(phone.vault, vault=lambda answer: answer().but(node=2))
    fail(errors.Tampered, phone.recover)
    serve(phone.vault)
    assert phone.recover() == KEY


# ---------------------------------------------------------------- counting data centers


def test_a_pinned_seat_does_not_count_if_the_certificate_names_another(phone):
    phone.pinned = phone.certifies_seats = True
    phone.has_keys = False
    phone.endpoint = lambda node: Endpoint(f"https://node-{node}", node, 4 if node == 3 else node)
    fail(errors.Tampered, phone.register)
    assert "put" not in steps(phone)


@pytest.mark.parametrize("seat", [1, 2])
def test_two_nodes_verify_a_wrong_password_only_from_different_seats(phone, seat):
    phone.nodes, phone.pinned = (1, 2), True
    phone.endpoint = lambda node: Endpoint(f"https://node-{node}", node, min(node, seat))
    assert fail(errors.WrongPassword, phone.recover, b"typo").verified == (seat == 2)


def test_one_node_at_two_addresses_cannot_turn_a_call_away(phone):
    phone.nodes, phone.pinned = (1, 1, 2), True
    overloaded = replace(problem(429, "busy").but(overloaded=True), retry_after=60)
    serve(phone.vault, {1}, attempt=lambda _: overloaded)
    assert phone.recover() == KEY


# ---------------------------------------------------------------- receipts


def with_receipt(answer, changes: dict[str, int], **fields):
    reply = answer()
    return reply.but(receipt=reply.json()["receipt"] | changes, **fields)


@pytest.mark.parametrize("later", [0, 1])
def test_only_a_receipt_with_a_higher_index_replaces_the_saved_one(phone, later):
    phone.recover()
    before = phone.state.receipt
    changes = {"index": before.index + later, "version": before.version + 1}
    serve(phone.vault, record=lambda answer: with_receipt(answer, changes))
    phone.status()
    assert phone.state.receipt.version == before.version + later


def test_the_receipt_of_an_answer_to_another_request_is_not_saved(phone):
    phone.recover()
    lie = {"attempt_id": bytes(32)}
    serve(phone.vault, attempt=lambda answer: with_receipt(answer, {"index": 1000}, **lie))
    fail(errors.Tampered, phone.recover)
    assert phone.state.receipt.index < 1000
