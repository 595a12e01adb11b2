"""The five node containers of a Compose project (deploy/docker-compose.yml), and Docker's commands.

A container is named after its seat. After a replacement, the node in it has another id.
"""

from __future__ import annotations

import asyncio
import contextlib
import os
import signal
import subprocess
from typing import TYPE_CHECKING, Final

import msgspec
from msgspec import Struct

from chaos.driver import DriverError

if TYPE_CHECKING:
    from collections.abc import Mapping, Sequence
    from pathlib import Path

SEATS: Final = (1, 2, 3, 4, 5)
PROJECT_LABEL: Final = "com.docker.compose.project"
NO_DOCKER: Final = "Docker is not installed: on Debian, apt-get install docker.io docker-compose"
TOKENS: Final = "/var/lib/quorumvault-token/tokens"
HIDDEN_TOKENS: Final = "/var/lib/quorumvault-token/tokens-away"
COMMAND_S: Final = 60.0
"""A Docker command takes 0.1 to 0.7 s; on a busy machine some seconds."""
TAIL_LINES: Final = 15
_NOT_ONE_OFF: Final = "com.docker.compose.oneoff=False"


class State(Struct, frozen=True, rename="pascal"):
    """A container's state, as `docker inspect` reports it.

    A paused container counts as running. One that does not run has the process id 0.
    """

    running: bool
    paused: bool
    pid: int
    exit_code: int


class _Config(Struct, frozen=True, rename="pascal"):
    labels: dict[str, str]
    cmd: list[str] | None = None
    env: list[str] | None = None


class _NetworkSettings(Struct, frozen=True, rename="pascal"):
    networks: dict[str, object]


class Container(Struct, frozen=True, rename="pascal"):
    """The fields of `docker inspect` that are used here."""

    id: str
    name: str
    image: str
    state: State
    config: _Config
    network_settings: _NetworkSettings


async def run(
    argv: Sequence[str],
    given: bytes = b"",
    *,
    timeout_s: float = COMMAND_S,
    environment: Mapping[str, str] | None = None,
) -> str:
    """Run a command; returns its standard output.

    It has its own session, so Ctrl-C does not reach it and the containers can be removed in order.

    Raises:
        DriverError: it cannot be started, fails, or takes too long.
    """
    shown = " ".join(argv[:4])
    try:
        process = await asyncio.create_subprocess_exec(
            *argv,
            env=environment,
            stdin=asyncio.subprocess.PIPE,
            stdout=asyncio.subprocess.PIPE,
            stderr=asyncio.subprocess.PIPE,
            start_new_session=True,
        )
    except OSError as error:
        raise DriverError(f"{argv[0]} cannot be started: {error.strerror}") from error
    try:
        async with asyncio.timeout(timeout_s):
            output, talk = await process.communicate(given)
    except TimeoutError as error:
        raise DriverError(f"`{shown}` did not finish within {timeout_s:g} s") from error
    finally:
        if process.returncode is None:
            with contextlib.suppress(ProcessLookupError):
                os.killpg(process.pid, signal.SIGKILL)
            await process.wait()
    if process.returncode != 0:
        lines = (output + talk).decode("utf-8", "replace").strip().splitlines()[-TAIL_LINES:]
        raise DriverError(f"`{shown}` failed ({process.returncode}): " + " ⏎ ".join(lines))
    return output.decode("utf-8", "replace")


async def inspect(*names: str) -> list[Container]:
    """The present state of these containers; raises DriverError if one does not exist."""
    found = await run(["docker", "container", "inspect", *names]) if names else "[]"
    return msgspec.json.decode(found, type=list[Container])


async def names_in(project: str) -> list[str]:
    """The containers of a project, without those of `docker compose run`."""
    filters = (f"--filter=label={PROJECT_LABEL}={project}", "--filter=label=" + _NOT_ONE_OFF)
    return (await run(["docker", "ps", "--all", *filters, "--format={{.Names}}"])).split()


class Containers:
    """The nodes of one project, by their ids.

    Args:
        root: an existing folder for the connection file and the logs.
        project: the name of the Compose project.
        net: the first two numbers of its networks.
        ports: the first digit of its ports on this machine.
    """

    def __init__(self, root: Path, project: str, *, net: str, ports: str) -> None:
        self.root = root
        self.project = project
        self.net = net
        self.ports = ports
        self.seats = {seat: seat for seat in SEATS}
        """The seat of each member."""
        self.wan = "none"
        """The delay profile of the service `wan`.

        If the stack has that service, the links between the nodes go through it.
        """
        self.logs_since = 0.0
        """Earlier lines of the logs are left out; in seconds since 1970."""
        self._mesh = f"{project}_mesh"

    def log(self, node: int) -> Path:
        """The log of a node, as of the last `take_logs`."""
        return self.root / "logs" / f"node-{node}.log"

    def name(self, node: int) -> str:
        """The container's name."""
        return f"{self.project}-node-{self.seats[node]}"

    def node(self, name: str) -> int | None:
        """Return the id of the node in the container with this name, or None if it has none."""
        return next((node for node in self.seats if self.name(node) == name), None)

    def address(self, node: int) -> str:
        """Return the IP address at which the other nodes reach this node."""
        return f"{self.net}.0.{10 + self.seats[node]}"

    def ready_url(self, node: int) -> str:
        """Return the URL at which this machine reaches the node's /readyz."""
        return f"http://127.0.0.1:{self.ports}{self.seats[node]}090/readyz"

    async def inspect_all(self) -> dict[int, Container]:
        """The container of each node."""
        nodes = list(self.seats)
        return dict(zip(nodes, await inspect(*map(self.name, nodes)), strict=True))

    async def inspect(self, node: int) -> Container:
        """The container of one node."""
        return (await inspect(self.name(node)))[0]

    def is_plugged(self, container: Container) -> bool:
        """Whether the container is connected to the network between the nodes."""
        return self._mesh in container.network_settings.networks

    async def do(
        self, command: str, node: int, *options: str, timeout_s: float = COMMAND_S
    ) -> None:
        """Run `docker COMMAND [OPTIONS] CONTAINER`."""
        await run(["docker", command, *options, self.name(node)], timeout_s=timeout_s)

    async def unplug(self, node: int) -> None:
        """Disconnect the container from the network of the nodes."""
        await run(["docker", "network", "disconnect", self._mesh, self.name(node)])

    async def plug(self, node: int) -> None:
        """Reconnect the node's container to the network between the nodes, at its old address."""
        address = self.address(node)
        await run(["docker", "network", "connect", "--ip", address, self._mesh, self.name(node)])

    async def move_tokens(self, node: int, *, hidden: bool) -> None:
        """Hide or restore the node's HSM token by renaming its directory, even if it is down."""
        names = (TOKENS, HIDDEN_TOKENS) if hidden else (HIDDEN_TOKENS, TOKENS)
        image = (await self.inspect(node)).image
        await run(
            [
                "docker", "run", "--rm", "--network", "none", "--read-only",
                "--volumes-from", self.name(node), "--entrypoint", "mv", image,
                "--no-target-directory", *names,
            ]
        )  # fmt: skip

    def take_logs(self) -> dict[int, Path]:
        """Save the log of every node; returns the files. Blocks."""
        return {node: self._take_log(node) for node in self.seats}

    def last_line(self, node: int) -> str:
        """Fetch the node's log from Docker, and return its last line. This call blocks."""
        lines = self._take_log(node).read_text("utf-8", "replace").strip().splitlines()
        return lines[-1] if lines else "(empty log)"

    def _take_log(self, node: int) -> Path:
        self.log(node).parent.mkdir(exist_ok=True)
        with self.log(node).open("wb") as file:
            argv = ["docker", "logs", f"--since={self.logs_since:.6f}", self.name(node)]
            subprocess.run(argv, stdout=file, stderr=file, timeout=COMMAND_S, check=False)
        return self.log(node)
