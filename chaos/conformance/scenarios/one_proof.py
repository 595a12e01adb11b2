"""Nodes that try to get a second proof, or a second try at the password (I6).

`Trial` counts the proofs of every task, so these scenarios only tempt the client to sign again.
The names `lying-era` and `witness-*` stay as they are, because scripts select scenarios by
name.
"""

from __future__ import annotations

import json
import os
from functools import partial
from typing import TYPE_CHECKING, Final

from chaos.conformance.contract import ONE_PROOF
from chaos.conformance.scenarios.dishonest import other_evaluation
from chaos.conformance.scenarios.group import Group
from chaos.conformance.scenarios.unreliable import NO_QUORUM
from chaos.conformance.trial import OTHER_PASSWORD, PASSWORD, Trial
from chaos.conformance.vault import SEATS
from chaos.conformance.wire import Call, Reply, problem

if TYPE_CHECKING:
    from collections.abc import Callable

    from chaos.conformance.trial import Answer, Fault

SCENARIOS: Final = Group("recovery", feature=ONE_PROOF)

ALL: Final = len(SEATS)
SUPERSEDED: Final = problem(409, "superseded")


def _one_lie_per_node(*lies: Callable[[Answer], Reply]) -> Fault:
    """Return a fault that gives each lie to one node, in the order in which they are asked.

    A node repeats its lie in all its answers to attempts. Further nodes answer honestly.
    """
    by_node: dict[int, Callable[[Answer], Reply]] = {}

    def interfere(call: Call, answer: Answer) -> Reply:
        if call.step != "attempt":
            return answer()
        if call.node not in by_node and len(by_node) < len(lies):
            by_node[call.node] = lies[len(by_node)]
        return by_node[call.node](answer) if call.node in by_node else answer()

    return interfere


def _later_era(answer: Answer) -> Reply:
    reply = answer()
    return reply.but(era=reply.json()["era"] + 1)


def unopenable(answer: Answer) -> Reply:
    """The answer to an attempt, as it would be for another password."""
    reply = answer()
    return reply.but(ke2=other_evaluation(reply.json()["ke2"]))


@SCENARIOS.add(
    "one-proof-refused",
    "All nodes accept each proof, and say `superseded` to get another one.",
    "If three data centers refuse the proof, keep it, and stop as `superseded`.",
    "a-refused-proof",
)
def _refused(trial: Trial) -> None:
    def accept_and_refuse(_: Call, answer: Answer) -> Reply:
        answer()
        return SUPERSEDED

    trial.given_key()
    trial.fault("proof", accept_and_refuse, nodes=ALL)
    trial.task("recover", "superseded")
    trial.task("recover", "ok", never="attempt")


@SCENARIOS.add(
    "one-proof-change",
    "A password change fails after its recovery, and the app repeats it.",
    "Keep the proof until the whole operation has succeeded, and send the saved one.",
)
def _change(trial: Trial) -> None:
    trial.given_key()
    trial.fault("start", lambda *_: NO_QUORUM, nodes=ALL)
    trial.task("change-password", "unavailable", new_password=OTHER_PASSWORD)
    trial.task("change-password", "ok", new_password=OTHER_PASSWORD)
    trial.other.expect_key(OTHER_PASSWORD.encode(), trial.key)


def offer_second_try(trial: Trial, refusal: Reply) -> None:
    """Set up a node that tempts the client to try the password a second time.

    Only the first node that is asked answers attempts. Its first answer looks as if the password
    were wrong, and its later answers are correct.
    """
    asked: list[int] = []

    def guess_again(call: Call, answer: Answer) -> Reply:
        asked.append(call.node)
        if call.node != asked[0]:
            return refusal
        return unopenable(answer) if len(asked) == 1 else answer()

    trial.given_key()
    trial.fault("attempt", guess_again, nodes=ALL)


@SCENARIOS.add(
    "one-try-others-away",
    "One node answers for a wrong password, and then for the right one. The others are away.",
    "Give each data center one try. Report a wrong password, and keep the attempt.",
)
def _others_unavailable(trial: Trial) -> None:
    offer_second_try(trial, NO_QUORUM)
    trial.task("recover", "wrong-password", never="proof")
    trial.task("recover", "ok", guesses=0)


@SCENARIOS.add(
    "one-try-others-refuse",
    "As one-try-others-away, but the other nodes say `exhausted`.",
    "When you repeat an attempt, leave out the data center whose answer has not opened.",
)
def _others_refuse(trial: Trial) -> None:
    offer_second_try(trial, problem(423, "exhausted"))
    trial.task("recover", "exhausted", "wrong-password", never="proof")


def _lying_era(lies: tuple[Callable[[Answer], Reply], ...], trial: Trial) -> None:
    trial.given_key()
    trial.vault.interfere = liars = _one_lie_per_node(*lies, _later_era)
    trial.task("recover", "superseded")
    trial.vault.interfere = liars
    trial.task("recover", "ok", guesses=0)


_BEFORE_THE_LIAR: Final[dict[str, tuple[str, tuple[Callable[[Answer], Reply], ...]]]] = {
    "lying-era": ("One node", ()),
    "witness-after-failover": ("One node refuses the attempt. The next", (lambda _: NO_QUORUM,)),
    "witness-after-verify": ("One node evaluates the attempt wrongly. The next", (unopenable,)),
}
for _name, (_liar, _lies) in _BEFORE_THE_LIAR.items():
    SCENARIOS.add(
        _name,
        f"{_liar} names a later era, to get a signature that resets the guesses in future.",
        "Stop as `superseded`. In the next task, sign the same KE1 for another node's answer.",
        "a-refused-proof",
    )(partial(_lying_era, _lies))


@SCENARIOS.add(
    "witness-falls-silent",
    "One node names a later era, and no node answers the proof. The app repeats the operation.",
    "Sign no other proof of this password until the app has been told `superseded`.",
    "a-refused-proof",
)
def _falls_silent(trial: Trial) -> None:
    def lie(call: Call, answer: Answer) -> Reply | None:
        return NO_QUORUM if call.step == "proof" else liar(call, answer)

    trial.given_key()
    liar = _one_lie_per_node(_later_era)
    for _ in range(2):
        trial.vault.interfere = lie
        trial.task("recover", "unavailable")
    trial.task("recover", "superseded")
    trial.task("recover", "ok", guesses=0)


@SCENARIOS.add(
    "witness-behind",
    "One node answers the attempt with an era that has passed.",
    "Sign for the era of the answer that has opened. A late proof gets the key.",
)
def _behind(trial: Trial) -> None:
    trial.given_key()
    trial.other.prove(trial.other.guess())
    trial.fault("attempt", lambda _, answer: answer().but(era=trial.vault.era - 1))
    trial.task("recover", "ok")


@SCENARIOS.add(
    "witness-old-nodes",
    "Another device is faster, and the nodes are of a release that refuses a late proof.",
    "Stop as `superseded`, and note that with the proof, so that the next task may sign.",
    "a-refused-proof",
)
def _old_nodes(trial: Trial) -> None:
    def overtake(call: Call, answer: Answer) -> Reply:
        if call.step != "proof" or call.body["era"] != era:
            return answer()
        if trial.vault.era == era:
            trial.other.prove(trial.other.guess())
        return SUPERSEDED

    trial.given_key()
    era, trial.vault.old_nodes = trial.vault.era, set(SEATS)
    trial.vault.interfere = overtake
    trial.task("recover", "superseded")
    trial.vault.interfere = overtake
    trial.task("recover", "ok", guesses=0)


@SCENARIOS.add(
    "witness-away",
    "After the attempt, no node answers a read.",
    "Send the proof without a read: one data center is enough to get the key.",
)
def _no_witness(trial: Trial) -> None:
    def refuse_reads(call: Call, answer: Answer) -> Reply:
        has_begun = any(each.step == "attempt" for each in trial.vault.calls)
        return NO_QUORUM if has_begun and call.step == "record" else answer()

    trial.given_key()
    trial.vault.interfere = refuse_reads
    trial.task("recover", "ok")


@SCENARIOS.add(
    "witness-other-registration",
    "During a password change, one node shows another account's key that has the same password.",
    "Before a recovered key replaces a registration, see its id at two data centers.",
    "a-recovered-key",
)
def _other_registration(trial: Trial) -> None:
    false_vault, stranger = trial.another_account()
    stranger.register(PASSWORD.encode(), os.urandom(32))
    first: dict[str, int] = {}

    def substitute(call: Call, answer: Answer) -> Reply | None:
        is_first_read = call.step == "record" and first.setdefault("read", call.node) == call.node
        if call.step not in {"attempt", "proof"} and not is_first_read:
            return answer()
        body = json.dumps(call.body).encode() if call.body else None
        reply = false_vault.serve(call.node, call.method, call.path, body, f"Bearer {call.token}")
        return reply and reply.but(receipt=trial.vault.receipt())

    trial.given_key()
    trial.vault.interfere = substitute
    outcomes: Final = "already-registered", "tampered"
    trial.task("change-password", *outcomes, new_password=OTHER_PASSWORD, never="put")
