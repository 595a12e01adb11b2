"""A lost phone's backup is restored with the password, and no file or output has its secrets."""

from __future__ import annotations

import json
import os
import shutil
import subprocess
import sys
from typing import TYPE_CHECKING

import pytest

from tests.support.system.leaks import encodings_of, read_all_files
from tools.bench.phone_data import a_day_later, files_below, fingerprint, make_phone

if TYPE_CHECKING:
    from pathlib import Path

    from tests.support.system.harness import Vault5

pytestmark = pytest.mark.system

MIB = 1 << 20
BACKUP = [sys.executable, "-m", "quorumvault_cli", "backup"]
PASSWORD = "canary Zugspitze quietly borrows umbrella"
NAME = "canary-file-zerlina"


class CommandLinePhone:
    """A device with its own home directory."""

    def __init__(self, home: Path, storage: str, vault: Vault5 | None, account: str = "") -> None:
        self.home = home
        self.home.mkdir()
        self.data = home / "data"
        self.said = b""
        self._password = home / "password"
        self._options = ["--storage", storage]
        if vault is not None:
            self._options += ["--connection", str(vault.connection_file), "--account", account]

    def run(self, command: str, *arguments: str, code: int = 0, reach: bool = False) -> dict:
        """Run a command; `reach` adds the options of a new device: storage and vault."""
        options = self._options if reach else []
        done = subprocess.run(
            [*BACKUP, command, *arguments, *options, "-o", "json"],
            stdin=subprocess.DEVNULL,
            capture_output=True,
            timeout=120,
            check=False,
            env=os.environ | {"HOME": str(self.home), "XDG_STATE_HOME": str(self.home / "state")},
        )
        self.said += done.stdout + done.stderr
        assert done.returncode == code, done.stderr.decode()
        return json.loads(done.stdout or b"{}")

    def password_file(self, password: str) -> list[str]:
        self._password.write_text(password)
        return ["--password-file", str(self._password)]

    def lose(self) -> None:
        shutil.rmtree(self.home)


@pytest.fixture
def storage(tmp_path: Path) -> Path:
    return tmp_path / "storage"


@pytest.mark.gate
def test_a_lost_phones_backup_is_restored_with_a_data_center_down(
    killable_vault: Vault5, tmp_path: Path, storage: Path
):
    account = "backup-acceptance-anna"
    old = CommandLinePhone(tmp_path / "old", str(storage), killable_vault, account)
    make_phone(old.data, 8 * MIB, seed=1, canary=NAME)
    old.run("enable", "--password", *old.password_file(PASSWORD), reach=True)
    old.run("create", str(old.data))
    a_day_later(old.data, seed=2)
    made = old.run("create")  # the same paths as before
    assert made["uploaded_bytes"] < 4 * MIB
    kept = fingerprint(old.data)
    [key] = [path.read_bytes() for path in old.home.rglob("key.current")]
    assert len(key) == 32
    old.lose()

    killable_vault.kill(1)  # the node that the connection file names first, and its data center
    new = CommandLinePhone(tmp_path / "new", str(storage), killable_vault, account)
    target = tmp_path / "restored"
    wrong = new.run(
        "restore", str(target), *new.password_file("wrong Zugspitze umbrella"), code=6, reach=True
    )
    assert wrong["guesses_remaining"] == 9
    assert not target.exists()
    new.run("restore", str(target), *new.password_file(PASSWORD), reach=True)
    assert fingerprint(target / "data") == kept

    canaries = {
        name: encodings_of(secret)
        for name, secret in {
            "password": PASSWORD.encode(),
            "file name and contents": NAME.encode(),
            "backup key": key,
        }.items()
    }
    places = {"what was said": new.said + old.said}
    places |= read_all_files(storage) | read_all_files(killable_vault.root)
    places |= {str(path).lower(): str(path).encode() for path in files_below(storage)}
    leaks = {
        (where, name)
        for where, hay in places.items()
        for name, forms in canaries.items()
        if any(form in hay for form in forms)
    }
    assert not leaks
