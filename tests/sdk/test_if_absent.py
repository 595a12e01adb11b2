"""`register(if_absent=True)` never destroys a key."""

from __future__ import annotations

import contextlib
import itertools
from uuid import uuid4

import pytest

from chaos.conformance.vault import HonestVault
from quorumvault import errors
from tests.support.sdk.client import Client, Killed
from tests.support.sdk.served_vault import KEY, open_vault

OTHER_KEY = b"o" * 32


def register(phone, key):
    return phone.register_if_absent(b"right", key)


@pytest.mark.parametrize("state", [None, "user.json"])
def test_a_second_phone_with_the_same_state_keeps_the_first_key(served, state):
    with open_vault(served, state_file=state and served.folder / state) as vault:
        first = vault.register("first", if_absent=True)
        with pytest.raises(errors.AlreadyRegistered) as caught:
            vault.register("second", if_absent=True)
        assert caught.value.registration_id == first.registration_id
        assert vault.recover("first") == first.backup_key
        vault.delete()
        assert vault.register("second", KEY, if_absent=True).backup_key == KEY


def test_a_key_in_the_previous_vault_counts():
    old = HonestVault()
    phone = Client(old, None)
    phone.register()
    phone.vault, phone.previous = HonestVault(cluster_id=uuid4()), old
    with pytest.raises(errors.AlreadyRegistered):
        register(phone, OTHER_KEY)
    assert phone.recover() == KEY


def test_only_one_of_two_devices_succeeds_whenever_the_second_one_registers():
    class Overtaken(Client):
        def send(self, *request):
            if next(requests) == moment:
                with contextlib.suppress(errors.AlreadyRegistered):
                    winners.append(register(Client(self.vault, None), OTHER_KEY).backup_key)
            return super().send(*request)

    for moment in itertools.count():
        vault, requests, winners = HonestVault(), itertools.count(), []
        phone = Overtaken(vault, None)
        try:
            winners.append(register(phone, KEY).backup_key)
        except errors.AlreadyRegistered:
            pass
        except errors.Tampered:  # one data center alone has shown the other registration
            with pytest.raises(errors.Conflict):
                phone.resume()
        assert winners == [Client(vault, None).recover()], moment
        if next(requests) <= moment:
            break
    assert moment > 4


@pytest.mark.slow
def test_a_killed_registration_that_is_resumed_destroys_no_later_key():
    for moment in itertools.count():
        vault = HonestVault()
        phone = Client(vault, None, kill_at=moment)
        with contextlib.suppress(Killed):
            register(phone, KEY)
            break
        key = KEY
        with contextlib.suppress(errors.AlreadyRegistered):
            key = register(Client(vault, None), OTHER_KEY).backup_key
        with contextlib.suppress(errors.Conflict):
            phone.resume()
        with pytest.raises(errors.AlreadyRegistered):
            register(phone, b"third")
        assert phone.recover() == key, moment
    assert moment > 4
