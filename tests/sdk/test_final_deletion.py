"""A deletion hides the key unless it is final (client.md, A final deletion)."""

from __future__ import annotations

import pytest

from chaos.conformance.vault import PREVIOUS_CLUSTER, SEATS, HonestVault
from chaos.conformance.wire import ok, problem
from quorumvault import errors
from quorumvault_engines._engines import CoreMemory
from tests.support.releases import since
from tests.support.sdk import released_states
from tests.support.sdk.client import Client
from tests.support.sdk.recoveries import KEY, elsewhere, fail, guess, lost, registered, serve

NEWER_KEY = b"n" * 32


def is_erased(vault):
    return (vault.active, vault.hidden) == (None, None)


def deletions(vault):
    """The node of each DELETE, and whether it had the option."""
    return [(each.node, "final=true" in each.path) for each in vault.calls if each.step == "delete"]


def hides(vault):
    """A node that hides the key, whatever it is asked for."""

    def delete(_answer):
        vault.hide()
        return ok(state="none", receipt=vault.receipt())

    return delete


def pretends(vault):
    return lambda _: ok(state="none", receipt=vault.receipt())


def leave_pending(vault):
    """Another device stores a registration, and does not activate it."""

    def begin(device):
        serve(vault, activation=lost)
        fail(errors.Unavailable, device.register, b"newer", NEWER_KEY)

    elsewhere(vault, begin)


def register_newer(vault):
    elsewhere(vault, lambda device: device.register(b"newer", NEWER_KEY))


# ------------------------------------------------------------ the final deletion


def test_an_ordinary_deletion_hides_the_key_with_one_request():
    Client(vault := registered(), None).delete()
    assert (vault.active, bool(vault.hidden), deletions(vault)) == (None, True, [(1, False)])


@pytest.mark.parametrize("pinned", [True, False])
@pytest.mark.parametrize("is_named", [True, False])
@pytest.mark.parametrize("before", ["active", "hidden", "erased"])
def test_a_final_deletion_goes_to_two_data_centers(before, is_named, pinned, caplog):
    phone = Client(vault := registered(), None, pinned=pinned)
    only = vault.active.registration_id if is_named else None
    if before != "active":
        phone.delete(final=before == "erased")
    vault.calls.clear()
    phone.delete(only, final=True)
    assert (is_erased(vault), caplog.text) == (True, "")
    steps = [each.step for each in vault.calls if each.step != "vault"]
    assert steps == ["record", "delete", "record", "delete"]
    assert deletions(vault) == [(1, True), (2, True)]


@pytest.mark.parametrize("liar", [1, 2])
@pytest.mark.parametrize("lie", [hides, pretends])
@pytest.mark.parametrize("is_hidden", [True, False])
@pytest.mark.parametrize("where", ["only vault", "new vault", "previous vault"])
def test_one_node_cannot_keep_the_key(where, is_hidden, lie, liar):
    if where == "previous vault":
        vault = registered(cluster_id=PREVIOUS_CLUSTER)
        phone = Client(HonestVault(), None, previous=vault)
    else:
        old = HonestVault(cluster_id=PREVIOUS_CLUSTER) if where == "new vault" else None
        phone = Client(vault := registered(), None, previous=old)
    if is_hidden:
        vault.hide()
    serve(vault, {liar}, delete=lie(vault))
    phone.delete(final=True)
    assert is_erased(vault)


@pytest.mark.parametrize(
    ("old", "sent"),
    [
        ({1}, [(1, True), (1, False), (2, True)]),
        ({2}, [(1, True), (2, True), (2, False)]),
        (set(SEATS), [(1, True), (1, False), (2, True), (2, False)]),
    ],
)
def test_the_option_is_dropped_only_for_a_node_that_refuses_it(old, sent, caplog):
    Client(vault := registered(without_undo=old), None).delete(final=True)
    assert (is_erased(vault), deletions(vault), caplog.text) == (True, sent, "")


def test_the_next_node_gets_the_option_if_the_one_that_refused_it_falls_silent():
    vault = registered(without_undo={1})
    vault.interfere = lambda call, answer: (
        None if (call.node, call.step) == (1, "delete") and "final" not in call.path else answer()
    )
    Client(vault, None).delete(final=True)
    assert deletions(vault) == [(1, True), (1, False), (2, True), (3, True)]


def test_a_node_gets_the_option_again_in_the_next_call():
    phone = Client(vault := registered(without_undo={1}), None, (1,), memory=CoreMemory())
    phone.delete(final=True)
    vault.without_undo.clear()
    register_newer(vault)
    phone.delete(final=True)
    assert is_erased(vault)


def test_a_request_that_is_also_malformed_without_the_option_is_not_repeated():
    serve(vault := registered(), delete=lambda _: problem(400, "malformed"))
    with pytest.raises(errors.Refused):
        Client(vault, None).delete(final=True)
    assert deletions(vault) == [(1, True), (1, False)]


def test_a_final_deletion_at_one_data_center_warns(caplog):
    serve(vault := registered(), set(SEATS) - {1}, record=lost)
    Client(vault, None).delete(final=True)
    assert is_erased(vault)
    assert "No second data center has confirmed the deletion" in caplog.text


def test_a_final_deletion_fails_if_the_second_request_is_lost():
    serve(vault := registered(), set(SEATS) - {1}, delete=lost)
    with pytest.raises(errors.Unavailable, match="may have been deleted"):
        Client(vault, None).delete(final=True)


# ------------------------------------------------------------ newer keys


@pytest.mark.parametrize("newer", [register_newer, leave_pending])
@pytest.mark.parametrize("before", ["active", "hidden", "erased"])
def test_the_second_request_spares_a_registration_that_is_made_after_the_first(before, newer):
    phone = Client(vault := registered(), None)
    if before != "active":
        phone.delete(final=before == "erased")
    vault.calls.clear()

    def delete(answer):
        reply = answer()
        newer(vault)
        return reply

    serve(vault, {1}, delete=delete)
    with pytest.raises(errors.Conflict):
        phone.delete(final=True)
    assert deletions(vault) == [(1, True)]
    assert vault.active or vault.record.pending


def test_the_second_request_spares_a_key_that_is_registered_after_the_second_read():
    def record(answer):
        reply = answer()
        register_newer(vault)
        return reply

    serve(vault := registered(), {2}, record=record)
    with pytest.raises(errors.Conflict):
        Client(vault, None).delete(final=True)
    serve(vault)
    assert Client(vault, None).recover(b"newer") == NEWER_KEY


def test_a_node_that_conceals_the_key_does_not_stop_the_repeated_call():
    phone = Client(vault := registered(), None, memory=CoreMemory())
    empty = {"state": "none", "pending": None, "era": vault.era, "limit": vault.limit}
    serve(vault, {1}, record=lambda _: ok(**empty, receipt=vault.receipt()), delete=pretends(vault))
    with pytest.raises(errors.Conflict):
        phone.delete(final=True)
    phone.delete(final=True)
    assert is_erased(vault)


@pytest.mark.parametrize("newer", [register_newer, leave_pending])
def test_a_named_final_deletion_spares_another_registration(newer):
    vault = registered()
    only = vault.active.registration_id
    vault.hide()
    newer(vault)
    with pytest.raises(errors.Conflict):
        Client(vault, None).delete(only, final=True)
    assert not deletions(vault)


def test_a_named_final_deletion_drops_the_phones_own_unfinished_registration():
    phone = Client(vault := registered(), None)
    only = vault.active.registration_id
    phone.delete()
    serve(vault, activation=lost)
    fail(errors.Unavailable, phone.register)
    serve(vault, {1}, delete=pretends(vault))
    phone.delete(only, final=True)
    assert (is_erased(vault), vault.record.pending, phone.resume()) == (True, None, None)


# ------------------------------------------------------------ two vaults


@pytest.mark.parametrize("is_named", [True, False])
@pytest.mark.parametrize("was_deleted", [True, False])
@pytest.mark.parametrize("move", ["due", "unfinished", "done"])
def test_a_final_deletion_during_a_move_is_final_in_both_vaults(move, was_deleted, is_named):
    old = registered(cluster_id=PREVIOUS_CLUSTER)
    phone = Client(new := HonestVault(), None, previous=old)
    if move == "unfinished":
        serve(old, delete=lost)
    if move != "due":
        phone.recover()
    serve(old)
    only = phone.status().registration_id if is_named else None
    if was_deleted:
        phone.delete(only)
        assert (bool(old.hidden), bool(new.hidden)) == (move != "done", move != "due")
    phone.delete(only, final=True)
    assert (is_erased(old), is_erased(new)) == (True, True)


def test_a_final_deletion_erases_what_an_old_app_has_hidden_after_the_move():
    old = registered(cluster_id=PREVIOUS_CLUSTER)
    phone = Client(HonestVault(), None, previous=old)
    phone.recover()
    assert is_erased(old)
    register_newer(old)
    old.hide()
    phone.delete(phone.status().registration_id, final=True)
    assert is_erased(old)


# ------------------------------------------------------------ hidden keys, and their return


@pytest.mark.parametrize("pinned", [True, False])
@pytest.mark.parametrize("has_deleted", [True, False])
def test_a_first_key_is_registered_beside_a_hidden_one(has_deleted, pinned):
    phone = Client(vault := registered(), None, pinned=pinned)
    (phone if has_deleted else Client(vault, None)).delete()
    fail(errors.NotRegistered, phone.recover)
    phone.register_if_absent(b"newer", NEWER_KEY)
    assert (vault.hidden, Client(vault, None).recover(b"newer")) == (None, NEWER_KEY)


def test_a_first_key_does_not_displace_one_that_comes_back_during_its_registration():
    def undo(answer):
        reply = answer()
        vault.undo()
        return reply

    (vault := registered()).hide()
    serve(vault, put=undo)
    fail(errors.AlreadyRegistered, Client(vault, None).register_if_absent, b"newer", NEWER_KEY)
    assert Client(vault, None).recover() == KEY


def test_an_account_with_a_hidden_key_belongs_to_the_new_vault():
    (new := registered()).hide()
    phone = Client(new, None, previous=registered(NEWER_KEY, cluster_id=PREVIOUS_CLUSTER))
    fail(errors.NotRegistered, phone.recover)
    new.undo()
    assert phone.recover() == KEY


@pytest.mark.parametrize("pinned", [True, False])
@pytest.mark.parametrize("has_deleted", [True, False])
def test_a_phone_accepts_the_key_that_an_undo_brings_back(has_deleted, pinned, caplog):
    phone = Client(vault := HonestVault(), None, pinned=pinned, memory=CoreMemory())
    registration_id = phone.register().registration_id
    phone.recover()
    guess(vault, 3)
    (phone if has_deleted else Client(vault, None)).delete()
    assert phone.status().state == "none"
    vault.undo()
    status = phone.status()
    assert (status.registration_id, status.guesses_remaining) == (registration_id, 7)
    assert (status.mine, status.restored) == (not has_deleted, False)
    assert phone.recover() == KEY
    phone.change_password(b"right", b"another")
    assert (phone.recover(b"another"), caplog.text) == (KEY, "")


@pytest.mark.parametrize("release", since("0.5.0"))
@pytest.mark.parametrize("writer", ["python", "core"])
@pytest.mark.parametrize("has_deleted", [True, False])
def test_a_released_state_accepts_the_key_that_an_undo_brings_back(
    has_deleted, writer, release, tmp_path
):
    phone = released_states.unfinished(release, f"{writer}-signed-and-applied", tmp_path / "state")
    (phone if has_deleted else Client(phone.vault, None)).delete()
    phone.vault.undo()
    assert phone.recover() == KEY
