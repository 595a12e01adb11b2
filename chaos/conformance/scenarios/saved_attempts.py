"""A right guess is interrupted, and the user then mistypes: the key must still come back (I13)."""

from __future__ import annotations

from typing import TYPE_CHECKING, Final

from chaos.conformance.scenarios.group import Group
from chaos.conformance.scenarios.unreliable import kill_at
from chaos.conformance.trial import OTHER_PASSWORD, Trial
from chaos.conformance.vault import open_sealed
from chaos.conformance.wire import ok

if TYPE_CHECKING:
    from chaos.conformance.trial import Answer
    from chaos.conformance.wire import Call, Reply

SCENARIOS: Final = Group("saved-attempts", feature="saved-attempts")


def _interrupt(trial: Trial, step: str, *, guesses: int, arrives: bool = True) -> None:
    """Start a recovery with the right password, and kill the client at this step.

    Before that, another device uses up all but `guesses` guesses.
    """
    trial.given_key()
    trial.other.guess(trial.vault.limit - guesses)
    kill_at(trial, step, "recover", arrives=arrives)


@SCENARIOS.add(
    "typo-after-attempt",
    "The client is killed during a right guess. A typo then uses the last guess.",
    "Keep the saved attempt when another password is typed.",
)
def _typo_after_attempt(trial: Trial) -> None:
    _interrupt(trial, "attempt", guesses=2)
    trial.task("recover", "wrong-password", password=OTHER_PASSWORD, remaining=0)
    trial.task("recover", "ok", guesses=0)


@SCENARIOS.add(
    "typo-after-last-attempt",
    "The client is killed during the last guess, which is right. A typo is then refused.",
    "After `exhausted`, drop only the attempt that was refused.",
)
def _typo_after_last_attempt(trial: Trial) -> None:
    _interrupt(trial, "attempt", guesses=1)
    trial.task("recover", "exhausted", password=OTHER_PASSWORD)
    trial.task("recover", "ok", guesses=0)


@SCENARIOS.add(
    "typo-after-proof",
    "The proof of the last guess is saved, but does not arrive. The user then mistypes.",
    "First send a saved proof, whatever password was typed, and report no tampering.",
    "recovery",
)
def _typo_after_proof(trial: Trial) -> None:
    _interrupt(trial, "proof", guesses=1, arrives=False)
    remaining = trial.vault.limit - 1
    trial.task("recover", "wrong-password", password=OTHER_PASSWORD, remaining=remaining)
    trial.task("recover", "ok")


@SCENARIOS.add(
    "typo-after-pretended-proof",
    "As typo-after-proof, but the first node only pretends to accept the proof.",
    "Send a saved proof whose answer you cannot open to two data centers.",
    "recovery",
)
def _typo_after_pretended_proof(trial: Trial) -> None:
    def pretend(_: Call, __: Answer) -> Reply | None:
        if (active := trial.vault.active) is None:
            return None
        return ok(
            wrapped_key=open_sealed(active.sealed)[2],
            registration_id=active.registration_id,
            receipt=trial.vault.receipt(),
        )

    _interrupt(trial, "proof", guesses=1, arrives=False)
    trial.fault("proof", pretend)
    trial.task("recover", "wrong-password", password=OTHER_PASSWORD)
    trial.task("recover", "ok")


@SCENARIOS.add(
    "unsaved-repetition",
    "An attempt is saved, but has not arrived. When it is repeated, the state cannot be saved.",
    "Save the state before a saved attempt is sent again, because its proof needs a save too.",
    "recovery",
)
def _unsaved_repetition(trial: Trial) -> None:
    _interrupt(trial, "attempt", guesses=1, arrives=False)
    trial.task("recover", "not-saved", never="attempt", saves_fail=True)
    trial.task("recover", "ok", guesses=0)
