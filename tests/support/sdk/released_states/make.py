"""Made `states.json`, once, with the Python SDK and the Rust core of commit 225aa137.

    python -m tests.support.sdk.released_states.make CHECKOUT_OF_225aa137

That checkout needs `make setup` and `make -C clients build-typescript`. The keys are for tests.
"""

from __future__ import annotations

import itertools
import json
import sys
import tempfile
from pathlib import Path

from cluster.state_machine.record import encode_record
from cluster.transport.certificates import create_authority
from quorumvault.conformance.clients import Program
from quorumvault.conformance.listeners import Listeners
from quorumvault.conformance.scenarios.unreliable import kill_at
from quorumvault.conformance.vault import HonestVault
from tests.support.sdk.released_states import FILE, new_trial, state_file


def main(checkout: str, folder: Path) -> None:
    writers = {
        "python": f"{checkout}/.venv/bin/python -I {checkout}/docs/examples/conformance_client.py",
        "core": f"node {checkout}/clients/typescript/test/drivers/node.js",
    }
    listeners, states = Listeners(HonestVault(), folder, create_authority("test")), {}
    listeners.start()
    for writer, step in itertools.product(writers, ("attempt", "proof")):
        trial = new_trial(listeners, Program(writers[writer], 120))
        trial.given_key()
        trial.other.guess(trial.vault.limit - 1)
        kill_at(trial, step, "recover", arrives=step == "attempt")
        vault = trial.vault
        states[f"{writer}-{step}"] = {
            "state": state_file(trial).read_text(),
            "backup_key": trial.key.hex(),
            "oprf": {seats.hex(): key.hex() for seats, key in vault.oprf.items()},
            "record_id": vault.record_id.hex(),
            "record": encode_record(vault.record).hex(),
            "index": vault.index,
        }
    listeners.stop()
    FILE.write_text(json.dumps(states, indent=1) + "\n")


if __name__ == "__main__":
    with tempfile.TemporaryDirectory() as temporary:
        main(sys.argv[1], Path(temporary))
