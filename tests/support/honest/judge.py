"""Judges a client's behaviour towards an honest user, from the traffic and the true record.

The judge knows nothing of how a client works, so it treats every release alike.

A call is *fresh* if the phone has finished with the last typed password (client.md, One typing). To
the client, a call that is not fresh looks like a retry by the app. Such a call may therefore ask
for the password again, or leave guesses counted. The figures say how often that happens.
"""

from __future__ import annotations

from collections import defaultdict
from dataclasses import dataclass, field

from chaos.conformance.wire import Call
from cluster.state_machine.restore import is_made_up
from quorumvault import Registered, errors
from quorumvault._values.record import was_used
from tests.support.honest.vault import SignInVault
from tests.support.sdk.effects import Killed
from tests.support.seeded_runs.accounts import KEY, Passwords
from tests.support.seeded_runs.app import DAY_S, DEVICE_FAILURES, HOUR_S, Outcome
from tests.support.seeded_runs.verdict import COUNTED, UNCONFIRMED, Verdict

LOGINS = {"recover", "change_password"}


@dataclass
class PhoneHistory:
    """What one phone has done.

    Attributes:
        typing_at: the latest date on its clock during a typing that has not ended.
        paid: the passwords for which a guess was counted in that typing.
        counted: the password of each attempt that was counted.
        unfinished: the counted attempts whose result the phone cannot know.

    """

    typing_at: float | None = None
    paid: set[str] = field(default_factory=set)
    counted: dict[bytes, str] = field(default_factory=dict)
    unfinished: dict[bytes, str] = field(default_factory=dict)


@dataclass
class Facts:
    """The circumstances of one call.

    Attributes:
        reach: the number of nodes that the phone can reach.
        is_disturbed: the network or the device has failed, or another device logged in meanwhile.
        device_has_failed: the phone may not have saved what it has learned.

    """

    name: str
    phone: str
    typed: str
    date: float
    reach: int
    has_old_sign_in: bool
    is_disturbed: bool = False
    device_has_failed: bool = False


class Judge(Verdict):
    """Judges one run with honest nodes. Its figures count how often each event occurred."""

    def __init__(self, vaults: list[SignInVault], passwords: Passwords) -> None:
        super().__init__()
        self.vaults, self.passwords = vaults, passwords
        self.histories: dict[str, PhoneHistory] = defaultdict(PhoneHistory)

    @property
    def home(self) -> SignInVault:
        """The vault that currently serves the account."""
        return next((each for each in self.vaults if was_used(each.era)), self.vaults[-1])

    def begins(self, facts: Facts) -> None:
        home, history = self.home, self.histories[facts.phone]
        self.facts, self._history, self._counted = facts, history, []
        since = history.typing_at
        self._is_fresh = since is None or facts.date - since > DAY_S + HOUR_S
        if self._is_fresh and facts.name in LOGINS:
            history.paid.clear()
        self._is_right = facts.typed == self.passwords.in_use(home)
        self._listed, self._had_a_guess = home.listed, home.has_a_guess
        self._has_attempt = facts.typed in map(history.unfinished.get, home.listed)
        if facts.typed in map(history.counted.get, home.listed):
            history.paid.add(facts.typed)

    def counts_guess(self, vault: SignInVault) -> None:
        typed, history = self.facts.typed, self._history
        is_second = typed in map(history.unfinished.get, vault.listed[:-1])
        self.require(not is_second, "a repeat costs no second guess")
        self._counted.append(vault.listed[-1])
        history.counted[vault.listed[-1]] = history.unfinished[vault.listed[-1]] = typed
        history.paid.add(typed)

    def accepts_proof(self, vault: SignInVault, proof: Call) -> None:
        """Check that a call with a mistyped password sends a proof only for a good reason.

        A proof that follows other guesses sends the event `account.recovered` to the tenant, who
        would then take the typo for a recovery.
        """
        standing = vault.standing_of(proof)
        others = [each for each in vault.listed if each != proof.path_id and not is_made_up(each)]
        is_typo = self.facts.typed != self.passwords.in_use(vault)
        if is_typo and others and standing in {"open", "late"}:
            self.figures[f"{standing} proofs that report a typo as a recovery"] += 1
            is_wanted = not self._is_fresh or len(vault.listed) >= vault.limit - 1
            may_rescue = (standing == "open" and is_wanted) or self.facts.is_disturbed
            self.require(may_rescue, "a typo is no recovery", standing)

    def ends(self, outcome: Outcome) -> None:
        facts = self.facts
        self.require(self._is_true(outcome), "the app is told the true cause", outcome)
        if outcome.warns(UNCONFIRMED):
            self.figures["writes that only one data center has confirmed"] += 1
            self.require(facts.is_disturbed or facts.reach < 2, "a warning has a cause", outcome)
        for vault in self.vaults:
            key = vault.active and self.passwords.content(vault, vault.active)[1]
            self.require(key in {None, KEY}, "the true key is kept")
        if facts.name in LOGINS:
            self._check_charged(outcome)
            if not outcome.has_failed:
                self._check_guesses(outcome)
            elif self._is_right:
                self._check_refusal(outcome)
            self._note_end(outcome)

    def _is_true(self, outcome: Outcome) -> object:
        facts, home, end = self.facts, self.home, outcome.end
        is_locked = home.record is not None and home.record.locked
        needs_three = len(self.vaults) > 1 or facts.name not in {"recover", "status", "delete"}
        has_changed = facts.is_disturbed or facts.name == "resume"
        truths = {
            bytes: lambda: end == KEY and self._is_right,
            Registered: lambda: home.active and home.active.registration_id == end.registration_id,
            errors.WrongPassword: lambda: (
                not self._is_right
                and (facts.is_disturbed or end.remaining == home.limit - len(home.listed))
            ),
            errors.Exhausted: lambda: home.active and not home.has_a_guess,
            errors.Locked: lambda: is_locked,
            errors.NotRegistered: lambda: not (home.active or is_locked),
            errors.SignInRequired: lambda: facts.has_old_sign_in,
            errors.Superseded: lambda: has_changed or home.active,
            errors.AlreadyRegistered: lambda: (
                (facts.name == "register" or has_changed) and home.active
            ),
            errors.Conflict: lambda: has_changed,
            errors.Refused: lambda: needs_three and facts.reach < 3,
            errors.Unfinished: lambda: facts.name != "recover",
            errors.Unavailable: lambda: facts.is_disturbed or (needs_three and facts.reach < 3),
        }
        if type(end) in truths:
            return truths[type(end)]()
        if outcome.has_failed:
            return facts.is_disturbed and isinstance(end, (Killed, *DEVICE_FAILURES))
        return facts.name != "delete" or home.active is None

    def _check_charged(self, outcome: Outcome) -> None:
        charged = getattr(outcome.end, "charged", None)
        self.require(not (charged == "no" and self._counted), "`charged: no` is true", outcome)
        if charged == "yes" and self._is_fresh and not self.facts.is_disturbed:
            is_paid = self.facts.typed in self._history.paid
            self.require(is_paid, "`charged: yes` is true", outcome)

    def _check_guesses(self, outcome: Outcome) -> None:
        facts, warns = self.facts, outcome.warns(COUNTED)
        left = set(self.home.listed) & {*self._listed, *self._counted}
        self.figures["logins"] += 1
        if not left:
            self.figures["logins that warn although no guess stays counted"] += warns
            self.require(facts.is_disturbed or not warns, "a warning has a cause", outcome)
            return
        if not self._had_a_guess:
            cause = "with no guess left"
        elif facts.has_old_sign_in:
            cause = "with an old sign-in"
        else:
            cause = "in a new typing" if self._is_fresh else "within a day of an interruption"
            self.require(not self._is_fresh, "a new typing gives the guesses back", outcome)
        how = "with a warning" if warns else "silently"
        self.figures[f"logins that leave guesses counted {how}, {cause}"] += 1
        self.figures[f"guesses that stay counted {how}"] += len(left)
        self.require(warns, "no guess stays counted silently", outcome)

    def _check_refusal(self, outcome: Outcome) -> None:
        """Check that a call with the right password had a valid reason to return no key (I13)."""
        if isinstance(outcome.end, errors.Superseded) and not self.facts.is_disturbed:
            self.require(not self._is_fresh, "a new typing is asked for once", outcome)
        if isinstance(outcome.end, errors.Exhausted):
            self.require(not self._has_attempt, "the last guess returns the key", outcome)

    def asks_again(self) -> None:
        cause = "in a new typing" if self._is_fresh else "within a day of an interruption"
        if self.facts.is_disturbed:
            cause = "in a disturbed call"
        self.figures[f"passwords that are asked for again, {cause}"] += 1

    def _note_end(self, outcome: Outcome) -> None:
        facts, history = self.facts, self._history
        is_told = isinstance(outcome.end, errors.WrongPassword | errors.Superseded)
        if facts.device_has_failed or isinstance(outcome.end, errors.Unfinished):
            history.typing_at = max(facts.date, history.typing_at or facts.date)
        else:
            history.typing_at = facts.date if outcome.has_failed and not is_told else None
        may_know = isinstance(outcome.end, errors.WrongPassword) or facts.device_has_failed
        if not outcome.has_failed or (may_know and not self._is_right):
            open_ones = history.unfinished.items()
            history.unfinished = {one: typed for one, typed in open_ones if typed != facts.typed}
