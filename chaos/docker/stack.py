"""Five vault nodes in containers: deploy/docker-compose.yml with its own project name.

It uses the same image, compose file and scripts as `make up`, but other ports and networks, so both
can run side by side. An additional compose file gives each node a host folder for its witness file
and removes the restart policy, because the driver decides about restarts.
"""

from __future__ import annotations

import asyncio
import contextlib
import json
import os
import shutil
import signal
import subprocess
import sys
from dataclasses import dataclass
from pathlib import Path
from typing import TYPE_CHECKING, Final

from chaos.driver import DriverError
from quorumvault_engines.text import shell_word

if TYPE_CHECKING:
    from collections.abc import Mapping, Sequence

DEPLOY: Final = Path(__file__).parents[2] / "deploy"
IMAGE: Final = "quorumvault:local"
SEATS: Final = (1, 2, 3, 4, 5)
WITNESS: Final = "witness.jsonl"
WITNESS_FOLDER: Final = "/var/lib/quorumvault-witness"
TOKENS: Final = "/var/lib/quorumvault-token/tokens"
TOKENS_AWAY: Final = "/var/lib/quorumvault-token/tokens-away"
LOG_SIZE: Final = "200m"
"""The log of a node must be complete; an hour of chaos writes some megabytes."""
COMMAND_S: Final = 60.0
"""A Docker command takes 0.1 to 0.7 s; on a busy machine some seconds."""
UP_S: Final = 1200.0
"""Building the image takes minutes."""
DOWN_S: Final = 120.0
TAIL_LINES: Final = 15


@dataclass(frozen=True)
class Place:
    """What two stacks on one machine must not share."""

    project: str
    ports: str
    """The first digit of the host ports."""
    net: str
    """The first two numbers of the networks."""


CHAOS_PLACE: Final = Place("quorumvault-chaos", "6", "172.28")
"""Its ports, 61443 and so on, are above Linux' range for outgoing connections (60999) and the ports
of process clusters; `make up` uses 11443.
"""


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


def why_no_stack() -> str | None:
    """Why there can be no containers here, without asking Docker; None if there can."""
    if not (DEPLOY / "docker-compose.yml").exists():
        return f"{DEPLOY} is not there: run it from a clone of the repository"
    if shutil.which("docker") is None:
        return "Docker is not installed: on Debian, apt-get install docker.io docker-compose"
    return None


class Stack:
    """The containers of one run.

    Args:
        root: an existing folder; gets `run` (of the deployment), `witness` and `logs`.
        shards: Raft groups.
        limit: guesses per registration.
        grace_s: seconds of grace after the last guess.
        workers: for each seat; by default one.
        place: its project, ports and networks.
    """

    def __init__(
        self,
        root: Path,
        *,
        shards: int,
        limit: int,
        grace_s: int,
        workers: tuple[int, ...] = (),
        place: Place = CHAOS_PLACE,
    ) -> None:
        self.place = place
        self._workers = workers or (1,) * len(SEATS)
        self.root = root
        self._options = f"--shards {shards} --limit {limit} --grace {grace_s}"
        self._image = os.environ.get("QUORUMVAULT_IMAGE", IMAGE)
        self._mesh = f"{place.project}_mesh"
        self._ours = False

    @property
    def connection_file(self) -> Path:
        """The connection file for clients on this machine, with the ports on loopback."""
        return self.root / "run" / "connection.json"

    def witness(self, seat: int) -> Path:
        """The shares that a node gave."""
        return self.root / "witness" / f"node-{seat}" / WITNESS

    def log(self, seat: int) -> Path:
        """The log of a node, as of the last `take_logs`."""
        return self.root / "logs" / f"node-{seat}.log"

    def name(self, seat: int) -> str:
        """The container's name."""
        return f"{self.place.project}-node-{seat}"

    def seat(self, name: str) -> int | None:
        """The seat of a container; None if it is not a node."""
        head, _, tail = name.rpartition("-")
        return int(tail) if head == f"{self.place.project}-node" and tail.isdigit() else None

    def address(self, seat: int) -> str:
        """Its address for other nodes."""
        return f"{self.place.net}.0.{10 + seat}"

    def ready_url(self, seat: int) -> str:
        """Its /readyz, from this machine."""
        return f"http://127.0.0.1:{self.place.ports}{seat}090/readyz"

    async def refuse_if_taken(self) -> None:
        """Check that Docker works and no other run exists.

        Raises:
            DriverError: Docker does not work, or another run exists.
        """
        if reason := why_no_stack():
            raise DriverError(reason)
        if await self._containers():
            project = self.place.project
            raise DriverError(
                f"containers of the project {project} exist: another chaos run is active, or one "
                f"was killed and left them; if so, `QUORUMVAULT_PROJECT={project} CONFIRM=yes "
                f"{shell_word(DEPLOY / 'down.sh')}` removes them"
            )

    async def up(self) -> None:
        """Build the image, create the vault, start five nodes and wait until all are ready.

        Raises:
            DriverError: it does not start; the message has the last lines of the output.
        """
        self._ours = True
        more = self._write_override()
        await run(
            [str(DEPLOY / "up.sh")],
            timeout_s=UP_S,
            environment=self._environment() | {"QUORUMVAULT_OVERRIDES": str(more)},
        )

    async def down(self) -> None:
        """Save the logs; remove containers, networks and volumes, including all keys."""
        if not self._ours:
            return
        await asyncio.to_thread(self.take_logs)
        environment = self._environment() | {"CONFIRM": "yes", "KEEP": ""}
        await run([str(DEPLOY / "down.sh")], timeout_s=DOWN_S, environment=environment)
        self._ours = False

    async def _containers(self) -> list[str]:
        label = f"label=com.docker.compose.project={self.place.project}"
        argv = ["docker", "ps", "--all", "--filter", label, "--format", "{{.Names}}"]
        return (await run(argv)).split()

    def _environment(self) -> dict[str, str]:
        """For the scripts in deploy/ (see stackctl/settings.py)."""
        return os.environ | {
            "QUORUMVAULT_PROJECT": self.place.project,
            "QUORUMVAULT_PORTS": self.place.ports,
            "QUORUMVAULT_NET": self.place.net,
            "QUORUMVAULT_RUN": str(self.root / "run"),
            "QUORUMVAULT_IMAGE": self._image,
            "WAN": "none",  # otherwise there is a proxy between the sender and the packet filter
            "MONITORING": "no",
            "GRAFANA": "no",
            "RENEW": "no",
            "BACKUP_URL": "",
            "PYTHON": sys.executable,
        }

    def _write_override(self) -> Path:
        """Write the additional compose file; JSON is valid YAML."""
        services: dict[str, object] = {
            "create": {"environment": {"CLUSTER_OPTIONS": self._options}},
            "probe": {"deploy": {"replicas": 0}},  # its attempts would be in no client's history
        }
        for seat in SEATS:
            folder = self.witness(seat).parent
            folder.mkdir(parents=True)
            folder.chmod(0o777)  # the id of the vault's user in the container is unknown here
            services[f"node-{seat}"] = {
                "restart": "no",
                "environment": {
                    "QUORUMVAULT_WITNESS_FILE": f"{WITNESS_FOLDER}/{WITNESS}",
                    "QUORUMVAULT_LIMITS_ACCOUNT_PER_MINUTE": "0",
                    "QUORUMVAULT_WORKERS": str(self._workers[seat - 1]),
                },
                "volumes": [f"{folder}:{WITNESS_FOLDER}"],
                "logging": {
                    "driver": "json-file",
                    "options": {"max-size": LOG_SIZE, "max-file": "1"},
                },
            }
        path = self.root / "override.yml"
        path.write_text(json.dumps({"services": services}, indent=1) + "\n")
        return path

    async def inspect(self, seat: int, what: str) -> str:
        """A field of the container, as a Docker template."""
        argv = ["docker", "inspect", "--format", f"{{{{{what}}}}}", self.name(seat)]
        return (await run(argv)).strip()

    async def running(self, seat: int) -> bool:
        """Whether its process exists, even if paused."""
        return await self.inspect(seat, ".State.Running") == "true"

    async def do(
        self, command: str, seat: int, *options: str, timeout_s: float = COMMAND_S
    ) -> None:
        """Run `docker COMMAND [OPTIONS] CONTAINER`."""
        await run(["docker", command, *options, self.name(seat)], timeout_s=timeout_s)

    async def unplug(self, seat: int) -> None:
        """Disconnect the container from the network of the nodes."""
        await run(["docker", "network", "disconnect", self._mesh, self.name(seat)])

    async def plug(self, seat: int) -> None:
        """Connect it again, with the same address."""
        address = self.address(seat)
        await run(["docker", "network", "connect", "--ip", address, self._mesh, self.name(seat)])

    async def move_tokens(self, seat: int, *, away: bool) -> None:
        """Rename the token directory on its volume, even if the node is down."""
        names = (TOKENS, TOKENS_AWAY) if away else (TOKENS_AWAY, TOKENS)
        await run(
            [
                "docker", "run", "--rm", "--network", "none", "--read-only",
                "--volumes-from", self.name(seat), "--entrypoint", "mv", self._image,
                "--no-target-directory", *names,
            ]
        )  # fmt: skip

    def take_logs(self) -> dict[int, Path]:
        """Save the log of every node; returns the files. Blocks."""
        self.log(0).parent.mkdir(exist_ok=True)
        for seat in SEATS:
            with self.log(seat).open("wb") as file:
                argv = ["docker", "logs", self.name(seat)]
                subprocess.run(argv, stdout=file, stderr=file, timeout=COMMAND_S, check=False)
        return {seat: self.log(seat) for seat in SEATS}

    def last_line(self, seat: int) -> str:
        """The last line of the log. Blocks."""
        lines = self.take_logs()[seat].read_text("utf-8", "replace").strip().splitlines()
        return lines[-1] if lines else "(empty log)"
