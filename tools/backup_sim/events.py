"""What happens to devices, their owner and the provider: one function for each kind of event."""

from __future__ import annotations

import random
import shutil
from functools import partial
from typing import TYPE_CHECKING, Final, TypeAlias

from tools.backup_sim.clock import DAY_S
from tools.backup_sim.drive import Killed

if TYPE_CHECKING:
    from collections.abc import Callable

    from tools.backup_sim.device import Device
    from tools.backup_sim.home import Home
    from tools.backup_sim.household import Household

Draws: TypeAlias = random.Random

KEEP_DAYS: Final = (0, 3, 7, 30)
REQUESTS: Final = 60
"""A backup makes about so many requests; an interruption comes at one of them."""
MAX_AWAKE: Final = 5
"""No more devices are bought while so many are in use."""


def play_day(home: Household, draws: Draws) -> None:
    """The owner uses the devices, and a mishap may happen unless the plan leaves this night out."""
    use_devices(home, draws)
    if home.night not in home.without:
        mishap(home, draws)


def use_devices(home: Home, draws: Draws) -> None:
    """An ordinary day: the owner creates, changes, deletes and renames files."""
    for device in home.awake():
        _use(home, device, draws)


def mishap(home: Household, draws: Draws) -> None:
    """On every other day something unusual happens to a device."""
    awake = home.awake()
    if awake and draws.random() < 0.5:
        event = draws.choices(list(WEIGHTS), list(WEIGHTS.values()))[0]
        event(home, draws.choice(awake), draws)


def _use(home: Home, device: Device, draws: Draws) -> None:
    for source in device.sources:
        if source not in device.hidden and draws.random() < 0.4:
            home.write(device, f"{source}/{draws.choice('abc')}/{home.night}.jpg")
    visible = device.visible()
    if not visible:
        return
    path = draws.choice(visible)
    action = draws.random()
    if action < 0.2:
        home.write(device, path)
    elif action < 0.4:
        device.delete(path)
    elif action < 0.5:
        content = device.files[path]
        device.delete(path)
        device.write(f"{path}.old", content, home.clock.now_s)


# ------------------------------------------------------------ files


def source_away(home: Household, device: Device, draws: Draws) -> None:
    """A stick is not connected: its mount point is empty or missing."""
    source, empty = draws.choice(device.sources), draws.random() < 0.5
    if source not in device.hidden:
        device.hide(source, home.night + draws.choice((1, 1, 2, 5, 12)), empty=empty)
        home.say(f"{device}: {source} is {'empty' if empty else 'missing'}")


def source_renamed(home: Household, device: Device, draws: Draws) -> None:
    """A folder gets another name; the owner tells the app."""
    source = draws.choice(device.sources)
    if source in device.hidden:
        return
    new = f"{source.partition('-')[0]}-{home.night}"
    device.rename(source, new)
    home.say(f"{device}: {source} becomes {new}")


def source_not_named(home: Household, device: Device, draws: Draws) -> None:
    """The owner names only some of the folders."""
    if len(device.sources) > 1:
        source = draws.choice(device.sources)
        device.unnamed = {source}
        home.say(f"{device}: {source} is not named")


def unreadable(home: Household, device: Device, draws: Draws) -> None:
    """A file or a folder can't be opened tonight."""
    visible = device.visible()
    if visible:
        path = draws.choice(visible)
        path = draws.choice((path, path.rpartition("/")[0]))
        device.unreadable = {path}
        home.say(f"{device}: {path} can't be read")


def bad_edit(home: Household, device: Device, draws: Draws) -> None:
    """Ransomware, or a program gone wrong, changes all files that it can reach."""
    del draws
    for path in device.visible():
        home.write(device, path)
    home.say(f"{device}: all files are overwritten")


# ------------------------------------------------------------ devices


def killed(home: Home, device: Device, draws: Draws) -> None:
    """The app is killed during its next call."""

    def kill() -> None:
        raise Killed

    home.drive.interrupt(device.name, draws.randrange(REQUESTS), kill)


def perhaps_killed(home: Home, device: Device, draws: Draws) -> None:
    """Some of the owner's commands are killed."""
    if draws.random() < 0.3:
        killed(home, device, draws)


def asleep(home: Home, device: Device, draws: Draws) -> None:
    """The device is off for days or weeks."""
    device.asleep_until = home.night + draws.choice((2, 4, 10, 25))
    home.say(f"{device}: off until night {device.asleep_until}")


def asleep_in_backup(home: Household, device: Device, draws: Draws) -> None:
    """The lid is closed during the backup, which continues days later."""
    nights = draws.choice((1, 2, 4, 8))

    def sleep() -> None:
        home.say(f"{device}: falls asleep during its backup")
        device.asleep_until = home.night + nights + 1
        for _ in range(nights):
            home.next_night(play_day)
        home.say(f"{device}: continues its backup")

    home.drive.interrupt(device.name, draws.randrange(REQUESTS), sleep)


def two_at_once(home: Household, device: Device, draws: Draws) -> None:
    """Another device makes its backup during this one's."""
    others = [other for other in home.awake() if other is not device]
    if not others:
        return
    other = draws.choice(others)

    def run() -> None:
        if other not in home.awake():
            return
        home.say(f"{other}: makes its backup during that of {device}")
        home.back_up(other)

    home.drive.interrupt(device.name, draws.randrange(REQUESTS), run)


def clock_jumps(home: Household, device: Device, draws: Draws) -> None:
    """The device's clock is wrong from now on, or right again."""
    days = draws.choice((-3_000, -40, -1, 0, 0, 1, 40, 3_000))
    device.clock_error_s = days * DAY_S
    home.expected.clock_jumped(device.name)
    home.say(f"{device}: its clock is wrong by {days} days")


def old_profile(home: Household, device: Device, draws: Draws) -> None:
    """The app's data return to an earlier state, as after the restore of a phone."""
    del draws
    copy = device.root / "profile-copy"
    if copy.exists():
        shutil.rmtree(device.profile)
        copy.rename(device.profile)
        home.say(f"{device}: its profile is an older copy")
    else:
        shutil.copytree(device.profile, copy)
        home.say(f"{device}: its profile is copied")


def copied(home: Household, device: Device, draws: Draws) -> None:
    """A new device gets a copy of all data, also of the profile; both are used."""
    if len(home.awake()) >= MAX_AWAKE or device.hidden:
        return
    new = home.add(f"{device}-copy-{home.night}", list(device.sources), draws.choice(KEEP_DAYS))
    shutil.copytree(device.root, new.root, dirs_exist_ok=True)
    new.files, new.key = dict(device.files), device.key
    home.say(f"{new}: is a copy of {device}")


def replaced(home: Household, device: Device, draws: Draws) -> None:
    """A phone is lost, and a new one gets its newest backup, perhaps only a part or not at once.

    The old one may be found again, and goes on.
    """
    if len(home.awake()) >= MAX_AWAKE or home.troubles or not home.expected.of(device.name):
        return
    device.lost = draws.random() < 0.5
    device.asleep_until = home.night + draws.choice((10, 25))
    new = home.add(f"{device}-new-{home.night}", list(device.sources), draws.choice(KEEP_DAYS))
    home.say(f"{new}: replaces {device}")
    home.attempt(home.turn_on, new)
    perhaps_killed(home, new, draws)
    only = [draws.choice(device.sources)] if draws.random() < 0.3 else []
    home.attempt(partial(home.move_in, device, only), new)


def part_restored(home: Household, device: Device, draws: Draws) -> None:
    """The owner gets some files back, into a folder that is backed up."""
    path = draws.choice(sorted(device.files))
    source = draws.choice(device.sources)
    if source in device.hidden:
        return
    perhaps_killed(home, device, draws)
    home.say(f"{device}: {path} is restored to {source}")
    home.attempt(partial(home.restore, f"{source}/restored-{home.night}", [path]), device)


# ------------------------------------------------------------ the provider


def late_listings(home: Household, device: Device, draws: Draws) -> None:
    """Listings are late."""
    del device
    home.trouble("late", draws.choice((2, 5)))


def provider_away(home: Household, device: Device, draws: Draws) -> None:
    """The provider does not answer."""
    del device
    home.trouble("away", draws.choice((1, 3)))


def provider_full(home: Household, device: Device, draws: Draws) -> None:
    """Nothing more can be stored."""
    del device
    home.trouble("full", draws.choice((1, 3)))


def cut_off(home: Household, device: Device, draws: Draws) -> None:
    """The connection is lost during a backup, for the rest of the night."""
    home.drive.interrupt(
        device.name, draws.randrange(REQUESTS), lambda: home.trouble("away", nights=1)
    )


def storage_put_back(home: Household, device: Device, draws: Draws) -> None:
    """The storage returns to an older state."""
    del device, draws
    home.put_back_storage()


# ------------------------------------------------------------ the owner's commands


def keep_changed(home: Household, device: Device, draws: Draws) -> None:
    """The owner chooses another time for old backups."""
    device.keep_days = draws.choice(KEEP_DAYS)
    home.say(f"{device}: keeps backups for {device.keep_days} days")


def forget(home: Household, device: Device, draws: Draws) -> None:
    """The backups of a device are removed; most often of one that is lost."""
    others = [other for other in home.devices if other is not device]
    other = draws.choice([other for other in others if other.lost] or others)
    perhaps_killed(home, device, draws)
    home.attempt(partial(home.forget, other), device)


def new_key(home: Household, device: Device, draws: Draws) -> None:
    """The owner makes a new key, perhaps because the old one has leaked."""
    leaked = draws.random() < 0.3
    perhaps_killed(home, device, draws)
    home.say(f"{device}: makes a new key{', as the old one leaked' if leaked else ''}")
    home.attempt(partial(home.new_key, leaked=leaked), device)


def disable(home: Household, device: Device, draws: Draws) -> None:
    """Backups are turned off on one of several devices, for some days."""
    delete = draws.random() < 0.5
    if all(version.device == device.name for version in home.expected.last_owned):
        return
    perhaps_killed(home, device, draws)
    home.say(f"{device}: backups are turned off{', and its copies deleted' if delete else ''}")
    home.attempt(partial(home.disable, delete_copies=delete), device)
    device.off_until = home.night + draws.randrange(5)


WEIGHTS: Final[dict[Callable[[Household, Device, Draws], None], int]] = {
    source_away: 4,
    source_renamed: 1,
    source_not_named: 2,
    unreadable: 2,
    bad_edit: 1,
    killed: 4,
    asleep: 2,
    asleep_in_backup: 2,
    two_at_once: 3,
    clock_jumps: 1,
    old_profile: 2,
    copied: 1,
    replaced: 2,
    part_restored: 2,
    late_listings: 1,
    provider_away: 1,
    provider_full: 1,
    cut_off: 1,
    storage_put_back: 1,
    keep_changed: 1,
    forget: 1,
    new_key: 1,
    disable: 1,
}
"""How often each kind of event happens."""
