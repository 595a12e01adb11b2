"""Scenarios in which an attacker tries to choose the OPRF key of a registration.

The attacker has the vault's TLS keys, and at most two of its seats.
"""

from __future__ import annotations

from functools import partial
from typing import TYPE_CHECKING, Final

from chaos.conformance.scenarios.dishonest import ALL, other_evaluation
from chaos.conformance.scenarios.group import Group
from chaos.conformance.stand_ins import StandIns
from chaos.conformance.trial import OTHER_PASSWORD, PASSWORD, Trial
from chaos.conformance.vault import SEATS

if TYPE_CHECKING:
    from chaos.conformance.trial import Answer
    from chaos.conformance.wire import Call, Reply

SCENARIOS: Final = Group("signed-shares", feature="signed-shares")


@SCENARIOS.add(
    "signed-two-down",
    "The app has the signing keys, and two data centers are down.",
    "The signed shares of any three seats are enough.",
)
def _two_down(trial: Trial) -> None:
    trial.given_signing_keys()
    trial.vault.down = {1, 3}
    trial.task("register", "ok")
    trial.vault.down = set()
    trial.other.expect_key(PASSWORD.encode(), trial.key)


@SCENARIOS.add(
    "signed-one-liar",
    "One node answers the start with another evaluation.",
    "Ask the other seats, and continue with three that agree.",
)
def _one_liar(trial: Trial) -> None:
    def lie(_: Call, answer: Answer) -> Reply:
        reply = answer()
        return reply.but(response=other_evaluation(reply.json()["response"]))

    trial.given_signing_keys()
    trial.fault("start", lie)
    trial.register()


def _stand_ins(trial: Trial, seats: tuple[int, ...]) -> StandIns:
    trial.given_signing_keys()
    stand_ins = StandIns(trial.vault, seats)
    trial.fault("start", stand_ins.answer, nodes=ALL)
    return stand_ins


def _without_shares(operation: str, trial: Trial) -> None:
    if operation != "register":
        trial.given_key()
    _stand_ins(trial, ()).vault.unsigned = set(SEATS)
    if operation == "register":
        trial.task("register", "tampered", never="put")
    else:
        trial.task("change-password", "tampered", never="put", new_password=OTHER_PASSWORD)


for _name, _operation in (("signed-no-share", "register"), ("signed-change", "change-password")):
    SCENARIOS.add(
        _name,
        f"In `{_operation}`, servers with nothing but TLS keys answer the start without shares.",
        "With signing keys, never accept a start without signed shares.",
    )(partial(_without_shares, _operation))


@SCENARIOS.add(
    "signed-by-two",
    "Two dishonest seats also pose as the other three, with shares that fit their own key.",
    "Verify each share's signature with the key of the seat that gave it.",
)
def _signed_by_two(trial: Trial) -> None:
    _stand_ins(trial, (1, 4))
    trial.task("register", "tampered", never="put")


@SCENARIOS.add(
    "signed-result",
    "All seats give their true shares, but with an evaluation under a key of the attacker.",
    "Combine the three shares yourself, and compare the result with `response`.",
)
def _signed_result(trial: Trial) -> None:
    _stand_ins(trial, (1, 4)).relays = True
    trial.task("register", "tampered", never="put")


@SCENARIOS.add(
    "signed-wrong-proof",
    "The shares are signed and fit the evaluation, but their proofs are for other points.",
    "Verify each share's proof.",
)
def _wrong_proof(trial: Trial) -> None:
    def lie(_: Call, answer: Answer) -> Reply:
        reply = answer()
        share = reply.json()["share"]
        return reply.but(share=share | {"point": share["element"]})

    trial.given_signing_keys()
    trial.fault("start", lie, nodes=ALL)
    trial.task("register", "tampered", never="put")
