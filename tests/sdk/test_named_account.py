"""A token that contradicts the account's name deletes and replaces nothing, in both clients."""

from __future__ import annotations

import json
from functools import partial
from uuid import uuid4

import pytest

from chaos.conformance.vault import HonestVault
from chaos.conformance.wire import problem
from quorumvault import AlreadyRegistered, Denied, Vault
from tests.support.sdk.app_devices import DEVICES, app_entry, token_with
from tests.support.sdk.served_vault import KEY, Served

MINE = token_with(sub="support")
DOUBT = "acts on the token's account"


@pytest.fixture(params=DEVICES)
def device(request, served):
    return partial(request.param, served, app_entry(served))


def test_another_accounts_token_destroys_nothing(device, caplog):
    registered = device("support", MINE).register(b"right", KEY, "nothing")
    bob = device("bob", MINE)
    for call in (
        lambda: bob.delete(None),
        lambda: bob.delete(registered.registration_id),
        lambda: bob.register(b"another", None, "any"),
    ):
        with pytest.raises(Denied, match="not that of the named account") as raised:
            call()
        assert raised.value.charged == "no"
    for replace in ("own", "nothing"):
        with pytest.raises(AlreadyRegistered):
            bob.register(b"another", None, replace)
    assert not any(name in caplog.text for name in ("bob", "support "))
    assert device("support", MINE).recover(b"right") == KEY


@pytest.mark.parametrize("replace", ["nothing", "own", "any"])
def test_a_label_registers_a_first_key_and_recovers_it_with_a_warning(device, replace, caplog):
    device("laptop", MINE).register(b"right", KEY, replace)
    assert device("laptop", MINE).recover(b"right") == KEY
    assert caplog.text.count(DOUBT) == 2


NAMES = [
    ("bob", {"sub": "bob"}, "quiet"),
    ("zoë", {"sub": "zoë"}, "quiet"),
    (str(2**70), {"sub": 2**70}, "quiet"),
    (None, {"sub": "bob"}, "quiet"),
    ("", {"sub": "bob"}, "quiet"),
    ("unused", {"sub": "bob"}, "warns"),
    *((name, {"sub": "bob"}, "refuses") for name in ("Unused", "user", "default", "me", "x", "-")),
    ("meg", {"sub": "bob"}, "refuses"),
    ("bob", {"sub": "pairwise", "oid": "bob"}, "warns"),
    ("-7", {"user": {"id": -7}}, "warns"),
    ("bob", {"sub": "Bob"}, "refuses"),
    ("bob", {"sub": "bobby", "bob": 1}, "refuses"),
    ("bob", {"uid": "al", "friends": ["bob"]}, "refuses"),
    ("bob", {"sub": "al", "nickname": "\ud800"}, "refuses"),
    ("7", {"sub": 70, "level": 7.0}, "refuses"),
    ("true", {"sub": "al", "verified": True}, "refuses"),
]


@pytest.mark.slow
def test_the_name_may_be_in_any_claim_that_a_tenant_can_use(device, caplog):
    for name, claims, expected in NAMES:
        caplog.clear()
        try:
            device(name, token_with(**claims)).delete(None)
            found = "warns" if DOUBT in caplog.text else "quiet"
        except Denied:
            found = "refuses"
        assert found == expected, (name, claims)


def test_a_renewed_token_is_compared_too(device, served):
    device("support", MINE).register(b"right", KEY, "nothing")
    tokens, refusals = iter([token_with(sub="bob")]), [problem(401, "token")]
    served.vault.interfere = lambda call, answer: (
        refusals.pop() if call.method == "DELETE" and refusals else answer()
    )
    with pytest.raises(Denied, match="not that of the named account"):
        device("bob", lambda: next(tokens, MINE)).delete(None)
    assert served.vault.active is not None


def test_a_client_for_another_token_does_not_inherit_the_name(served):
    options = {"token": MINE, "state_file": None}
    file = served.connection_file()
    with Vault.from_connection(file, "shared", **options, hazmat_identity_ksf=True) as shared:
        shared.register("right")
        with pytest.raises(AlreadyRegistered):  # Without a state file, this would replace any key.
            shared.register("another")
        shared.for_account(**options).delete()
    assert served.vault.active is None


def test_the_previous_vault_gets_no_token_of_another_account_in_a_deletion(served, tmp_path):
    (tmp_path / "another").mkdir()
    new, file = (
        Served(HonestVault(cluster_id=uuid4()), tmp_path / "another"),
        tmp_path / "both.json",
    )
    tokens = {"token": token_with(sub="bob"), "previous_token": MINE}
    new.start()
    try:
        file.write_text(json.dumps({"current": app_entry(new), "previous": app_entry(served)}))
        vault = Vault.from_connection(file, "bob", **tokens, state_file=None)
        with vault, pytest.raises(Denied, match="not that of the named account"):
            vault.delete()
    finally:
        new.stop()
    assert not any(served.tokens)
