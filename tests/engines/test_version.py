"""The version names the commit."""

import subprocess

import pytest

from quorumvault_engines.version import commit, describe


@pytest.mark.parametrize(
    ("written", "shown"),
    [
        ("ab" * 20, "0.1.0+abababababab"),
        ("ab" * 20 + "-changed", "0.1.0+abababababab-changed"),
        ("unknown", "0.1.0"),
        (None, "0.1.0"),
    ],
)
def test_an_installed_program_does_not_run_git(tmp_path, monkeypatch, written, shown):
    monkeypatch.delattr(subprocess, "run")
    if written:
        (tmp_path / "COMMIT").write_text(written + "\n")
    assert describe("0.1.0", commit(tmp_path)) == shown


@pytest.mark.slow
def test_the_version_of_a_clone_names_head_and_uncommitted_changes(tmp_path):
    def git(*words):
        command = ["git", "-c", "user.name=test", "-c", "user.email=test@example.com", *words]
        return subprocess.check_output(command, cwd=tmp_path, text=True).strip()

    git("init")
    git("commit", "--allow-empty", "--no-gpg-sign", "-m", "first")
    head = git("rev-parse", "HEAD")[:12]
    assert commit.__wrapped__(tmp_path / "package") == head
    (tmp_path / "new.py").touch()
    assert commit.__wrapped__(tmp_path / "package") == f"{head}-changed"
