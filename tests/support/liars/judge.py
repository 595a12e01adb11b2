"""Judges a run by its traffic, the phone's Argon2id runs and the results of its calls.

The judge checks the bound of crypto.md, One proof, and rules I6, I12 and I13. It knows nothing of
how a client works, so it treats every release alike.
"""

from __future__ import annotations

import math
from collections import Counter, defaultdict
from dataclasses import dataclass, replace
from uuid import UUID

from chaos.conformance.wire import Call, Reply
from quorumvault import Registered, errors
from quorumvault_engines.encoding import b64u_encode
from quorumvault_engines.identifiers import attempt_id
from tests.support.liars.vault import LedgerVault
from tests.support.sdk.client import Killed
from tests.support.seeded_runs.accounts import KEY, OTHER_KEY, Passwords, account
from tests.support.seeded_runs.app import DEVICE_FAILURES, Outcome
from tests.support.seeded_runs.verdict import UNCONFIRMED, Verdict

ENDS_A_TYPING = (errors.WrongPassword, errors.Superseded, errors.Locked, errors.NotRegistered)
OPENED_WITHIN_S = 0.05
"""If Argon2id runs within this time of an answer, the phone is taken to be opening that answer.

The time allows for a few requests in between, each of which takes 0.01 s.
"""


@dataclass(frozen=True)
class Occasion:
    """Identifies a call, the typed password that it uses, and the user's latest permit.

    The user *permits* one more proof by typing another password, by using another phone, or by
    typing again after the last typing has ended (client.md, One typing).
    """

    call: int = 0
    typing: int = 0
    permit: int = 0
    password: str = ""


class Judge(Verdict):
    """Judges one run with liars. For each limit, it records the highest value that was reached."""

    def __init__(
        self,
        vaults: list[LedgerVault],
        passwords: Passwords,
        liars: tuple[int, ...],
        *,
        forges: bool,
    ) -> None:
        super().__init__()
        self.vaults, self.liars, self.forges = vaults, liars, forges
        self.content = passwords.content
        self.may_be_deleted = self.has_false_receipt = self.has_wrong_share = False
        self.typings: Counter[str] = Counter()
        self.now = Occasion()
        self._tallies: dict[tuple, set] = defaultdict(set)
        self._sent: dict[bytes, Occasion] = {}
        self._signatures: set[str] = set()
        self._unfinished: set[bytes] = set()
        self._impostors: set[int] = set()
        self._unopened: list[tuple[float, tuple[UUID, int] | None]] = []
        self._opened: tuple[tuple[UUID, int], float] | None = None
        self._has_cost = self._got_a_key = False
        self._superseded_in_a_row = 0

    def _tally(self, rule: str, scope: tuple, item: object, most: int) -> None:
        items = self._tallies[rule, *scope]
        items.add(item)
        self.figures[rule] = max(self.figures[rule], len(items))
        self.require(len(items) <= most, rule, f"more than {most}")

    # ------------------------------------------------------------ the user

    def types(self, password: str) -> None:
        self.typings[password] += 1
        permit = self.now.permit + (password != self.now.password)
        self.now = Occasion(self.now.call, self.now.typing + 1, permit, password)

    def changes_phone(self) -> None:
        self.permits()
        self.has_false_receipt = False
        self._unfinished.clear()
        self._superseded_in_a_row = 0

    def permits(self) -> None:
        self.now = replace(self.now, permit=self.now.permit + 1)

    @property
    def _forms(self) -> int:
        return 1 if self.now.password.isascii() else 2

    # ------------------------------------------------------------ the vaults

    @property
    def home(self) -> LedgerVault:
        """The vault that currently serves the account."""
        return next((each for each in self.vaults if each.look_from().active), self.vaults[0])

    def _is_right(self, vault: LedgerVault) -> bool:
        return bool(vault.active) and self.content(vault, vault.active)[0] == self.now.password

    def counts_guess(self, vault: LedgerVault, attempt: bytes) -> None:
        if not vault.evaluates(attempt):
            return
        password, _ = self.content(vault, vault.active)
        per_list = vault.limit
        if self.forges:
            per_list = len(vault.replicas) * vault.limit / vault.honest_shares_needed
        most = math.floor(per_list) + self.typings[password] * math.ceil(per_list)
        self._tally("counted guesses", (vault.cluster_id, password), attempt, most)

    def shows_another_account(self, node: int) -> None:
        self._impostors.add(node)

    # ------------------------------------------------------------ a call

    def begins(self) -> None:
        self.now = replace(self.now, call=self.calls)
        self._has_cost = self._got_a_key = False
        self._unopened.clear()

    def sees(self, vault: LedgerVault, call: Call, reply: Reply | None, now: float) -> None:
        self._counts_try()
        if call.step == "attempt":
            self._sees_attempt(vault, call, reply, now)
        self._got_a_key |= call.step == "proof" and reply is not None and reply.status == 200
        if call.step == "proof" and call.body["signature"] not in self._signatures:
            self._signatures.add(call.body["signature"])
            # The proof may be from an earlier call that was killed.
            signed = self._sent[call.path_id]
            for rule, number in (
                ("proofs in a call", signed.call),
                ("proofs for a typed password", signed.typing),
                ("proofs without the user's permit", signed.permit),
            ):
                self._tally(rule, (vault.cluster_id, number), call.body["signature"], 1)

    def _sees_attempt(self, vault: LedgerVault, call: Call, reply: Reply | None, now: float):
        attempt = attempt_id(vault.record_id, call.binary("ke1"))
        said = reply.json() if reply else {}
        self._sent[attempt] = self.now
        # A client cannot detect that a liar has counted an attempt and denies it (I13).
        if vault.last_counted is call and said.get("charged") != "no":
            self._has_cost = True
            scope = vault.cluster_id, self.now.typing
            self._tally("guesses that a typed password costs", scope, attempt, self._forms)
        if self._is_right(vault) and said.get("charged") != "no":
            self._unfinished.add(attempt)
        if "ke2" in said:
            made_up = account(vault.cluster_id, "a guess", OTHER_KEY).active.registration_id
            is_guess = said["registration_id"] == b64u_encode(made_up)
            seat = (vault.cluster_id, call.node) if is_guess else None
            self._unopened.append((now + reply.delay_s, seat))

    def stretches(self, now: float) -> None:
        """Record that the phone runs Argon2id.

        If exactly one answer has just arrived and it is forged, the phone is opening that answer.
        """
        arrived = [seat for at, seat in self._unopened if 0 <= now - at + 1e-6 < OPENED_WITHIN_S]
        self._unopened.clear()
        if len(arrived) == 1 and (seat := arrived[0]):
            self._opened = seat, now

    def _counts_try(self) -> None:
        """Count the password guess that a liar has made by forging an answer.

        The liar learns whether the guess was right from whether the phone sends a proof. So the
        guess counts only once the phone has had the chance to send one.
        """
        if self._opened:
            (seat, now), self._opened = self._opened, None
            for rule, number in (
                ("uncounted guesses of a seat in a call", self.now.call),
                ("uncounted guesses of a seat for a typed password", self.now.typing),
            ):
                self._tally(rule, (*seat, number), now, self._forms)

    def ends(self, outcome: Outcome, *, last_effect: str, was_disturbed: bool) -> None:
        """Check the result or error of a call.

        `was_disturbed` is true if an honest node's answer was hindered, or if another device logged
        in during the call.
        """
        end = outcome.end
        if isinstance(end, (Killed, *DEVICE_FAILURES)):
            self._opened = None
        self._counts_try()
        seems_free = getattr(end, "charged", None) == "no"
        self.require(not (seems_free and self._has_cost), "`charged` is true", repr(end))
        self._check_key(end)
        if not self.forges:
            self._check_what_was_told(outcome, was_disturbed=was_disturbed)
        has_result = isinstance(end, bytes | Registered)
        died_with_it = isinstance(end, Killed) and last_effect == "save"
        if has_result or died_with_it or isinstance(end, ENDS_A_TYPING):
            self.permits()
        if has_result or isinstance(end, errors.WrongPassword):
            # After a disturbed call, the phone may have saved the answer with the wrong share.
            self.has_wrong_share &= was_disturbed
        # A client forgets its unfinished attempts once it has a key, even if a liar has given it
        # the key of another account (I13).
        if has_result or (died_with_it and self._got_a_key):
            self._unfinished.clear()

    def deletes(self, outcome: Outcome, rule: str, *, was_disturbed: bool) -> None:
        """Check that the key is really gone if the client has reported a successful deletion.

        The key may remain only if the call was disturbed, and the client has warned that no second
        node confirmed the deletion.
        """
        if not (outcome.has_failed or self.forges) and len(self.liars) == 1:
            is_excused = was_disturbed and outcome.warns(UNCONFIRMED)
            self.require(self.home.active is None or is_excused, rule, outcome)

    def _check_key(self, end: object) -> None:
        keys = {
            self.content(vault, each.record.active)[1]
            for vault in self.vaults
            for each in vault.replicas.values()
            if each.record and each.record.active
        }
        if len(self._impostors) < 2:  # Two lying seats could confirm a false key.
            is_deleted = self.may_be_deleted and not keys
            self.require(keys == {KEY} or is_deleted, "the true key is kept", keys)
        if isinstance(end, bytes):
            is_explained = end == OTHER_KEY and bool(self._impostors)
            self.require(end == KEY or is_explained, "the app gets the true key", end)

    def _check_what_was_told(self, outcome: Outcome, *, was_disturbed: bool) -> None:
        end, home, is_alone = outcome.end, self.home, len(self.liars) == 1
        match end:
            case Registered() if was_disturbed and outcome.warns(UNCONFIRMED):
                is_true = True
            case Registered() if is_alone or end.confirmed:
                is_true = home.active and end.registration_id == home.active.registration_id
            case errors.WrongPassword() if is_alone:
                # The node that gave a wrong share can itself confirm the wrong result (I13).
                is_true = self.has_wrong_share or not (end.verified and self._is_right(home))
            case errors.Locked() | errors.NotRegistered() if is_alone and not was_disturbed:
                is_true = home.active is None
            case _:
                # A plain VaultError is an internal error.
                is_true = type(end) is not errors.VaultError
        self.require(is_true, "the app is told the truth", repr(end))
        is_blocked = isinstance(end, errors.Superseded) and is_alone and not was_disturbed
        self._superseded_in_a_row = self._superseded_in_a_row + 1 if is_blocked else 0
        self.require(self._superseded_in_a_row < 3, "typing again gets past one liar", end)

    @property
    def owes_the_key(self) -> bool:
        """Whether the user must still be able to recover the key (I13).

        That needs a remaining guess, or an unfinished attempt with the right password. With two
        liars such an attempt is not enough, because they can make the client drop it.
        """
        home = self.home
        if self.forges or home.active is None or self.content(home, home.active)[1] != KEY:
            return False
        counted = set(home.record.attempts)
        has_attempt = len(self.liars) == 1 and bool(counted & self._unfinished)
        return len(counted) < home.limit or has_attempt
