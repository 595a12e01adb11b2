"""Clients that keep working while certificates change, and commands for the change."""

from __future__ import annotations

import subprocess
import sys
from contextlib import ExitStack
from pathlib import Path

from typer.testing import CliRunner

from quorumvault_cli.program import app
from tests.support import ROOT


class SteadyClients(ExitStack):
    """Processes of steady_client.py, which all keep their first connection file."""

    def __init__(self, connection: Path) -> None:
        super().__init__()
        self.connection = connection
        self.running = {}

    def start(self, name, python):
        script = ROOT / "tests/support/system/steady_client.py"
        argv = [python, script, self.connection, name]
        process = subprocess.Popen(argv, stdin=subprocess.PIPE, stdout=subprocess.PIPE, bufsize=0)
        self.running[name] = self.enter_context(process)

    def work(self, step, seats="five"):
        for name, process in self.running.items():
            process.stdin.write(f"{seats}\n".encode())
            calls = process.stdout.readline()
            assert calls, f"{step}: a call of the {name} client failed"
            sys.stdout.write(f"{step}: {int(calls)} calls of the {name} client\n")

    def stop(self, name):
        process = self.running.pop(name)
        process.stdin.close()
        assert process.wait() == 0


def run(*arguments, code=0):
    result = CliRunner().invoke(app, [str(each) for each in arguments])
    assert getattr(result.exception, "exit_code", result.exit_code) == code, result.exception
    return str(result.exception or result.output)


def reload(vault, *nodes):
    for node in nodes:
        assert "restart" not in run("node", "reload", node, "--connection", vault.connection_file)
