"""Scenarios in which the client must not act on the word of a single node.

That node invites a further try, makes the last guess look wrong, or pretends a deletion.
"""

from __future__ import annotations

from typing import Final

from chaos.conformance.scenarios.group import Group
from chaos.conformance.scenarios.one_proof import offer_second_try, unopenable
from chaos.conformance.trial import Trial, require
from chaos.conformance.wire import ok, problem

SCENARIOS: Final = Group("recovery", feature="second-opinions")


@SCENARIOS.add(
    "one-try-repeated",
    "One node answers for a wrong password, and the others ask for a sign-in. The app repeats.",
    "Save which data centers have had their try, and leave them out until the typing ends.",
    "one-typing",
)
def _repeated(trial: Trial) -> None:
    offer_second_try(trial, problem(401, "sign-in-required"))
    liar = trial.vault.interfere
    for guesses in (1, 0):
        trial.vault.interfere = liar
        trial.task("recover", "sign-in-required", never="proof", guesses=guesses)
    trial.task("recover", "ok", guesses=0)


@SCENARIOS.add(
    "spoiled-last-guess",
    "One node spoils the first answer to the last guess with its share, and gives the second.",
    "If no guess remains, ask a third data center unless two answers are `verified`.",
)
def _spoiled(trial: Trial) -> None:
    trial.given_key()
    for _ in range(trial.vault.limit - 1):
        trial.other.guess()
    trial.fault("attempt", lambda _, answer: unopenable(answer).but(verified=False), nodes=2)
    trial.task("recover", "ok")


@SCENARIOS.add(
    "pretended-deletion",
    "One node says that it has deleted the record, and has not.",
    "Read the record in another data center, and delete it there if it is not empty.",
    "status-delete-change",
)
def _pretended(trial: Trial) -> None:
    vault = trial.vault
    trial.task("register", "ok")
    trial.fault("delete", lambda *_: ok(state="none", era=vault.era + 1, receipt=vault.receipt()))
    trial.task("delete", "ok")
    require(vault.active is None, "the vault still has the key")
