"""The simulator's households with several storages: the model, and that the check finds losses."""

import shutil
from functools import partialmethod

import pytest

from quorumvault.backup import Backup
from quorumvault.backup.key.digits import read_digits
from tools.backup_sim.home import LostError
from tools.backup_sim.play import Plan, play
from tools.backup_sim.repeatable import repeatable
from tools.backup_sim.storages import household
from tools.backup_sim.storages.check import check
from tools.backup_sim.storages.events import buy
from tools.backup_sim.storages.places import CLOUD, DISKS, FOLDERS, MOUNT
from tools.backup_sim.storages.promises import Promise, Promises

DIGITS = "0123456789abcdef" * 4
KEY = read_digits(DIGITS)


def promised(promises, storage=CLOUD, device="phone"):
    promise = Promise(b"id", 0, storage, KEY, device, device, {})
    promises.add(promise)
    return promise


def test_only_a_later_backup_of_the_same_device_in_the_same_storage_lets_one_expire():
    promises = Promises()
    first, *others = (
        promised(promises),
        promised(promises, DISKS[0]),
        promised(promises, CLOUD, "pc"),
    )
    promises.replace("phone", CLOUD, expires=3)
    promises.replace("phone", CLOUD, expires=4)
    assert (promises.due(2), promises.due(3)) == ([first, *others], others)
    promises.turn_off("pc")
    promises.replace("pc", CLOUD, expires=3)
    assert promises.due(1_000) == others


def test_deleting_backups_gives_up_none_in_another_storage():
    promises = Promises()
    _, away = promised(promises, DISKS[0]), promised(promises, DISKS[1])
    promises.give_up_backups(DISKS[0], lambda each: each.device == "phone")
    assert promises.due(0) == [away]


def test_without_the_password_a_backup_is_still_due_for_its_digits_until_they_leak():
    promises = Promises()
    promise = promised(promises)
    promises.give_up_password([CLOUD], {KEY})
    assert promises.due(0) == []
    promises.confirm(DIGITS)
    assert promises.due(0) == [promise]
    promises.give_up_keys({KEY})
    assert promises.due(0) == []


def test_a_complete_backup_promises_its_key_again():
    promises = Promises()
    promised(promises)
    promises.give_up_password([CLOUD], {KEY})
    promised(promises)
    assert len(promises.due(0)) == 2


@pytest.fixture
def home(tmp_path):
    """A laptop with a password, and a backup on each disk; the first disk is away."""
    home = household.Household(tmp_path, seed=1)
    with home.clock.virtual(), repeatable(0):
        laptop = buy(home, "laptop", MOUNT, keep_days=0)
        home.turn_on(laptop)
        for disk in DISKS:
            home.places.connect(disk)
            home.back_up(laptop)
        yield home


def start_again_in_an_empty_folder(home):
    new = buy(home, "new", FOLDERS[0], keep_days=0)
    home.turn_on(new)
    home.disable(new, delete_copies=True, delete_vault_key=False)


def make_a_new_key(home):
    home.new_key(home.devices[0], leaked=False, keeps_others=True)


def back_up_without_a_record(home):
    home.lose_record()
    home.back_up(home.devices[0])
    home.back_up(home.devices[0])


def turn_off_without_a_record(home):
    home.lose_record()
    home.disable(home.devices[0], delete_copies=False, delete_vault_key=False)


def delete_the_last_copy_unasked(monkeypatch):
    monkeypatch.setattr(Backup, "disable", partialmethod(Backup.disable, give_up_key=True))


def delete_the_record_unasked(monkeypatch):
    disable = Backup.disable

    def always_deleting(self, **options):
        return disable(self, **options | {"delete_vault_key": True})

    monkeypatch.setattr(Backup, "disable", always_deleting)


def ask_nothing_about_other_storages(monkeypatch):
    monkeypatch.setattr(Backup, "new_key", partialmethod(Backup.new_key, no_other_storage=True))


def report_every_backup_as_complete(monkeypatch):
    monkeypatch.setattr("quorumvault.backup.key.lock_state.assess", lambda *_, **__: "safe")


FAULTS = {
    start_again_in_an_empty_folder: delete_the_record_unasked,
    make_a_new_key: ask_nothing_about_other_storages,
    back_up_without_a_record: report_every_backup_as_complete,
    turn_off_without_a_record: delete_the_last_copy_unasked,
}
"""What the owner does, and the wrong rule that would then lose a backup."""


@pytest.mark.parametrize("action", FAULTS)
def test_the_backups_open_after_what_the_owner_does(home, action):
    action(home)
    assert home.promises.due(home.night)
    check(home)


@pytest.mark.parametrize("action", FAULTS)
def test_the_check_finds_the_loss_that_a_wrong_rule_causes(home, action, monkeypatch):
    FAULTS[action](monkeypatch)
    action(home)
    with pytest.raises(LostError, match="open the backup that laptop made in disk"):
        check(home, restores=False)


def test_the_check_restores_the_files_from_a_disk_that_is_away(home):
    [chunks] = (home.root / "storages" / DISKS[0]).glob("backups/*/chunks")
    shutil.rmtree(chunks)
    with pytest.raises(LostError, match="in disk 1 on night 0 cannot be restored"):
        check(home)


@pytest.mark.slow
def test_a_seed_plays_the_same_nights_again():
    first, second = (play(Plan(1, nights=4, kind="several-storages")) for _ in range(2))
    assert not first.lost
    assert (first.commands, len(first.log)) == (second.commands, len(second.log))


@pytest.mark.slow
@pytest.mark.gate
@pytest.mark.parametrize("seed", range(1, 13))
def test_no_backup_is_lost_during_thirty_nights(seed):
    result = play(Plan(seed, nights=30, kind="several-storages"))
    assert not result.lost, "\n".join((*result.log, result.lost))
    assert result.commands["create"] >= 20


@pytest.mark.slow
@pytest.mark.gate
@pytest.mark.parametrize("fault", FAULTS.values())
def test_the_random_events_find_each_wrong_rule(fault, monkeypatch):
    fault(monkeypatch)
    assert any(play(Plan(seed, nights=30, kind="several-storages")).lost for seed in range(1, 13))
