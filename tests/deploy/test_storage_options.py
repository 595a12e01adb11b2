"""How the stack's containers read deploy/run/storage/options."""

from __future__ import annotations

import os
import shutil
import subprocess
import sys
from pathlib import Path

import pytest

from tests.support import ROOT

pytestmark = pytest.mark.slow

URL = "s3://bucket/vault"


@pytest.fixture
def operate(tmp_path):
    """Run a step with its volumes in `tmp_path`, and with a program that prints its arguments."""
    scripts = shutil.copytree(ROOT / "deploy/image/scripts", tmp_path / "scripts")
    for script in scripts.glob("*.sh"):
        text = script.read_text().replace("/run/storage", str(tmp_path))
        script.write_text(text.replace("/var/lib/quorumvault-ceremony", str(tmp_path)))
    (program := scripts / "quorumvault").write_text('#!/bin/sh\nprintf "%s\\n" "$@"\n')
    program.chmod(0o755)
    path = f"{scripts}:{Path(sys.executable).parent}:{os.defpath}"

    def run(options: bytes, step: str = "backups") -> subprocess.CompletedProcess[str]:
        (tmp_path / "options").write_bytes(options)
        variables = {"PATH": path, "BACKUP_URL": URL}
        argv = [shutil.which("bash"), scripts / "operate.sh", step]
        return subprocess.run(argv, env=variables, capture_output=True, text=True, check=False)

    return run


@pytest.mark.parametrize(
    ("content", "options"),
    [
        (b"", []),
        (b"# S3\n\n  key=AKIA \ntimeout:=60", ["key=AKIA", "timeout:=60"]),
        (b"key=AKIA # the access key\n", ["key=AKIA"]),
        (b'key=a#b c\nuser:="d #e" # quoted\n', ["key=a#b c", 'user:="d #e"']),
        (b"# S3\rkey=AKIA\r", ["key=AKIA"]),
        ("key=AKIA\r\n".encode("utf-8-sig"), ["key=AKIA"]),
        ("key=AKIA\r\n".encode("utf-16"), ["key=AKIA"]),
    ],
)
def test_the_command_gets_the_options_however_an_editor_saved_them(operate, content, options):
    done = operate(content)
    assert (done.returncode, done.stderr) == (0, "")
    words = [word for each in options for word in ("--storage-option", each)]
    assert done.stdout.splitlines() == ["cluster", "backups", URL, *words]


@pytest.mark.parametrize(
    ("line", "cause"),
    [
        (b"hunter2", "KEY=TEXT"),
        (b"secret=hunter2", "put it in a file"),
        (b"secret=@hunter2", "cannot be read"),
        (b"timeout:=hunter2", "not valid JSON"),
        (b"key=hunter2\xff", "not UTF-8"),
    ],
)
def test_a_bad_line_is_named_but_not_repeated(operate, tmp_path, line, cause):
    done = operate(b"# S3\n" + line)
    assert (done.returncode, done.stdout) == (2, "")
    assert all(each in done.stderr for each in (f"{tmp_path}/options", "line 2", cause))
    assert "hunter2" not in done.stderr


def test_a_bad_line_does_not_stop_a_step_that_needs_no_storage(operate):
    assert operate(b"nonsense", "finalize").returncode == 0
