"""Rates how hard a password is to guess (zxcvbn: Wheeler, USENIX Security 2016).

The vault allows few guesses (10 by default), so a score of 2 would be enough against strangers. We
require 3, because an attacker may know the user. No result or error contains any part of the
password (I11).
"""

from __future__ import annotations

from dataclasses import dataclass
from typing import TYPE_CHECKING, Final, Literal

from quorumvault import _arguments
from quorumvault._tracebacks import hides_secrets
from quorumvault.backup.errors import WeakPassword

if TYPE_CHECKING:
    from collections.abc import Sequence

MIN_SCORE: Final = 3
MIN_CHARACTERS: Final = 8

MAX_RATED: Final = 64
"""Longest text for zxcvbn, whose run time grows faster than the square of the length."""

MAX_HINTS: Final = 32

Score = Literal[0, 1, 2, 3, 4]

WORDS: Final = ("very weak", "weak", "fair", "good", "strong")
"""A word for each score."""


@dataclass(frozen=True, slots=True)
class Strength:
    """How hard a password is to guess.

    Attributes:
        score: 0 (it is a common password) to 4.
        advice: sentences for the user; empty for a good password.
        crack_time: how long guessing would take at ten thousand guesses a second, such as "3
            hours". The vault allows far fewer guesses.

    """

    score: Score
    advice: tuple[str, ...]
    crack_time: str

    @property
    def word(self) -> str:
        """The score as a word, "very weak" to "strong"."""
        return WORDS[self.score]

    @property
    def enough(self) -> bool:
        """Whether the score is high enough for `check_strength`; the length is not checked."""
        return self.score >= MIN_SCORE


@hides_secrets
def rate(password: str | bytes, hints: Sequence[str] = ()) -> Strength:
    """Rate a password, in well under a second for any length.

    Args:
        password: the password as typed. Of a long password, the first and the last 64 characters
            are rated separately, and the better rating counts.
        hints: words that an attacker would try, such as names and dates. At most 32 hints are used,
            and at most 64 characters of each.

    """
    text = password.decode("utf-8", "replace") if isinstance(password, bytes) else password
    if not text:
        return Strength(0, ("Type a password.",), "no time")

    from zxcvbn import zxcvbn  # noqa: PLC0415 - its word lists take a fifth of a second to load

    hints = _arguments.several(hints, "hints", lambda hint, name: _arguments.text(hint or "", name))
    known = [hint[:MAX_RATED] for hint in hints[:MAX_HINTS] if hint]
    parts = {text[:MAX_RATED], text[-MAX_RATED:]}
    best = max((zxcvbn(part, user_inputs=known) for part in parts), key=lambda r: r["guesses"])
    feedback = best["feedback"]
    weak = best["score"] < MIN_SCORE
    sentences = (feedback["warning"], *feedback["suggestions"]) if weak else ()
    advice = tuple(f"{sentence.rstrip('.')}." for sentence in sentences if sentence)
    crack_time = best["crack_times_display"]["offline_slow_hashing_1e4_per_second"]
    return Strength(best["score"], advice, crack_time)


def require(password: str | bytes, hints: Sequence[str] = ()) -> Strength:
    """Rate a password, and refuse a weak one.

    Raises:
        WeakPassword: fewer than 8 characters, or a score below 3 (of 4).

    """
    strength = rate(password, hints)
    text = password.decode("utf-8", "replace") if isinstance(password, bytes) else password
    if len(text) < MIN_CHARACTERS:
        raise WeakPassword(
            f"the password is too short: it needs at least {MIN_CHARACTERS} characters;"
            " a few unusual words are good",
            score=strength.score,
            advice=strength.advice,
        )
    if not strength.enough:
        advice = " ".join(strength.advice) or "Add another word or two; unusual ones are better."
        raise WeakPassword(
            f"the password is too easy to guess ({strength.word}). {advice}",
            score=strength.score,
            advice=strength.advice,
        )
    return strength
