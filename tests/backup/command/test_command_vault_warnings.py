"""The commands tell the user when a password may still work."""

from __future__ import annotations

import pytest

from tests.support import forked
from tests.support.backup.phones import PASSWORD

pytestmark = pytest.mark.slow


@pytest.fixture
def enabled(vault_shell):
    vault_shell.ok("enable", "--account", "alice", "--password-file", "-", typed=PASSWORD)
    return vault_shell


@pytest.mark.parametrize(
    ("ending", "mode"),
    [
        ("switch --digits-file digits", "digits"),
        ("switch --key --digits-file digits", "digits"),
        ("switch --password --password-file -", "password"),
        ("new-key --abandon", "password"),
    ],
)
@pytest.mark.sample(1)
def test_backups_warn_of_an_interrupted_switch_until_it_is_ended(enabled, ending, mode):
    vault = enabled.served.vault
    enabled.monkeypatch.chdir(enabled.folder)
    enabled.device("phone-2")
    enabled.storage.mkdir(exist_ok=True)
    enabled.ok("recover", "--account", "alice", "--password-file", "-", typed=PASSWORD)
    vault.interfere = lambda call, answer: None if call.step == "delete" else answer()
    enabled.fails("switch", "--digits-file", "digits")
    vault.interfere = None
    said = " ".join(enabled.run("create", str(enabled.files), text=True).stderr.split())
    assert said.count("password still works") == 1
    assert "quorumvault backup switch --key" in said
    assert enabled.ok(*ending.split(), typed=PASSWORD)["mode"] == mode
    assert (vault.active is not None) == (mode == "password")
    assert enabled.ok("create")["notices"] == []


@pytest.mark.parametrize("output", ["text", "json"])
@pytest.mark.parametrize(
    "command", ["backup disable --keep-copies --delete-vault-key", "record delete"]
)
@pytest.mark.sample(1)
def test_a_warning_of_the_sdk_reaches_the_user(enabled, command, output):
    enabled.served.vault.interfere = lambda call, answer: answer() if call.node == 1 else None
    as_json = ["-o", "json"] if output == "json" else []
    done = forked.run([*command.split(), "--account", "alice", "--yes", *as_json])
    assert done.returncode == 0, done.stderr
    assert "No second data center" in done.stderr
