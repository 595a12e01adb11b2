"""A Compose stack for tests, which shares no project, image, port or network with another stack.

Everything goes through Compose or the scripts behind `make up`, as a person would use them.
Whatever a former run left behind is removed first, and nothing but images is left at the end.
"""

from __future__ import annotations

import contextlib
import json
import os
import shutil
import signal
import subprocess
import sys
import urllib.request
from collections.abc import Iterator
from pathlib import Path
from typing import Any

import pytest

from chaos.docker.stack import Place
from quorumvault import Vault
from quorumvault.connection import load
from stackctl.docker import compose_program
from tests.support import ROOT
from tests.support.deploy.builds import BUILD_TIMEOUT_S, ENVIRONMENT, build_image
from tests.support.machine import claim
from tests.support.waiting import wait_until
from tools.runs.leftovers import STACK_CLAIM

PLACES = (Place("quorumvault-test-a", "2", "172.29"), Place("quorumvault-test-b", "6", "172.26"))
"""These ports avoid those of `make up` (1xxxx) and of outgoing connections (3xxxx to 5xxxx)."""
SEATS = (1, 2, 3, 4, 5)
READY_S = 300
"""Enough time for five nodes to start at once while the machine is busy with other tests."""
COMMAND_TIMEOUT_S = 240
KEEPER = "keeper"
KEEPERS_PASSWORD, KEEPERS_KEY = b"kept through all of it", os.urandom(32)


def said(program: str, *arguments: str) -> subprocess.CompletedProcess[str]:
    """Run a program and capture its output, whether it succeeds or fails."""
    return subprocess.run(
        [program, *arguments],
        check=False,
        capture_output=True,
        text=True,
        timeout=COMMAND_TIMEOUT_S,
    )


def docker(*arguments: str, check: bool = True) -> str:
    """A docker command's standard output."""
    done = said("docker", *arguments)
    assert not check or done.returncode == 0, (arguments, done.stdout, done.stderr)
    return done.stdout


def need_docker() -> None:
    """Fail if Docker is unavailable, so that these tests are never skipped unnoticed."""
    if shutil.which("docker") is None:
        pytest.fail("Docker is not installed, and these tests need it: apt-get install docker.io")
    answer = said("docker", "info")
    if answer.returncode != 0:
        pytest.fail(f"the Docker daemon does not answer, and these tests need it: {answer.stderr}")


class Stack:
    """Five data centers in containers, in a Compose project of their own."""

    def __init__(self, folder: Path, place: Place) -> None:
        self.place = place
        self.project, self.ports, self.net = place.project, place.ports, place.net
        self.image = f"quorumvault:{place.project.removeprefix('quorumvault-')}"
        self.deploy = folder / "clone" / "deploy"
        self.environment = ENVIRONMENT | {
            "QUORUMVAULT_PROJECT": self.project,
            "QUORUMVAULT_READY_S": str(READY_S),
            "PREBUILT": self.image,
            "XDG_STATE_HOME": str(folder / "state"),
            "PYTHON": sys.executable,
        }
        """The environment of the `make` commands. Plain Compose reads only the clone's files."""
        self.check_out()

    def check_out(self, commit: str | None = None) -> None:
        """Copy deploy/ of a commit or of this tree into the stack's clone, which tests may edit."""
        if commit is None:
            ignored = shutil.ignore_patterns("run", "run-*", "exported")
            shutil.copytree(ROOT / "deploy", self.deploy, ignore=ignored, dirs_exist_ok=True)
        else:
            self.unpack(commit)
        (self.deploy / ".env").write_text(
            f"COMPOSE_PROJECT_NAME={self.project}\nQUORUMVAULT_IMAGE={self.image}\n"
            f"QUORUMVAULT_PORTS={self.ports}\nQUORUMVAULT_NET={self.net}\n"
        )
        (self.deploy / "docker-compose.override.yml").write_text(
            "services: {create: {environment: {CLUSTER_OPTIONS: --shards 2}}}"
        )

    def unpack(self, commit: str) -> None:
        """Replace the clone's deploy/ by that of a commit, without the tests' settings."""
        clone = self.deploy.parent
        shutil.rmtree(self.deploy)
        archive = str(clone / "released.tar")
        said("git", "-C", str(ROOT), "archive", "-o", archive, commit, "deploy").check_returncode()
        said("tar", "-xf", archive, "-C", str(clone)).check_returncode()

    def build_image(self) -> None:
        build_image(self.image)

    def compose(self, *arguments: str, typed: str = "", succeeds: bool = True) -> str:
        """Run Compose directly, and return its stdout and stderr."""
        done = subprocess.run(
            [*compose_program(), *arguments],
            check=False,
            cwd=self.deploy,
            env=ENVIRONMENT,
            input=typed,
            stdout=subprocess.PIPE,
            stderr=subprocess.STDOUT,
            text=True,
            timeout=BUILD_TIMEOUT_S,
        )
        assert (done.returncode == 0) == succeeds, done.stdout
        return done.stdout

    def up_refused(self) -> str:
        """Run a `docker compose up` that must fail, and return the reason."""
        self.compose("up", "-d", succeeds=False)
        return self.compose("logs", "create")

    def _argv(self, command: str | Path) -> list[str | Path]:
        return [command] if isinstance(command, Path) else [self.deploy / "compose.sh", command]

    def script(
        self, command: str | Path, *arguments: str, **environment: str
    ) -> subprocess.CompletedProcess[str]:
        """Run a command of compose.sh, or the script at a path, to its end."""
        return subprocess.run(
            [*self._argv(command), *arguments],
            check=False,
            env=self.environment | environment,
            cwd=ROOT,
            stdin=subprocess.DEVNULL,
            capture_output=True,
            text=True,
            timeout=BUILD_TIMEOUT_S,
        )

    def must(self, command: str | Path, *arguments: str, **environment: str) -> str:
        """Run a command that must succeed, and return its stdout and stderr."""
        done = self.script(command, *arguments, **environment)
        assert done.returncode == 0, f"{command}: {done.stdout}{done.stderr}"
        return done.stdout + done.stderr

    def refused(
        self, command: str | Path, *arguments: str, code: int = 1, **environment: str
    ) -> str:
        """The errors of a command that has to fail with this exit code."""
        done = self.script(command, *arguments, **environment)
        assert done.returncode == code, f"{command}: {done.stdout}{done.stderr}"
        return done.stderr

    def kill_at(self, words: str, command: str, **environment: str) -> None:
        """Kill a command and its children when it prints these words."""
        with subprocess.Popen(
            self._argv(command),
            env=self.environment | environment,
            stderr=subprocess.PIPE,
            text=True,
            start_new_session=True,
        ) as process:
            lines = []
            for line in process.stderr:
                lines.append(line)
                if words in line:
                    os.killpg(process.pid, signal.SIGKILL)
                    return
        pytest.fail("".join(lines))

    def close(self) -> None:
        """Remove everything of this project, even if it was only partly created."""
        self.must("down", CONFIRM="yes", ADOPT="yes")

    @property
    def run_dir(self) -> Path:
        return self.deploy / f"run-{self.project}"

    @property
    def connection_file(self) -> Path:
        """The connection file that `make up` wrote, or the exported one if it has not run."""
        folder = self.run_dir if self.run_dir.exists() else self.deploy / "exported" / self.project
        return folder / "connection.json"

    @property
    def connection(self) -> dict[str, Any]:
        return json.loads(self.connection_file.read_text())

    def container(self, seat: int) -> str:
        return f"{self.project}-node-{seat}"

    @property
    def containers(self) -> list[str]:
        return [self.container(seat) for seat in SEATS]

    def url(self, seat: int) -> str:
        return f"https://127.0.0.1:{self.ports}{seat}443"

    def ready(self, seat: int) -> bool:
        """Whether the node reports at its published port that it is ready."""
        url = f"http://127.0.0.1:{self.ports}{seat}090/readyz"
        try:
            with urllib.request.urlopen(url, timeout=3):
                return True
        except OSError:
            return False

    def all_ready(self) -> bool:
        return all(self.ready(seat) for seat in SEATS)

    def left(self) -> dict[str, str]:
        """List what remains of this project in Docker, with one text for each kind of resource."""
        label = f"label=com.docker.compose.project={self.project}"
        return {
            "containers": docker("ps", "--all", "--quiet", "--filter", label),
            "volumes": docker("volume", "ls", "--quiet", "--filter", label),
            "networks": docker("network", "ls", "--quiet", "--filter", label),
        }


@contextlib.contextmanager
def own_stack(folder: Path) -> Iterator[Stack]:
    """Yield a stack that is not up yet, with ports and networks that no other test run uses."""
    need_docker()
    with claim(STACK_CLAIM, len(PLACES)) as index:
        stack = Stack(folder, PLACES[index])
        stack.close()
        stack.check_out()
        try:
            yield stack
        finally:
            stack.close()


def vault(stack: Stack, *seats: int, account: str = KEEPER) -> Vault:
    """Open a client that knows the nodes of these seats, or all nodes by default."""
    reach = load(stack.connection_file)
    return Vault(
        [each for each in reach.endpoints if not seats or each.seat in seats],
        ca_file=reach.ca_file,
        token=lambda: reach.token(account),
        state_file=None,
        timeout_s=60,
        hazmat_identity_ksf=True,
        **reach.settings,
    )


def kept(stack: Stack) -> None:
    """Check that the stored key can be recovered through every node, and has all its guesses."""
    wait_until(stack.all_ready, "all five are ready", READY_S)
    for seat in SEATS:
        with vault(stack, seat) as one:
            assert one.status().guesses_remaining == one.status().limit
            assert one.recover(KEEPERS_PASSWORD) == KEEPERS_KEY


def assert_signing_keys(stack: Stack) -> None:
    """Check that host and probe have all five signing keys, and that they work at every seat."""
    keys = stack.connection["signing_keys"]
    assert len(keys) == 5
    path = "/var/lib/quorumvault-probe/connection.json"
    assert json.loads(docker("exec", f"{stack.project}-probe", "cat", path))["signing_keys"] == keys
    for seats in ((1, 2, 3), (3, 4, 5)):
        with vault(stack, *seats, account="signed") as three:
            three.register(b"a password", replace=True)
            three.delete()


def processes(stack: Stack) -> str:
    """Return a text that changes whenever a container stops or restarts.

    Readiness cannot show this, because it also changes while leadership moves.
    """
    state = "{{.Id}} {{.State.Status}} {{.State.StartedAt}}"
    return docker("inspect", "--format", state, *stack.containers)
