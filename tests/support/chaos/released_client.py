"""The example client as it was released before tasks and results had features. Never update it."""

import base64
import json
import sys
from pathlib import Path
from typing import Any
from uuid import UUID

from quorumvault import Endpoint, Vault, errors

OUTCOMES = {
    errors.AlreadyRegistered: "already-registered",
    errors.Tampered: "tampered",
    errors.RollbackDetected: "rollback",
    errors.Refused: "unsupported",
    errors.Unavailable: "unavailable",
    errors.Denied: "token",
    errors.NotRegistered: "not-registered",
    errors.Exhausted: "exhausted",
    errors.Locked: "locked",
    errors.Superseded: "superseded",
    errors.Conflict: "conflict",
}


def perform(task: dict[str, Any]) -> dict[str, Any]:
    """The result of one task."""
    result: dict[str, Any] = {"outcome": "ok"}
    try:
        with Vault(
            [Endpoint(each["url"], each["node"], each["seat"]) for each in task["endpoints"]],
            ca_file=task["ca_file"],
            token=task["token"],
            state_file=Path(task["state_dir"], "state.json"),
            cluster_id=UUID(task["cluster_id"]),
            opaque_public_key=base64.urlsafe_b64decode(task["opaque_public_key"] + "="),
        ) as vault:
            match task["operation"]:
                case "register":
                    key = bytes.fromhex(task["backup_key"])
                    vault.register(task["password"], key, replace=task["replace"])
                case "resume":
                    vault.resume_registration()
                case "recover":
                    result["backup_key"] = vault.recover(task["password"]).hex()
                case "status":
                    result["guesses_remaining"] = vault.status().guesses_remaining
                case "delete":
                    vault.delete()
    except errors.WrongPassword as error:
        return {"outcome": "wrong-password", "guesses_remaining": error.remaining}
    except errors.VaultError as error:
        return {"outcome": OUTCOMES.get(type(error), "error"), "message": str(error)}
    return result


if __name__ == "__main__":
    print(json.dumps(perform(json.load(sys.stdin.buffer))))  # noqa: T201
