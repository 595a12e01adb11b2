"""The simulator's households with an unreliable vault: some seeds, and that wrong rules fail."""

import pytest
from msgspec.structs import replace

from quorumvault.backup import Backup
from quorumvault.backup.key import lock_state
from quorumvault.backup.key.changes import ChangePassword
from quorumvault.backup.key.device_profile import DeviceProfile
from quorumvault.backup.key.manager import KeyManager
from tools.backup_sim.clock import DAY_S
from tools.backup_sim.home import LostError
from tools.backup_sim.play import Plan, play
from tools.backup_sim.repeatable import repeatable
from tools.backup_sim.vaults import events
from tools.backup_sim.vaults.check import run_checked
from tools.backup_sim.vaults.household import Command, Household, Session
from tools.backup_sim.vaults.way_out import CREATE, check_way_out, check_way_out_without_vault


@pytest.mark.slow
@pytest.mark.sample(6)
@pytest.mark.parametrize("seed", range(1, 41))
def test_no_command_hides_a_lost_key_and_no_state_is_a_dead_end(seed):
    result = play(Plan(seed, nights=12, kind="vault-troubles"))
    assert not result.lost, "\n".join((*result.log, result.lost))
    assert result.commands["create"] >= 3


@pytest.mark.slow
def test_a_new_key_that_is_finished_after_a_kill_does_not_renew_the_answer_of_the_vault():
    result = play(Plan(168, nights=1, kind="vault-troubles"))
    assert "night 1: laptop: new-key fails. killed" in result.log
    assert not result.lost


@pytest.mark.slow
def test_a_device_can_start_again_if_the_key_that_replaced_its_own_is_lost():
    result = play(Plan(184, nights=6, kind="vault-troubles"))
    assert (result.lost, result.commands["start-again"]) == ("", 1)


@pytest.mark.slow
def test_a_seed_plays_the_same_nights_again():
    first, second = (play(Plan(2, nights=5, kind="vault-troubles")) for _ in range(2))
    assert (first.commands, first.log) == (second.commands, second.log)


@pytest.fixture
def home(tmp_path):
    """A laptop and a phone with a password, and with backups in one storage."""
    home = Household(tmp_path, seed=1)
    with home.clock.virtual(), repeatable(0):
        events.set_up(home)
        yield home


def back_up_under_a_new_account_id(home, laptop):
    home.facts.account.change_id()
    run_checked(home, laptop, CREATE)


def back_up_with_a_token_that_expired_long_ago(home, laptop):
    home.facts.account.expired.add(laptop.profile)
    home.facts.account.lose_key()
    home.clock.sleep(31 * DAY_S)
    run_checked(home, laptop, CREATE)


def turn_off_during_an_outage(home, laptop):
    home.facts.account.answers_left = 0
    home.facts.account.lose_key()
    run_checked(home, laptop, Command(Session.disable))


def report_a_leak_after_an_unfinished_new_key(home, laptop):
    home.facts.account.answers_left = 1
    assert run_checked(home, laptop, Command(Session.new_key)).failed
    home.facts.account.answers_left = None
    assert not run_checked(home, laptop, Command(Session.new_key, leaked=True)).failed


def follow_the_messages_under_a_new_account_id(home, laptop):
    home.facts.account.change_id()
    check_way_out(home, laptop)


def say_nothing_about_another_account(monkeypatch):
    monkeypatch.setattr(lock_state, "assess", lambda *_, **__: "safe")
    monkeypatch.delitem(lock_state.WARNINGS, "other-account")


def trust_an_answer_for_ever(monkeypatch):
    monkeypatch.setattr("quorumvault.backup.key.safety.MAX_SILENCE_S", float("inf"))


def erase_the_key_unasked(monkeypatch):
    disable = Backup.disable
    monkeypatch.setattr(
        Backup, "disable", lambda self, **options: disable(self, **options | {"give_up_key": True})
    )


def take_any_unfinished_key(monkeypatch):
    monkeypatch.setattr(KeyManager, "_was_made_for_leak", lambda *_: True)


def keep_the_former_account(monkeypatch):
    monkeypatch.setattr(
        "quorumvault.backup.key.lazy_vault.LazyVault.leave_other_account", lambda _: None
    )


FAULTS = {
    back_up_under_a_new_account_id: (say_nothing_about_another_account, "gives no warning"),
    back_up_with_a_token_that_expired_long_ago: (trust_an_answer_for_ever, "exits with 0"),
    turn_off_during_an_outage: (erase_the_key_unasked, "gives no warning"),
    report_a_leak_after_an_unfinished_new_key: (take_any_unfinished_key, "before the leak"),
    follow_the_messages_under_a_new_account_id: (keep_the_former_account, "dead end"),
    check_way_out_without_vault: (trust_an_answer_for_ever, "exits with 0"),
}
"""What the owner does, a wrong rule, and what the check then says."""


@pytest.mark.parametrize("action", FAULTS)
def test_only_a_wrong_rule_fails_the_check(home, action, monkeypatch):
    laptop, (fault, complaint) = home.devices[0], FAULTS[action]
    with home.trial():
        action(home, laptop)
    fault(monkeypatch)
    with pytest.raises(LostError, match=complaint):
        action(home, laptop)


def test_digits_are_a_way_out_of_an_interrupted_change_of_password(home):
    laptop = home.devices[0]
    profile = DeviceProfile(laptop.profile)
    profile.save(replace(profile.load(), change=ChangePassword(profile.load().registration)))
    check_way_out_without_vault(home, laptop)
