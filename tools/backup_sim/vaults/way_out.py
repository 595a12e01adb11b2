"""An owner who does what the messages say, and the check that no state is a dead end.

The owner knows nothing but the `Remedy` codes, never gives a key up, and cannot take a step back.
"""

from __future__ import annotations

from collections import Counter
from typing import TYPE_CHECKING, Final

from tools.backup_sim.clock import DAY_S
from tools.backup_sim.home import LostError
from tools.backup_sim.vaults.check import MAX_SILENCE_S, run_checked
from tools.backup_sim.vaults.household import Command, Session

if TYPE_CHECKING:
    from collections.abc import Iterator

    from quorumvault.storage.messages import Remedy
    from tools.backup_sim.device import Device
    from tools.backup_sim.vaults.household import Household, Outcome

CREATE: Final = Command(Session.create)
MAX_STEPS: Final = 6
"""How many remedies the owner completes before giving up."""

_RECOVER: Final = (Command(Session.recover), Command(Session.recover_with_digits))
_TO_DIGITS: Final = Command(Session.switch_to_digits)
COMMANDS: Final[dict[str, tuple[Command, ...]]] = {
    "recover-new-key": _RECOVER,
    "link-keys": (Command(Session.recover, link_keys=True),),
    "lock-key-again": (Command(Session.change_password), _TO_DIGITS),
    "switch-to-digits": (_TO_DIGITS,),
    "new-account": (Command(Session.change_password, new_account=True),),
    "replace-vault-key": (Command(Session.change_password, replace=True),),
    "replace-leaked-key": (Command(Session.new_key, leaked=True),),
    "make-new-digits": (Command(Session.new_key, leaked=True),),
    "finish-or-abandon": (Command(Session.new_key), Command(Session.abandon)),
    "finish-or-recover": (Command(Session.new_key), *_RECOVER),
    "finish-switch": (_TO_DIGITS, Command(Session.abandon)),
}
"""What the docstring of `Remedy` says for each code that has no fields."""


class Owner:
    """Follows the messages on one device."""

    def __init__(self, home: Household, device: Device) -> None:
        self._home = home
        self._device = device
        self._completed: Counter[str] = Counter()

    def reach(self, goal: Command) -> bool:
        """Follow one remedy after the other until this command exits with 0."""
        for _ in range(MAX_STEPS):
            outcome = run_checked(self._home, self._device, goal)
            if not outcome.failed:
                return True
            self.follow(outcome)
        return False

    def follow(self, outcome: Outcome, tried: set[str] | None = None) -> bool:
        """Complete one command that this message advises, or that an error on the way advises."""
        tried = set() if tried is None else tried
        advised = [command for each in outcome.remedies for command in self._commands(each)]
        for command in sorted(advised, key=lambda each: self._completed[str(each)]):
            if str(command) in tried:
                continue
            tried.add(str(command))
            result = run_checked(self._home, self._device, command)
            if not result.failed:
                self._completed[str(command)] += 1
            if not result.failed or self.follow(result, tried):
                return True
        return False

    def _commands(self, remedy: Remedy) -> Iterator[Command]:
        if remedy.code == "reach-vault":
            self._home.facts.account.expired.discard(self._device.profile)
        elif remedy.code == "replace-with-new-key":
            yield Command(Session.new_key, replace=True, **remedy.fields)
        elif remedy.code == "new-profile" and self._is_alone():
            yield Command(Session.start_again)
        yield from COMMANDS.get(remedy.code, ())

    def _is_alone(self) -> bool:
        """Whether neither the vault nor another device can have a newer key."""
        home = self._home
        return home.facts.account.key is None and {*home.all_keys()} == {
            *home.keys_of(self._device)
        }


def check_way_out(home: Household, device: Device, goal: Command = CREATE) -> None:
    """Try whether the messages lead to the goal, once the vault answers; raises LostError."""
    with home.trial():
        home.say(f"{device}: the vault answers, and the owner follows the messages")
        home.facts.account.answers_left = None
        home.facts.account.expired.clear()
        _require(home, device, goal)


def check_way_out_without_vault(home: Household, device: Device) -> None:
    """Try whether the messages lead to digits if the vault never returns; raises LostError."""
    with home.trial():
        home.say(f"{device}: the vault is gone for good, and the owner follows the messages")
        home.facts.account.answers_left = 0
        home.facts.account.lose_key()
        home.clock.sleep(MAX_SILENCE_S + DAY_S)
        with home.open(device) as backup:
            is_replaced = backup.status(ask_storage=True).key_replaced
        if is_replaced:
            # Only the device with the newer key can make digits for it. It gets the same messages.
            for other in (each for each in home.devices if each is not device and not each.is_off):
                Owner(home, other).reach(CREATE)
        _require(home, device, CREATE)


def _require(home: Household, device: Device, goal: Command) -> None:
    """The invariants see to it that a backup opens if its command exits with 0 here."""
    if not Owner(home, device).reach(goal):
        raise LostError(f"{device} is in a dead end: no message leads to a successful {goal}")
