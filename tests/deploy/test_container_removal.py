"""The commands that remove a network first remove its containers one at a time.

Before 28.1, Docker can miscount the containers of a network if several leave it at once. It then
refuses to remove that network until the daemon restarts. This happens too rarely to provoke, so
these tests record the calls of the real Docker.
"""

from __future__ import annotations

import contextlib
import os
import shutil
import subprocess

import pytest

from chaos.docker.stack import Place
from tests.support import ROOT
from tests.support.deploy.builds import empty_image
from tests.support.deploy.compose_stack import Stack, docker
from tools.runs import leftovers

pytestmark = pytest.mark.gate

NAME = f"{leftovers.TEST_PREFIX}removal"
CONTAINERS = {f"{NAME}-1", f"{NAME}-2"}


def delete_machines(*numbers):
    argv = [ROOT / "deploy/rehearsal/machines.sh", "down", *numbers]
    subprocess.run(argv, env=os.environ | {"REHEARSAL_NAME": NAME}, check=True)


def destroy_stack(folder):
    stack = Stack(folder, Place(NAME, "2", "172.29"))  # It never starts, so it takes no port.
    stack.script("down", CONFIRM="yes", PATH=os.environ["PATH"]).check_returncode()


COMMANDS = {
    "all machines": lambda _folder: delete_machines(),
    "some machines": lambda _folder: delete_machines("1", "2"),
    "make down": destroy_stack,
    "the cleanup of the gate": lambda _folder: leftovers.remove("container", CONTAINERS),
}


def before_each_call(script, folder, monkeypatch):
    """Put a program `docker` on the PATH that runs this script, and then the real one."""
    (folder / "docker").write_text(f'#!/bin/sh\n{script}\nexec {shutil.which("docker")} "$@"\n')
    (folder / "docker").chmod(0o755)
    monkeypatch.setenv("PATH", str(folder), prepend=os.pathsep)


def remaining():
    return docker("ps", "--all", "--quiet", f"--filter=label={NAME}").split()


@pytest.fixture
def containers():
    labels = (f"--label={NAME}", f"--label=com.docker.compose.project={NAME}")
    try:
        yield [docker("create", f"--name={each}", *labels, empty_image()) for each in CONTAINERS]
    finally:
        docker("rm", "--force", *CONTAINERS, check=False)


@pytest.mark.parametrize("command", COMMANDS)
def test_containers_are_removed_one_at_a_time(containers, command, tmp_path, monkeypatch):
    calls = tmp_path / "calls"
    before_each_call(f'echo "$@" >> "{calls}"', tmp_path, monkeypatch)
    COMMANDS[command](tmp_path)
    removals = [each for each in calls.read_text().splitlines() if "rm --force" in each]
    assert len(removals) == len(containers), removals
    assert not remaining()


@pytest.mark.parametrize("command", COMMANDS)
def test_a_failed_removal_spares_no_other_container(containers, command, tmp_path, monkeypatch):
    refuse_first = f'case "$*" in *"rm --force"*) ! mkdir "{tmp_path}/refused" || exit 1 ;; esac'
    before_each_call(refuse_first, tmp_path, monkeypatch)
    with contextlib.suppress(subprocess.CalledProcessError):
        COMMANDS[command](tmp_path)
    assert len(remaining()) == 1


def test_a_volume_is_removed_with_the_unnamed_container_that_uses_it():
    volume = f"{leftovers.TEST_PREFIX}leftover"
    container = docker("create", f"--volume={volume}:/data", empty_image()).strip()
    leftovers.remove("volume", {volume})
    assert container not in docker("ps", "--all", "--quiet", "--no-trunc")
    assert volume not in docker("volume", "ls", "--quiet").split()
