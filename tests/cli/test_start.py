"""What the program imports before it works, and what it leaves to the garbage collector."""

from __future__ import annotations

import gc
import os
import subprocess
import sys

import pytest
from typer.testing import CliRunner

from quorumvault_cli import node_run
from quorumvault_cli.program import COMMANDS, GROUPS, app, command
from tests.support import ROOT
from tests.support.node import node_folders
from tests.support.node.running import answers
from tests.support.waiting import wait_until

pytestmark = pytest.mark.slow

RUN = """
import sys
from quorumvault_cli.__main__ import run
try:
    run()
finally:
    print(*sys.modules, file=sys.stderr)
"""
ALL_COMMANDS = {f"quorumvault_cli.{name}" for name in (*COMMANDS, *GROUPS) if name != "completion"}
HEAVY = {"aiohttp", "asyncio", "cryptography", "jwt", "msgspec", "pydantic", "ssl", "node"}
SERVER = {"pkcs11", "prometheus_client", "structlog", "hsm", "chaos", "fsspec", "markdown_it"}


def run(*words, code=RUN, **variables):
    return subprocess.run(
        [sys.executable, "-c", code, *map(str, words)],
        cwd=ROOT, env=os.environ | variables, capture_output=True, text=True, check=False,
    )  # fmt: skip


def modules_of(done) -> set[str]:
    return set(done.stderr.splitlines()[-1].split())


@pytest.mark.parametrize("words", [["--help"], ["help"], []])
def test_the_help_imports_no_command(words):
    done = run(*words)
    assert "For your shell" in done.stdout
    assert modules_of(done) & (ALL_COMMANDS | HEAVY) == set()


def test_completing_a_commands_name_imports_no_command():
    typed = {"_QUORUMVAULT_COMPLETE": "complete_bash", "COMP_WORDS": "q c", "COMP_CWORD": "1"}
    done = run(**typed)
    assert done.stdout.split() == [
        "conformance",
        "cluster",
        "config",
        "certs",
        "chaos",
        "completion",
    ]
    assert modules_of(done) & ALL_COMMANDS == set()


def test_the_help_says_what_each_command_does():
    shown = " ".join(run("--help", COLUMNS="200").stdout.split())
    for name, each in command().commands.items():
        summary = each.help.partition("\n\n")[0]
        assert summary
        assert f" {name} {summary}" in shown


def test_a_status_imports_neither_the_sdk_nor_the_server(tmp_path):
    modules = modules_of(run("cluster", "status", "--connection", tmp_path / "absent"))
    assert "quorumvault_admin.client" in modules
    assert modules & {*SERVER, "jwt", "quorumvault.vault"} == set()


def test_a_recovery_that_prints_no_message_imports_no_rich(tmp_path, served):
    (tmp_path / "password").write_text("correct horse")
    options = ["--account", "alice", "--password-file", tmp_path / "password"]
    options += ["--connection", served.connection_file(), "--state", tmp_path / "state"]
    assert run("record", "register", *options).returncode == 0
    done = run("record", "recover", *options)
    assert done.returncode == 0
    assert modules_of(done) & {*SERVER, "rich", "node"} == set()


def test_a_node_imports_no_terminal_library(tmp_path):
    folder = node_folders.make(tmp_path)
    argv = [sys.executable, "-c", RUN, "node", "run", "--config", folder.config]
    with subprocess.Popen(argv, env=folder._variables(), stderr=subprocess.PIPE, text=True) as node:
        try:
            wait_until(lambda: answers(folder, node), timeout_s=120)
        finally:
            node.terminate()
        modules = set(node.communicate(timeout=60)[1].splitlines()[-1].split())
    assert (node.returncode, "node.main" in modules) == (0, True)
    assert modules & {"typer", "pydantic", "rich", "pygments", *ALL_COMMANDS} == set()


@pytest.mark.parametrize(
    ("words", "is_direct"),
    [
        ("node run --config {file}", True),
        ("node run --config={file}", True),
        ("node run -c {file}", True),
        ("node run --config {file} --help", False),
        ("node run --config {folder}", False),
        ("node run --config {folder}/absent", False),
        ("node run --config=", False),
        ("node run --config " + "x" * 5000, False),
        ("node run", False),
        ("node compact --config {file}", False),
    ],
    ids=lambda value: str(value)[:40],
)
def test_only_a_faultless_command_starts_a_node_without_the_parser(tmp_path, words, is_direct):
    (file := tmp_path / "node.toml").touch()
    config = node_run.config_in(words.format(file=file, folder=tmp_path).split())
    assert config == (file if is_direct else None)


def test_a_node_refuses_a_bad_file_in_the_same_way_with_and_without_the_parser(tmp_path):
    (file := tmp_path / "node.toml").write_text("nonsense")
    direct, parsed = run("node", "run", "-c", file), run("node", "run", f"-c{file}")
    assert direct.returncode == parsed.returncode == 2
    assert direct.stderr.splitlines()[:-1] == parsed.stderr.splitlines()[:-1] != []
    assert "typer" in modules_of(parsed) - modules_of(direct)


SECRET_IN_A_CYCLE = """
import gc, os, sys
from quorumvault_cli import collector, completion
from quorumvault_cli.__main__ import run

class Secret:
    def __del__(self, write=os.write):
        write(2, b"erased")

def work() -> None:
    with collector.importing():
        import decimal
    sys.secret = Secret()
    sys.secret.cycle = sys.secret
    print(gc.isenabled(), gc.get_freeze_count() > 0, end="")

completion.completion = work
run()
"""


def test_what_a_command_makes_is_collected_and_its_output_flushed_at_the_exit():
    done = run("completion", code=SECRET_IN_A_CYCLE, PYTHONUNBUFFERED="")
    assert (done.returncode, done.stdout, done.stderr) == (0, "True True", "erased")


def test_a_program_that_calls_a_command_keeps_its_own_collector(tmp_path):
    frozen = gc.get_freeze_count()
    gc.disable()
    try:
        CliRunner().invoke(app, ["cluster", "status", "--connection", str(tmp_path / "absent")])
        assert not gc.isenabled()
        assert gc.get_freeze_count() <= frozen
    finally:
        gc.enable()
