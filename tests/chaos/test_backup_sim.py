"""The simulator of backups: its reference model, its check, and fifty nights."""

import itertools
from functools import partial
from unittest.mock import Mock

import pytest

from tools.backup_sim import events
from tools.backup_sim.check import check
from tools.backup_sim.drive import Drive, Killed
from tools.backup_sim.expected import Expected, Version
from tools.backup_sim.home import LostError
from tools.backup_sim.household import Household
from tools.backup_sim.play import Plan, play
from tools.backup_sim.repeatable import repeatable


def night(expected, number, owned, readable=None, keep_days=3):
    expected.night(
        number,
        "phone",
        owned=owned,
        readable=owned if readable is None else readable,
        keep_days=keep_days,
    )
    return {version.content for version in expected.last_owned}


def test_a_deleted_file_is_expected_for_the_days_that_backups_are_kept():
    expected = Expected()
    assert night(expected, 1, {"a": b"1"}) == {b"1"}
    assert night(expected, 4, {}) == {b"1"}
    assert night(expected, 5, {}) == set()


def test_each_version_of_a_file_is_expected_for_its_own_time():
    expected = Expected()
    night(expected, 1, {"a": b"1"})
    assert night(expected, 2, {"a": b"2"}) == {b"1", b"2"}
    assert night(expected, 5, {"a": b"2"}) == {b"2"}
    assert night(expected, 6, {"a": b"3"}, keep_days=0) == {b"3"}


def test_a_file_that_can_not_be_read_is_expected_if_an_earlier_backup_could_read_it():
    expected = Expected()
    night(expected, 1, {"a": b"1"})
    owned = {"a": b"1", "b": b"2"}
    assert night(expected, 30, owned, readable={}, keep_days=0) == {b"1"}


def test_files_are_expected_again_after_their_backups_were_removed_or_rolled_back():
    expected = Expected()
    night(expected, 1, {"a": b"1"})
    earlier = dict(expected.last_owned)
    night(expected, 2, {"a": b"1", "b": b"2"})
    expected.roll_back(earlier)
    assert list(expected.last_owned) == [Version("phone", "a", b"1")]
    expected.forget("phone")
    assert not expected.last_owned
    assert night(expected, 3, {"a": b"1"}) == {b"1"}


@pytest.fixture(params=["password", "digits"])
def home(tmp_path, request):
    """One device with one backup."""
    home = Household(tmp_path, seed=["password", "digits"].index(request.param))
    with home.clock.virtual(), repeatable(0):
        phone = home.add("phone", ["photos"], keep_days=0)
        home.write(phone, "photos/1.jpg")
        home.turn_on(phone)
        home.back_up(phone)
        yield home


def test_every_file_comes_back_after_a_night_without_a_mishap(home):
    home.write(home.devices[0], "photos/2.jpg")
    home.quiet_night()
    check(home)
    assert len(home.expected.last_owned) == 2


def test_a_file_that_no_backup_has_is_reported(home):
    home.drive.restore({})
    with pytest.raises(LostError, match=r"photos/1\.jpg of phone"):
        check(home)


@pytest.mark.slow
@pytest.mark.parametrize(("keep_days", "left"), [(0, 0), (30, 1)])
def test_the_storage_is_rolled_back_at_each_request_of_a_backup(tmp_path, keep_days, left):
    """A run stores again the chunks that it misses. After a later rollback, its backup is gone."""
    expected_files = []
    for request in itertools.count():
        home = Household(tmp_path / str(request), seed=1)
        with home.clock.virtual(), repeatable(0):
            phone = home.add("phone", ["photos"], keep_days)
            home.write(phone, "photos/1.jpg")
            home.turn_on(phone)
            home.back_up(phone)
            home._copy_storage()
            home.write(phone, "photos/2.jpg")
            home.drive.interrupt("phone", request, home.put_back_storage)
            home.quiet_night()
            check(home)
            if not any("older state" in line for line in home.log):
                break
            expected_files.append(len(home.expected.last_owned))
            home.quiet_night()
            check(home)
            assert len(home.expected.last_owned) == 2
    assert [count for count, _ in itertools.groupby(expected_files)] == [2, left]


def two_devices_with_backups(home):
    phone, laptop = (home.add(name, ["photos"], 30) for name in ("phone", "laptop"))
    for device in (phone, laptop):
        home.write(device, "photos/1.jpg")
        home.turn_on(device)
        home.back_up(device)
    return phone, laptop


@pytest.mark.search
@pytest.mark.parametrize("seed", [1, 0], ids=["digits", "password"])
def test_a_new_key_after_a_leak_is_killed_at_each_request(tmp_path, seed):
    """Once the laptop has replaced the key, only backups under the new key count."""
    expected_files = []
    for request in itertools.count():
        home = Household(tmp_path / str(request), seed)
        with home.clock.virtual(), repeatable(0):
            phone, laptop = two_devices_with_backups(home)
            home.drive.interrupt("laptop", request, Mock(side_effect=Killed))
            home.attempt(partial(home.new_key, leaked=True), laptop)
            if home.commands:
                break
            for device in (phone, laptop):
                home.back_up(device)
                check(home)
            expected_files.append(len(home.expected.last_owned))
            home.back_up(phone)
            check(home)
            assert len(home.expected.last_owned) == 2
    # The phone's backup counts before the replacement, and once the storage shows the leak.
    assert [count for count, _ in itertools.groupby(expected_files)] == [2, 1, 2]


@pytest.mark.parametrize("seed", [1, 0], ids=["digits", "password"])
def test_a_device_that_keeps_a_leaked_key_is_found(tmp_path, monkeypatch, seed):
    """The laptop's next backup erases what such a device has stored."""
    monkeypatch.setattr("quorumvault.backup.operations.back_up._check_not_leaked", Mock())
    home = Household(tmp_path, seed)
    with home.clock.virtual(), repeatable(0):
        _, laptop = two_devices_with_backups(home)
        home.new_key(laptop, leaked=True)
        home.next_night(Mock())
        home.back_up(laptop)
        with pytest.raises(LostError, match="of phone"):
            check(home)


@pytest.mark.slow
def test_a_seed_stores_the_same_objects_at_the_same_times():
    def stored():
        play(Plan(seed=1, nights=6))
        return [
            (name, each.stored_s, each.removed_s)
            for objects in Drive.current.copy().values()
            for name, each in objects.items()
        ]

    assert stored() == stored()


@pytest.mark.search
def test_the_owner_follows_the_advice_for_a_source_that_has_the_name_of_an_earlier_one():
    """In this seed, a copied device gets back a profile that names the original's folders."""
    result = play(Plan(seed=9091, nights=16))
    assert any("has the same name as the earlier source" in line for line in result.log)
    assert not result.lost, "\n".join((*result.log, result.lost))


@pytest.mark.parametrize("seed", [5, 4], ids=["digits", "password"])
@pytest.mark.search
def test_every_file_comes_back_during_fifty_nights(seed, monkeypatch):
    """The owner's commands are more frequent than in `python -m tools.backup_sim`, so all occur."""
    for command in (events.forget, events.new_key, events.disable):
        monkeypatch.setitem(events.WEIGHTS, command, 10)
    result = play(Plan(seed, nights=50))
    assert not result.lost, "\n".join((*result.log, result.lost))
    assert result.backups_removed
    assert result.chunks_removed
    assert {each.split()[0] for each in result.commands} == {"forget", "new-key", "disable"}
