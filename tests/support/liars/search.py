"""One run of the search: an owner uses a phone, the liars follow their habits, and then stop."""

from __future__ import annotations

import contextlib
import random
from collections import defaultdict
from collections.abc import Callable
from functools import cache, partial
from uuid import UUID

from cluster.state_machine.record import LastProof
from quorumvault import errors
from quorumvault._protocol import open_attempts
from quorumvault.conformance.vault import CLUSTER, PREVIOUS_CLUSTER, SEATS
from quorumvault.conformance.wire import Call, Reply
from tests.support.liars import moves
from tests.support.liars.judge import KEY, Judge
from tests.support.liars.vault import LedgerVault, account
from tests.support.sdk.client import Client, Killed

REPEATS = 2
"""How often the app repeats a call after `Unavailable`, and the user one after `Superseded`."""
OTHER_LOGINS = 2
"""The most logins of other devices during one call."""


class Phone(Client):
    """It tells the judge when it runs Argon2id, and its link to some nodes can fail."""

    judge: Judge
    unreachable: frozenset[int] | set[int] = frozenset()

    def perform(self, kind: str, work=lambda: None):
        if kind == "stretch":
            self.judge.stretches(self.now)
        return super().perform(kind, work)

    def send(self, vault, endpoint: int, *request):
        if self.nodes[endpoint] in self.unreachable:
            return "not-connected"
        return super().send(vault, endpoint, *request)


class Run:
    """The seed decides everything but the client's own random numbers, such as its waits."""

    def __init__(self, seed: int, implementation: type) -> None:
        open_attempts._used_up.clear()  # runs share their first registration
        self.seed, self.implementation = seed, implementation
        self.random = draw = random.Random(seed)
        self.liars = draw.choice([(1,), (1,), (1, 2)])
        forges, is_moving = draw.random() < 0.3, draw.random() < 0.25
        self.habits = moves.draw_habits(draw, forges=forges)
        self.kill_share = draw.choice([0, 0, 0.2, 0.5])
        first = draw.choice(["password"] * 4 + ["pässword"])
        contents = {CLUSTER: None, PREVIOUS_CLUSTER: first} if is_moving else {CLUSTER: first}
        self.vaults = [LedgerVault(account(*each, KEY), self.liars) for each in contents.items()]
        self.judge = Judge(self.vaults, self.liars, forges=forges)
        self.judge.passwords.append(first)
        self.kept_proofs: dict[UUID, list[LastProof]] = defaultdict(list)
        self.trace = [f"liars {self.liars}, {forges=}, {is_moving=}", *map(str, self.habits)]
        self._awake: list[moves.Habit] = []
        self._other_logins = 0
        self._has_mishap = False
        for vault in self.vaults:
            vault.interfere = partial(self._serve, vault)
        self.take_a_new_phone()

    def play(self) -> Run:
        if self.random.random() < 0.3:
            moves.guess(1, self, self.judge.home)
            self.trace.append("one guess is left")
        actions = [self.recover, self.mistype, self.change_password, self.register_again]
        actions += [self.take_a_new_phone, self.abandon]
        weights = [self.random.random() * each for each in (8, 2, 3, 2, 1, 1)]
        for action in self.random.choices(actions, weights, k=self.random.randint(1, 6)):
            action()
        self._recover_after_the_lies()
        return self

    # ------------------------------------------------------------ the owner

    @property
    def password(self) -> str:
        """The owner always knows which password is in use."""
        home = self.judge.home
        return (home.active and self.judge.content(home, home.active)[0]) or "forgotten"

    def recover(self) -> None:
        self._type(self.password, "recover", self.phone.recover)

    def mistype(self) -> None:
        self._type(self.password + "?", "recover", self.phone.recover)

    def change_password(self) -> None:
        new = self._new_password()
        change = self.phone.change_password
        self._type(self.password, "change the password", lambda old: change(old.encode(), new))

    def register_again(self) -> None:
        """The app registers the key that it was given last, under a new password."""
        if self.key is None or self.random.random() < 0.5:
            self.recover()
        if self.key is not None:
            register = partial(self.phone.register, self._new_password(), self.key, replace=False)
            self._insist("register the recovered key", register)

    def abandon(self) -> None:
        self._call("abandon", self.phone.abandon)

    def take_a_new_phone(self) -> None:
        """Mostly the liars are its nearest nodes. An app without pins is like one in a browser."""
        nodes = SEATS if self.random.random() < 0.75 else tuple(self.random.sample(SEATS, 5))
        pinned, previous = self.random.random() < 0.85, (*self.vaults, None)[1]
        self.phone = Phone(self.vaults[0], None, nodes, pinned=pinned, previous=previous)
        self.phone.implementation, self.phone.judge = self.implementation, self.judge
        self.key: bytes | None = None
        self.judge.changes_phone()
        self.trace.append(f"a new phone, with {nodes=} and {pinned=}")

    def log_in_elsewhere(self, vault: LedgerVault) -> None:
        if self._other_logins == OTHER_LOGINS or vault.active is None:
            return
        self._other_logins += 1
        self.judge.typings[self.password] += 1
        serve, vault.interfere = vault.interfere, None
        with contextlib.suppress(errors.VaultError):
            Client(vault, None, tuple(vault.replicas), timeout_s=1).recover(self.password)
        vault.interfere = serve

    def _new_password(self) -> bytes:
        self.judge.passwords.append(f"{self.judge.passwords[0]} {len(self.judge.passwords)}")
        return self.judge.passwords[-1].encode()

    def _type(self, password: str, name: str, call: Callable[[str], object]) -> None:
        for _ in range(1 + self.random.choice([0, REPEATS, REPEATS])):
            self.judge.types(password)
            end = self._insist(f"type {password!r}, {name}", partial(call, password))
            if not isinstance(end, errors.Superseded | Killed):
                break

    def _insist(self, name: str, call: Callable[[], object]) -> object:
        """What an app does without asking its user."""
        end = self._call(name, call)
        for _ in range(REPEATS):
            if isinstance(end, errors.Unfinished):
                call = self.phone.resume
                end = self._call("resume", call)
            elif isinstance(end, errors.Unavailable):
                end = self._call("repeat", call)
        return end

    def _recover_after_the_lies(self) -> None:
        """The first call may still find its saved proof refused (I13)."""
        self.habits, self.kill_share = [], 0
        if not self.judge.owes_the_key:
            return
        if self.random.random() < 0.5:
            for vault in self.vaults:
                vault.down = set(self.liars)
        for _ in range(2):
            self.judge.types(self.password)
            end = self._call("after the lies", partial(self.phone.recover, self.password))
            if not isinstance(end, errors.Superseded):
                break
        self.judge.require(end == KEY, "the right password returns the key", repr(end))

    def _call(self, name: str, call: Callable[[], object]) -> object:
        phone, judge = self.phone, self.judge
        judge.begins()
        self.trace.append(f"call {judge.now.call}: {name}")
        # A further round of requests in one call must not change the later calls.
        self.random = draw = random.Random(f"{self.seed} {judge.now.call}")
        self._awake = [each for each in self.habits if draw.random() < each.share_of_calls]
        self._other_logins, self._has_mishap, phone.unreachable = 0, False, set()
        phone.kill_at = draw.randrange(20) if draw.random() < self.kill_share else None
        phone.kill_before = draw.random() < 0.5
        self._act(judge.home, self._habits_at("idle"))
        try:
            end = call()
        except (errors.VaultError, Killed) as error:
            end = error
        self.trace.append(f"  = {end!r:.200}, charged: {getattr(end, 'charged', '-')}")
        self.key = end if isinstance(end, bytes) else getattr(end, "backup_key", None) or self.key
        was_disturbed = bool(self._has_mishap or self._other_logins or phone.unreachable)
        last_effect = phone.performed[-1] if phone.performed else ""
        judge.ends(end, last_effect=last_effect, was_disturbed=was_disturbed)
        self.random = random.Random(f"{self.seed} after {judge.now.call}")
        return end

    # ------------------------------------------------------------ the liars

    def _habits_at(self, step: str) -> list[moves.Habit]:
        fitting = [each for each in self._awake if step in each.steps]
        return [each for each in fitting if self.random.random() < each.share_of_steps]

    def _act(self, vault: LedgerVault, habits: list[moves.Habit]) -> None:
        for habit in habits:
            if habit.kind in {"deed", "forgery"}:
                habit.move(self, vault.look_from())
                listed = len(vault.record.attempts) if vault.record else 0
                self.trace.append(f"    {habit.name}: era {vault.era}, {listed} attempts")

    def _serve(self, vault: LedgerVault, call: Call, answer: moves.Answer) -> Reply | None:
        if call.step == "proof":  # as the leader, a liar sees what any node proposes
            self.kept_proofs[vault.cluster_id].append(moves.keep(call))
        habits = self._habits_at(call.step)
        self._act(vault, habits)
        vault.look_from(call.node)
        kind = "lie" if call.node in self.liars else "mishap"
        lies = [each for each in habits if each.kind == kind]
        self._has_mishap |= kind == "mishap" and bool(lies)
        names = [each.name for each in lies]
        answer = cache(answer)
        if any(each.performs for each in lies):
            performed = answer()
            names.append(f"performed with {performed.status}")
        for each in lies:
            answer = partial(each.move, self, vault, call, answer)
        call.reply = reply = answer()
        if kind == "mishap" and lies and reply and reply.body and any(e.performs for e in lies):
            call.reply = reply = reply.but(charged="unknown")  # an honest node keeps I12
        self.judge.sees(vault, call, reply, self.phone.now)
        era = call.body.get("era", reply and reply.json().get("era"))
        self.trace.append(f"    {self.phone.now - 1000:.2f} {call} era={era} {', '.join(names)}")
        return reply
