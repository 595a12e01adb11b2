"""Five vault nodes in containers: deploy/docker-compose.yml with its own project name.

It uses the same image, compose file and scripts as `make up`, but other ports and networks, so both
can run side by side. An additional compose file gives each node a host folder for its witness file
and removes the restart policy, because the driver decides about restarts.
"""

from __future__ import annotations

import asyncio
import json
import os
import shutil
import sys
from dataclasses import dataclass
from pathlib import Path
from typing import Final

from chaos.docker.containers import NO_DOCKER, SEATS, Containers, names_in, run
from chaos.driver import DriverError
from quorumvault_engines.text import shell_word

DEPLOY: Final = Path(__file__).parents[2] / "deploy"
IMAGE: Final = "quorumvault:local"
WITNESS: Final = "witness.jsonl"
WITNESS_FOLDER: Final = "/var/lib/quorumvault-witness"
LOG_SIZE: Final = "200m"
"""The log of a node must be complete; an hour of chaos writes some megabytes."""
UP_S: Final = 1200.0
"""How long starting the stack may take. Building the image takes minutes."""
DOWN_S: Final = 120.0


@dataclass(frozen=True)
class Place:
    """The project name, ports and networks of a stack, which no other stack may share."""

    project: str
    ports: str
    """The first digit of the host ports."""
    net: str
    """The first two numbers of the networks."""


CHAOS_PLACE: Final = Place("quorumvault-chaos", "6", "172.28")
"""The project, ports and networks of a chaos run.

Its ports, such as 61443, are above those that Linux uses for outgoing connections (up to 60999) and
above those of process clusters. `make up` uses 11443.
"""


def why_no_stack() -> str | None:
    """Why there can be no containers here, without asking Docker; None if there can."""
    if not (DEPLOY / "docker-compose.yml").exists():
        return f"{DEPLOY} is not there: run it from a clone of the repository"
    if shutil.which("docker") is None:
        return NO_DOCKER
    return None


class Stack(Containers):
    """The containers of one run.

    Args:
        root: an existing folder, in which the folders `run`, `witness` and `logs` are created.
        shards: the number of shards.
        limit: guesses per registration.
        grace_s: seconds of grace after the last guess.
        workers: the number of workers of each seat; by default one.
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
        super().__init__(root, place.project, net=place.net, ports=place.ports)
        self._workers = workers or (1,) * len(SEATS)
        self._options = f"--shards {shards} --limit {limit} --grace {grace_s}"
        self._image = os.environ.get("QUORUMVAULT_IMAGE", IMAGE)
        self._ours = False

    @property
    def connection_file(self) -> Path:
        """The connection file for clients on this machine, with the ports on loopback."""
        return self.root / "run" / "connection.json"

    def witness(self, seat: int) -> Path:
        """Return the path of the witness file, in which the node of this seat logs its shares."""
        return self.root / "witness" / f"node-{seat}" / WITNESS

    async def refuse_if_taken(self) -> None:
        """Check that Docker works and no other run exists.

        Raises:
            DriverError: Docker does not work, or another run exists.
        """
        if reason := why_no_stack():
            raise DriverError(reason)
        if await names_in(project := self.project):
            raise DriverError(
                f"containers of the project {project} exist: another chaos run is active, or one "
                f"was killed and left them; if so, `QUORUMVAULT_PROJECT={project} CONFIRM=yes "
                f"{shell_word(DEPLOY / 'compose.sh')} down` removes them"
            )

    async def up(self) -> None:
        """Build the image, create the vault, start five nodes and wait until all are ready.

        Raises:
            DriverError: it does not start; the message has the last lines of the output.
        """
        self._ours = True
        more = self._write_override()
        await run(
            [str(DEPLOY / "compose.sh"), "up"],
            timeout_s=UP_S,
            environment=self._environment() | {"QUORUMVAULT_OVERRIDES": str(more)},
        )

    async def down(self) -> None:
        """Save the logs; remove containers, networks and volumes, including all keys."""
        if not self._ours:
            return
        await asyncio.to_thread(self.take_logs)
        environment = self._environment() | {"CONFIRM": "yes", "KEEP": ""}
        await run([str(DEPLOY / "compose.sh"), "down"], timeout_s=DOWN_S, environment=environment)
        self._ours = False

    def _environment(self) -> dict[str, str]:
        """Return the environment variables that configure the scripts in deploy/ for this stack."""
        return os.environ | {
            "QUORUMVAULT_PROJECT": self.project,
            "QUORUMVAULT_PORTS": self.ports,
            "QUORUMVAULT_NET": self.net,
            "QUORUMVAULT_RUN": str(self.root / "run"),
            "QUORUMVAULT_IMAGE": self._image,
            "WAN": "none",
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
