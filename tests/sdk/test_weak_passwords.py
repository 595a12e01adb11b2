"""No password that a user chooses may be one that a thief would try first."""

from __future__ import annotations

import pickle
import unicodedata

import pytest

from chaos.conformance.vault import PREVIOUS_CLUSTER, HonestVault
from quorumvault import WeakPassword, errors
from quorumvault.backup import Backup
from tests.support.sdk.client import Client, Killed
from tests.support.sdk.core_source import SOURCE
from tests.support.sdk.recoveries import serve
from tests.support.sdk.served_vault import KEY, open_vault

LINES = (SOURCE / "common-passwords.txt").read_text("utf-8").splitlines()
COMMON = [word for line in LINES if not line.startswith("#") for word in line.split()]
WEAK = {
    "too-short": ["1", "abc", b"abc", b"\xff\xfe\xfd", "\u5bc6\u7801\u554a", "e\u0301" * 3],
    "repeated": [
        "777777",
        "aAaA",
        " " * 8,
        bytes(4),
        b"\xff" * 9,
        "\u2764\ufe0f" * 4,
        "7\u0667" * 2,
    ],
    "common": [
        *("PassWord", b"qwerty", "passwort", "qwertz", "5201314", "mot de passe", "12\u200b34"),
        *(
            "CONTRASEN\u0303A",
            "contrase\xf1a".encode("latin-1"),
            "\u041f\u0430\u0440\u043e\u043b\u044c",
        ),
    ],
}


def refusal(call, *arguments):
    with pytest.raises(WeakPassword) as caught:
        call(*arguments)
    return caught.value


@pytest.mark.parametrize("reason", WEAK)
def test_a_weak_password_is_refused_before_any_request(served, reason):
    with open_vault(served) as vault:
        for weak in WEAK[reason]:
            assert refusal(vault.register, weak).reason == reason
            assert refusal(vault.register, weak, KEY).reason == reason
            assert refusal(vault.change_password, "right", weak).reason == reason
    assert served.vault.calls == []


def test_every_entry_of_the_list_is_refused(served):
    """An entry that is not in its folded form would match nothing."""
    assert len(COMMON) > 300
    with open_vault(served) as vault:
        assert {refusal(vault.register, each).reason for each in COMMON} == {"common"}


def test_the_digits_of_every_script_count_as_digits(served):
    zeros = [each for each in range(0x20000) if unicodedata.decimal(chr(each), None) == 0]
    assert {0x660, 0x6F0, 0x966, 0x9E6, 0xFF10} < set(zeros)
    with open_vault(served) as vault:
        for zero in zeros:
            pin = "".join(chr(zero + digit) for digit in (1, 2, 3, 4))
            assert refusal(vault.register, pin).reason == "common"


def test_the_handlers_of_earlier_releases_catch_the_refusal(served):
    with open_vault(served) as vault:
        error = pickle.loads(pickle.dumps(refusal(vault.register, "qwerty")))  # noqa: S301
    assert isinstance(error, ValueError)
    assert isinstance(error, errors.VaultError)
    assert (error.reason, error.charged) == ("common", "no")
    assert "qwerty" not in str(error)


@pytest.mark.parametrize(
    "password",
    [
        "7294",
        "\u0667\u0662\u0669\u0664",
        "passwords",
        "\u5bc6\u7801\u554a\u554a",
        b"\xff\xfe\xfd\xfc",
    ],
)
def test_an_uncommon_password_of_four_characters_is_accepted(served, password):
    with open_vault(served) as vault:
        assert vault.register(password).backup_key == vault.recover(password)


def test_an_argument_allows_a_weak_password_and_the_old_one_may_always_be_weak(served):
    with open_vault(served) as vault:
        key = vault.register("1", allow_weak_password=True).backup_key
        vault.change_password("1", "123456", allow_weak_password=True)
        assert vault.recover("123456") == key
        assert vault.change_password("123456", "right").backup_key == key


def test_a_device_stores_its_key_again_under_the_weak_password_that_it_had(served):
    with open_vault(served) as vault:
        vault.register("1", KEY, allow_weak_password=True)
        assert vault.register("1", vault.recover("1"), allow_weak_password=True).confirmed
        assert vault.recover("1") == KEY


def test_file_backups_apply_only_their_own_rule(served, tmp_path):
    def client(state):
        return open_vault(served, state_file=state)

    with Backup(tmp_path / "copies", tmp_path / "phone", vault=client) as app:
        app.enable_with_password("1", check_strength=False)
        app.change_password("1234", check_strength=False)
    with open_vault(served) as vault:
        assert len(vault.recover("1234")) == 32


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
