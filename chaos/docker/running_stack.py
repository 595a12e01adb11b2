"""Finds the stack that `make up` or plain Compose has started from a folder `deploy`.

It gets all its information from Docker, so it works without `deploy/run`, and under sudo. It cannot
mistake a production site for the trial stack, because only that stack has the services node-1 to
node-5 and the volume `ceremony`.
"""

from __future__ import annotations

import asyncio
import contextlib
import fcntl
import json
import os
import re
import shutil
from pathlib import Path
from typing import TYPE_CHECKING, Any, Final
from urllib.parse import urlsplit

from chaos.docker.containers import (
    NO_DOCKER,
    PROJECT_LABEL,
    SEATS,
    Containers,
    inspect,
    names_in,
    run,
)
from chaos.driver import DriverError, FaultRefusedError
from cluster.membership.cluster_file import ClusterFile, load
from quorumvault_admin.errors import InvalidInputError
from quorumvault_admin.site.env_file import EnvFile
from quorumvault_engines.durable_file import replace_file
from quorumvault_engines.inputs import InputError

if TYPE_CHECKING:
    from collections.abc import Mapping

    from chaos.docker.containers import Container

DEFAULT_PROJECT: Final = "quorumvault"
CEREMONY: Final = "/root/ceremony"
"""Where every node's container has the volume `ceremony`."""
WITNESS_VARIABLE: Final = "QUORUMVAULT_WITNESS_FILE"
_PROJECT: Final = re.compile(r"[a-z0-9][a-z0-9_-]{0,62}")


def project_of(folder: Path, environment: Mapping[str, str]) -> str:
    """Return the name of the Compose project that `make` uses for this folder.

    It raises FaultRefusedError if the folder has no stack for tests, or the name is invalid.
    """
    if not all((folder / name).is_file() for name in ("docker-compose.yml", "compose.sh")):
        raise FaultRefusedError(
            f"{folder} has no stack for tests: name the folder deploy of the clone in which you "
            "ran 'make up'. The site of a real vault takes no faults"
        )
    given = (environment.get(name, "") for name in ("QUORUMVAULT_PROJECT", "COMPOSE_PROJECT_NAME"))
    named = next(filter(None, map(str.strip, given)), "")
    try:
        project = named or EnvFile(folder / ".env").get("COMPOSE_PROJECT_NAME", DEFAULT_PROJECT)
    except (InputError, InvalidInputError) as error:
        raise FaultRefusedError(str(error)) from error
    if not _PROJECT.fullmatch(project):
        raise FaultRefusedError(
            f"{project[:70]!r} is no name of a Compose project: correct QUORUMVAULT_PROJECT or "
            "COMPOSE_PROJECT_NAME"
        )
    return project


async def require_docker() -> None:
    """Raise FaultRefusedError unless Docker's daemon answers."""
    if shutil.which("docker") is None:
        raise FaultRefusedError(NO_DOCKER)
    try:
        await run(["docker", "version"])
    except DriverError as error:
        raise FaultRefusedError(
            "the Docker daemon does not answer: start it (systemctl start docker), or join the "
            "group docker"
        ) from error


class RunningStack(Containers):
    """The containers of somebody's stack. Call `refresh` first.

    Args:
        root: an existing, private folder for a copy of the clients' files.
        folder: the stack's folder `deploy`.
        project: the name of its project.
    """

    cluster_file: ClusterFile

    def __init__(self, root: Path, folder: Path, project: str) -> None:
        super().__init__(root, project, net="", ports="")
        self.folder = folder
        self.connection_file = root / "connection.json"
        self.control: str | None = None
        """The name of the socket that takes commands. It is written into the connection file."""
        self.container_ids: frozenset[str] = frozenset()
        self._witness_files: set[str] = set()
        """Every path that a node has been configured to write its witness file to.

        An empty string stands for a node that writes none.
        """
        self._lock = asyncio.Lock()

    def log(self, node: int) -> Path:
        """Return the path for a node's saved log, which follows the layout of a demo's folder."""
        return self.root / f"node-{node}" / "node.log"

    def is_busy(self) -> bool:
        """Whether a `make` command holds the stack's lock (deploy/stackctl/stack.py)."""
        lock = Path(f"/tmp/quorumvault-{self.project}.lock")  # noqa: S108 - only read
        with contextlib.suppress(FileNotFoundError), lock.open("rb") as file:
            try:
                fcntl.flock(file, fcntl.LOCK_SH | fcntl.LOCK_NB)
            except BlockingIOError:
                return True
        return False

    async def take_witnesses(self) -> list[Path] | None:
        """Copy each seat's shares since `logs_since`; None unless all nodes have recorded them."""
        inside, *others = self._witness_files
        if others or not inside:
            return None
        copies = [self.root / f"witness-{seat}.jsonl" for seat in SEATS]
        for seat, copy in zip(SEATS, copies, strict=True):
            await run(["docker", "cp", f"{self.project}-node-{seat}:{inside}", str(copy)])
            *lines, _unfinished = copy.read_bytes().split(b"\n")
            new = (each for each in lines if json.loads(each)["t_ns"] >= self.logs_since * 1e9)
            copy.write_bytes(b"\n".join(new))
        return copies

    async def refresh(self, *, files: bool = False) -> dict[int, Container]:
        """Return the container of each node.

        The vault's files are copied again if `files` is true, or if a container is new.

        Raises:
            FaultRefusedError: the project is no complete stack of this folder.
        """
        found = await inspect(*await names_in(self.project))
        services = {each.config.labels.get("com.docker.compose.service"): each for each in found}
        self._require_stack(services)
        by_seat = {seat: services[f"node-{seat}"] for seat in SEATS}
        words = (services["wan"].config.cmd or []) if "wan" in services else []
        self.wan = words[1] if words[:1] == ["--profile"] else "none"
        for each in by_seat.values():
            variables = dict(text.partition("=")[::2] for text in each.config.env or ())
            self._witness_files.add(variables.get(WITNESS_VARIABLE, ""))
        ids = frozenset(each.id for each in by_seat.values())
        async with self._lock:
            if files or ids != self.container_ids:
                await self._copy_files(by_seat[1])
                self.container_ids = ids
        return {node: by_seat[seat] for node, seat in self.seats.items()}

    def _require_stack(self, services: Mapping[str | None, Container]) -> None:
        missing = [f"node-{seat}" for seat in SEATS if f"node-{seat}" not in services]
        if len(missing) == len(SEATS):
            raise FaultRefusedError(
                f"the Compose project {self.project!r} has no stack of five nodes: run 'make up' "
                f"in {self.folder.parent}, or choose another project with COMPOSE_PROJECT_NAME"
            )
        homes = {x.config.labels.get(f"{PROJECT_LABEL}.working_dir", "") for x in services.values()}
        if all(os.path.isdir(each) and not self.folder.samefile(each) for each in homes):  # noqa: PTH112 - never raises
            raise FaultRefusedError(
                f"the stack {self.project!r} was started from {min(homes)}, and not from "
                f"{self.folder}: name that folder, or choose another project with "
                "COMPOSE_PROJECT_NAME"
            )
        if missing:
            raise FaultRefusedError(
                f"the stack {self.project!r} has no container {missing[0]}: run 'make up', or "
                "'make replace' if its volumes are lost"
            )

    async def _copy_files(self, container: Container) -> None:
        """Copy the clients' files and the cluster file out of a container, and load them.

        This also works if the container is stopped. The custodians' recovery words are not copied.
        """
        clients, new, cluster = (self.root / x for x in ("clients", "new", "cluster.json"))
        try:
            await run(["docker", "cp", f"{container.id}:{CEREMONY}/clients/.", str(new)])
            await run(
                ["docker", "cp", f"{container.id}:{CEREMONY}/cluster/cluster.json", str(cluster)]
            )
        except DriverError as error:
            raise FaultRefusedError(
                f"the keys of the stack {self.project!r} cannot be read from its volume 'ceremony':"
                f" run 'make up' ({error})"
            ) from error
        for file in list(filter(Path.is_file, new.rglob("*"))):  # Clients may be reading them.
            os.renames(file, clients / file.relative_to(new))
        self.cluster_file = load(cluster)
        self.seats = {each.id: each.seat for each in self.cluster_file.nodes}
        self.net = self.cluster_file.nodes[0].peer.rsplit(".", 2)[0]
        text = (clients / "connection.json").read_text("utf-8")
        content: dict[str, Any] = json.loads(text.replace('"./', json.dumps(f"{clients}/")[:-1]))
        self.ports = str(urlsplit(content["endpoints"][0]["url"]).port)[0]
        content |= {"control": self.control} if self.control else {}
        replace_file(self.connection_file, json.dumps(content, indent=2).encode(), mode=0o600)
