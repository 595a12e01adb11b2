"""A deletion that nobody can undo."""

from __future__ import annotations

from typing import TYPE_CHECKING, Final

from chaos.conformance.scenarios.group import Group
from chaos.conformance.trial import Trial, require
from chaos.conformance.wire import Call, Reply, ok, problem

if TYPE_CHECKING:
    from chaos.conformance.trial import Answer

SCENARIOS: Final = Group("a-final-deletion", feature="final-deletion")


@SCENARIOS.add(
    "final-deletion",
    "The key was deleted earlier. One node refuses the option `final`, and leaves the key hidden.",
    "Send the deletion to two data centers. Drop the option only for a node that has refused it.",
)
def _hidden(trial: Trial) -> None:
    def refuse(call: Call, answer: Answer) -> Reply:
        return problem(400, "malformed") if "final" in call.path else answer()

    trial.register()
    trial.vault.hide()
    trial.fault("delete", refuse)
    trial.task("delete", "ok", final=True)
    require(trial.vault.hidden is None, "the deletion can still be undone")


@SCENARIOS.add(
    "final-deletion-newer-key",
    "One node only hides the key. In a second deletion, another device registers a key at once.",
    "Send the second DELETE with the new era, and only if the record has no newer registration.",
)
def _newer(trial: Trial) -> None:
    def hide(*_: object) -> Reply:
        trial.vault.hide()
        return ok(state="none", receipt=trial.vault.receipt())

    trial.register()
    trial.fault("delete", hide)
    trial.task("delete", "ok", final=True)
    require(trial.vault.hidden is None, "the deletion can still be undone")
    trial.register()
    trial.after("delete", trial.given_key)
    trial.task("delete", "ok", "conflict", final=True)
    require(trial.vault.active, "it has destroyed the newer key")
