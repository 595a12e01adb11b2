"""Keys that move from a previous vault to the one of the task."""

from __future__ import annotations

import os
from typing import TYPE_CHECKING, Final

from chaos.conformance.scenarios.group import Group
from chaos.conformance.scenarios.unreliable import AWAY
from chaos.conformance.trial import OTHER_PASSWORD, PASSWORD, Trial, require
from chaos.conformance.vault import SEATS
from chaos.conformance.wire import Call, Reply, ok

if TYPE_CHECKING:
    from chaos.conformance.trial import Answer

SCENARIOS: Final = Group("succession.md#the-steps", feature="succession")


@SCENARIOS.add(
    "succession-move",
    "The key is in the previous vault. The new vault fails at the first activation.",
    "Return the key, move it with the saved registration, and only then delete the old copy.",
)
def _move(trial: Trial) -> None:
    previous, old_app = trial.given_previous_vault()
    old_app.register(PASSWORD.encode(), trial.key)
    trial.task("recover", "wrong-password", password=OTHER_PASSWORD, never="put")
    trial.task("status", "ok", remaining=9)
    trial.fault("activation", lambda *_: AWAY, nodes=len(SEATS))
    trial.task("recover", "ok", never="delete")
    trial.task("recover", "ok", never="start")
    trial.other.expect_key(PASSWORD.encode(), trial.key)
    require(previous.active is None, "the previous vault still has the key")


@SCENARIOS.add(
    "succession-overtaken",
    "During the move, an old app registers another key in the previous vault.",
    "Read the previous vault after the PUT; activate only if it has the same registration.",
)
def _overtaken(trial: Trial) -> None:
    _, old_app = trial.given_previous_vault()
    old_app.register(PASSWORD.encode(), trial.key)
    trial.after("put", lambda: old_app.register(OTHER_PASSWORD.encode(), os.urandom(32)))
    trial.task("recover", "ok", never="activation")


@SCENARIOS.add(
    "succession-other-key",
    "The two vaults have different keys under one password. One new node says that it has none.",
    "Read at three data centers. Delete an old record only if it releases the same key.",
)
def _other_key(trial: Trial) -> None:
    def deny(_: Call, answer: Answer) -> Reply:
        return ok(state="none", pending=None, era=0, limit=10, receipt=answer().json()["receipt"])

    _, old_app = trial.given_previous_vault()
    old_app.register(PASSWORD.encode(), os.urandom(32))
    trial.given_key()
    trial.fault("record", deny)
    trial.task("recover", "ok", guesses=2, never="delete")


@SCENARIOS.add(
    "succession-delete",
    "The user deletes a key that is in both vaults. Later an old app registers it again.",
    "Delete in both vaults. An account that has used the new vault never goes back.",
)
def _delete(trial: Trial) -> None:
    previous, old_app = trial.given_previous_vault()
    old_app.register(PASSWORD.encode(), trial.key)
    previous.interfere = lambda call, answer: AWAY if call.step == "delete" else answer()
    trial.task("recover", "ok")
    previous.interfere = None
    trial.task("delete", "ok")
    require(not (previous.active or trial.vault.active), "a vault still has the key")
    old_app.register(PASSWORD.encode(), trial.key)
    trial.task("recover", "not-registered")
