"""Runs `quorumvault backup` in this process."""

from __future__ import annotations

import functools
import json
import os

from typer.main import get_command
from typer.testing import CliRunner

from quorumvault_cli import backup
from quorumvault_cli.exits import Failure

_get_command = functools.cache(get_command)
"""The commands are cached, because building them takes longer than running most of them."""


class Shell:
    """Runs commands as a script does: without a terminal, with JSON, with a folder as storage."""

    def __init__(self, folder, monkeypatch):
        self.folder, self.monkeypatch = folder, monkeypatch
        self.storage = folder / "cloud"
        self.files = folder / "Photos"
        self.files.mkdir()
        (self.files / "one.jpg").write_bytes(os.urandom(3000))
        (self.files / "zwei \x1b[31m\n.jpg").write_bytes(b"two")
        monkeypatch.setenv("QUORUMVAULT_STORAGE", str(self.storage))
        monkeypatch.delenv("QUORUMVAULT_CONNECTION", raising=False)
        monkeypatch.setattr("typer.testing._get_command", _get_command)
        self.device("phone-1")

    def device(self, name: str) -> None:
        self.monkeypatch.setenv("XDG_STATE_HOME", str(self.folder / name))

    def run(self, *arguments, text=False, typed=""):
        output = () if text else ("-o", "json")
        return CliRunner().invoke(backup.app, [*arguments, *output], input=typed)

    def ok(self, *arguments, typed=""):
        result = self.run(*arguments, typed=typed)
        assert result.exception is None, (result.exception, result.output)
        return json.loads(result.stdout)

    def fails(self, *arguments, typed=""):
        """Run a command that must fail; returns the exit code and the object on stdout."""
        result = self.run(*arguments, typed=typed)
        code = result.exception.exit_code if isinstance(result.exception, Failure) else None
        return code or result.exit_code, json.loads(result.stdout)

    def with_digits(self):
        self.ok("enable", "--key", "--digits-file", str(self.folder / "digits"))
        return self.folder / "digits"
