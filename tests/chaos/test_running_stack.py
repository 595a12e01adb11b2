"""`chaos inject --compose` chooses its stack as `make` does, and refuses before it breaks one."""

from __future__ import annotations

import fcntl
import os

import pytest
from typer.testing import CliRunner

from chaos.docker.running_stack import RunningStack, project_of
from chaos.driver import FaultRefusedError
from quorumvault.testing import ComposeVault, DemoError
from quorumvault_cli.exits import Exit
from quorumvault_cli.program import app
from stackctl import env_file
from stackctl.stack import lock_file
from tests.support import ROOT


@pytest.fixture
def deploy(tmp_path):
    for name in ("docker-compose.yml", "compose.sh"):
        (tmp_path / name).touch()
    return tmp_path


def refusal(*words) -> str:
    error = CliRunner().invoke(app, ["chaos", "inject", *map(str, words)]).exception
    assert error.exit_code == Exit.USAGE
    return str(error)


@pytest.mark.parametrize(
    "text",
    [
        "",
        "COMPOSE_PROJECT_NAME=mine\n",
        "\ufeffCOMPOSE_PROJECT_NAME='mine'\r\nOTHER=1\r\n",
        '  export COMPOSE_PROJECT_NAME = "mine"  # a comment',
        "\texport\tCOMPOSE_PROJECT_NAME\t=\tmine\t# tabs",
        "COMPOSE_PROJECT_NAME=old\nCOMPOSE_PROJECT_NAME=mine\n",
        "# COMPOSE_PROJECT_NAME=old\nMY_COMPOSE_PROJECT_NAME=old\n",
        "COMPOSE_PROJECT_NAME=\nOTHER=1\n",
    ],
)
def test_the_file_of_settings_is_read_as_make_reads_it(deploy, text):
    (deploy / ".env").write_bytes(text.encode())
    wanted = env_file.read(deploy / ".env").get("COMPOSE_PROJECT_NAME") or "quorumvault"
    assert project_of(deploy, {}) == wanted


@pytest.mark.parametrize("rest", [": mine", "=${USER}"])
def test_a_name_that_has_two_readings_does_not_select_the_default_stack(deploy, rest):
    (deploy / ".env").write_text(f"COMPOSE_PROJECT_NAME{rest}\n")
    with pytest.raises(FaultRefusedError, match=r"\.env: .*write COMPOSE_PROJECT_NAME=VALUE"):
        project_of(deploy, {})


@pytest.mark.parametrize("encoding", ["utf-16-le", "utf-32"])
def test_settings_that_are_not_text_do_not_count_as_empty(deploy, encoding):
    (deploy / ".env").write_text("COMPOSE_PROJECT_NAME=mine\n", encoding)
    with pytest.raises(FaultRefusedError, match=r"\.env is not UTF-8 text \(line 1"):
        project_of(deploy, {})


def test_a_comment_may_have_any_encoding(deploy):
    (deploy / ".env").write_bytes(b"# Z\xfcrich\nCOMPOSE_PROJECT_NAME=mine\n")
    assert project_of(deploy, {}) == "mine"


def test_the_variables_come_before_the_file(deploy):
    (deploy / ".env").write_text("COMPOSE_PROJECT_NAME=third\n")
    second = {"COMPOSE_PROJECT_NAME": "second", "QUORUMVAULT_PROJECT": ""}
    assert project_of(deploy, second) == "second"
    assert project_of(deploy, second | {"QUORUMVAULT_PROJECT": "first"}) == "first"
    with pytest.raises(FaultRefusedError, match="no name of a Compose project"):
        project_of(deploy, {"QUORUMVAULT_PROJECT": "../etc"})


@pytest.mark.parametrize("folder", [ROOT, ROOT / "deploy/site", ROOT / "nowhere"])
def test_a_folder_without_the_stack_is_refused(folder):
    assert "name the folder deploy" in refusal("--compose", folder, "kill", "1")


def test_a_machine_without_docker_is_refused(deploy, monkeypatch):
    monkeypatch.setenv("PATH", str(deploy))
    assert "Docker is not installed" in refusal("--compose", deploy, "heal")
    # Docker 28.2.2 exits with 1 if it cannot reach its daemon.
    (deploy / "docker").write_text("#!/bin/sh\nexit 1\n")
    (deploy / "docker").chmod(0o755)
    assert "systemctl start docker" in refusal("--compose", deploy, "heal")


def test_a_stack_is_busy_while_make_holds_its_lock(deploy):
    stack = RunningStack(deploy, deploy, f"test-lock-{os.getpid()}")
    assert not stack.is_busy()
    try:
        with lock_file(stack.project).open("w") as held:
            assert not stack.is_busy()
            fcntl.flock(held, fcntl.LOCK_EX | fcntl.LOCK_NB)
            assert stack.is_busy()
    finally:
        lock_file(stack.project).unlink()


def test_the_command_needs_exactly_one_vault(deploy, monkeypatch):
    monkeypatch.delenv("QUORUMVAULT_CONNECTION", raising=False)
    assert "--compose FOLDER" in refusal("heal")
    assert "either" in refusal("--compose", deploy, "--connection", os.devnull, "heal")


def test_a_test_without_a_folder_is_told_the_variable(monkeypatch):
    monkeypatch.delenv("QUORUMVAULT_COMPOSE", raising=False)
    with pytest.raises(DemoError, match="set QUORUMVAULT_COMPOSE to the folder deploy"):
        ComposeVault()
