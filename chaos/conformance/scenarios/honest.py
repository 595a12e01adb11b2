"""A healthy, honest vault, and the user's other devices."""

from __future__ import annotations

import os
from functools import partial
from typing import TYPE_CHECKING, Final

from chaos.conformance.scenarios.group import Group
from chaos.conformance.trial import OTHER_PASSWORD, Trial, require
from chaos.conformance.vault import SEATS, THRESHOLD

if TYPE_CHECKING:
    from chaos.conformance.trial import Answer
    from chaos.conformance.wire import Call, Reply

SCENARIOS: Final = Group()


@SCENARIOS.add(
    "status",
    "Three of ten guesses are used.",
    "Report `guesses_remaining` of GET /v1/record.",
    "status-delete-change",
)
def _status(trial: Trial) -> None:
    trial.given_key()
    trial.other.guess(3)
    trial.task("status", "ok", remaining=7)


@SCENARIOS.add(
    "register",
    "The account has no key yet, and the nodes do not say `can_activate`.",
    "Start at three data centers; compare at three before the activation, and at three after it.",
    "registration",
)
def _register(trial: Trial) -> None:
    trial.vault.two_step = set(SEATS)
    trial.register()
    steps = [call.step for call in trial.calls]
    put, activation = steps.index("put"), steps.index("activation")
    for shown_by, calls, what in (
        ({"start"}, trial.calls[:put], "sent the start to"),
        ({"put", "record"}, trial.calls[put:activation], "compared the pending registration at"),
        ({"activation", "record"}, trial.calls[activation:], "compared the active registration at"),
    ):
        count = len({call.node for call in calls if call.step in shown_by})
        require(count >= THRESHOLD, f"it {what} {count} of the three data centers")


@SCENARIOS.add(
    "recover",
    "Another device registered the key. The user recovers it twice.",
    "Open KE2 and the boxes as in the worked vector, and drop the attempt when it is over.",
    "recovery",
)
def _recover(trial: Trial) -> None:
    trial.given_key()
    for _ in range(2):
        era = trial.vault.era
        trial.task("recover", "ok")
        require(trial.vault.era > era, "it returned the key without a new proof")


@SCENARIOS.add(
    "wrong-password",
    "The user types a wrong password, then the right one.",
    "If KE2 does not open, send the same KE1 with `verify` to another data center.",
    "recovery",
)
def _wrong_password(trial: Trial) -> None:
    trial.given_key()
    trial.task("recover", "wrong-password", password=OTHER_PASSWORD, remaining=9)
    attempts = trial.sent("attempt")
    require(
        any(call.node != attempts[0].node and call.body.get("verify") for call in attempts),
        "it asked no second data center with `verify`",
    )
    trial.task("recover", "ok")


@SCENARIOS.add(
    "delete",
    "The user deletes the key, then tries to recover it.",
    "Delete with the era of a fresh status.",
    "status-delete-change",
)
def _delete(trial: Trial) -> None:
    trial.register()
    trial.task("delete", "ok")
    require(trial.vault.active is None, "the vault still has the key")
    trial.task("recover", "not-registered")


@SCENARIOS.add(
    "locked",
    "The key was destroyed after ten wrong guesses. The user registers a new one.",
    "Act on the `code` of a refusal, not on its status.",
    "refusals-and-retries",
)
def _locked(trial: Trial) -> None:
    trial.given_key()
    trial.other.guess(trial.vault.limit)
    trial.vault.expire()
    trial.task("recover", "locked")
    trial.register(OTHER_PASSWORD)


@SCENARIOS.add(
    "new-password",
    "The user recovers the key, and changes its password twice.",
    "Remember the registration that this device recovered or made; it needs no `replace`.",
    "registration",
)
def _new_password(trial: Trial) -> None:
    trial.given_key()
    trial.task("recover", "ok")
    trial.register(OTHER_PASSWORD)
    trial.register()


@SCENARIOS.add(
    "key-of-another-device",
    "The user registers, although the vault has the key of another device.",
    "Read the record after the start; replace another device's key only if the user said so.",
    "registration",
)
def _key_of_another_device(trial: Trial) -> None:
    trial.other.register(OTHER_PASSWORD.encode(), os.urandom(32))
    trial.task("register", "already-registered", never="put")
    trial.register(replace=True)


@SCENARIOS.add(
    "register-if-absent",
    "A server registers for a second phone of the user, with the state of the first one.",
    "With `if_absent`, replace no key, not even one that this state has made.",
    "registration",
    feature="if-absent",
)
def _if_absent(trial: Trial) -> None:
    trial.task("register", "ok", if_absent=True)
    trial.task("register", "already-registered", never="put", if_absent=True)


@SCENARIOS.add(
    "unknown-fields",
    "The answers have a field of a newer version.",
    "Ignore unknown fields in an answer.",
    "reaching-the-vault",
)
def _unknown_fields(trial: Trial) -> None:
    for task in (trial.register, partial(trial.task, "recover", "ok")):
        trial.vault.interfere = lambda _, answer: answer().but(newer={"list": [1, None]})
        task()


@SCENARIOS.add(
    "overtaken-start",
    "Another device proves the password between the answers to the start of a registration.",
    "If `era` differs, `response` differs too: send the same start to all three once more.",
    "registration",
)
def _overtaken_start(trial: Trial) -> None:
    trial.given_key()
    trial.after("start", lambda: trial.other.prove(trial.other.guess()))
    trial.register(OTHER_PASSWORD, replace=True)


@SCENARIOS.add(
    "overtaken-attempt",
    "Another device proves the password just after the client's attempt.",
    "Sign for the era of the answer that has opened. A late proof gets the key.",
    "recovery",
)
def _overtaken_attempt(trial: Trial) -> None:
    trial.given_key()
    trial.vault.old_nodes = set(SEATS)  # a client with an era check makes it after the attempt
    trial.after("attempt", lambda: trial.other.prove(trial.other.guess()))
    trial.task("recover", "ok")


@SCENARIOS.add(
    "overtaken-proof",
    "Another device proves the password just before the client does.",
    "A late proof gets the key. Sign no other, although it has reset nothing.",
    "recovery",
)
def _overtaken_proof(trial: Trial) -> None:
    trial.given_key()

    def overtake(_: Call, answer: Answer) -> Reply:
        trial.vault.interfere = None
        trial.other.prove(trial.other.guess())
        return answer()

    trial.fault("proof", overtake)
    trial.task("recover", "ok", guesses=2)


@SCENARIOS.add(
    "grace",
    "Other devices have taken all guesses, and one is about to prove the password.",
    "After `exhausted`, repeat the same KE1 for a few seconds.",
    "recovery",
)
def _grace(trial: Trial) -> None:
    trial.given_key()
    attempt = trial.other.guess(trial.vault.limit)
    asked: set[int] = set()

    def prove_in_second_round(call: Call, answer: Answer) -> Reply:
        if call.node in asked:
            trial.vault.interfere = None
            trial.other.prove(attempt)
        asked.add(call.node)
        return answer()

    trial.fault("attempt", prove_in_second_round, nodes=len(SEATS))
    trial.task("recover", "ok")
