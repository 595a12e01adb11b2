"""A key moves from the previous vault to the current one, whatever happens on the way."""

from __future__ import annotations

import contextlib
import itertools
import json
from uuid import uuid4

import pytest

from chaos.conformance.vault import SEATS, HonestVault
from chaos.conformance.wire import ok, problem
from quorumvault import errors
from tests.support.sdk.client import Client, Killed, restore
from tests.support.sdk.story import Story

KEY, OTHER_KEY = b"k" * 32, b"o" * 32


class Vaults:
    """`phone` has registered KEY in the old vault, and was then updated to know both."""

    def __init__(self):
        self.old, self.new = HonestVault(), HonestVault(cluster_id=uuid4())
        self.phone = self.old_app()
        self.phone.register()
        self.phone.vault, self.phone.previous = self.new, self.old

    def old_app(self):
        return Client(self.old, None)

    def device(self):
        return Client(self.new, None, previous=self.old)

    def holders(self):
        return [name for name in ("old", "new") if getattr(self, name).active]

    def kill_at(self, vault, step, call):
        before(vault, step, die)
        with pytest.raises(Killed):
            call()

    def leave_in_both(self):
        self.kill_at(self.old, "delete", self.phone.recover)
        assert self.holders() == ["old", "new"]


def die():
    raise Killed


def before(vault, step, event):
    """Let something happen once, just before the vault performs this step."""

    def interfere(call, answer):
        if call.step == step:
            vault.interfere = None
            event()
        return answer()

    vault.interfere = interfere


def lie(vault, step, change):
    """The nearest node gives `change(its true answer to a read)`, and performs nothing."""

    def interfere(call, answer):
        if (call.node, call.step) != (1, step):
            return answer()
        return ok(**change(json.loads(vault._look(call).body)))

    vault.interfere = interfere


def empty(record):
    return {"state": "none", "pending": None, "era": 0, "limit": 10, "receipt": record["receipt"]}


def lock(vault):
    for _ in range(vault.limit):
        with pytest.raises(errors.WrongPassword):
            Client(vault, None).recover(b"wrong")
    vault.expire()


def killed_everywhere(call):
    """Yield vaults whose phone was killed after its first effect, then its second, and so on."""
    for step in itertools.count():
        both = Vaults()
        both.phone.kill_at = step
        try:
            call(both.phone)
        except Killed:
            yield both
        else:
            assert step > 5
            return


@pytest.fixture
def both():
    return Vaults()


def test_a_login_moves_the_key_and_later_ones_leave_the_old_vault_alone(both):
    status = both.phone.status()
    assert (status.move, status.mine, both.holders()) == ("due", True, ["old"])
    assert both.phone.recover() == KEY
    assert both.holders() == ["new"]
    both.old.calls.clear()
    assert both.phone.recover() == KEY
    status = both.phone.status()
    assert (status.move, status.mine, both.old.calls) == (None, True, [])


@pytest.mark.slow
@pytest.mark.parametrize("phone_is_lost", [False, True])
def test_after_a_kill_at_any_step_the_next_login_finishes_the_move(phone_is_lost):
    seen = set()
    for both in killed_everywhere(Client.recover):
        seen.add(tuple(both.holders()))
        assert (both.device() if phone_is_lost else both.phone).recover() == KEY
        assert both.holders() == ["new"]
        assert Client(both.new, None).recover() == KEY
        if not phone_is_lost:
            assert len({call.path for call in both.new.calls if call.step == "put"}) == 1
    assert seen == {("old",), ("old", "new"), ("new",)}


@pytest.mark.slow
def test_a_killed_password_change_leaves_a_working_password():
    for both in killed_everywhere(lambda phone: phone.change_password(b"right", b"new")):
        both.phone.resume()
        assert both.phone.recover(b"new" if both.new.active else b"right") == KEY
        assert both.holders() == ["new"]


@pytest.mark.slow
def test_a_wrong_password_costs_one_guess_however_it_is_interrupted():
    def guess(phone):
        with pytest.raises(errors.WrongPassword):
            phone.recover(b"wrong")

    for both in killed_everywhere(guess):
        if both.phone.state.has_open_attempt or not both.old.record.attempts:
            guess(both.phone)
        assert (len(both.old.record.attempts), both.new.record) == (1, None)


@pytest.mark.slow
@pytest.mark.parametrize("restored", [False, True])
@pytest.mark.parametrize(
    ("end", "error"),
    [(lock, errors.Locked), (lambda vault: Client(vault, None).delete(), errors.NotRegistered)],
)
def test_a_key_that_was_locked_or_deleted_in_the_new_vault_does_not_come_back(
    both, end, error, restored
):
    both.leave_in_both()
    end(both.new)
    if restored:
        restore(both.new, both.new.record)
    lie(both.new, "record", empty)
    both.old.calls.clear()
    for device in (both.phone, both.device()):
        with pytest.raises(error):
            device.recover()
    assert both.old.calls == []


def test_a_phone_that_only_read_its_status_can_return_to_the_old_vault(both):
    both.phone.status()
    both.phone.vault, both.phone.previous = both.old, None
    assert both.phone.status().mine


def test_a_restored_new_vault_still_accepts_moved_keys(both):
    restore(both.new, None)
    assert both.phone.recover() == KEY
    assert both.holders() == ["new"]


def test_a_key_that_was_locked_in_the_old_vault_is_not_activated_in_the_new_one(both):
    both.kill_at(both.new, "activation", lambda: both.phone.change_password(b"right", b"new"))
    lock(both.old)
    with pytest.raises(errors.Superseded):
        both.phone.resume()
    assert both.phone.status().state == "locked"
    both.phone.register(key=OTHER_KEY, replace=False)
    assert both.device().recover() == OTHER_KEY


@pytest.mark.parametrize("step", ["start", "put", "activation"])
def test_a_deletion_during_the_move_stays_in_effect(both, step):
    before(both.new, step, both.device().delete)
    both.phone.recover()
    with pytest.raises(errors.NotRegistered):
        both.phone.recover()
    assert both.holders() == []


@pytest.mark.parametrize("named", [False, True])
def test_delete_erases_both_copies(both, named):
    both.leave_in_both()
    with pytest.raises(errors.Conflict):
        both.phone.delete(bytes(32))
    assert both.holders() == ["old", "new"]
    both.phone.delete(both.phone.status().registration_id if named else None)
    assert both.holders() == []


def test_delete_also_erases_what_an_old_app_has_registered_after_the_move(both):
    both.phone.recover()
    both.old_app().register()
    both.phone.delete()
    assert both.holders() == []


@pytest.mark.slow
@pytest.mark.parametrize(
    "where", ["old attempt", "old proof", "new start", "new put", "new activation", "old delete"]
)
def test_two_devices_move_at_once(both, where):
    vault, step = where.split()
    keys = []
    before(getattr(both, vault), step, lambda: keys.append(both.device().recover()))
    assert [both.phone.recover(), *keys] == [KEY, KEY]
    assert both.holders() == ["new"]
    assert both.phone.recover() == KEY


def test_status_finds_the_key_even_if_it_moves_during_the_call(both):
    before(both.old, "record", both.device().recover)
    status = both.phone.status()
    assert (status.state, status.move) == ("active", "elsewhere")


def test_a_move_does_not_replace_a_key_that_has_just_arrived(both):
    before(both.new, "start", lambda: Client(both.new, None).register(key=OTHER_KEY))
    both.phone.recover()
    assert both.phone.recover() == OTHER_KEY
    assert both.old_app().recover() == KEY


def test_a_password_that_an_old_app_set_before_the_activation_moves_with_the_key(both):
    both.kill_at(both.new, "activation", both.phone.recover)
    both.old_app().register(b"new")
    assert both.phone.recover(b"new") == KEY
    assert both.holders() == ["new"]
    assert both.device().recover(b"new") == KEY


@pytest.mark.parametrize("password", [b"right", b"new"])
def test_a_key_that_an_old_app_registered_after_the_move_is_neither_deleted_nor_locked(
    both, password, caplog
):
    both.leave_in_both()
    both.old_app().register(password, OTHER_KEY)
    for device in (both.phone, both.device(), both.device()):
        assert device.recover() == KEY
    assert len(both.old.record.attempts) <= 1
    assert both.old_app().recover(password) == OTHER_KEY
    assert "also keeps a key" in caplog.text


def test_register_replaces_the_old_vaults_key_only_with_consent(both):
    lie(both.old, "record", empty)
    with pytest.raises(errors.AlreadyRegistered):
        both.device().register(key=OTHER_KEY, replace=False)
    assert both.holders() == ["old"]
    both.device().register(key=OTHER_KEY, replace=True)
    assert both.holders() == ["new"]


@pytest.mark.parametrize("resumes", [False, True])
def test_a_registration_from_before_the_update_is_resumed_or_abandoned(both, resumes):
    phone = both.old_app()
    both.kill_at(both.old, "activation", lambda: phone.register(key=OTHER_KEY))
    phone.vault, phone.previous = both.new, both.old
    with pytest.raises(errors.Unfinished):
        phone.register()
    assert phone.resume() if resumes else phone.abandon()
    assert phone.recover() == (OTHER_KEY if resumes else KEY)
    assert both.holders() == ["new"]


@pytest.mark.parametrize("away", ["old", "new"])
@pytest.mark.parametrize("call", [Client.status, Client.recover, Client.register, Client.delete])
def test_before_the_move_an_unreachable_vault_is_not_treated_as_empty(both, away, call):
    getattr(both, away).down = set(SEATS)
    with pytest.raises(errors.Unavailable) as caught:
        call(both.phone)
    assert ("previous vault" in str(caught.value)) == (away == "old")
    assert (caught.value.charged, both.holders()) == ("no", ["old"])


@pytest.mark.parametrize("step", ["start", "put", "activation"])
def test_the_key_is_returned_if_the_new_vault_fails_during_the_move(both, step):
    before(both.new, step, lambda: both.new.down.update(SEATS))
    assert both.phone.recover() == KEY
    assert both.holders() == ["old"]
    both.new.down.clear()
    assert both.phone.recover() == KEY
    assert both.holders() == ["new"]


def test_a_moved_key_does_not_wait_long_for_the_old_vault(both):
    both.leave_in_both()
    both.old.down, started = {1, 2, 3}, both.phone.now
    assert both.phone.recover() == KEY
    assert both.phone.now - started < 10
    assert both.phone.status().move == "unfinished"


def test_the_old_copy_stays_until_an_unconfirmed_registration_has_been_recovered_once(both):
    both.new.down = {4, 5}
    both.phone.recover()
    assert both.holders() == ["old", "new"]
    both.phone.recover()
    assert both.holders() == ["new"]


def test_a_node_that_only_pretends_to_activate_causes_no_deletion(both):
    lie(both.new, "activation", lambda true: true | true["pending"] | {"state": "active"})
    pretend = both.new.interfere
    both.new.interfere = lambda call, answer: (
        None if call.step == "activation" and call.node != 1 else pretend(call, answer)
    )
    assert both.phone.recover() == KEY
    assert both.holders() == ["old"]


def test_a_node_that_claims_a_deletion_does_not_hide_the_old_vault(both):
    lie(both.new, "record", lambda true: true | {"era": 2})
    assert both.phone.recover() == KEY


def test_a_node_that_only_pretends_to_delete_is_passed_over(both):
    lie(both.old, "delete", empty)
    both.phone.recover()
    assert both.holders() == ["new"]


@pytest.mark.parametrize("vault", ["old", "new"])
def test_two_nodes_that_refuse_to_show_the_record_are_passed_over(both, vault):
    def interfere(call, answer):
        return problem(410, "locked") if call.node <= 2 and call.step == "record" else answer()

    getattr(both, vault).interfere = interfere
    assert both.phone.status().state == "active"
    assert both.phone.recover() == KEY


@pytest.mark.parametrize("killed", [False, True])
def test_a_device_that_moves_the_key_of_another_does_not_own_it(both, killed):
    device, source = both.device(), both.phone.status().registration_id
    if killed:
        both.kill_at(both.old, "delete", device.recover)
    else:
        device.recover()
    with pytest.raises(errors.AlreadyRegistered):
        device.register(key=OTHER_KEY, replace=False)
    assert device.status().moved_from == source
    device.register(b"new", KEY, replace=False)
    assert (device.status().moved_from, both.holders()) == (None, ["new"])


def test_a_first_attempt_from_before_the_update_is_continued(both):
    device = both.old_app()
    both.kill_at(both.old, "attempt", lambda: device.recover(b"wrong"))
    device.vault, device.previous = both.new, both.old
    with pytest.raises(errors.WrongPassword):
        device.recover(b"wrong")
    assert (len(both.old.record.attempts), device.state.has_open_attempt) == (1, False)


def test_delete_erases_the_copy_that_a_restore_of_the_old_vault_brought_back(both):
    backup = both.old.record
    both.phone.recover()
    restore(both.old, backup)
    with pytest.raises(errors.Conflict):
        both.phone.delete(bytes(32))
    assert both.holders() == ["old", "new"]
    both.phone.delete(both.phone.status().registration_id)
    assert both.holders() == []


def test_the_key_moves_again_after_both_vaults_were_restored(both):
    backup = both.old.record
    both.phone.recover()
    restore(both.old, backup)
    restore(both.new, None)
    assert both.phone.recover() == KEY
    assert both.holders() == ["new"]


@pytest.mark.parametrize("by_mover", [True, False])
def test_the_old_vault_is_told_when_a_key_that_has_moved_is_deleted(both, by_mover):
    other = both.device()
    both.kill_at(both.old, "delete", both.phone.recover)
    (both.phone if by_mover else other).recover()
    told = []
    before(both.old, "delete", lambda: told.append(both.holders()))
    both.phone.delete(both.phone.status().registration_id)
    assert told == [["new"]]


@pytest.mark.parametrize("by_mover", [True, False])
@pytest.mark.parametrize("meanwhile", [True, False])
def test_deleting_a_named_key_spares_one_that_an_old_app_registers(both, by_mover, meanwhile):
    both.phone.recover()
    named, old_app = both.phone.status().registration_id, both.old_app()
    before(both.old, "delete", old_app.register) if meanwhile else old_app.register()
    with contextlib.suppress(errors.Conflict):
        (both.phone if by_mover else both.device()).delete(named)
    assert both.holders() == (["old", "new"] if meanwhile and not by_mover else ["old"])


@pytest.mark.parametrize("ending", ["deleted", "locked"])
def test_a_key_that_ended_in_the_new_vault_is_not_fetched_from_a_restored_old_one(both, ending):
    backup = both.old.record
    both.phone.recover()
    lock(both.new) if ending == "locked" else both.phone.delete()
    restore(both.old, backup)
    restore(both.new, both.new.record)
    for device in (both.phone, both.device()):
        with pytest.raises(errors.Locked if ending == "locked" else errors.NotRegistered):
            device.recover()


def test_a_new_password_also_deletes_the_copy_that_another_device_left_in_the_old_vault(both):
    tablet = both.old_app()
    tablet.recover()
    tablet.vault, tablet.previous = both.new, both.old
    both.leave_in_both()
    tablet.register(b"new", KEY)
    assert both.holders() == ["new"]


def test_an_error_of_the_new_vault_reports_the_guess_in_the_old_one(both):
    before(both.old, "proof", lambda: (both.old_app().register(), both.new.down.update(SEATS)))
    with pytest.raises(errors.Superseded) as caught:
        both.phone.recover()
    assert caught.value.charged == "yes"


def test_no_open_attempt_stays_in_the_state_file_when_the_old_record_is_kept(both):
    device = both.device()
    both.kill_at(both.old, "attempt", device.recover)
    both.leave_in_both()
    device.register(key=OTHER_KEY)
    assert not device.state.has_open_attempt


def deletions(vault):
    """The reasons of the deletions that the vault performs from now on."""
    reasons = []

    def interfere(call, answer):
        if call.step == "delete":
            reason = call.path.partition("&reason=")[2]
            reasons.append(reason)
        return answer()

    vault.interfere = interfere
    return reasons


@pytest.mark.parametrize(
    ("call", "reason"), [("recover", "moved"), ("register", "moved"), ("delete", "")]
)
def test_the_old_vault_is_told_of_a_move(call, reason):
    vaults = Vaults()
    reasons = deletions(vaults.old)
    getattr(vaults.phone, call)()
    assert (reasons, vaults.old.active) == ([reason], None)


def test_the_old_vault_is_told_of_a_move_that_another_device_finishes():
    vaults = Vaults()
    vaults.leave_in_both()
    reasons = deletions(vaults.old)
    vaults.device().recover()
    assert reasons == ["moved"]


@pytest.mark.parametrize("step", ["attempt", "proof"])
def test_a_kill_during_a_login_at_the_previous_vault_keeps_the_state_of_the_current_one(step):
    story = Story.with_guesses(5, new_phone=True)
    phone = story.phone
    phone.vault, phone.previous = HonestVault(cluster_id=uuid4()), story.vault
    before(phone.vault, "put", die)
    with pytest.raises(Killed):
        phone.register(b"new", KEY)
    before(story.vault, step, die)
    assert isinstance(story.run(Client.recover), Killed)
    assert phone.state.cluster_id == phone.vault.cluster_id
    assert phone.state.registration is not None
    assert phone.state.previous.has_open_attempt
