"""Keys that move from a previous vault to the one of the task."""

from __future__ import annotations

import hashlib
import os
from typing import TYPE_CHECKING, Any, Final

from chaos.conformance.contract import Range
from chaos.conformance.scenarios.group import Group
from chaos.conformance.scenarios.unreliable import NO_QUORUM, kill_at
from chaos.conformance.trial import OTHER_PASSWORD, PASSWORD, Trial, require
from chaos.conformance.vault import SEATS
from chaos.conformance.wire import Call, Reply, ok

if TYPE_CHECKING:
    from chaos.conformance.trial import Answer

SCENARIOS: Final = Group("moving-a-key", feature="succession")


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
    trial.fault("activation", lambda *_: NO_QUORUM, nodes=len(SEATS))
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
    previous.interfere = lambda call, answer: NO_QUORUM if call.step == "delete" else answer()
    trial.task("recover", "ok")
    previous.interfere = None
    trial.task("delete", "ok")
    require(not (previous.active or trial.vault.active), "a vault still has the key")
    old_app.register(PASSWORD.encode(), trial.key)
    trial.task("recover", "not-registered")


@SCENARIOS.add(
    "succession-restored",
    "After the move, both vaults are restored from earlier backups.",
    "Forget that the move was done: recover from the previous vault, and move the key again.",
)
def _restored(trial: Trial) -> None:
    previous, old_app = trial.given_previous_vault()
    old_app.register(PASSWORD.encode(), trial.key)
    backups = (previous, previous.record), (trial.vault, trial.vault.record)
    trial.task("recover", "ok")
    for vault, backup in backups:
        vault.restore(backup)
    trial.task("recover", "ok")
    require(trial.vault.active and not previous.active, "it did not move the key again")


@SCENARIOS.add(
    "succession-register",
    "Another device has a key in the previous vault. The user sets a password, and is interrupted.",
    "Ask before replacing that key. Register in the new vault, and then delete the old record.",
    "operate/new-vault.md#what-each-call-does",
)
def _register(trial: Trial) -> None:
    previous, old_app = trial.given_previous_vault()
    old_app.register(OTHER_PASSWORD.encode(), os.urandom(32))
    trial.task("register", "already-registered", never="put")
    kill_at(trial, "put", "register", replace=True)
    require(previous.active, "it deleted the old key before the new one was active")
    trial.task("resume", "ok", never="start")
    trial.other.expect_key(PASSWORD.encode(), trial.key)
    require(previous.active is None, "the previous vault still has the key")


@SCENARIOS.add(
    "succession-own-key",
    "The device has registered its key before the app knew the new vault. It sets a new password.",
    "Keep the saved state as that of the previous vault: the device's own key needs no consent.",
    "operate/new-vault.md#in-an-app",
)
def _own_key(trial: Trial) -> None:
    previous, _ = trial.given_previous_vault()
    trial.task("register", "ok", **trial.before_succession())
    trial.register(OTHER_PASSWORD)
    require(previous.active is None, "the previous vault still has the key")


@SCENARIOS.add(
    "succession-retired",
    "The saved state is that of a vault that is now retired.",
    "Begin with an empty state, and register in the new vault.",
    "operate/new-vault.md#in-an-app",
    feature="retired",
)
def _retired(trial: Trial) -> None:
    previous, _ = trial.given_previous_vault()
    trial.task("register", "ok", **trial.before_succession())
    retired: dict[str, Any] = {"previous": None, "retired": str(previous.cluster_id)}
    trial.task("recover", "not-registered", **retired)
    trial.task("register", "ok", **retired)
    trial.other.expect_key(PASSWORD.encode(), trial.key)


@SCENARIOS.add(
    "succession-ranges",
    "The account is just below a range that moves. Later it is at the start of that range.",
    "Hash the name as it is, and use the last range whose `start` is not above the hash.",
    "spec/connection-file.md#ranges",
    feature="ranges",
)
def _ranges(trial: Trial) -> None:
    previous, old_app = trial.given_previous_vault()
    old_app.register(PASSWORD.encode(), trial.key)
    account, old, new = "Zoe\u0308", str(previous.cluster_id), str(trial.vault.cluster_id)
    hashed = int.from_bytes(hashlib.sha256(account.encode()).digest()[:2])

    def moving(start: int) -> tuple[Range, ...]:
        return Range("0000", old), Range(f"{start:04x}", new, old), Range(f"{start + 1:04x}", old)

    trial.task("recover", "ok", never="start", account=account, ranges=moving(hashed + 1))
    trial.task("recover", "ok", account=account, ranges=moving(hashed))
    trial.other.expect_key(PASSWORD.encode(), trial.key)
