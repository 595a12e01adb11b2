"""States that earlier releases saved during an account's last guess, each with its vault.

Never make these files again to get a test to pass: phones with such states exist.
"""

from __future__ import annotations

import json
from pathlib import Path

from cluster.state_machine.record import decode_record
from quorumvault.conformance.trial import Scenario, Trial
from tests.support.releases import since


def file_of(release: str) -> Path:
    return Path(__file__).with_name(f"{release}.json")


def _states() -> dict[str, dict]:
    return {
        f"{release}-{name}": saved
        for release in since("0.3.0")
        for name, saved in json.loads(file_of(release).read_text()).items()
    }


def new_trial(listeners, client) -> Trial:
    return Trial(Scenario("released-state", "", "", "", lambda _: None), listeners, client)


def state_file(trial: Trial) -> Path:
    return Path(trial._task("recover", "").state_dir, "state.json")


def names() -> list[str]:
    return list(_states())


def continued(name: str, listeners, client) -> Trial:
    """A trial whose device has this state, and whose vault is as the state's writer left it."""
    saved, trial = _states()[name], new_trial(listeners, client)
    vault, trial.key = trial.vault, bytes.fromhex(saved["backup_key"])
    vault.oprf = {bytes.fromhex(seats): bytes.fromhex(key) for seats, key in saved["oprf"].items()}
    vault.record_id, vault.index = bytes.fromhex(saved["record_id"]), saved["index"]
    vault.record = decode_record(bytes.fromhex(saved["record"]))
    state_file(trial).write_text(saved["state"])
    return trial
