"""A device never takes its key for safe without knowing it, and honest set-ups raise no alarm."""

from __future__ import annotations

import copy
import json
import pickle
import shutil
import time
from uuid import uuid4

import pytest

from chaos.conformance.vault import SEATS, HonestVault
from quorumvault.backup import AlreadyEnabled
from quorumvault.backup.format.documents import Registration, seal_document
from quorumvault.backup.format.keys import Keys
from quorumvault.errors import OtherAccount, Unavailable
from tests.support.backup.phones import OTHER_PASSWORD, PASSWORD, BackupUser, whole
from tests.support.backup.refusing import Refusing
from tests.support.sdk.client import Client

DAY_S = 86_400


@pytest.fixture
def user(workdir):
    user = BackupUser(workdir)
    user.phone().enable_with_password(PASSWORD)
    user.phone().create([user.data])
    return user


@pytest.fixture
def move_clock(monkeypatch):
    clock = time.time
    return lambda days: monkeypatch.setattr(time, "time", lambda: clock() + days * DAY_S)


def joined(user, name, password=PASSWORD, storage="storage"):
    device = user.phone(name, storage=str(user.root / storage))
    device.recover_with_password(password)
    return device


def nightly(user, name="phone"):
    lock = user.phone(name).create([user.data]).lock
    return lock.code, lock.safety


def remedies(told):
    return [each.code for each in told.remedies]


def note_of(user, name="phone"):
    return user.storage / Keys.of(user.key(name)).folder / "registration"


# ---------------------------------------------------------------- no answer


def test_every_run_without_an_answer_names_the_dates_and_the_31st_day_fails(
    user, move_clock, caplog
):
    known_s = user.phone().status().lock.known_s
    dates = [time.strftime("%Y-%m-%d", time.localtime(known_s + n * DAY_S)) for n in (0, 30)]
    user.vault.down = set(SEATS)
    for days, safety in ((0, "unconfirmed"), (29.9, "unconfirmed"), (30.1, "at-risk")):
        move_clock(days)
        caplog.clear()
        lock = user.phone().create([user.data]).lock
        assert (lock.code, lock.safety, lock.known_s) == ("unknown", safety, known_s)
        assert [each in lock.warning for each in dates] == [True, safety == "unconfirmed"]
        assert remedies(lock) == ["reach-vault", "switch-to-digits"]
        assert lock.warning in caplog.text
        assert user.phone().status().lock.safety == safety


@pytest.mark.parametrize("days", [200, -200, -57 * 365])
def test_an_answer_counts_after_months_of_sleep_and_with_any_clock(user, move_clock, days):
    move_clock(days)
    assert nightly(user) == ("held", "safe")


def test_an_answer_that_a_wrong_clock_has_dated_does_not_count_for_years(user, move_clock):
    move_clock(3650)
    nightly(user)
    move_clock(40)
    user.vault.down = set(SEATS)
    assert nightly(user) == ("unknown", "at-risk")


def test_digits_need_no_vault_for_ever(user, move_clock):
    user.phone().confirm_digits(user.phone().switch_to_digits())
    user.vault.down = set(SEATS)
    move_clock(400)
    assert user.phone().create([user.data]).lock is None
    user.phone().disable(delete_copies=False)


def test_a_switch_that_is_given_up_leaves_the_date_of_an_answer(user):
    user.vault.down = set(SEATS)
    with pytest.raises(Unavailable):
        user.phone().confirm_digits(user.phone().switch_to_digits())
    user.vault.down = set()
    user.phone().abandon()
    user.vault.down = set(SEATS)
    assert nightly(user) == ("unknown", "unconfirmed")


@pytest.mark.parametrize("delete_copies", [False, True])
def test_disable_keeps_the_key_without_an_answer_until_it_is_given_up(user, delete_copies):
    user.vault.down = set(SEATS)
    with pytest.raises(AlreadyEnabled, match="last copy") as refused:
        user.phone().disable(delete_copies=delete_copies)
    assert remedies(refused.value) == ["reach-vault", "switch-to-digits", "give-up-key"]
    assert whole(user.phone())
    ended = user.phone().disable(delete_copies=delete_copies, give_up_key=True)
    assert (user.key(), ended.record_deleted) == (None, False)


# ---------------------------------------------------------------- the note in the storage


def change_password(user):
    joined(user, "tablet").change_password(OTHER_PASSWORD)


def switch_there_and_back(user):
    tablet = joined(user, "tablet")
    tablet.confirm_digits(tablet.switch_to_digits())
    tablet.switch_to_password(OTHER_PASSWORD)


def move_by_recovering(user):
    user.previous, user.vault = user.vault, HonestVault(cluster_id=uuid4())
    joined(user, "tablet")


def move_by_changing_the_password(user):
    joined(user, "tablet")
    user.previous, user.vault = user.vault, HonestVault(cluster_id=uuid4())
    user.phone("tablet").change_password(OTHER_PASSWORD)


def change_password_in_two_calls(user):
    tablet = joined(user, "tablet")
    user.vault.interfere = lambda call, answer: None if call.step == "put" else answer()
    with pytest.raises(Unavailable):
        tablet.change_password(OTHER_PASSWORD)
    user.vault.interfere = None
    tablet.finish()


@pytest.mark.parametrize(
    "register",
    [
        change_password,
        switch_there_and_back,
        move_by_recovering,
        move_by_changing_the_password,
        change_password_in_two_calls,
    ],
)
def test_a_new_registration_of_the_same_key_changes_nothing_in_a_shared_storage(user, register):
    register(user)
    assert (nightly(user), nightly(user)) == (("held", "safe"), ("held", "safe"))


def test_a_device_with_its_own_storage_is_at_risk_until_it_recovers(user):
    joined(user, "tablet", storage="other").change_password(OTHER_PASSWORD)
    assert nightly(user) == ("replaced", "at-risk")
    user.phone().recover_with_password(OTHER_PASSWORD)
    assert nightly(user) == ("held", "safe")


def test_a_new_key_in_a_shared_storage_is_safe_only_while_the_vault_has_it(user):
    tablet = joined(user, "tablet")
    tablet.new_key([user.data], password=PASSWORD, no_other_storage=True)
    assert nightly(user) == ("replaced", "safe")
    tablet.change_password(OTHER_PASSWORD)
    assert nightly(user) == ("replaced", "safe")
    assert whole(joined(user, "new", OTHER_PASSWORD))
    user.vault.down = set(SEATS)
    assert nightly(user) == ("unknown", "unconfirmed")
    user.vault.down = set()
    Client(user.vault, None).register(PASSWORD.encode(), replace=True)
    assert nightly(user) == ("replaced", "at-risk")
    user.vault.down = set(SEATS)
    assert nightly(user) == ("replaced", "at-risk")


def test_a_new_key_is_not_safe_without_its_link_to_the_former_one(user):
    joined(user, "tablet").new_key([user.data], password=PASSWORD, no_other_storage=True)
    shutil.rmtree(user.storage / Keys.of(user.key("tablet")).folder)
    assert nightly(user) == ("replaced", "at-risk")


def test_a_reported_leak_does_not_make_the_key_of_a_second_disk_dispensable(user):
    user.phone(storage=str(user.root / "second")).create([user.data])
    user.phone().create([user.data])
    joined(user, "thief").new_key([user.data], password=OTHER_PASSWORD, leaked=True)
    with pytest.raises(AlreadyEnabled, match="last copy"):
        user.phone().disable(delete_copies=False)
    assert whole(user.phone(storage=str(user.root / "second")))


def forged_notes(user, old):
    """Objects that a provider can put in the note's place after the key was replaced."""
    ours, theirs = Keys.of(user.key()), Keys.of(user.key("other"))
    name, active = f"{ours.folder}/registration", user.vault.active.registration_id
    true_note = note_of(user, "other").read_bytes()
    yield from (old, true_note, b"", old[:-1], b"QVB\x03\x06" + old[5:], bytes(17 << 20))
    yield seal_document(theirs, name, Registration(active, ours.key_id))
    yield seal_document(ours, f"{ours.folder}/moved", Registration(active, ours.key_id))


def test_no_forged_old_or_damaged_note_makes_a_lost_key_look_safe(user):
    user.phone().change_password(PASSWORD)
    old, other = note_of(user).read_bytes(), user.phone("other")
    other.enable_with_password(OTHER_PASSWORD, replace=True)
    other.create([user.data])
    other.change_password(OTHER_PASSWORD)
    for forged in forged_notes(user, old):
        note_of(user).write_bytes(forged)
        assert nightly(user) == ("replaced", "at-risk")
        with pytest.raises(AlreadyEnabled, match="last copy"):
            user.phone().disable(delete_copies=False)


def test_a_note_does_not_hide_that_a_restore_has_brought_an_earlier_password_back(user):
    user.phone().change_password(PASSWORD)
    earlier, note = copy.deepcopy(user.vault.record), note_of(user).read_bytes()
    user.phone().change_password(OTHER_PASSWORD)
    user.vault.restore(earlier)
    note_of(user).write_bytes(note)
    assert nightly(user) == ("reverted", "at-risk")


def test_the_next_backup_of_the_other_device_stands_in_for_a_damaged_note(user):
    change_password(user)
    note_of(user).write_bytes(b"damaged")
    assert nightly(user) == ("replaced", "at-risk")
    nightly(user, "tablet")
    assert nightly(user) == ("held", "safe")


def test_no_note_goes_into_the_mount_point_of_an_unplugged_disk(user):
    user.storage.rename(user.root / "drawer")
    user.storage.mkdir()
    user.phone().change_password(OTHER_PASSWORD)
    assert [*user.storage.iterdir()] == []


def test_a_usual_backup_does_not_touch_the_note(user, monkeypatch):
    change_password(user)
    nightly(user)
    provider = Refusing(monkeypatch)
    nightly(user)
    assert provider.seen
    assert not [name for _, name in provider.seen if "registration" in name]


# ---------------------------------------------------------------- a new id of the account


def rename_account(user):
    user.vault = HonestVault(key_seed=user.vault.key_seed)


def test_the_key_is_stored_under_a_new_account_id_only_on_request(user):
    joined(user, "tablet")
    rename_account(user)
    lock = user.phone().create([user.data]).lock
    assert (lock.code, lock.safety, remedies(lock)) == ("other-account", "at-risk", ["new-account"])
    saved = json.loads((user.root / "phone/profile.json").read_text())
    assert saved["vault_answer"]["answer"] == "gone"  # which 0.10.0 can read
    with pytest.raises(OtherAccount) as refused:
        user.phone().change_password(PASSWORD)
    assert remedies(pickle.loads(pickle.dumps(refused.value))) == ["new-account"]  # noqa: S301
    assert user.vault.active is None
    for name in ("phone", "tablet"):
        user.phone(name).change_password(PASSWORD, new_account=True)
    assert (nightly(user), nightly(user, "tablet")) == (("held", "safe"), ("held", "safe"))
    assert whole(joined(user, "new"))


def test_a_key_of_the_new_account_is_not_destroyed_unasked(user):
    rename_account(user)
    key = Client(user.vault, None).register(OTHER_PASSWORD.encode()).backup_key
    with pytest.raises(AlreadyEnabled) as refused:
        user.phone().change_password(PASSWORD, new_account=True)
    assert remedies(refused.value) == ["recover-new-key", "replace-vault-key"]
    assert Client(user.vault, None).recover(OTHER_PASSWORD) == key
    assert nightly(user) == ("replaced", "at-risk")


@pytest.mark.parametrize("step", ["put", "delete"])
def test_an_interrupted_change_does_not_tie_the_profile_to_the_former_account(user, step):
    phone = user.phone()
    user.vault.interfere = lambda call, answer: None if call.step == step else answer()
    with pytest.raises(Unavailable):  # noqa: PT012
        if step == "put":
            phone.change_password(OTHER_PASSWORD)
        phone.confirm_digits(phone.switch_to_digits())
    rename_account(user)
    user.phone().change_password(PASSWORD, new_account=True)
    assert whole(joined(user, "new"))


def test_the_state_of_the_same_account_is_kept(user):
    earlier = copy.deepcopy(user.vault.record)
    user.phone().new_key([user.data], password=OTHER_PASSWORD, leaked=True)
    user.vault.restore(earlier)
    with pytest.raises(AlreadyEnabled, match="was restored"):
        user.phone().change_password(PASSWORD, new_account=True)


def test_backups_can_be_turned_on_for_the_new_account_after_the_key_was_given_up(user):
    rename_account(user)
    user.phone().disable(delete_copies=False, give_up_key=True)
    user.phone().enable_with_password(PASSWORD)
    assert nightly(user) == ("held", "safe")
