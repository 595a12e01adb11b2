"""States that earlier releases saved, each with its vault.

`RELEASE.json` has states from an account's last guess, which the SDK of any language can continue.
`RELEASE-unfinished.json` has all kinds of unfinished calls, for the `Client` of the tests.

Never make these files again to get a test to pass: phones with such states exist.
"""

from __future__ import annotations

import json
from pathlib import Path
from uuid import UUID

from chaos.conformance.trial import Scenario, Trial
from chaos.conformance.vault import HonestVault
from cluster.state_machine.record import decode_record
from tests.support.releases import since
from tests.support.sdk.client import Client


def file_of(release: str) -> Path:
    return Path(__file__).with_name(f"{release}.json")


def _states() -> dict[str, dict]:
    return {
        f"{release}-{name}": saved
        for release in since("0.3.0")
        for name, saved in json.loads(file_of(release).read_text()).items()
    }


def _load(vault: HonestVault, saved: dict) -> None:
    vault.oprf = {bytes.fromhex(seats): bytes.fromhex(key) for seats, key in saved["oprf"].items()}
    vault.record_id, vault.index = bytes.fromhex(saved["record_id"]), saved["index"]
    vault.record = saved["record"] and decode_record(bytes.fromhex(saved["record"]))


def vault_of(saved: dict) -> HonestVault:
    """Return the vault with these keys and this record, as `make_unfinished.py` stores them."""
    seed, cluster_id = bytes.fromhex(saved["key_seed"]), UUID(saved["cluster_id"])
    vault = HonestVault(key_seed=seed, cluster_id=cluster_id)
    _load(vault, saved)
    return vault


def new_trial(listeners, client) -> Trial:
    return Trial(Scenario("released-state", "", "", "", lambda _: None), listeners, client)


def state_file(trial: Trial) -> Path:
    return Path(trial._task("recover", "").state_dir, "state.json")


def names() -> list[str]:
    return list(_states())


def continued(name: str, listeners, client) -> Trial:
    """Return a trial with this saved state, and with the vault as it was at that time."""
    saved, trial = _states()[name], new_trial(listeners, client)
    trial.key = bytes.fromhex(saved["backup_key"])
    _load(trial.vault, saved)
    state_file(trial).write_text(saved["state"])
    return trial


def unfinished_texts(release: str) -> list[str]:
    made = json.loads(file_of(f"{release}-unfinished").read_text())
    return [saved["state"] for saved in made["states"].values()]


def unfinished(release: str, name: str, path: Path) -> Client:
    """Return a phone with this saved state at `path`, and with the vaults as they were then."""
    made = json.loads(file_of(f"{release}-unfinished").read_text())
    saved = made["states"][name]
    vaults = {role: vault_of(made["keys"][role] | each) for role, each in saved["records"].items()}
    path.write_text(saved["state"])
    return Client(path=path, **vaults)
