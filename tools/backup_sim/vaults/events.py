"""The days of a household that cannot rely on its vault: one function for each kind of event."""

from __future__ import annotations

import os
import shutil
from typing import TYPE_CHECKING, Final

from quorumvault.backup.key.device_profile import DeviceProfile
from tools.backup_sim.clock import DAY_S
from tools.backup_sim.events import Draws, perhaps_killed
from tools.backup_sim.locks import PASSWORD
from tools.backup_sim.vault import ID_BYTES
from tools.backup_sim.vaults.check import run_checked
from tools.backup_sim.vaults.household import Command, Session
from tools.backup_sim.vaults.way_out import (
    CREATE,
    Owner,
    check_way_out,
    check_way_out_without_vault,
)

if TYPE_CHECKING:
    from collections.abc import Callable

    from tools.backup_sim.device import Device
    from tools.backup_sim.vaults.household import Household

STRANGERS_PASSWORD: Final = "the owner does not know this one"  # noqa: S105 - of a simulation


def set_up(home: Household) -> None:
    """Two devices get a key and make a backup. In every third household they share no storage."""
    for name in ("laptop", "phone"):
        device = home.add(name, ["documents"], keep_days=0)
        home.storage[name] = name if home.seed % 3 == 0 else "shared"
        home.write(device, "documents/0.jpg")
        turn_on(home, device)
        run_checked(home, device, CREATE)


def turn_on(home: Household, device: Device) -> None:
    """With a new profile, recover a key or else make one."""
    shutil.rmtree(device.profile, ignore_errors=True)
    home.facts.newest.pop(device.name, None)
    commands = (
        Command(Session.recover),
        Command(Session.recover_with_digits),
        Command(Session.enable, key=False),
        Command(Session.enable, key=True),
    )
    device.is_off = all(run_checked(home, device, each).failed for each in commands)


def play_night(home: Household) -> None:
    """Play a day's event, and then on each device the backup and the way out of its state."""
    draws = home.begin_day()
    home.clock.sleep(DAY_S)  # the clock may be weeks ahead of the nights that were played
    for device in (each for each in home.devices if each.is_off):
        turn_on(home, device)
    if home.night not in home.without:
        event = draws.choices(list(WEIGHTS), list(WEIGHTS.values()))[0]
        event(home, draws.choice(home.devices), draws)
    for device in (each for each in home.devices if not each.is_off):
        # Without a backup tonight, the next command meets a device that knows nothing yet.
        outcome = run_checked(home, device, CREATE) if draws.random() < 0.7 else None
        account, profile = home.facts.account, DeviceProfile(device.profile).load()
        state = (device.name, profile.mode, profile.change, profile.moved)
        is_new = home.is_new_state(
            state, account.registration_id, account.record_id, home.all_keys()
        )
        if is_new and (outcome is None or outcome.warning is not None):
            check_way_out(home, device)
        # A test covers the ordinary profile, which every seed would only repeat.
        if (profile.change or profile.moved) and home.is_new_state(state):
            check_way_out_without_vault(home, device)
        if outcome is not None and draws.random() < 0.3:
            Owner(home, device).follow(outcome)


# ------------------------------------------------------------ the vault


def outage(home: Household, device: Device, draws: Draws) -> None:
    """The vault stops answering."""
    del device, draws
    home.facts.account.answers_left = 0
    home.say("the vault stops answering")


def token_expires(home: Household, device: Device, draws: Draws) -> None:
    """The vault refuses the token of one device from now on."""
    del draws
    home.facts.account.expired.add(device.profile)
    home.say(f"{device}: its token expires")


def vault_returns(home: Household, device: Device, draws: Draws) -> None:
    """The vault answers, and one device has a new token."""
    del draws
    home.facts.account.answers_left = None
    home.facts.account.expired.discard(device.profile)
    home.say(f"the vault answers, and {device} has a valid token")


def weeks_pass(home: Household, device: Device, draws: Draws) -> None:
    """All devices are switched off for a while."""
    del device
    days = draws.choice((14, 27, 40, 200))
    home.clock.sleep(days * DAY_S)
    home.say(f"{days} days pass")


def key_lost(home: Household, device: Device, draws: Draws) -> None:
    """Somebody deletes the record, or uses up its guesses."""
    del device
    home.facts.account.lose_key(by_guesses=draws.random() < 0.5)
    home.say("the vault loses the key")


def key_replaced(home: Household, device: Device, draws: Draws) -> None:
    """Another app registers a key of its own, perhaps under a password that the owner forgets."""
    del device
    password = draws.choice((PASSWORD, STRANGERS_PASSWORD))
    home.facts.account.store(os.urandom(ID_BYTES), password)
    home.say(f"another app replaces the key, with the password {password!r}")


def account_changes(home: Household, device: Device, draws: Draws) -> None:
    """The tenant gives the account a new id."""
    del device, draws
    home.facts.account.change_id()
    home.say("the account gets a new id")


# ------------------------------------------------------------ the owner's commands


def _disturbed(home: Household, device: Device, draws: Draws, command: Command) -> bool:
    """Run a command, which may be killed or lose the vault; returns whether it exits with 0."""
    account = home.facts.account
    perhaps_killed(home, device, draws)
    is_cut = account.answers_left is None and draws.random() < 0.3
    if is_cut:
        account.answers_left = draws.randrange(4)
    outcome = run_checked(home, device, command)
    if is_cut:
        account.answers_left = None
    return not outcome.failed


def ordinary_command(home: Household, device: Device, draws: Draws) -> None:
    """The owner looks at the status, tests the password, or changes how the key is locked."""
    calls = (
        Session.status,
        Session.recover,
        Session.change_password,
        Session.switch_to_digits,
        Session.switch_to_password,
    )
    _disturbed(home, device, draws, Command(draws.choices(calls, (1, 1, 2, 1, 2))[0]))


def new_key(home: Household, device: Device, draws: Draws) -> None:
    """The owner makes a new key."""
    _disturbed(home, device, draws, Command(Session.new_key))


def leak(home: Household, device: Device, draws: Draws) -> None:
    """A thief copies a profile, and may change the password. The owner reports the leak."""
    account = home.facts.account
    if draws.random() < 0.5 and account.key is not None:
        account.store(account.key, STRANGERS_PASSWORD)
        home.say("a thief changes the password")
    command = Command(Session.new_key, leaked=True)
    if not _disturbed(home, device, draws, command):
        check_way_out(home, device, command)


def disable(home: Household, device: Device, draws: Draws) -> None:
    """Backups are turned off on a device until the next day."""
    command = Command(Session.disable, give_up_key=draws.random() < 0.1)
    device.is_off = _disturbed(home, device, draws, command)


WEIGHTS: Final[dict[Callable[[Household, Device, Draws], None], int]] = {
    outage: 2,
    token_expires: 2,
    vault_returns: 4,
    weeks_pass: 2,
    key_lost: 1,
    key_replaced: 2,
    account_changes: 2,
    ordinary_command: 5,
    new_key: 4,
    leak: 2,
    disable: 3,
}
"""How often each kind of event happens."""
