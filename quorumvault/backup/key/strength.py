"""Rates how hard a password is to guess (zxcvbn: Wheeler, USENIX Security 2016).

The vault allows few guesses (10 by default), so a score of 2 would be enough against strangers. We
require 3, because an attacker may know the user. No result or error contains any part of the
password (I11).

zxcvbn knows only words in Latin letters, and takes ten guesses for any other character. That is too
many for a word in another alphabet, and too few for a Chinese one, so we correct it by script.
"""

from __future__ import annotations

import math
import unicodedata
from dataclasses import dataclass
from typing import TYPE_CHECKING, Final, Literal

from quorumvault import _arguments
from quorumvault._internal import is_weak_password
from quorumvault._tracebacks import hides_secrets
from quorumvault.backup.errors import WeakPassword

if TYPE_CHECKING:
    from collections.abc import Sequence

    from zxcvbn import Result

MIN_SCORE: Final = 3
MIN_CHARACTERS: Final = 8

MAX_RATED: Final = 64
"""Longest text for zxcvbn, whose run time grows faster than the square of the length."""

MAX_HINTS: Final = 32

GUESSES_PER_CHARACTER: Final = 10
"""What zxcvbn takes for a character that is part of no pattern."""
GUESSES_PER_LETTER: Final = 5
"""In an alphabet whose words zxcvbn lacks. Six letters then count as one of 15,000 words."""
GUESSES_BY_SCRIPT: Final = {
    "LATIN": GUESSES_PER_CHARACTER,
    "HIRAGANA": GUESSES_PER_CHARACTER,
    "KATAKANA": GUESSES_PER_CHARACTER,
    "CJK": 20,
    "HANGUL": 20,
}
"""The guesses per letter for the scripts to which `GUESSES_PER_LETTER` does not apply. A script is
identified by the first word of the letter's name in Unicode."""

COMMON: Final = "This is a very common password."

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

    # Its word lists take a fifth of a second to load.
    from zxcvbn import feedback, time_estimates, zxcvbn  # noqa: PLC0415

    hints = _arguments.several(hints, "hints", lambda hint, name: _arguments.text(hint or "", name))
    known = [_plain(hint)[:MAX_RATED] for hint in hints[:MAX_HINTS] if hint]
    plain = _plain(text)
    parts = {plain[:MAX_RATED], plain[-MAX_RATED:]}
    best = max((zxcvbn(part, user_inputs=known) for part in parts), key=_guesses)
    is_common = is_weak_password(text.encode(errors="replace").decode())  # without surrogates
    estimate = time_estimates.estimate_attack_times(1 if is_common else _guesses(best))
    found = feedback.get_feedback(estimate["score"], best["sequence"])
    warning = found["warning"] or (COMMON if is_common and len(text) >= MIN_CHARACTERS else "")
    sentences = (warning, *found["suggestions"])
    advice = tuple(f"{sentence.rstrip('.')}." for sentence in sentences if sentence)
    crack_time = estimate["crack_times_display"]["offline_slow_hashing_1e4_per_second"]
    return Strength(estimate["score"], advice, crack_time)


def _plain(text: str) -> str:
    """The text with composed letters, and with ordinary ones in place of full-width ones."""
    return unicodedata.normalize("NFKC", text)


def _guesses(result: Result) -> float:
    """Return zxcvbn's estimate of the guesses needed, corrected for letters of other scripts."""
    unmatched = (each["token"] for each in result["sequence"] if each["pattern"] == "bruteforce")
    factors = (_guesses_for(each) / GUESSES_PER_CHARACTER for each in "".join(unmatched))
    return float(result["guesses"]) * math.prod(factors)


def _guesses_for(character: str) -> int:
    if unicodedata.category(character)[0] not in "LM":  # neither a letter nor a vowel sign
        return GUESSES_PER_CHARACTER
    script = unicodedata.name(character, "").partition(" ")[0]
    return GUESSES_BY_SCRIPT.get(script, GUESSES_PER_LETTER)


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
