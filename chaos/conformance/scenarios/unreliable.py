"""An honest vault with faults: lost answers, nodes that are down, a client that is killed."""

from __future__ import annotations

from dataclasses import replace
from functools import partial
from typing import TYPE_CHECKING, Any, Final

from chaos.conformance.contract import ONE_PROOF
from chaos.conformance.scenarios.group import Group
from chaos.conformance.trial import OTHER_PASSWORD, PASSWORD, Trial, require
from chaos.conformance.vault import SEATS
from chaos.conformance.wire import Call, Reply, problem

if TYPE_CHECKING:
    from chaos.conformance.contract import Operation
    from chaos.conformance.trial import Answer

SCENARIOS: Final = Group()

OUTAGE_S: Final = 60
"""The Retry-After of a node without a quorum.

It is longer than an operation may take, so a client can give up at once.
"""
NO_QUORUM: Final = problem(503, "no-quorum", retry_after=OUTAGE_S)
SLOW_S: Final = 6.0
"""The delay of a slow answer. It is half of the time that a client waits for an answer."""
MAX_ANSWER_BYTES: Final = 65_536


def register_and_recover(trial: Trial, reply: Reply | None, nodes: int = 1) -> None:
    """Check that a registration and a recovery succeed although some nodes fail.

    The first `nodes` nodes that the client asks give `reply` to every request.
    """
    for task in (trial.register, partial(trial.task, "recover", "ok")):
        trial.fault(None, lambda *_: reply, nodes=nodes)
        task()


@SCENARIOS.add(
    "two-down",
    "Two data centers are down.",
    "Ask other data centers instead of those that do not answer; three are enough.",
    "refusals-and-retries",
)
def _two_down(trial: Trial) -> None:
    trial.vault.down = {1, 2}
    trial.register()
    trial.task("recover", "ok")


@SCENARIOS.add(
    "busy",
    "One node answers 429, later with a proxy's error page.",
    "429 and every 5xx are temporary, whatever the body: send the same bytes to the next node.",
    "refusals-and-retries",
)
def _busy(trial: Trial) -> None:
    register_and_recover(trial, problem(429, "busy", retry_after=1))
    register_and_recover(trial, Reply(502, b"<h1>Bad Gateway</h1>"))


@SCENARIOS.add(
    "oversized-answer",
    "All answers have 65,536 bytes. Then one node sends a false count in a longer answer.",
    "Read at most 65,536 bytes; a longer answer counts as none.",
    "reaching-the-vault",
)
def _oversized_answer(trial: Trial) -> None:
    def padded(size: int, _: Call, answer: Answer, **changes: object) -> Reply:
        return Reply(200, answer().but(**changes).body.ljust(size))

    trial.given_key()
    trial.fault("record", partial(padded, MAX_ANSWER_BYTES), nodes=len(SEATS))
    trial.task("status", "ok", remaining=10)
    trial.fault("record", partial(padded, MAX_ANSWER_BYTES + 1, guesses_remaining=1))
    trial.task("status", "ok", remaining=10)


@SCENARIOS.add(
    "slow-answer",
    "Every node takes 6 s to answer an attempt.",
    "Keep a request open until the operation's time is over.",
    "reaching-the-vault",
)
def _slow_answer(trial: Trial) -> None:
    trial.given_key()
    trial.fault("attempt", lambda _, answer: replace(answer(), delay_s=SLOW_S), nodes=len(SEATS))
    trial.task("recover", "ok")


@SCENARIOS.add(
    "slow-body",
    "One node sends its answer to the attempt at two bytes a second.",
    "The patience is for the whole answer; then send the same bytes to the next node.",
    "reaching-the-vault",
)
def _slow_body(trial: Trial) -> None:
    trial.given_key()
    trial.fault("attempt", lambda _, answer: replace(answer(), drip_s=0.5))
    trial.task("recover", "ok")


def _lose(_: Call, answer: Answer) -> None:
    answer()


def _lost(step: str, operation: Operation, trial: Trial) -> None:
    if operation == "recover":
        trial.given_key()
    elif operation == "delete":
        trial.register()
    if (step, operation) == ("record", "recover") and trial.declares(ONE_PROOF):
        trial.task("status", "ok")  # such a client reads the record only to check a saved receipt
    if step == "record":  # a client needs it only if the answers of the nodes lack fields
        trial.vault.old_nodes = set(SEATS)
    elif step == "activation":
        trial.vault.two_step = set(SEATS)
    trial.vault.knows_pins = step != "vault"  # so that every client sends that request
    trial.fault(step, _lose)
    trial.task(operation, "ok")
    if operation == "register":
        trial.other.expect_key(PASSWORD.encode(), trial.key)
    elif operation == "delete":
        require(trial.vault.active is None, "the vault still has the key")


_LOST: Final[dict[str, tuple[str, Operation, str]]] = {
    "vault": ("vault", "register", "GET /v1/vault"),
    "start": ("start", "register", "the start of a registration"),
    "put": ("put", "register", "the PUT of a registration"),
    "comparison": ("record", "register", "GET /v1/record during a registration"),
    "activation": ("activation", "register", "the activation"),
    "attempt": ("attempt", "recover", "the attempt"),
    "witness": ("record", "recover", "GET /v1/record during a recovery"),
    "proof": ("proof", "recover", "the proof"),
    "delete": ("delete", "delete", "DELETE"),
}
for _name, (_step, _operation, _request) in _LOST.items():
    SCENARIOS.add(
        f"lost-{_name}",
        f"One node performs {_request}, and its answer is lost.",
        "After no answer, send the same bytes to the next node.",
        "refusals-and-retries",
    )(partial(_lost, _step, _operation))


def kill_at(
    trial: Trial,
    step: str,
    operation: Operation,
    password: str = PASSWORD,
    *,
    arrives: bool = True,
    **fields: Any,
) -> None:
    """Give the client a task, and kill it as soon as it has sent this step.

    The vault performs the step only if `arrives` is true, and is unavailable for the rest of the
    task.
    """

    def outage(call: Call, _: Answer) -> Reply:
        return problem(503, "no-quorum", "unknown" if call.step == "attempt" else "no", OUTAGE_S)

    def kill(call: Call, answer: Answer) -> Reply:
        if arrives:
            answer()
        trial.client.kill()
        trial.vault.interfere = outage
        return outage(call, answer)

    trial.fault(step, kill)
    trial.task(operation, "unavailable", password=password, **fields)
    require(trial.sent(step), f"it gave up before the {step}")


def _killed_registration(step: str, trial: Trial) -> None:
    if step == "activation":
        trial.vault.two_step = set(SEATS)
    kill_at(trial, step, "register")
    trial.task("resume", "ok", never="start")
    require(trial.sent("put"), "it did not finish the saved registration")
    trial.other.expect_key(PASSWORD.encode(), trial.key)


for _step in ("put", "activation"):
    SCENARIOS.add(
        f"killed-at-{_step}",
        f"The client is killed after it sent {_LOST[_step][2]}.",
        "Save both bodies before the PUT, and go on with them at step 4.",
        "what-the-phone-keeps",
    )(partial(_killed_registration, _step))


@SCENARIOS.add(
    "killed-at-attempt",
    "The client is killed after it sent the last guess, with the right password.",
    "Save KE1 before it is sent; repeat it for the same password, even in the state `exhausted`.",
    "what-the-phone-keeps",
)
def _killed_at_attempt(trial: Trial) -> None:
    trial.given_key()
    trial.other.guess(trial.vault.limit - 1)
    kill_at(trial, "attempt", "recover")
    trial.task("recover", "ok", guesses=0)


@SCENARIOS.add(
    "killed-at-proof",
    "The client is killed after it sent the proof.",
    "Save the proof before it is sent, and send the saved one.",
    "what-the-phone-keeps",
)
def _killed_at_proof(trial: Trial) -> None:
    trial.given_key()
    kill_at(trial, "proof", "recover")
    trial.task("recover", "ok", never="attempt")


@SCENARIOS.add(
    "killed-with-typo",
    "The client is killed during a wrong guess. Then the user types the right password.",
    "Do not send a saved attempt that was made with another password.",
    "recovery",
)
def _killed_with_typo(trial: Trial) -> None:
    trial.given_key()
    kill_at(trial, "attempt", "recover", OTHER_PASSWORD)
    old = trial.sent("attempt")[0].body["ke1"]
    trial.task("recover", "ok")
    require(
        all(call.body["ke1"] != old for call in trial.sent("attempt")),
        "it sent the KE1 of the other password again",
    )


@SCENARIOS.add(
    "unsaved-registration",
    "The state cannot be saved during a registration.",
    "Send no PUT unless the registration is saved.",
    "what-the-phone-keeps",
    feature="failing-state",
)
def _unsaved_registration(trial: Trial) -> None:
    trial.task("register", "not-saved", never="put", saves_fail=True)
    trial.register()


@SCENARIOS.add(
    "unsaved-recovery",
    "The state cannot be saved: before an attempt, and later before its proof.",
    "Send neither KE1 nor a proof unless it is saved.",
    "what-the-phone-keeps",
    feature="failing-state",
)
def _unsaved_recovery(trial: Trial) -> None:
    trial.given_key()
    trial.task("recover", "not-saved", never="attempt", saves_fail=True)
    kill_at(trial, "attempt", "recover")
    trial.task("recover", "not-saved", guesses=0, never="proof", saves_fail=True)
    trial.task("recover", "ok", guesses=0)
