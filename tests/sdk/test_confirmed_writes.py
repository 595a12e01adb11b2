"""A deletion or a replacement is not reported as done on the word of one node."""

from __future__ import annotations

import copy
from dataclasses import replace

import pytest

from chaos.conformance.vault import PREVIOUS_CLUSTER, HonestVault
from chaos.conformance.wire import ok, problem
from quorumvault import errors
from tests.support.sdk.client import Client
from tests.support.sdk.recoveries import fail, lost, registered, serve

OTHERS = {2, 3, 4, 5}
WARNING = "No second data center has confirmed"


def pretend(vault, liar=1):
    """This node serves every request from its own copy of the vault."""
    own = copy.copy(vault)
    own.receipt = vault.receipt
    vault.serve = lambda node, *request: HonestVault.serve(
        own if node == liar else vault, node, *request
    )


def silent(answer):
    return replace(answer(), delay_s=3600)


@pytest.mark.parametrize("liar", [1, 2])
@pytest.mark.parametrize("pinned", [True, False])
@pytest.mark.parametrize("where", ["only vault", "new vault", "previous vault"])
def test_a_deletion_happens_although_one_node_only_pretends(where, pinned, liar, caplog):
    if where == "previous vault":
        vault = registered(cluster_id=PREVIOUS_CLUSTER)
        phone = Client(HonestVault(), None, pinned=pinned, previous=vault)
    else:
        old = HonestVault(cluster_id=PREVIOUS_CLUSTER) if where == "new vault" else None
        phone = Client(vault := registered(), None, pinned=pinned, previous=old)
    pretend(vault, liar)
    phone.delete()
    assert (vault.active, caplog.text) == (None, "")


def test_a_pretended_deletion_in_a_false_era_fails():
    phone = Client(HonestVault(), None)
    pretend(phone.vault)
    Client(phone.vault, None, (2, 3, 4)).register()
    fail(errors.Conflict, phone.delete)


def test_one_node_cannot_keep_the_era_of_an_unfinished_first_key_open():
    phone = Client(vault := HonestVault(), None)
    serve(vault, put=lost)
    fail(errors.Unavailable, phone.register)
    serve(vault)
    pretend(vault)
    phone.delete()
    assert (vault.era, vault.record.pending) == (1, None)


def test_a_false_receipt_does_not_silence_the_second_data_center():
    phone = Client(vault := registered(), None)
    receipt = vault.receipt() | {"index": vault.index + 99}
    serve(vault, {1}, delete=lambda _: ok(state="none", era=vault.era + 1, receipt=receipt))
    fail(errors.RollbackDetected, phone.delete)


def test_the_error_after_a_false_receipt_names_the_cure():
    phone = Client(vault := registered(), None)
    receipt = vault.receipt() | {"index": vault.index + 99}
    serve(vault, {1}, record=lambda answer: answer().but(receipt=receipt))
    phone.status()
    serve(vault)
    with pytest.raises(errors.RollbackDetected, match=r"false receipt.*remove the account's state"):
        phone.status()
    assert Client(vault, None).status().state == "active"


def test_a_false_era_does_not_hide_that_an_unfinished_first_key_can_become_active():
    phone = Client(vault := HonestVault(), None)
    serve(vault, put=lost)
    fail(errors.Unavailable, phone.register)
    serve(vault, {1}, record=lambda answer: answer().but(era=2))
    fail(errors.Conflict, phone.delete)
    assert phone.state.has_open_registration


def test_an_honest_deletion_takes_one_further_read():
    phone = Client(registered(), None)
    phone.delete()
    assert [(each.step, each.node) for each in phone.vault.calls] == [
        ("record", 1),
        ("delete", 1),
        ("record", 2),
    ]


@pytest.mark.parametrize(
    ("nodes", "others", "most_s"),
    [
        ((1,), lost, 1),
        ((1, 2, 3, 4, 5), lost, 1),
        ((1, 2, 3, 4, 5), lambda _: problem(401, "token"), 1),
        ((1, 2, 3, 4, 5), silent, 7),
    ],
    ids=["unknown", "closed", "refusing", "silent"],
)
def test_an_app_that_reaches_one_node_deletes_with_a_warning(nodes, others, most_s, caplog):
    phone = Client(registered(), None, nodes)
    serve(phone.vault, OTHERS, record=others)
    began = phone.now
    phone.delete()
    assert (phone.vault.active, WARNING in caplog.text) == (None, True)
    assert phone.now - began < most_s


def test_a_deletion_is_confirmed_beyond_two_silent_nodes(caplog):
    phone = Client(registered(), None)
    serve(phone.vault, {2, 3}, record=silent)
    phone.delete()
    assert not caplog.text


@pytest.mark.parametrize("away", [OTHERS, OTHERS - {2}], ids=["one node", "two nodes"])
def test_a_replacement_that_one_node_has_confirmed_gives_a_warning(away, caplog):
    phone = Client(registered(), None)
    serve(phone.vault, away, activation=lost, record=lost)
    assert not phone.register(b"new").confirmed
    assert (WARNING in caplog.text) == (away == OTHERS)
