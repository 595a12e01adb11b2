"""One SDK call in a process that kills itself at a given step.

    python -m tests.support.system.killed_client '{"connection": …, "account": …, "state_file": …,
        "call": "register", "password": …, "backup_key": hex, "die_after": 3}'

A step is one effect of the SDK's core (a request answered, a file saved, Argon2 done); the
process ends when the step is done, before the core gets the result. When the call ends before, the
exit code is 0 and the number of steps that it took is on stdout.
"""

from __future__ import annotations

import json
import os
import signal
import sys
from typing import Any

from quorumvault import Vault
from quorumvault._io.runner import Runner


def main(order: dict[str, Any]) -> None:
    steps = 0
    perform = Runner._perform

    async def counted(self: Runner, effect: Any) -> Any:
        nonlocal steps
        result = await perform(self, effect)
        steps += 1
        if steps == order["die_after"]:
            os.kill(os.getpid(), signal.SIGKILL)
        return result

    Runner._perform = counted  # type: ignore[method-assign]
    with Vault.from_connection(
        order["connection"],
        order["account"],
        state_file=order["state_file"],
        hazmat_identity_ksf=True,
    ) as vault:
        if order["call"] == "register":
            vault.register(order["password"], bytes.fromhex(order["backup_key"]), replace=True)
        else:
            vault.recover(order["password"])
    sys.stdout.write(f"{steps}\n")


main(json.loads(sys.argv[1]))
