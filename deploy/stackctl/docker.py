"""Calls of Docker and other programs."""

from __future__ import annotations

import json
import os
import shutil
import subprocess
from dataclasses import dataclass
from functools import cache
from typing import TYPE_CHECKING, Final

from stackctl import StackError

if TYPE_CHECKING:
    from collections.abc import Mapping, Sequence
    from pathlib import Path

LABEL: Final = "com.docker.compose"
TAIL_LINES: Final = 15


def run(
    *argv: str | Path,
    variables: Mapping[str, str] | None = None,
    capture: bool = True,
    given: bytes = b"",
) -> subprocess.CompletedProcess[str]:
    """Run a program, and wait for it to exit.

    It inherits the stack's lock, so the lock stays held if the program outlives this process.
    """
    return subprocess.run(
        argv,
        check=False,
        env={**os.environ, **(variables or {})},
        input=given.decode(errors="surrogateescape"),
        encoding="utf-8",
        capture_output=capture,
        close_fds=False,
        errors="surrogateescape",
    )


def tail(done: subprocess.CompletedProcess[str]) -> str:
    """The last lines of the captured output."""
    return "\n".join(f"{done.stdout or ''}{done.stderr or ''}".splitlines()[-TAIL_LINES:])


def must(done: subprocess.CompletedProcess[str], failure: str = "") -> str:
    """Return a finished program's standard output, or raise StackError if it has failed."""
    if done.returncode != 0:
        message = f"{tail(done)}\n{failure}".strip()
        raise StackError(message, 1 if failure else done.returncode)
    return done.stdout


def docker(*arguments: str) -> str:
    """The standard output of a docker command that has to succeed."""
    return must(run("docker", *arguments), f"'docker {arguments[0]}' failed: read the lines above")


def remove_containers(names: Sequence[str]) -> None:
    """Remove running containers one at a time, and report a failure only after trying all.

    If several containers leave a network at once, Docker before 28.1 can miscount them. It then
    refuses to remove that network until the daemon restarts.
    """
    removals = [run("docker", "rm", "--force", "--volumes", name) for name in names]
    for done in removals:
        must(done, "'docker rm' failed: read the lines above")


def need_docker() -> None:
    """Refuse to go on unless Docker is installed and its daemon answers."""
    if shutil.which("docker") is None:
        raise StackError(
            "Docker is not installed: on Debian, apt-get install docker.io docker-compose"
        )
    if run("docker", "version").returncode != 0:
        raise StackError(
            "the Docker daemon does not answer: start it (systemctl start docker), or join the "
            "group docker"
        )


@cache
def compose_program() -> list[str]:
    """Compose v2 if it is installed, otherwise docker-compose."""
    if run("docker", "compose", "version").returncode == 0:
        return ["docker", "compose"]
    if shutil.which("docker-compose"):
        return ["docker-compose"]
    raise StackError(
        "neither 'docker compose' nor docker-compose is installed: on Debian, apt-get install "
        "docker-compose"
    )


def image_id(name: str) -> str:
    """Return the id of the image with this name, or an empty string if there is none."""
    return run("docker", "image", "inspect", "--format", "{{.Id}}", name).stdout.strip()


def listed(kind: str, project: str, *options: str) -> list[str]:
    """The project's containers, volumes or networks."""
    ours = f"label={LABEL}.project={project}"
    return docker(kind, "ls", "--quiet", "--filter", ours, *options).split()


@dataclass(frozen=True)
class Container:
    """A container, as `docker inspect` describes it.

    `address` is its address on the *mesh*, which is the network between the nodes. `definition` is
    Compose's hash of the service's configuration.
    """

    name: str
    status: str
    exit_code: int
    out_of_memory: bool
    restarts: int
    definition: str
    image: str
    image_id: str
    clone: str
    address: str
    environment: dict[str, str]


def containers(project: str) -> dict[str, Container]:
    """The project's containers, by their names without the project."""
    found = {}
    ids = listed("container", project, "--all")
    # The exit code is ignored: a container may be gone since the listing.
    for each in json.loads(run("docker", "inspect", *ids).stdout) if ids else ():
        name, config = each["Name"].lstrip("/"), each["Config"]
        mesh = each["NetworkSettings"]["Networks"].get(f"{project}_mesh", {})
        found[name.removeprefix(f"{project}-")] = Container(
            name=name,
            status=each["State"]["Status"],
            exit_code=each["State"]["ExitCode"],
            out_of_memory=each["State"]["OOMKilled"],
            restarts=each["RestartCount"],
            definition=config["Labels"].get(f"{LABEL}.config-hash", ""),
            image=config["Image"],
            image_id=each["Image"],
            clone=config["Labels"].get(f"{LABEL}.project.working_dir", ""),
            address=mesh.get("IPAddress", ""),
            environment=dict(line.partition("=")[::2] for line in config["Env"] or ()),
        )
    return found


def last_log_lines(name: str) -> str:
    """The end of a container's log."""
    return tail(run("docker", "logs", "--tail", "5", name))
