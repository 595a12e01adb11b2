"""The main promises of the vault, tested on five real nodes with the commands and the SDK.

`make test` runs this beside the tests without a node; the other files of this folder, which `make
test-all` runs, are more thorough.
"""

from __future__ import annotations

import json
import os
import subprocess
import sys
from typing import TYPE_CHECKING

import pytest

from quorumvault import Exhausted, Vault, WrongPassword

if TYPE_CHECKING:
    from pathlib import Path

    from tests.support.system.harness import Vault5

pytestmark = [pytest.mark.system, pytest.mark.acceptance]

RIGHT, WRONG = "correct horse battery staple", "not it"


def phone(vault: Vault5, account: str, *nodes: int) -> Vault:
    """A phone without a state file that uses these nodes, or all."""
    connection = vault.connection
    if nodes:
        connection["endpoints"] = [e for e in connection["endpoints"] if e["node"] in nodes]
    path = vault.root / f"{account}-{'-'.join(map(str, nodes))}.json"
    path.write_text(json.dumps(connection))
    return Vault.from_connection(path, account, state_file=None)


def test_the_key_is_recovered_through_every_node_and_with_two_nodes_down(killable_vault: Vault5):
    with phone(killable_vault, "acceptance-anna") as old:
        key = old.register(RIGHT).backup_key
    for node in killable_vault.ids:
        with phone(killable_vault, "acceptance-anna", node) as new:
            assert new.recover(RIGHT) == key
    killable_vault.kill(1, 2)
    with phone(killable_vault, "acceptance-anna") as new:
        assert new.recover(RIGHT) == key


def test_ten_wrong_guesses_destroy_the_key_at_every_node(shared_vault: Vault5):
    with phone(shared_vault, "acceptance-bert") as mine:
        mine.register(RIGHT)
    for guess in range(10):
        node = shared_vault.ids[guess % 5]
        with (
            phone(shared_vault, "acceptance-bert", node) as thief,
            pytest.raises(WrongPassword) as refused,
        ):
            thief.recover(f"{WRONG} {guess}")
        assert refused.value.remaining == 9 - guess
    for node in shared_vault.ids:
        with phone(shared_vault, "acceptance-bert", node) as late, pytest.raises(Exhausted):
            late.recover(RIGHT)


def test_a_backup_is_restored_on_a_new_phone_with_the_password_alone(
    shared_vault: Vault5, tmp_path: Path
):
    photos = tmp_path / "photos"
    photos.mkdir()
    (photos / "one").write_bytes(os.urandom(100_000))
    (tmp_path / "password").write_text(RIGHT)
    known = ["--connection", str(shared_vault.connection_file), "--account", "acceptance-carol"]
    known += ["--storage", str(tmp_path / "copies")]
    secret = ["--password", "--password-file", str(tmp_path / "password")]

    def backup(home: str, *words: str) -> None:
        subprocess.run(
            [sys.executable, "-m", "quorumvault_cli", "backup", *words],
            env=os.environ | {"HOME": str(tmp_path / home)},
            stdin=subprocess.DEVNULL, capture_output=True, timeout=60, check=True,
        )  # fmt: skip

    backup("old", "enable", *secret, *known)
    backup("old", "create", str(photos))
    backup("new", "restore", str(tmp_path / "restored"), *secret, *known)
    assert (tmp_path / "restored" / "photos" / "one").read_bytes() == (photos / "one").read_bytes()
