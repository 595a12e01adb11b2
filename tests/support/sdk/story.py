"""Checks that the right password returns the key, and that the app is told the truth.

The tests that sweep over faults use it to compare each result with the vault's record and requests.
"""

from __future__ import annotations

import contextlib
import copy
import os
from dataclasses import dataclass, field

from chaos.conformance.vault import HonestVault
from cluster.state_machine.commands import Charge
from quorumvault import Registered, errors
from quorumvault_engines.identifiers import attempt_id
from tests.support.sdk.client import Client, Killed
from tests.support.sdk.effects import EffectError

KEY = b"k" * 32
RIGHT, NEW = b"right", b"new"
LATEST_S = 5.1
"""How late a call may end. If its last save hangs, the call waits 5 s beyond its deadline."""


@dataclass
class Story:
    """An account, the owner's phone, and its attempts that had the right password."""

    vault: HonestVault
    phone: Client
    first_registration: bytes
    right_attempts: set[bytes] = field(default_factory=set)
    knows_the_change: bool = False
    """The app was told that the new password is valid."""

    @classmethod
    def with_guesses(cls, left: int, *, new_phone: bool, pinned: bool = True) -> Story:
        vault = HonestVault()
        owner = Client(vault, None)
        first = owner.register(RIGHT, KEY).registration_id
        phone = Client(vault, None) if new_phone else owner
        phone.pinned = pinned
        story = cls(vault, phone, first)
        story.leave_guesses(left)
        return story

    @classmethod
    def with_applied_proof(cls, left: int, *, pinned: bool = True) -> Story:
        """The phone has missed the answer to its proof, and others have guessed since."""

        def kill_after_the_proof(call, answer):
            reply = answer()
            if call.step == "proof":
                raise Killed
            return reply

        story = cls.with_guesses(10, new_phone=True, pinned=pinned)
        story.vault.interfere = kill_after_the_proof
        assert isinstance(story.run(Client.recover), Killed)
        story.vault.interfere = None
        story.leave_guesses(left)
        return story

    def leave_guesses(self, left: int) -> None:
        while self.guesses_left > left:
            self.vault.commit(Charge(self.vault.record_id, self.vault.era, os.urandom(32)))

    def copy(self) -> Story:
        vault = copy.copy(self.vault)
        vault.calls, vault.evaluated = [], []
        phone = Client(vault, None, pinned=self.phone.pinned)
        phone.store.save(self.phone.state)
        return Story(vault, phone, self.first_registration, set(self.right_attempts))

    @property
    def password(self) -> bytes | None:
        if self.vault.active is None:
            return None
        return RIGHT if self.vault.active.registration_id == self.first_registration else NEW

    @property
    def counted(self) -> set[bytes]:
        return set(self.vault.record.attempts) if self.vault.record else set()

    @property
    def guesses_left(self) -> int:
        return self.vault.limit - len(self.counted)

    @property
    def owes_the_key(self) -> bool:
        return len(self.counted) < self.vault.limit or bool(self.counted & self.right_attempts)

    def run(self, call, *, with_right_password: bool = False):
        """Make one call, check its result or error against the vault, and return it."""
        before, started = self.counted, self.phone.now
        self.vault.calls.clear()
        try:
            end = call(self.phone)
        except (errors.VaultError, Killed, EffectError) as error:
            end = error
        if with_right_password:
            sent = (each.binary("ke1") for each in self.vault.calls if each.step == "attempt")
            self.right_attempts |= {attempt_id(self.vault.record_id, ke1) for ke1 in sent}
        cost = len(self.counted - before)
        assert cost <= (0 if getattr(end, "charged", None) == "no" else 1), repr(end)
        assert self.phone.now - started <= self.phone.timeout_s + LATEST_S
        self._check_what_was_told(end)
        return end

    def _check_what_was_told(self, end) -> None:
        match end:
            case bytes():
                assert end == KEY
            case errors.WrongPassword():
                assert end.remaining == self.guesses_left, repr(end)
            case errors.Exhausted():
                assert self.guesses_left == 0
            case errors.Locked() | errors.NotRegistered():
                assert self.password is None
            case Killed() if not self.phone.state.has_open_registration:
                # The app was killed after the call had completed.
                self.knows_the_change = self.password == NEW
            case Registered():
                assert end.registration_id == self.vault.active.registration_id
                self.knows_the_change = True

    def type_the_right_password(self):
        owed, password = self.owes_the_key, self.password
        end = self.run(lambda phone: phone.recover(password), with_right_password=True)
        if owed:
            assert end == KEY
            has_guessed = any(each.step == "attempt" for each in self.vault.calls)
            assert not self.counted or not has_guessed, "the guesses were not given back"
            assert not self.phone.state.has_open_attempt
        else:
            has_guessed = any(each.step == "attempt" for each in self.vault.calls)
            assert isinstance(end, errors.Exhausted) if has_guessed else end == KEY

    def type_a_typo(self, typo: bytes = b"rigth") -> None:
        end = self.run(lambda phone: phone.recover(typo))
        assert isinstance(end, errors.WrongPassword | errors.Exhausted)

    def type_two_typos(self) -> None:
        self.type_a_typo()
        self.type_a_typo(b"wright")

    def read_the_status(self) -> None:
        status = self.run(Client.status)
        assert status.guesses_remaining == self.guesses_left

    def abandon(self) -> None:
        if self.run(Client.abandon):
            self.knows_the_change = self.run(Client.status).abandoned_is_active
        assert self.knows_the_change == (self.password == NEW), "the app has the wrong password"

    def sign_out(self) -> None:
        end = self.run(Client.remove_state)
        assert end is None or isinstance(end, errors.Unfinished)

    def use_a_new_device(self) -> None:
        other = Story(self.vault, Client(self.vault, None), self.first_registration)
        other.type_the_right_password()

    def mistype_on_a_new_device(self) -> None:
        with contextlib.suppress(errors.WrongPassword, errors.Exhausted):
            Client(self.vault, None).recover(b"rigth")

    def resume(self) -> None:
        """Call `resume`, and check that what it says about the new password is true."""
        before = self.password
        end = self.run(Client.resume)
        if end is None or isinstance(end, errors.Conflict | errors.Superseded):
            assert self.password == before
            assert end is None or before == RIGHT
        else:
            assert (end.confirmed, self.password) == (True, NEW)
        assert self.knows_the_change == (self.password == NEW), "the app has the wrong password"
