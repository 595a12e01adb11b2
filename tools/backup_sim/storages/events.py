"""The days of a household with several storages: one function for each kind of event."""

from __future__ import annotations

from functools import partial
from typing import TYPE_CHECKING, Final

from tools.backup_sim.events import Draws, asleep, killed, perhaps_killed, use_devices
from tools.backup_sim.storages.check import check
from tools.backup_sim.storages.places import CLOUD, DISKS, MOUNT, PLACES

if TYPE_CHECKING:
    from collections.abc import Callable

    from tools.backup_sim.device import Device
    from tools.backup_sim.storages.household import Household

KEEP_DAYS: Final = (0, 2, 5)
"""Short times, so that backups expire within few nights."""
MAX_DEVICES: Final = 3


def set_up(home: Household) -> None:
    """Two or three devices get a key, and make their first backups."""
    draws = Draws(home.seed)
    places = {"laptop": MOUNT, "phone": CLOUD, "desktop": draws.choice(PLACES)}
    for name, place in list(places.items())[: draws.randint(2, MAX_DEVICES)]:
        device = buy(home, name, place, draws.choice(KEEP_DAYS))
        home.turn_on(device)
        home.back_up(device)


def buy(home: Household, name: str, place: str, keep_days: int) -> Device:
    """Add a device that has one file and no key."""
    device = home.add(name, ["documents"], keep_days)
    home.place[name], device.is_off = place, True
    home.write(device, "documents/a/0.jpg")
    home.say(f"{device}: uses {place}, and keeps backups for {keep_days} days")
    return device


def play_night(home: Household) -> None:
    """Play a day's event and the nightly backups. Check after each, as a backup may hide a loss."""
    draws = home.begin_day()
    home.drive.unreachable = False
    use_devices(home, draws)
    for device in (each for each in home.devices if not each.files):  # `create` would refuse
        home.write(device, "documents/a/0.jpg")
    if home.night not in home.without and (awake := home.awake()):
        event = draws.choices(list(WEIGHTS), list(WEIGHTS.values()))[0]
        event(home, draws.choice(awake), draws)
        check(home, restores=False)
    for device in home.awake():
        if device.unfinished is not None and draws.random() < 0.5:
            _command(home, device.unfinished, device)
        elif device.is_off:
            home.attempt(home.turn_on, device)
        if not device.is_off:
            home.attempt(partial(home.back_up, heeds_warnings=draws.random() < 0.3), device)


def _command(home: Household, action: Callable[[Device], None], device: Device) -> None:
    """Run a command; if it is killed, the owner repeats it on another day."""
    was_killed = f"night {home.night}: {device}: killed"
    home.attempt(action, device)
    device.unfinished = action if home.log[-1] == was_killed else None


# ------------------------------------------------------------ storages and devices


def disks_change(home: Household, device: Device, draws: Draws) -> None:
    """The owner takes the connected disk away, and usually connects the other one."""
    del device
    others = [disk for disk in DISKS if disk != home.places.connected]
    home.places.connect(draws.choice(others) if draws.random() < 0.8 else None)
    home.say(f"{home.places.connected or 'no disk'} is connected")


def storage_changes(home: Household, device: Device, draws: Draws) -> None:
    """A device uses another storage from now on; its backups in the old one stay."""
    home.place[device.name] = draws.choice(PLACES)
    home.say(f"{device}: uses {home.place[device.name]}")


def provider_away(home: Household, device: Device, draws: Draws) -> None:
    """The provider does not answer tonight."""
    del device, draws
    home.drive.unreachable = True
    home.say("the provider is away")


def record_lost(home: Household, device: Device, draws: Draws) -> None:
    """The vault loses the key. The owner may turn backups off before a backup has noticed it."""
    home.lose_record()
    if draws.random() < 0.5:
        disable(home, device, draws)


def device_lost(home: Household, device: Device, draws: Draws) -> None:
    """A new device replaces a lost one. It may look in the wrong storage, and then start again."""
    device.lost = True
    home.say(f"{device}: is lost")
    right = home.place[device.name]
    place = right if draws.random() < 0.5 else draws.choice(PLACES)
    new = buy(home, f"device-{home.night}", place, draws.choice(KEEP_DAYS))
    home.attempt(home.turn_on, new)
    if place != right and draws.random() < 0.5:
        disable(home, new, draws)
        home.place[new.name] = right


# ------------------------------------------------------------ the owner's commands


def disable(home: Household, device: Device, draws: Draws) -> None:
    """Backups are turned off on a device for some days; now and then the vault's key goes too."""
    copies, vault_key = draws.random() < 0.5, draws.random() < 0.15
    perhaps_killed(home, device, draws)
    _command(home, partial(home.disable, delete_copies=copies, delete_vault_key=vault_key), device)
    device.off_until = home.night + draws.randrange(3)


def new_key(home: Household, device: Device, draws: Draws) -> None:
    """The owner makes a new key, and usually wants to keep the other storages."""
    leaked, keeps_others = draws.random() < 0.15, draws.random() < 0.7
    perhaps_killed(home, device, draws)
    _command(home, partial(home.new_key, leaked=leaked, keeps_others=keeps_others), device)


def change_password(home: Household, device: Device, draws: Draws) -> None:
    """The owner changes the password."""
    del draws
    home.attempt(home.change_password, device)


def switch(home: Household, device: Device, draws: Draws) -> None:
    """The owner changes from the password to digits, or back."""
    del draws
    home.attempt(home.switch, device)


def forget(home: Household, device: Device, draws: Draws) -> None:
    """The backups of another device are removed from one storage."""
    here = (
        each for each in home.promises.due(home.night) if each.storage == home.storage_of(device)
    )
    if others := sorted({each.series for each in here if not each.series.startswith(device.name)}):
        series = draws.choice(others)
        home.say(f"{device}: forgets {series} in {home.storage_of(device)}")
        perhaps_killed(home, device, draws)
        home.attempt(partial(home.forget, series), device)


WEIGHTS: Final[dict[Callable[[Household, Device, Draws], None], int]] = {
    disks_change: 6,
    storage_changes: 3,
    provider_away: 1,
    record_lost: 1,
    device_lost: 2,
    killed: 1,
    asleep: 1,
    disable: 3,
    new_key: 4,
    change_password: 1,
    switch: 1,
    forget: 1,
}
"""How often each kind of event happens. Only a device that uses the provider is ever killed."""
