"""Compares the answers of the vault with the knowledge of the only client of an account.

The client knows which attempts were charged, which may have been, and which were not, so it has
bounds for the count. Every answer must be within these bounds (I4, I5, I7, I12), and so must the
shares that nodes gave (I1, I2). Contradictions are collected in `broken`.
"""

from __future__ import annotations

from dataclasses import dataclass, field
from typing import TYPE_CHECKING

from quorumvault_engines.encoding import b64u_decode

if TYPE_CHECKING:
    from collections.abc import Iterable

    from chaos.witness import Testimony


@dataclass
class EraAttempts:
    """The attempts of one era of a registration, grouped by whether they were charged."""

    registration_id: str
    era: int
    counted: set[str] = field(default_factory=set)
    """Attempts that the vault reported as charged."""
    doubtful: set[str] = field(default_factory=set)
    """Attempts of which it is unknown whether they were charged."""
    free: set[str] = field(default_factory=set)
    """Attempts that the vault reported as not charged, for every request."""

    @property
    def most(self) -> int:
        """The highest count that the vault may report."""
        return len(self.counted | self.doubtful)


@dataclass
class Expectation:
    """The knowledge of the account's only client."""

    name: str
    limit: int
    broken: list[str] = field(default_factory=list)
    password: bytes = b""
    backup_key: bytes = b""
    past: list[EraAttempts] = field(default_factory=list)
    now: EraAttempts | None = None
    used: int = 0
    """The last reported count of guesses."""

    @property
    def attempts(self) -> EraAttempts:
        """The attempts in the current era."""
        if self.now is None:
            raise ValueError(f"{self.name} has no acknowledged registration")
        return self.now

    def activated(
        self, registration_id: str, birth_era: int, password: bytes, backup_key: bytes
    ) -> None:
        """Record that a new registration has replaced the old key, and has no attempts yet."""
        self.password, self.backup_key = password, backup_key
        self._begin_era(EraAttempts(registration_id, birth_era + 1))

    def proven(self) -> None:
        """Record that a proof was accepted, which begins the next era with no attempts."""
        self._begin_era(EraAttempts(self.attempts.registration_id, self.attempts.era + 1))

    def ended(self) -> None:
        """Record that the account's key was deleted."""
        if self.now is not None:
            self.past.append(self.now)
        self.now = None

    def undone(self, era: int) -> None:
        """Record that the deleted key is back in this era, with the attempts that it had."""
        before = self.past[-1]
        self.now = EraAttempts(before.registration_id, era, {*before.counted}, {*before.doubtful})

    def _begin_era(self, attempts: EraAttempts) -> None:
        if self.now is not None:
            self.past.append(self.now)
        self.now = attempts

    def attempted(self, attempt_id: str, charged: str, *, replayed: bool | None = None) -> None:
        """Check the answer to one request for an attempt.

        Args:
            attempt_id: the attempt.
            charged: `yes`, `no` or `unknown`; without an answer `unknown`.
            replayed: from a successful answer.
        """
        attempts = self.attempts
        if replayed and attempt_id not in attempts.counted | attempts.doubtful:
            self._break(
                f"I12: attempt {attempt_id[:12]} was charged by a request that was answered `no`"
            )
        if replayed is False and attempt_id in attempts.counted:
            self._break(f"I5: attempt {attempt_id[:12]} was charged twice")
        if replayed is not None or charged == "yes":
            attempts.counted.add(attempt_id)
        elif charged == "unknown":
            attempts.doubtful.add(attempt_id)
        elif charged != "no":
            self._break(f"I12: `charged` is {charged!r}")
        if attempt_id in attempts.counted | attempts.doubtful:
            attempts.free.discard(attempt_id)
        else:
            attempts.free.add(attempt_id)

    def shown(self, remaining: int | None, era: int | None = None, where: str = "") -> None:
        """Check a count and an era that the vault reported after all earlier operations."""
        attempts = self.attempts
        if era is not None and era != attempts.era:
            self._break(f"I7: {where}: era {era}, the acknowledged operations give {attempts.era}")
        if remaining is None:
            return
        self.used = used = self.limit - remaining
        if not len(attempts.counted) <= used <= attempts.most:
            self._break(
                f"I5: {where}: {used} guesses counted, but between {len(attempts.counted)} and "
                f"{attempts.most} were made in era {attempts.era}"
            )

    def recovered(self, backup_key: bytes, where: str) -> None:
        """Check the key from a recovery."""
        if backup_key != self.backup_key:
            self._break(f"I4: {where}: recovered another key than the acknowledged one")

    def refused(self, what: str) -> None:
        """Record the violation that the vault has refused a request which it must accept."""
        self._break(f"I4: {what}")

    def _break(self, what: str) -> None:
        self.broken.append(f"account {self.name}: {what}")

    def judge(self, testimony: Testimony) -> None:
        """Record a violation if nodes gave shares for attempts that the vault did not count.

        The client must have read the account's count of guesses after its last attempt.
        """
        givers = {each.attempt_id: seats for each, seats in testimony.given.items()}
        evaluated = testimony.evaluated()
        for attempts in (*self.past, *([] if self.now is None else [self.now])):
            made = evaluated.get((_hex(attempts.registration_id), attempts.era), set())
            told = {_hex(each) for each in attempts.counted | attempts.doubtful}
            if not made <= told:
                self._break(
                    f"I1: {len(made - told)} uncounted guesses were evaluated in era {attempts.era}"
                )
            if attempts is self.now and len(made) > self.used:
                self._break(f"I1: {len(made)} guesses were evaluated, but {self.used} counted")
            for attempt_id in attempts.free:
                if _hex(attempt_id) in givers:
                    self._break(f"I2: the uncharged attempt {attempt_id[:12]} got a share")


def verdict(expectations: Iterable[Expectation], testimony: Testimony, limit: int) -> list[str]:
    """All contradictions of a run; empty if no rule was broken."""
    broken = testimony.violations(limit)
    for each in expectations:
        each.judge(testimony)
        broken += each.broken
    return broken


def _hex(text: str) -> str:
    return b64u_decode(text, 32).hex()
