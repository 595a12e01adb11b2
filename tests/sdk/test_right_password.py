"""Rule I13: whichever effect of a call goes wrong, the right password then returns the key.

Each case interrupts one call, takes one next step of a user, and then types the right password. The
judge reads only the vault's record and requests, never what the client has saved.
"""

from __future__ import annotations

import contextlib
import copy
import itertools
import os
from dataclasses import dataclass, field

import pytest

from cluster.state_machine.commands import Charge
from quorumvault import errors
from quorumvault.conformance.vault import HonestVault
from quorumvault_engines.identifiers import attempt_id
from tests.support.sampling import strides
from tests.support.sdk.client import Client, Killed
from tests.support.sdk.effects import DEADLINE_S, EffectError, Fault

KEY = b"k" * 32
RIGHT, NEW = b"right", b"new"
LONGEST_CALL_S = DEADLINE_S + 5.1
"""A storage that hangs in the last save gets 5 s after the deadline."""

CALLS = {
    "recover": lambda phone: phone.recover(RIGHT),
    "recover with a typo": lambda phone: phone.recover(b"rihgt"),
    "register": lambda phone: phone.register(NEW, KEY),
    "change the password": lambda phone: phone.change_password(RIGHT, NEW),
}


@dataclass
class Story:
    """An account, the owner's phone, and its attempts that had the right password."""

    vault: HonestVault
    phone: Client
    first_registration: bytes
    right_attempts: set[bytes] = field(default_factory=set)

    @classmethod
    def with_guesses(cls, left: int, *, new_phone: bool, pinned: bool = True) -> Story:
        vault = HonestVault()
        owner = Client(vault, None)
        first = owner.register(RIGHT, KEY).registration_id
        for _ in range(vault.limit - left):
            vault.commit(Charge(vault.record_id, vault.era, os.urandom(32)))
        phone = Client(vault, None) if new_phone else owner
        phone.pinned = pinned
        return cls(vault, phone, first)

    def copy(self) -> Story:
        vault = copy.copy(self.vault)
        vault.calls, vault.evaluated = [], []
        phone = Client(vault, None, pinned=self.phone.pinned)
        phone.store.save(self.phone.state)
        return Story(vault, phone, self.first_registration, set(self.right_attempts))

    @property
    def password(self) -> bytes:
        return RIGHT if self.vault.active.registration_id == self.first_registration else NEW

    @property
    def counted(self) -> set[bytes]:
        return set(self.vault.record.attempts)

    @property
    def owes_the_key(self) -> bool:
        return len(self.counted) < self.vault.limit or bool(self.counted & self.right_attempts)

    def run(self, call, *, with_right_password: bool = False):
        """The result or the error of one call of the phone, which must be honest about its cost."""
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
        assert self.phone.now - started <= LONGEST_CALL_S
        return end

    def type_the_right_password(self):
        owed, password = self.owes_the_key, self.password
        end = self.run(lambda phone: phone.recover(password), with_right_password=True)
        if owed:
            assert end == KEY
            assert not self.counted & self.right_attempts
            assert not self.phone.state.has_open_attempt
        else:
            assert isinstance(end, errors.Exhausted)

    def type_a_typo(self, typo: bytes = b"rigth") -> None:
        end = self.run(lambda phone: phone.recover(typo))
        assert isinstance(end, errors.WrongPassword | errors.Exhausted)

    def type_two_typos(self) -> None:
        self.type_a_typo()
        self.type_a_typo(b"wright")

    def read_the_status(self) -> None:
        status = self.run(Client.status)
        assert status.guesses_remaining == self.vault.limit - len(self.counted)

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
        """Whatever `resume` says about the new password must be true."""
        before = self.password
        end = self.run(Client.resume)
        if end is None or isinstance(end, errors.Conflict):
            assert self.password == before
            assert end is None or before == RIGHT
        else:
            assert (end.confirmed, self.password) == (True, NEW)


NEXT_STEPS = (
    Story.type_the_right_password,
    Story.type_a_typo,
    Story.type_two_typos,
    Story.read_the_status,
    Story.sign_out,
    Story.use_a_new_device,
    Story.mistype_on_a_new_device,
)


def mishaps(effects: list[str]):
    """Every way to interrupt a call with these effects, as fields of a `Client`."""
    for number in range(len(effects)):
        for before in (True, False):
            yield {"kill_at": number, "kill_before": before}
        for how, lasting in itertools.product(
            ("fail", "fail late", "hang", "nonsense"), (False, True)
        ):
            yield {"fault": Fault(number, how, lasting)}


def play(start: Story, call: str, mishap: dict, next_step) -> None:
    story = start.copy()
    vars(story.phone).update(mishap)
    end = story.run(CALLS[call], with_right_password=call in {"recover", "change the password"})
    story.phone.kill_at = None
    if call != "recover with a typo":
        assert not isinstance(end, errors.WrongPassword | errors.Exhausted)
    next_step(story)
    story.resume()
    story.type_the_right_password()


@pytest.mark.timeout(1200)
@pytest.mark.parametrize("stride", strides(101))
@pytest.mark.parametrize("pinned", [True, False], ids=["pinned", "not pinned"])
@pytest.mark.parametrize("guesses_left", [10, 2, 1])
@pytest.mark.parametrize("call", CALLS)
def test_the_right_password_returns_the_key(call, guesses_left, pinned, stride, record_property):
    start = Story.with_guesses(guesses_left, new_phone=call.startswith("recover"), pinned=pinned)
    undisturbed = start.copy()
    undisturbed.run(CALLS[call])
    effects = undisturbed.phone.performed
    cases = list(itertools.product(mishaps(effects), NEXT_STEPS))[guesses_left % stride :: stride]
    for mishap, next_step in cases:
        try:
            play(start, call, mishap, next_step)
        except AssertionError as error:
            error.add_note(f"effects: {effects}\nmishap: {mishap}\nthen: {next_step.__name__}")
            raise
    record_property("cases", len(cases))


@pytest.mark.parametrize("how", ["fail", "fail late", "hang", "nonsense"])
@pytest.mark.parametrize("kind", ["load", "stretch", "token", "save"])
@pytest.mark.parametrize("interrupted", [False, True])
def test_a_device_that_cannot_finish_an_attempt_sends_none(kind, how, interrupted):
    story = Story.with_guesses(1, new_phone=True)
    if interrupted:  # its attempt is saved, but has not reached the vault
        story.vault.interfere = lambda call, answer: None if call.step == "attempt" else answer()
        story.run(CALLS["recover"])
        story.vault.interfere = None
    undisturbed = story.copy()
    undisturbed.run(CALLS["recover"])
    story.phone.fault = Fault(undisturbed.phone.performed.index(kind), how, lasting=True)
    assert isinstance(story.run(CALLS["recover"]), Exception)
    assert "attempt" not in {call.step for call in story.vault.calls}
    story.type_the_right_password()
