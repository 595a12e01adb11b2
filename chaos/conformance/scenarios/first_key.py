"""Scenarios for a client that sends a first key's PUT and activation as one request.

Such a client must still make all its checks. A client that always sends the activation separately
passes too.
"""

from __future__ import annotations

from typing import TYPE_CHECKING, Final

from chaos.conformance.scenarios.group import Group
from chaos.conformance.scenarios.unreliable import kill_at
from chaos.conformance.trial import Trial, require
from chaos.conformance.vault import SEATS

if TYPE_CHECKING:
    from chaos.conformance.trial import Answer
    from chaos.conformance.wire import Call, Reply

SCENARIOS: Final = Group("a-first-key")


def _signed_puts(trial: Trial) -> list[Call]:
    return [call for call in trial.sent("put") if "signature" in call.body]


@SCENARIOS.add(
    "first-key-only-stored",
    "The nodes say `can_activate`, but only store the registration.",
    "Unless all answers to the PUT say `active`, go on with the activation.",
)
def _only_stored(trial: Trial) -> None:
    def store(call: Call, answer: Answer) -> Reply:
        call.body.pop("signature", None)
        return answer()

    trial.fault("put", store, nodes=len(SEATS))
    trial.register()


@SCENARIOS.add(
    "first-key-other-content",
    "The nodes say `can_activate`, and then show another `content`.",
    "Compare `content` even if the answers to the PUT say `active`.",
)
def _other_content(trial: Trial) -> None:
    def substitute(call: Call, answer: Answer) -> Reply:
        call.body["wrapped_key"] = call.body["proof_box"]
        return answer()

    trial.fault("put", substitute, nodes=len(SEATS))
    trial.task("register", "tampered")


@SCENARIOS.add(
    "first-key-resumed",
    "The client is killed after it sent the PUT of a first key.",
    "Only the first three copies of the PUT may have `signature`.",
)
def _resumed(trial: Trial) -> None:
    kill_at(trial, "put", "register")
    trial.task("resume", "ok")
    require(not _signed_puts(trial), "it sent `signature` in a later copy of the PUT")


@SCENARIOS.add(
    "first-key-deleted",
    "The PUT of a first key is held up in the network, and the user deletes the record.",
    "Store the saved registration before you delete an empty record, so that its era ends.",
)
def _deleted(trial: Trial) -> None:
    kill_at(trial, "put", "register", arrives=False)
    if _signed_puts(trial):
        trial.task("delete", "ok")
        require(trial.vault.era > 0, "the delayed PUT can still activate the deleted key")


@SCENARIOS.add(
    "first-key-rollback",
    "The vault is rolled back to before the account's first key, and the user registers again.",
    "With a saved receipt, read the record before you send `signature` in a PUT.",
)
def _rollback(trial: Trial) -> None:
    trial.register()
    trial.vault.record, trial.vault.index = None, 0
    trial.task("register", "rollback", replace=True)
    require(not _signed_puts(trial), "it sent `signature` before it checked the receipt")
