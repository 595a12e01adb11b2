"""A vault that its operators have restored from a backup, and a node that only says so."""

from __future__ import annotations

from typing import TYPE_CHECKING, Final

from chaos.conformance.scenarios.group import Group
from chaos.conformance.scenarios.unreliable import kill_at
from chaos.conformance.trial import OTHER_PASSWORD, Trial
from chaos.conformance.vault import GUESSES_AFTER_RESTORE

if TYPE_CHECKING:
    from chaos.conformance.trial import Answer
    from chaos.conformance.wire import Call, Reply

SCENARIOS: Final = Group("a-restored-vault")


@SCENARIOS.add(
    "restored",
    "A restore undoes a new password. Later the nodes from before the restore answer again.",
    "Accept a greater `restore_epoch` and its 64-bit eras; save it, and stop at a smaller one.",
)
def _restored(trial: Trial) -> None:
    vault = trial.vault
    trial.register()
    backup = vault.record
    trial.register(OTHER_PASSWORD)
    old_life = vault.rules, vault.record, vault.index
    vault.restore(backup)
    trial.task("status", "ok", remaining=GUESSES_AFTER_RESTORE)
    trial.task("recover", "ok")
    vault.rules, vault.record, vault.index = old_life
    trial.task("status", "rollback")


@SCENARIOS.add(
    "restored-midway",
    "The vault is restored while a proof is saved, and again while a registration is.",
    "Replace a saved proof that is `superseded`, and drop a saved registration that is `stale`.",
)
def _restored_midway(trial: Trial) -> None:
    trial.given_key()
    backup = trial.vault.record
    kill_at(trial, "proof", "recover")
    trial.vault.restore(backup)
    if trial.task("recover", "superseded", "ok").outcome == "superseded":
        trial.task("recover", "ok")
    kill_at(trial, "put", "register", OTHER_PASSWORD)
    trial.vault.restore(backup)
    trial.task("resume", "conflict", "superseded")
    trial.register(OTHER_PASSWORD, replace=True)


@SCENARIOS.add(
    "lying-restore",
    "One node invents a restore, so that the client would refuse all honest nodes.",
    "Save a greater `restore_epoch` only when three data centers show it.",
)
def _lying_restore(trial: Trial) -> None:
    def invent(_: Call, answer: Answer) -> Reply:
        reply = answer()
        return reply.but(receipt=reply.json()["receipt"] | {"restore_epoch": 9})

    trial.register()
    trial.fault("record", invent)
    trial.task("status", "ok", "tampered")
    trial.task("recover", "ok")
