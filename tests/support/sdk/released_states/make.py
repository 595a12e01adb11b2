"""Writes the file of a release, with that release's Python SDK and Rust core.

    python -m tests.support.sdk.released_states.make RELEASE RELEASE_CHECKOUT

That checkout needs `make setup` and `make -C clients build-typescript`. The keys are for tests.
"""

from __future__ import annotations

import itertools
import json
import sys
import tempfile
from pathlib import Path

from chaos.conformance.clients import Program
from chaos.conformance.listeners import Listeners
from chaos.conformance.scenarios.unreliable import kill_at
from chaos.conformance.trial import PASSWORD
from chaos.conformance.vault import HonestVault
from cluster.state_machine.record import encode_record
from cluster.transport.certificates import create_authority
from tests.support.sdk.released_states import file_of, new_trial, state_file

INTERRUPTED = {
    "attempt": [("attempt", PASSWORD)],
    "proof": [("proof", PASSWORD)],
    "three-attempts": [("attempt", each) for each in ("a typo", PASSWORD, "another typo")],
}
"""The last guesses of each case: the step at which the client is killed, and the password."""


def main(release: str, checkout: str, folder: Path) -> None:
    writers = {
        "python": f"{checkout}/.venv/bin/python -I {checkout}/docs/examples/conformance_client.py",
        "core": f"node {checkout}/clients/typescript/test/drivers/node.js",
    }
    listeners, states = Listeners(HonestVault(), folder, create_authority("test")), {}
    listeners.start()
    for writer, case in itertools.product(writers, INTERRUPTED):
        trial = new_trial(listeners, Program(writers[writer], 120))
        trial.given_key()
        trial.other.guess(trial.vault.limit - len(INTERRUPTED[case]))
        for step, password in INTERRUPTED[case]:
            kill_at(trial, step, "recover", password, arrives=step == "attempt")
        vault = trial.vault
        states[f"{writer}-{case}"] = {
            "state": state_file(trial).read_text(),
            "backup_key": trial.key.hex(),
            "oprf": {seats.hex(): key.hex() for seats, key in vault.oprf.items()},
            "record_id": vault.record_id.hex(),
            "record": encode_record(vault.record).hex(),
            "index": vault.index,
        }
    listeners.stop()
    file_of(release).write_text(json.dumps(states, indent=1) + "\n")


if __name__ == "__main__":
    with tempfile.TemporaryDirectory() as temporary:
        main(sys.argv[1], sys.argv[2], Path(temporary))
