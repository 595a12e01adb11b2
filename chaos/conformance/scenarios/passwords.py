"""Conformance scenarios for encoding a password and for changing it.

Keyboards encode the same password differently, so a client must normalize it (RFC 8265,
OpaqueString).
"""

from __future__ import annotations

import os
from typing import Final

from chaos.conformance.scenarios.group import Group
from chaos.conformance.scenarios.unreliable import kill_at
from chaos.conformance.trial import OTHER_PASSWORD, Trial

SCENARIOS: Final = Group("passwords")

_NFC: Final = "correct horse battery st\u00e4ple"
_NFD: Final = "correct horse battery sta\u0308ple"
_IN_CONTEXT: Final = (
    "\u0915\u094d\u200d \u0915\u094d\u200c \u0645\u06cc\u200c\u0631 l\u00b7l \u0375\u03b1"
    " \u05d2\u05f3 \u30a2\u30fb \u0661\u0662"
)
"""Each code point that the profile allows only in some context, in such a context."""
_REFUSED: Final = (
    *"\t\u0600\U00050000\uf8ff\u2028\u2029\u034f\u1100\ua960\ud7b0\u0640\u3031",
    *"\u200d\u200c\u00b7\u0375\u05f3\u30fb",
    "\u0661\u06f1",
)
"""An example of each kind of character that the OpaqueString profile refuses after a Latin
letter."""


def _typed(trial: Trial, typed: str, prepared: str) -> None:
    trial.task("register", "ok", password=typed)
    trial.other.expect_key(prepared.encode(), trial.key)
    trial.task("recover", "ok", password=typed)


@SCENARIOS.add(
    "password-nfc",
    "The keyboard types a letter and its accent as two code points.",
    "Normalise the password to NFC.",
)
def _nfc(trial: Trial) -> None:
    _typed(trial, _NFD, _NFC)


@SCENARIOS.add(
    "password-spaces",
    "The password has a no-break space and an ideographic space.",
    "Replace every space of category Zs by U+0020.",
)
def _spaces(trial: Trial) -> None:
    _typed(trial, "correct\u00a0horse\u3000battery st\u00e4ple", _NFC)


@SCENARIOS.add(
    "password-unchanged",
    "The password has capitals, a full-width letter, a ligature, an emoji and outer spaces.",
    "Do not trim the password, change its case or use NFKC.",
)
def _unchanged(trial: Trial) -> None:
    typed = " Correct  \uff28orse \ufb01ve \U0001f511 "
    _typed(trial, typed, typed)


@SCENARIOS.add(
    "password-outside-profile",
    "The password is in NFD and has an emoji with a variation selector.",
    "Encode text that the profile refuses as it was typed.",
)
def _outside_profile(trial: Trial) -> None:
    typed = f"{_NFD} \u2764\ufe0f"
    _typed(trial, typed, typed)


@SCENARIOS.add(
    "password-in-context",
    "The password has joiners, middle dots and Arabic digits where the profile allows them.",
    "Prepare text that the profile allows, by the contextual rules of RFC 5892.",
)
def _in_context(trial: Trial) -> None:
    _typed(trial, f"{_NFD}{_IN_CONTEXT}", f"{_NFC}{_IN_CONTEXT}")


@SCENARIOS.add(
    "password-refused",
    "The password is in NFD, and ends with each kind of code point that the profile refuses.",
    "Test for every row of the table, and encode such text as it was typed.",
)
def _refused(trial: Trial) -> None:
    for ending in _REFUSED:
        trial.register(f"{_NFD}{ending}")


@SCENARIOS.add(
    "password-unicode-version",
    "The password is in NFD, and has an emoji of Unicode 14.0; then one of Unicode 15.0.",
    "Prepare text of Unicode 14.0; encode newer text as it was typed, on every runtime.",
)
def _unicode_version(trial: Trial) -> None:
    _typed(trial, f"{_NFD}\U0001fae0", f"{_NFC}\U0001fae0")
    trial.register(f"{_NFD}\U0001fa77")


@SCENARIOS.add(
    "password-longest",
    "The password has 4,096 bytes, and NFC would make it longer.",
    "Accept 4,096 bytes; if the prepared text has more, encode it as it was typed.",
)
def _longest(trial: Trial) -> None:
    typed = "\u0958" + "x" * 4093
    _typed(trial, typed, typed)


@SCENARIOS.add(
    "password-second-form",
    "An earlier client registered the password in NFD.",
    "After a wrong guess, try the second form once if at least three guesses remain.",
    feature="second-form",
)
def _second_form(trial: Trial) -> None:
    trial.given_key(_NFD)
    trial.task("recover", "ok", password=_NFD, guesses=2)
    trial.other.guess(6)
    trial.task("recover", "ok", password=_NFC, guesses=2)


@SCENARIOS.add(
    "password-no-nfd-guess",
    "The vault never had a client of 0.1.0, and the user mistypes a password with an accent.",
    "If `nfd_guess` is false, do not try the NFD of a password that was typed in NFC.",
    feature="nfd-setting",
)
def _no_nfd_guess(trial: Trial) -> None:
    trial.given_key()
    trial.task("recover", "wrong-password", password=_NFC, remaining=9, nfd_guess=False)


@SCENARIOS.add(
    "password-last-guesses",
    "A wrong password with two forms leaves two guesses.",
    "Do not try the second form if fewer than three guesses remain.",
)
def _last_guesses(trial: Trial) -> None:
    trial.given_key()
    trial.other.guess(7)
    trial.task("recover", "wrong-password", password=_NFC, remaining=2)


@SCENARIOS.add(
    "change-password",
    "A new device changes the password: with a wrong old one, the right one, and with a kill.",
    "Recover the key with the old password, and register that key under the prepared new one.",
    "status-delete-change",
    feature="password-change",
)
def _change(trial: Trial) -> None:
    trial.given_key()
    trial.task(
        "change-password",
        "wrong-password",
        password=OTHER_PASSWORD,
        new_password=_NFD,
        never="put",
        remaining=9,
    )
    trial.task("change-password", "ok", new_password=_NFD)
    trial.other.expect_key(_NFC.encode(), trial.key)
    kill_at(trial, "put", "change-password", _NFD, new_password=OTHER_PASSWORD)
    trial.other.expect_key(_NFC.encode(), trial.key)
    trial.task("resume", "ok", never="start")
    trial.other.expect_key(OTHER_PASSWORD.encode(), trial.key)


@SCENARIOS.add(
    "change-overtaken",
    "Another device registers a new key just after the old password was proven.",
    "Replace only the registration from which the key was recovered.",
    "status-delete-change",
    feature="password-change",
)
def _change_overtaken(trial: Trial) -> None:
    trial.given_key()
    trial.after("proof", lambda: trial.other.register(OTHER_PASSWORD.encode(), os.urandom(32)))
    outcomes: Final = "already-registered", "conflict", "superseded"
    trial.task("change-password", *outcomes, new_password=_NFC, never="activation")
