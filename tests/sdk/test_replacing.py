"""Without `replace=True`, `register` stores only the key that the vault already has."""

from __future__ import annotations

import pytest
from msgspec import UNSET, structs

from quorumvault import errors
from tests.support.sdk.client import Client, Killed
from tests.support.sdk.served_vault import KEY, open_vault
from tests.support.sdk.state_format import StateFile

OTHER_KEY = b"o" * 32


def registered_here(served, phone):
    phone.register("right", KEY)


def registered_elsewhere(served, phone):
    with open_vault(served, state_file=None) as other:
        other.register("right", KEY)


def recovered_here(served, phone):
    registered_elsewhere(served, phone)
    phone.recover("right")


def registered_and_recovered_here(served, phone):
    registered_here(served, phone)
    phone.recover("right")


def changed_here(served, phone):
    with open_vault(served, state_file=None) as other:
        other.register("first", KEY)
    phone.change_password("first", "right")


def replaced_elsewhere(served, phone):
    phone.register("first", OTHER_KEY)
    with open_vault(served, state_file=None) as other:
        other.register("right", KEY, replace=True)


KNOWN = (registered_here, recovered_here, registered_and_recovered_here, changed_here)
UNKNOWN = (registered_elsewhere, replaced_elsewhere)


@pytest.mark.parametrize("state", [None, "state.json"])
@pytest.mark.parametrize("history", [*KNOWN, *UNKNOWN])
def test_only_a_key_that_the_client_knows_to_be_the_same_is_stored_again(served, history, state):
    with open_vault(served, state_file=state and served.folder / state) as phone:
        history(served, phone)
        before = served.vault.record
        for key in (None, OTHER_KEY) if history in KNOWN else (None, OTHER_KEY, KEY):
            with pytest.raises(
                errors.AlreadyRegistered, match=r"change_password.*replace=True"
            ) as e:
                phone.register("another", key)
            assert e.value.registration_id == before.active.registration_id
            assert served.vault.record == before
        phone.register("another", KEY, replace=history in UNKNOWN)
        assert phone.recover("another") == KEY
        assert phone.register("newer", replace=True).backup_key != KEY


def test_the_state_file_knows_its_key_after_a_restart(served):
    path = served.folder / "state.json"
    with open_vault(served, state_file=path) as phone:
        key = phone.register("right").backup_key
    with open_vault(served, state_file=path) as phone:
        assert phone.register("another", key).confirmed


def test_a_state_that_has_no_digest_of_its_key_learns_it_at_a_recovery(served):
    path = served.folder / "state.json"
    with open_vault(served, state_file=path) as phone:
        phone.register("right", KEY)
        file = StateFile(path)
        file.save(structs.replace(file.load(), recovered=UNSET))
        assert phone.status().mine
        for key in (None, OTHER_KEY, KEY):
            with pytest.raises(errors.AlreadyRegistered):
                phone.register("another", key)
        assert phone.register("another", phone.recover("right")).backup_key == KEY


@pytest.mark.parametrize(
    ("has_receipt", "next_call"),
    [(False, "resume_registration"), (True, "resume_registration"), (True, "abandon_registration")],
)
def test_the_state_knows_the_key_of_an_interrupted_registration(served, has_receipt, next_call):
    def kill_when_active(_call, answer):
        reply = answer()
        if served.vault.active:
            raise Killed
        return reply

    killed = Client(served.vault, served.folder / "state.json")
    if has_receipt:
        killed.status()
    served.vault.interfere = kill_when_active
    with pytest.raises(Killed):
        killed.register(b"right", KEY)
    served.vault.interfere = None
    with open_vault(served, state_file=killed.path) as phone:
        assert getattr(phone, next_call)()
        with pytest.raises(errors.AlreadyRegistered):
            phone.register("another", OTHER_KEY)
        assert phone.register("another", KEY).confirmed


def test_an_exhausted_account_starts_anew_only_with_replace(served):
    with open_vault(served, state_file=None) as phone:
        phone.register("right", KEY)
        for _ in range(served.vault.limit):
            with pytest.raises(errors.WrongPassword):
                phone.recover("wrong")
        with pytest.raises(errors.Exhausted, match="start anew"):
            phone.recover("right")
        with pytest.raises(errors.AlreadyRegistered, match="replace=True"):
            phone.register("another")
        key = phone.register("another", replace=True).backup_key
        assert phone.recover("another") == key
