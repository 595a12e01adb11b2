"""One run of the search: an owner uses a phone, the liars follow their habits, and then stop."""

from __future__ import annotations

import contextlib
import random
from collections import defaultdict
from collections.abc import Callable
from functools import cache, partial
from uuid import UUID

from chaos.conformance.vault import SEATS
from chaos.conformance.wire import Call, Reply
from cluster.state_machine.record import LastProof
from quorumvault import errors
from quorumvault.backup import Backup
from tests.support.liars import moves
from tests.support.liars.habits import Habit, draw_habits
from tests.support.liars.judge import Judge
from tests.support.liars.vault import LedgerVault
from tests.support.sdk.client import Client
from tests.support.sdk.effects import Fault, Killed
from tests.support.seeded_runs.accounts import KEY, CopiedVault, Passwords, templates
from tests.support.seeded_runs.app import (
    DAY_S,
    HOUR_S,
    MOST_REPEATS,
    App,
    AppClient,
    Outcome,
    outcome_of,
)

OTHER_LOGINS = 2
"""The most logins of other devices during one call."""


class WatchedPhone(AppClient):
    """A phone that tells the judge whenever it runs Argon2id."""

    def perform(self, kind: str, work=lambda: None):
        result = super().perform(kind, work)
        if kind == "stretch":
            self.app.judge.stretches(self.now)
        return result


class Run(App):
    """The owner does a few things with the SDK or the backup library, and may delete at the end."""

    def __init__(self, seed: int, implementation: type) -> None:
        super().__init__(seed, implementation)
        draw = self.random
        self.liars = draw.choice([(1,), (1,), (1, 2)])
        forges, is_moving = draw.random() < 0.25, draw.random() < 0.25
        self.habits = draw_habits(draw, forges=forges)
        self.kill_share, self.fault_share = draw.choice([0, 0, 0.2, 0.5]), draw.choice([0, 0, 0.3])
        self.repeats = draw.choice([2, 2, 2, 2, 4, MOST_REPEATS])
        self.has_library = draw.random() < 0.15
        first = draw.choice(["password"] * 4 + ["pässword"])
        self.passwords = Passwords(first)
        self.vaults = [LedgerVault(e, self.liars) for e in templates(first, is_moving=is_moving)]
        self.judge = Judge(self.vaults, self.passwords, self.liars, forges=forges)
        self.kept_proofs: dict[UUID, list[LastProof]] = defaultdict(list)
        self.pretended: dict[UUID, CopiedVault] = {}
        self.trace += [f"liars {self.liars}, {forges=}, {is_moving=}", *map(str, self.habits)]
        self.deadline = 0.0
        self._awake: list[Habit] = []
        self._other_logins = self._disturbed_calls = 0
        self._has_mishap = self._has_fault = False
        for vault in self.vaults:
            vault.interfere = partial(self._serve, vault)
        self.take_a_new_phone()

    def live(self) -> None:
        draw = self.random
        if draw.random() < 0.3:
            moves.guess(1, self, self.judge.home)
            self.trace.append("one guess is left")
        actions = {self.recover: 8, self.mistype: 2, self.take_a_new_phone: 1, self.wait: 2}
        if self.has_library:
            actions |= {self.change_with_library: 12, self.back_up: 2}
        else:
            actions |= {self.change_password: 3, self.register_again: 2, self.abandon: 1}
        weights = [draw.random() * each for each in actions.values()]
        deletes = draw.random() < (0.75 if self.has_library else 0.25)
        for action in draw.choices(list(actions), weights, k=draw.randint(1, 6)):
            action()
        if deletes:
            self.delete()
        self._recover_after_the_lies()

    # ------------------------------------------------------------ the owner

    @property
    def password(self) -> str:
        """The password that is in use, which the owner always knows."""
        return self.passwords.in_use(self.judge.home) or "forgotten"

    def recover(self) -> None:
        self._log_in(self.password)

    def mistype(self) -> None:
        self._log_in(self.password + "?")

    def change_password(self) -> None:
        new, change = self.passwords.choose(), self.phone.change_password
        self._type(self.password, lambda old: change(old.encode(), new))

    def change_with_library(self) -> None:
        if self.key is None:
            self.recover()
        self.use_library(Backup.change_password, self.passwords.choose(), check_strength=False)

    def register_again(self) -> None:
        """The app registers the key that it was given last, under a new password."""
        if self.key is None or self.random.random() < 0.5:
            self.recover()
        if self.key is not None:
            new = self.passwords.choose()
            self.insist("register", partial(self.phone.register, new, self.key, replace=False))

    def abandon(self) -> None:
        self.insist("abandon", self.phone.abandon)

    def delete(self) -> None:
        self.judge.may_be_deleted = True
        disturbed = self._disturbed_calls
        if self.has_library:
            outcome, rule = self.switch_to_digits(), "a switch to the digits ends the password"
            if not outcome.has_failed and outcome.end.others:
                return  # the user is told that the password still works
        else:
            outcome, rule = self.insist("delete", self.phone.delete), "a deletion deletes"
        self.judge.deletes(outcome, rule, was_disturbed=self._disturbed_calls > disturbed)

    def wait(self) -> None:
        self.phone.now += 2 * DAY_S
        self.judge.permits()
        self.trace.append("two days pass")

    def take_a_new_phone(self) -> None:
        """Switch to a new phone, which usually has a liar among its two nearest nodes.

        Some phones have no pins, and so behave like a browser.
        """
        shuffled = tuple(self.random.sample(SEATS, 5))
        nodes = self.random.choice([SEATS, SEATS, SEATS, SEATS, (3, 1, 2, 4, 5), shuffled])
        self.phone = self.install(WatchedPhone, nodes, pinned=self.random.random() < 0.85)
        self.key: bytes | None = None
        self.judge.changes_phone()

    def log_in_elsewhere(self, vault: LedgerVault) -> None:
        if self._other_logins == OTHER_LOGINS or vault.active is None:
            return
        self._other_logins += 1
        self.judge.typings[self.password] += 1
        serve, vault.interfere = vault.interfere, None
        with contextlib.suppress(errors.VaultError):
            Client(vault, None, tuple(vault.replicas), timeout_s=1).recover(self.password)
        vault.interfere = serve

    def _log_in(self, password: str) -> None:
        with_library = partial(self.library, Backup.recover_with_password)
        self._type(password, with_library if self.has_library else self.phone.recover)

    def _type(self, password: str, call: Callable[[str], object]) -> None:
        for _ in range(self.random.choice([1, 3, 3])):
            self.judge.types(password)
            end = self.insist(f"type {password!r}", partial(call, password)).end
            if not isinstance(end, errors.Superseded | Killed):
                break

    def before_repeat(self, error: Exception) -> None:
        """Sometimes let 20 hours pass before the app repeats a call.

        No time passes after a fault of the device, which may have kept it from saving the date.
        """
        if not self._has_fault and not self.has_library and self.random.random() < 0.5:
            self.phone.now += 20 * HOUR_S
            self.trace.append("20 hours pass")

    def _recover_after_the_lies(self) -> None:
        """Check that the key is recovered once the lies end, at the second call at latest (I13)."""
        self.habits, self.kill_share, self.fault_share, self.repeats = [], 0, 0, 0
        if not self.judge.owes_the_key:
            return
        if self.random.random() < 0.5:
            for vault in self.vaults:
                vault.down = set(self.liars)
        for _ in range(2):
            self.judge.types(self.password)
            end = self.insist("after the lies", partial(self.phone.recover, self.password)).end
            if not isinstance(end, errors.Superseded):
                break
        is_cut_off = isinstance(end, errors.RollbackDetected | errors.Tampered)
        if is_cut_off and self.judge.has_false_receipt:  # the threat model states this limit
            self.judge.figures["states that a false receipt has made useless"] += 1
            self.take_a_new_phone()
            self._recover_after_the_lies()
        else:
            self.judge.require(end == KEY, "the right password returns the key", repr(end))

    def watch(self, name: str, call: Callable[[], object]) -> Outcome:
        phone, judge = self.phone, self.judge
        judge.begins()
        # Each call has its own random numbers, so that extra requests do not change later calls.
        self.random = draw = random.Random(f"{self.seed} {judge.calls}")
        self._awake = [each for each in self.habits if draw.random() < each.share_of_calls]
        self._other_logins, phone.unreachable, self.pretended = 0, set(), {}
        self.deadline = phone.now + phone.timeout_s
        phone.kill_at = draw.randrange(20) if draw.random() < self.kill_share else None
        phone.kill_before = draw.random() < 0.5
        self._has_fault = self._has_mishap = draw.random() < self.fault_share
        if self._has_fault:
            phone.fault = Fault(draw.randrange(14), "fail", lasting=draw.random() < 0.5)
            self.trace.append(f"    {phone.fault}")
        self._act(judge.home, self._habits_at("idle"))
        outcome = outcome_of(call)
        end = outcome.end
        self.key = end if isinstance(end, bytes) else getattr(end, "backup_key", None) or self.key
        was_disturbed = bool(self._has_mishap or self._other_logins or phone.unreachable)
        self._disturbed_calls += was_disturbed
        last_effect = phone.performed[-1] if phone.performed else ""
        judge.ends(outcome, last_effect=last_effect, was_disturbed=was_disturbed)
        self.random = random.Random(f"{self.seed} after {judge.calls}")
        return outcome

    # ------------------------------------------------------------ the liars

    def _habits_at(self, step: str) -> list[Habit]:
        fitting = [each for each in self._awake if step in each.steps]
        return [each for each in fitting if self.random.random() < each.share_of_steps]

    def _act(self, vault: LedgerVault, habits: list[Habit]) -> None:
        for habit in habits:
            if habit.kind in {"deed", "forgery"}:
                habit.move(self, vault.look_from())
                self.trace.append(
                    f"    {habit.name}: era {vault.era}, {len(vault.listed)} attempts"
                )

    def _serve(self, vault: LedgerVault, call: Call, answer: moves.Answer) -> Reply | None:
        if call.step == "proof":  # as the leader, a liar sees what any node proposes
            self.kept_proofs[vault.cluster_id].append(moves.keep(call))
        habits = self._habits_at(call.step)
        self._act(vault, habits)
        vault.look_from(call.node)
        is_honest = call.node not in self.liars
        kinds = ("influence", "mishap") if is_honest else ("lie",)
        lies = [each for kind in kinds for each in habits if each.kind == kind]
        self._has_mishap |= is_honest and bool(lies)
        names = [each.name for each in lies]
        answer = cache(answer)
        if any(each.performs for each in lies):
            performed = answer()
            names.append(f"performed with {performed.status}")
        for each in lies:
            answer = partial(each.move, self, vault, call, answer)
        call.reply = reply = answer()
        if is_honest and reply and reply.body and any(e.performs for e in lies):
            # An honest node never denies a charge (I12).
            call.reply = reply = reply.but(charged="unknown")
        self.judge.sees(vault, call, reply, self.phone.now)
        era = call.body.get("era", reply and reply.json().get("era"))
        left_s = self.deadline - self.phone.now
        self.trace.append(f"    {left_s:.2f} s left, {call} era={era} {', '.join(names)}")
        return reply
