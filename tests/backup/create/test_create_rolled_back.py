"""A storage that returns to an older state while a backup is made."""

import itertools
from types import SimpleNamespace

import pytest

from quorumvault.backup import StorageFull
from tools.backup_sim.household import Household
from tools.backup_sim.repeatable import repeatable


def phone_with_a_backup(home, keep_days):
    phone = home.add("phone", ["photos"], keep_days)
    home.write(phone, "photos/1.jpg")
    home.turn_on(phone)
    home.back_up(phone)
    home.write(phone, "photos/2.jpg")
    return phone


def roll_back_during_a_backup(home, request):
    """Returns whether the run made that many requests before it began to remove older backups."""
    phone = phone_with_a_backup(home, keep_days=0)
    older, rollbacks = home.drive.copy(), []
    home.drive.interrupt("phone", request, lambda: rollbacks.append(home.drive.restore(older)))
    progress = SimpleNamespace(
        phase=lambda name, _: name == "clean" and home.drive.undisturbed("phone"),
        advance=lambda _: None,
    )
    with home.open(phone) as backup:
        made = backup.create([phone.folder / "photos"], workers=1, progress=progress)
        assert home.drive.backup_ids() == {made.backup_id}
        assert backup.verify(workers=1).files == 2
    return bool(rollbacks)


@pytest.mark.slow
def test_a_backup_is_stored_again_after_a_rollback_at_any_request_before_the_removal(tmp_path):
    for request in itertools.count():
        home = Household(tmp_path / str(request), seed=1)
        with home.clock.virtual(), repeatable(0):
            if not roll_back_during_a_backup(home, request):
                break
    assert request > 20


def test_a_full_storage_keeps_an_expired_backup_if_a_rollback_has_removed_the_newer_one(tmp_path):
    home = Household(tmp_path, seed=1)
    with home.clock.virtual(), repeatable(0):
        phone = phone_with_a_backup(home, keep_days=1)
        older, first = home.drive.copy(), home.drive.backup_ids()
        home.back_up(phone)
        home.clock.sleep(2 * 86_400)
        home.write(phone, "photos/3.jpg")

        def phase(name, _total):
            if name == "upload":
                home.drive.restore(older)
                home.drive.full = True

        progress = SimpleNamespace(phase=phase, advance=lambda _: None)
        with home.open(phone) as backup, pytest.raises(StorageFull):
            backup.create([phone.folder / "photos"], workers=1, progress=progress)
        assert home.drive.backup_ids() == first
