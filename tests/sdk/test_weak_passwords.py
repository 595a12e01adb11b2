"""A new key or a changed password gets no password that a thief would try first."""

from __future__ import annotations

import pytest

from chaos.conformance.vault import PREVIOUS_CLUSTER, HonestVault
from quorumvault import errors
from tests.support.sdk.client import Client, Killed
from tests.support.sdk.core_source import SOURCE
from tests.support.sdk.recoveries import serve
from tests.support.sdk.served_vault import KEY, open_vault

COMMON = (SOURCE / "common-passwords.txt").read_text().split()
SHORT = ["1", "abc", b"abc", b"\xff\xfe\xfd", "\u5bc6\u7801\u554a", "e\u0301e\u0301e\u0301"]


def test_a_weak_password_is_refused_before_any_request(served):
    assert {"123456", "password", "1234"} < set(COMMON)
    with open_vault(served) as vault:
        for weak in [*COMMON, *SHORT, "PassWord", b"qwerty"]:
            with pytest.raises(ValueError, match="allow_weak_password=True"):
                vault.register(weak)
            with pytest.raises(ValueError, match="allow_weak_password=True"):
                vault.change_password("right", weak)
    assert served.vault.calls == []


@pytest.mark.parametrize("password", ["7294", "passwords", "\u5bc6\u7801\u554a\u554a", bytes(4)])
def test_an_uncommon_password_of_four_characters_is_accepted(served, password):
    with open_vault(served) as vault:
        assert vault.register(password).backup_key == vault.recover(password)


def test_an_argument_allows_a_weak_password_and_the_old_one_may_always_be_weak(served):
    with open_vault(served) as vault:
        key = vault.register("1", allow_weak_password=True).backup_key
        vault.change_password("1", "123456", allow_weak_password=True)
        assert vault.recover("123456") == key
        assert vault.change_password("123456", "right").backup_key == key


def test_a_key_that_the_caller_supplies_is_stored_under_any_password(served):
    with open_vault(served) as vault:
        vault.register("1", KEY)
        assert vault.register("password", vault.recover("1")).backup_key == KEY


def test_a_key_with_a_weak_password_moves_to_a_new_vault():
    old = HonestVault(cluster_id=PREVIOUS_CLUSTER)
    Client(old, None).register(b"1")
    phone = Client(HonestVault(), None, previous=old)
    assert (phone.recover(b"1"), old.active) == (KEY, None)


def test_a_registration_with_a_weak_password_is_resumed(served):
    def kill(_answer):
        raise Killed

    phone = Client(served.vault, served.folder / "state.json")
    serve(served.vault, put=kill)
    with pytest.raises(Killed):
        phone.register(b"1", None)
    serve(served.vault)
    with open_vault(served, state_file=phone.path) as vault:
        assert vault.resume_registration().confirmed
        with pytest.raises(errors.WrongPassword):
            vault.recover("2")
        assert len(vault.recover("1")) == 32
