"""One run of the search: all nodes are honest, and the owner of two phones has bad luck.

What happens to the owner depends only on the seed, so two releases can be compared turn by turn.
"""

from __future__ import annotations

import os
import random
from collections.abc import Callable
from dataclasses import dataclass
from functools import partial

from chaos.conformance.vault import SEATS
from chaos.conformance.wire import Call, Reply
from cluster.state_machine.commands import Charge
from quorumvault import errors
from quorumvault.backup import Backup
from tests.support.honest.judge import Facts, Judge
from tests.support.honest.vault import SignInVault
from tests.support.sdk.client import Client
from tests.support.sdk.effects import Fault, Killed
from tests.support.sdk.state_format import StateFile
from tests.support.seeded_runs.accounts import KEY, Passwords, templates
from tests.support.seeded_runs.app import (
    DAY_S,
    HOUR_S,
    MOST_REPEATS,
    App,
    AppClient,
    Outcome,
    outcome_of,
)

PAUSES_S = (60, 60, 3 * HOUR_S, 2 * DAY_S, 2 * DAY_S, 90 * DAY_S)
CLOCK_ERRORS_S = (0, -3 * HOUR_S, 3 * DAY_S, -3 * DAY_S, 3650 * DAY_S, -3650 * DAY_S)
LOGIN_STEPS = ("record", "attempt", "attempt", "proof", "proof", "proof")
WRITE_STEPS = ("start", "put", "activation")


@dataclass(frozen=True)
class Mishap:
    """A kill, an outage or another device's login, at the first request of a step."""

    kind: str
    step: str
    is_after: bool


class Run(App):
    """One run. In each turn the owner uses a phone, and between turns the circumstances change."""

    def __init__(self, seed: int, implementation: type) -> None:
        super().__init__(seed, implementation)
        draw, self.passwords = self.random, Passwords("password")
        is_moving, self.has_library = draw.random() < 0.2, draw.random() < 0.1
        self.has_state = self.has_library or draw.random() < 0.92
        self.vaults = [SignInVault(each) for each in templates("password", is_moving=is_moving)]
        self.judge = Judge(self.vaults, self.passwords)
        self.password = self._typed = "password"
        self._backed_up = {each.cluster_id: each.record for each in self.vaults}
        self._has_old_sign_in = False
        self._mishap: Mishap | Fault | None = None
        down = draw.choice([(), (), (), (1, 4)])
        for vault in self.vaults:
            vault.interfere = partial(self._serve, vault)
            vault.down = set(down)
        self.trace.append(f"{is_moving=}, {self.has_state=}, {down=}")
        self._reached: dict[str, set[int]] = {}
        self.phones = [self._new_phone(), self._new_phone()]

    def _new_phone(self) -> AppClient:
        """Give the owner a new phone, which can reach one, three or all nodes.

        Sometimes its app does not know of the other nodes at all.
        """
        draw, up = self.random, sorted(set(SEATS) - self.vaults[0].down)
        reached = draw.sample(up, draw.choice([1, 3, len(up), len(up), len(up)]))
        nodes = reached if draw.random() < 0.4 else draw.sample(SEATS, len(SEATS))
        phone = self.install(AppClient, tuple(nodes), pinned=draw.random() < 0.85)
        phone.date_offset_s = draw.choice(CLOCK_ERRORS_S)
        self._reached[phone.name] = set(reached)
        self.trace.append(f"  and reaches {reached}")
        return phone

    def live(self) -> None:
        actions = {self.recover: 8, self.mistype: 3, self.change_password: 4, self.delete: 0.5}
        if self.has_library:
            actions |= {self.recover: 3, self.delete: 4, self.back_up: 6}
            self.repeats = 0
            for phone in self.phones:
                self.phone = phone
                self.use_library(Backup.recover_with_password, self.password)
        events = {self.guess_elsewhere: 6, self.log_in_elsewhere: 3, self.register_elsewhere: 2}
        events |= {self.restore: 2, self.lock: 0.5, self.delete_elsewhere: 0.5}
        events |= {self.age_the_sign_in: 3, self.set_the_clock: 1.5}
        for turn in range(self.random.randint(2, 7)):
            self.random = draw = random.Random(f"{self.seed} {turn}")
            self.phone = self.phones[draw.random() < 0.15]
            self._pause(draw.choice(PAUSES_S))
            for event in draw.choices(list(events), events.values(), k=draw.randrange(4)):
                event()
                home = self.judge.home
                self.password = self.passwords.in_use(home) or self.password
                self.trace.append(f"{event.__name__}: era {home.era}, {len(home.listed)} attempts")
            self.take_turn(*draw.choices(list(actions), actions.values()))

    def take_turn(self, action: Callable[[], None]) -> None:
        self.repeats = self.random.choice([0, 2, MOST_REPEATS]) if self.has_state else 0
        # With fewer than three nodes, every retry of a registration would fail.
        if len(self._reached[self.phone.name]) < 3:
            self.repeats = min(self.repeats, 1)
        self._mishap = self._draw_mishap(action)
        had_key = self.judge.home.active is not None
        action()
        is_lost = had_key and self.judge.home.active is None
        self.judge.require(action == self.delete or not is_lost, "no password is deleted unasked")
        self.password = self.passwords.in_use(self.judge.home) or self.password

    # ------------------------------------------------------------ the owner

    def recover(self) -> None:
        self._log_in(self.password)

    def mistype(self) -> None:
        """The owner makes a typo, or types the first password although it has been changed."""
        wrong = self.random.choice(["typo", "another typo", self.passwords.chosen[0]])
        self._log_in("typo" if wrong == self.password else wrong)

    def change_password(self) -> None:
        new = self.passwords.choose()
        if len(self.phone.nodes) < 3:  # a password change needs three nodes
            self.recover()
        elif self.has_library:
            self.use_library(Backup.change_password, new, check_strength=False)
        else:
            self._type(self.password, lambda old: self.phone.change_password(old.encode(), new))

    def delete(self) -> None:
        if self.has_library:
            self.switch_to_digits()
        else:
            self.insist("delete", self.phone.delete)

    def _log_in(self, password: str) -> None:
        with_library = partial(self.library, Backup.recover_with_password)
        self._type(password, with_library if self.has_library else self.phone.recover)

    def _type(self, password: str, call: Callable[[str], object]) -> None:
        self._typed = password
        self.judge.figures["passwords that the owner sets out to type"] += 1
        for _ in range(3):
            outcome = self.insist(f"type {password!r}", partial(call, password))
            if not isinstance(outcome.end, errors.Superseded):
                return
            self.judge.asks_again()
        self.judge.require(not outcome.has_failed, "typing again helps", outcome)

    def before_repeat(self, error: Exception) -> None:
        self._pause(10)

    # ------------------------------------------------------------ between two turns

    def guess_elsewhere(self) -> None:
        home = self.judge.home
        left = home.limit - len(home.listed)
        for _ in range(self.random.choice([1, 1, 3, 3, left - 1, left - 1, left])):
            home.commit(Charge(home.record_id, home.era, os.urandom(32)))

    def log_in_elsewhere(self) -> None:
        self._elsewhere(lambda tablet: tablet.recover(self.password))

    def register_elsewhere(self) -> None:
        password = self.random.choice([self.password.encode(), self.passwords.choose()])
        self._elsewhere(lambda tablet: tablet.register(password, KEY))

    def delete_elsewhere(self) -> None:
        self._elsewhere(Client.delete)

    def restore(self) -> None:
        """Restore the vault from a new backup, or from one that was made when the run began."""
        home = self.judge.home
        home.restore(self.random.choice([home.record, self._backed_up[home.cluster_id]]))

    def lock(self) -> None:
        home = self.judge.home
        while home.has_a_guess:
            home.commit(Charge(home.record_id, home.era, os.urandom(32)))
        home.expire()

    def age_the_sign_in(self) -> None:
        self._has_old_sign_in = True

    def set_the_clock(self) -> None:
        was, self.phone.date_offset_s = self.phone.date_offset_s, self.random.choice(CLOCK_ERRORS_S)
        self.trace.append(f"the clock jumps by {self.phone.date_offset_s - was} s")

    def _pause(self, seconds: float) -> None:
        now = max(each.now for each in self.phones) + seconds
        for phone in self.phones:
            phone.now = now
        self.trace.append(f"{seconds} s pass")

    def _elsewhere(self, call: Callable[[Client], object]) -> None:
        for vault in self.vaults:
            vault.interfere = None
        tablet = Client(self.phone.vault, None, previous=self.phone.previous, timeout_s=2)
        outcome_of(partial(call, tablet))
        for vault in self.vaults:
            vault.interfere = partial(self._serve, vault)

    # ------------------------------------------------------------ a call

    def _draw_mishap(self, action: Callable[[], None]) -> Mishap | Fault | None:
        draw, steps = self.random, LOGIN_STEPS
        if action == self.delete:
            steps = ("record", "delete")
        elif action == self.change_password or len(self.vaults) > 1:
            steps += WRITE_STEPS
        kind = draw.choice(["kill", "kill", "kill", "outage", "outage", "login elsewhere"])
        mishap = Mishap(kind, draw.choice(steps), draw.random() < 0.5)
        how = draw.choice(["fail", "fail late", "hang"])
        fault = Fault(draw.randrange(14), how, lasting=draw.random() < 0.5)
        return draw.choices([None, mishap, fault], [4, 5, 1])[0]

    def watch(self, name: str, call: Callable[[], object]) -> Outcome:
        phone, judge, reached = self.phone, self.judge, self._reached[self.phone.name]
        phone.unreachable = set(SEATS) - reached
        if not self.has_state:
            phone.store = StateFile(None)
            judge.histories.clear()
        date = phone.now + phone.date_offset_s
        facts = Facts(name, phone.name, self._typed, date, len(reached), self._has_old_sign_in)
        if isinstance(self._mishap, Fault):
            phone.fault, self._mishap = self._mishap, None
            facts.is_disturbed = facts.device_has_failed = True
            self.trace.append(f"    {phone.fault}")
        judge.begins(facts)
        outcome = outcome_of(call)
        judge.ends(outcome)
        if isinstance(outcome.end, errors.SignInRequired):
            self._has_old_sign_in = False
        return outcome

    def _serve(self, vault: SignInVault, call: Call, answer: Callable[[], Reply]) -> Reply | None:
        mishap = self._mishap
        if mishap is None or mishap.step != call.step:
            return self._answer(vault, call, answer)
        reply = self._answer(vault, call, answer) if mishap.is_after else None
        self._mishap, self.judge.facts.is_disturbed = None, True
        self.trace.append(f"    {mishap}")
        if mishap.kind == "kill":
            raise Killed
        if mishap.kind == "outage":
            self.phone.unreachable = set(SEATS)
            return None
        self.log_in_elsewhere()
        return reply or self._answer(vault, call, answer)

    def _answer(self, vault: SignInVault, call: Call, answer: Callable[[], Reply]) -> Reply:
        refusal = vault.refusal_of_old_sign_in(call) if self._has_old_sign_in else None
        if call.step == "proof" and refusal is None:
            self.judge.accepts_proof(vault, call)
        listed = len(vault.listed)
        call.reply = refusal or answer()
        if len(vault.listed) > listed:
            self.judge.counts_guess(vault)
        self.trace.append(f"    {call}; era {vault.era}, {len(vault.listed)} attempts")
        return call.reply
