"""One lying node makes the library neither destroy a key nor report a change that is not made."""

from __future__ import annotations

import contextlib
import copy
from uuid import uuid4

import pytest

from chaos.conformance.vault import HonestVault
from quorumvault import Unavailable, VaultError
from quorumvault.backup import AlreadyEnabled, BackupError
from quorumvault.backup.key import lazy_vault
from tests.support.backup.phones import OTHER_PASSWORD, PASSWORD, BackupUser
from tests.support.sdk.client import Client

FALSE_KEY = b"f" * 32
READS, LOGINS = ("GET /v1/record",), ("POST /v1/attempts",)
DELETIONS = {
    "switch": lambda phone, _: not phone.confirm_digits(phone.switch_to_digits()).others,
    "disable": lambda phone, _: (
        phone.disable(
            delete_copies=True, no_other_device=True, delete_vault_key=True
        ).record_deleted
    ),
}
WRITES = DELETIONS | {
    "change": lambda phone, _: phone.change_password(OTHER_PASSWORD),
    "new-key": lambda phone, user: phone.new_key(
        [user.data], password=OTHER_PASSWORD, no_other_storage=True
    ),
}


@pytest.fixture
def user(workdir):
    user = BackupUser(workdir)
    user.phone().enable_with_password(PASSWORD)
    return user


def other_account(vault: HonestVault, key: bytes | None = FALSE_KEY) -> HonestVault:
    other = HonestVault(key_seed=vault.key_seed)
    other.record_id = vault.record_id
    if key:
        Client(other, None).register(PASSWORD.encode(), key)
    return other


def lie(vault: HonestVault, shown: HonestVault, requests: tuple[str, ...]) -> None:
    """The nearest node answers these requests from `shown`."""
    shown.receipt = vault.receipt

    def serve(node, method, path, *rest):
        is_lie = node == 1 and f"{method} {path}".startswith(requests)
        return HonestVault.serve(shown if is_lie else vault, node, method, path, *rest)

    vault.serve = serve


def silence_other_readers(vault: HonestVault) -> None:
    vault.interfere = lambda call, answer: None if call.step == "record" else answer()


@pytest.mark.slow
@pytest.mark.parametrize("write", WRITES)
@pytest.mark.parametrize("requests", [LOGINS, LOGINS + READS], ids=["logins", "reads-too"])
@pytest.mark.parametrize("name", ["phone", "new"])
@pytest.mark.parametrize("then", ["nothing", "backup", "lost-state", "move"])
@pytest.mark.sample(6)
def test_the_key_of_another_account_never_destroys_the_true_one(user, write, requests, name, then):
    vault, active = user.vault, user.vault.active
    lie(vault, other_account(vault), requests)
    if then == "move":
        user.previous, user.vault = vault, HonestVault(cluster_id=uuid4())
    user.phone(name).recover_with_password(PASSWORD)
    assert user.key(name) == FALSE_KEY
    if then == "backup":
        user.phone(name).create([user.data])
    elif then == "lost-state":
        (user.root / name / "vault.json").unlink()
    with contextlib.suppress(VaultError, BackupError):
        WRITES[write](user.phone(name), user)
    assert vault.active == active
    assert user.vault is vault or user.vault.active is None


@pytest.mark.parametrize("write", ["change", "new-key"])
@pytest.mark.parametrize("is_alone", [False, True])
def test_a_node_that_shows_an_old_record_gets_no_newer_key_replaced(user, write, is_alone):
    earlier = copy.copy(user.vault)
    user.phone("new").enable_with_password(OTHER_PASSWORD, replace=True)
    record = user.vault.record
    lie(user.vault, earlier, READS)
    if is_alone:
        silence_other_readers(user.vault)
    with pytest.raises(Unavailable if is_alone else AlreadyEnabled):
        WRITES[write](user.phone(), user)
    assert user.vault.record == record


def test_a_node_that_hides_the_key_does_not_get_it_replaced(user):
    lie(user.vault, other_account(user.vault, None), READS)
    with pytest.raises(AlreadyEnabled):
        user.phone("new").enable_with_password(OTHER_PASSWORD)


@pytest.mark.parametrize("deletion", DELETIONS)
@pytest.mark.parametrize("shown", [None, FALSE_KEY], ids=["empty", "foreign"])
def test_a_deletion_is_not_skipped_on_the_word_of_one_node(user, deletion, shown):
    lie(user.vault, other_account(user.vault, shown), READS)
    with contextlib.suppress(VaultError):
        DELETIONS[deletion](user.phone(), user)
    assert user.vault.active is None or user.phone().status().unfinished


@pytest.mark.parametrize("deletion", DELETIONS)
@pytest.mark.parametrize("has_key", [True, False])
def test_a_deletion_succeeds_with_a_warning_if_one_node_answers(user, deletion, has_key, caplog):
    if not has_key:
        Client(user.vault, None).delete()
    user.vault.interfere = lambda call, answer: answer() if call.node == 1 else None
    DELETIONS[deletion](user.phone(), user)
    assert (user.vault.active, user.phone().status().unfinished) == (None, None)
    assert "No second data center" in caplog.text


@pytest.mark.parametrize("name", ["phone", "new"])
def test_disabling_waits_only_once_for_a_second_status_that_does_not_come(user, name, caplog):
    if name == "new":
        user.phone(name).recover_with_password(PASSWORD)
    user.phone(name).create([user.data])
    user.vault.interfere = lambda call, answer: answer() if call.node == 1 else None
    assert (
        user.phone(name)
        .disable(delete_copies=True, no_other_device=True, delete_vault_key=True)
        .record_deleted
    )
    assert caplog.text.count("No second data center has confirmed which key") == 1


def silence_others_until_missed(vault: HonestVault, caplog) -> None:
    vault.interfere = lambda call, answer: (
        answer() if call.node == 1 or "No second data center" in caplog.text else None
    )


def test_disabling_asks_again_if_deleting_the_copies_took_long(user, caplog, monkeypatch):
    monkeypatch.setattr(lazy_vault, "MISS_LIFETIME_S", -1)
    earlier = copy.copy(user.vault)
    user.phone("new").enable_with_password(OTHER_PASSWORD, replace=True)
    record = user.vault.record
    lie(user.vault, earlier, READS)
    silence_others_until_missed(user.vault, caplog)
    assert (
        not user.phone()
        .disable(delete_copies=True, no_other_device=True, delete_vault_key=True)
        .record_deleted
    )
    assert user.vault.record == record


@pytest.mark.parametrize("shown", [None, FALSE_KEY], ids=["empty", "foreign"])
def test_disabling_asks_again_before_it_leaves_a_key_in_the_vault(user, shown, caplog):
    lie(user.vault, other_account(user.vault, shown), READS)
    silence_others_until_missed(user.vault, caplog)
    with contextlib.suppress(VaultError):
        user.phone().disable(delete_copies=True, no_other_device=True, delete_vault_key=True)
    assert user.vault.active is None or user.phone().status().unfinished


@pytest.mark.slow
@pytest.mark.parametrize("write", WRITES)
@pytest.mark.parametrize("event", ["changed-elsewhere", "lost-state", "restore", "move", "outage"])
@pytest.mark.sample(4)
def test_a_key_from_honest_nodes_may_replace_or_delete_its_record(user, write, event):
    user.phone("new").recover_with_password(PASSWORD)
    if event == "changed-elsewhere":
        user.phone().change_password(PASSWORD)
        user.phone().create([user.data])
        user.phone("new").create([user.data])
        user.phone().disable(delete_copies=True, no_other_device=True)
    elif event == "lost-state":
        (user.root / "new" / "vault.json").unlink()
    elif event == "restore":
        user.vault.restore(user.vault.record)
    elif event == "move":
        user.previous, user.vault = user.vault, HonestVault(cluster_id=uuid4())
        user.phone("new").recover_with_password(PASSWORD)
    else:
        user.vault.down = {1, 4}
    assert WRITES[write](user.phone("new"), user)
    if write in DELETIONS:
        assert user.vault.active is None
    else:
        assert Client(user.vault, None).recover(OTHER_PASSWORD) == user.key("new")
