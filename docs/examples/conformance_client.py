"""The Python SDK as a client of `quorumvault conformance`: a task in, a result out."""

import base64
import json
import sys
from pathlib import Path
from typing import Any
from uuid import UUID

from quorumvault import Endpoint, PreviousVault, RetiredVault, Vault, errors
from quorumvault.connection import Located, VaultMap

FEATURES = [
    "token-renewal",
    "sign-in",
    "password-change",
    "failing-state",
    "second-form",
    "nfd-setting",
    "if-absent",
    "succession",
    "retired",
    "ranges",
    "saved-attempts",
    "signed-shares",
    "one-proof",
    "second-opinions",
    "final-deletion",
]
OUTCOMES = {
    errors.AlreadyRegistered: "already-registered",
    errors.Tampered: "tampered",
    errors.OtherAccount: "tampered",
    errors.RollbackDetected: "rollback",
    errors.Refused: "unsupported",
    errors.Unavailable: "unavailable",
    errors.Denied: "token",
    errors.SignInRequired: "sign-in-required",
    errors.NotRegistered: "not-registered",
    errors.Exhausted: "exhausted",
    errors.Locked: "locked",
    errors.Superseded: "superseded",
    errors.Conflict: "conflict",
    errors.StateFileError: "not-saved",
}


class FullDisk:
    """A `StateStore` that has the saved state, and can save no other."""

    def __init__(self, path: Path) -> None:
        self.path = path

    def acquire(self) -> bool:
        """Take the lock; nobody else uses this state."""
        return True

    def load(self) -> bytes | None:
        """Return what earlier tasks have saved."""
        return self.path.read_bytes() if self.path.exists() else None

    def save(self, _: bytes, /) -> None:
        """Fail."""
        raise OSError("the disk is full")

    def release(self) -> None:
        """Give up the lock."""


def access(vault: dict[str, Any]) -> dict[str, Any]:
    """The arguments for the vault of a task, or for its previous vault."""
    return {
        "endpoints": [Endpoint(e["url"], e["node"], e["seat"]) for e in vault["endpoints"]],
        "ca_file": vault["ca_file"],
        "cluster_id": UUID(vault["cluster_id"]),
        "opaque_public_key": base64.urlsafe_b64decode(vault["opaque_public_key"] + "="),
        "signing_keys": vault["signing_keys"],
    }


def previous_vault(task: dict[str, Any]) -> PreviousVault | RetiredVault | None:
    """The vault that the one of the task replaces."""
    if previous := task["previous"]:
        return PreviousVault(**access(previous), token=previous["token"])
    return RetiredVault(UUID(task["retired"])) if task["retired"] else None


def vaults_of_account(task: dict[str, Any]) -> dict[str, Any]:
    """The fields of the task for the vaults of its account; the SDK reads ranges from files."""
    folder = Path(task["state_dir"])
    vaults = {each["cluster_id"]: each for each in (task, task["previous"])}
    for name, vault in vaults.items():
        connection = {"cluster_id": name, "name": "", "ca_file": vault["ca_file"], "tenant": None}
        (folder / name).write_text(json.dumps(connection | {"endpoints": []}))
    (folder / "map.json").write_text(json.dumps({"ranges": task["ranges"]}))
    current, previous = VaultMap(folder / "map.json").vaults(task["account"])
    old = vaults[previous.path.name] if isinstance(previous, Located) else None
    return vaults[current.path.name] | {"previous": old}


def perform(task: dict[str, Any]) -> dict[str, Any]:
    """The result of one task."""
    result: dict[str, Any] = {"outcome": "ok", "features": FEATURES}
    if task["ranges"]:
        task = task | vaults_of_account(task)
    tokens = iter([task["token"]])
    state = Path(task["state_dir"], "state.json")
    try:
        with Vault(
            **access(task),
            token=lambda: next(tokens, task["fresh_token"] or task["token"]),
            state_file=FullDisk(state) if task["saves_fail"] else state,
            nfd_guess=task["nfd_guess"],
            previous=previous_vault(task),
        ) as vault:
            match task["operation"]:
                case "register":
                    key = bytes.fromhex(task["backup_key"])
                    vault.register(
                        task["password"], key, replace=task["replace"], if_absent=task["if_absent"]
                    )
                case "resume":
                    vault.resume_registration()
                case "recover":
                    result["backup_key"] = vault.recover(task["password"]).hex()
                case "change-password":
                    vault.change_password(task["password"], task["new_password"])
                case "status":
                    result["guesses_remaining"] = vault.status().guesses_remaining
                case "delete":
                    vault.delete(final=task["final"])
    except errors.WrongPassword as error:
        result.update(outcome="wrong-password", guesses_remaining=error.remaining)
    except errors.VaultError as error:
        result.update(outcome=OUTCOMES.get(type(error), "error"), message=str(error))
    return result


if __name__ == "__main__":
    print(json.dumps(perform(json.load(sys.stdin.buffer))))
