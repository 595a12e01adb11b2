"""Tokens that expire, and nodes that ask for a new sign-in."""

from __future__ import annotations

from typing import TYPE_CHECKING, Final

from chaos.conformance.scenarios.group import Group
from chaos.conformance.scenarios.unreliable import register_and_recover
from chaos.conformance.trial import FRESH_TOKEN, PASSWORD, Trial
from chaos.conformance.vault import SEATS
from chaos.conformance.wire import Call, Reply, problem

if TYPE_CHECKING:
    from chaos.conformance.contract import Operation
    from chaos.conformance.trial import Answer

SCENARIOS: Final = Group("refusals-and-retries")


@SCENARIOS.add(
    "slow-clock",
    "The clock of one node is behind, so it refuses every fresh token.",
    "Believe `token` only from two data centers.",
)
def _slow_clock(trial: Trial) -> None:
    register_and_recover(trial, problem(401, "token"))


@SCENARIOS.add(
    "expired-token",
    "All nodes refuse the token.",
    "If two data centers refuse the token, and there is no fresh one, stop.",
)
def _expired_token(trial: Trial) -> None:
    trial.given_key()
    trial.fault(None, lambda *_: problem(401, "token"), nodes=len(SEATS))
    trial.task("recover", "token")


@SCENARIOS.add(
    "expired-after-guess",
    "The last guess is counted, its answer is lost, and then the token expires.",
    "Keep an attempt that may have been counted, whatever later refusals say in `charged`.",
)
def _expired_after_guess(trial: Trial) -> None:
    def expire(_: Call, answer: Answer) -> None:
        answer()
        trial.fault(None, lambda *_: problem(401, "token"), nodes=len(SEATS))

    trial.given_key()
    trial.other.guess(trial.vault.limit - 1)
    trial.fault("attempt", expire)
    trial.task("recover", "token")
    trial.task("recover", "ok", guesses=0)


@SCENARIOS.add(
    "token-renewal",
    "The token expires in the middle of an operation, and the app can get a fresh one.",
    "After `token`, get a fresh token and send the same bytes; stop if that is refused too.",
    feature="token-renewal",
)
def _token_renewal(trial: Trial) -> None:
    def refuse_old(call: Call, answer: Answer) -> Reply:
        return answer() if call.token == FRESH_TOKEN else problem(401, "token")

    trial.fault("put", refuse_old, nodes=len(SEATS))
    trial.task("register", "ok", fresh_token=FRESH_TOKEN)
    trial.other.expect_key(PASSWORD.encode(), trial.key)
    for step in ("attempt", "proof"):
        trial.fault(step, refuse_old, nodes=len(SEATS))
        trial.task("recover", "ok", fresh_token=FRESH_TOKEN)
    trial.fault(None, lambda *_: problem(401, "token"), nodes=len(SEATS))
    trial.task("recover", "token", fresh_token=FRESH_TOKEN)


@SCENARIOS.add(
    "sign-in-required",
    "The sign-in is too old to register, guess or delete. Each time the user signs in again.",
    "If two data centers say `sign-in-required`, stop and ask the user for a new sign-in.",
    feature="sign-in",
)
def _sign_in_required(trial: Trial) -> None:
    steps: dict[Operation, str] = {"register": "start", "recover": "attempt", "delete": "delete"}
    for operation, step in steps.items():
        trial.fault(step, lambda *_: problem(401, "sign-in-required"), nodes=len(SEATS))
        trial.task(operation, "sign-in-required")
        trial.task(operation, "ok")


@SCENARIOS.add(
    "sign-in-fast-clock",
    "The clock of one node is ahead, so every sign-in is too old for it.",
    "Believe `sign-in-required` only from two data centers.",
    feature="sign-in",
)
def _sign_in_fast_clock(trial: Trial) -> None:
    register_and_recover(trial, problem(401, "sign-in-required"))
