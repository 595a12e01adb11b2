"""One compose project: its lock, folder, settings and containers."""

from __future__ import annotations

import fcntl
import hashlib
import json
import os
from contextlib import contextmanager, suppress
from dataclasses import replace
from pathlib import Path
from typing import TYPE_CHECKING, Final

from stackctl import DEPLOY, SEATS, StackError, env_file, folder, say, settings, volumes
from stackctl.docker import compose_program, containers, docker, image_id, listed, must, run

if TYPE_CHECKING:
    import subprocess
    from collections.abc import Iterator

    from stackctl.volumes import Cluster

_OVERRIDE: Final = "docker-compose.override.y*ml"
_SECRETS: Final = ("storage", "alerting", "probe")
"""The subfolders of the stack's folder that are mounted below /run in a service's container."""


def lock_file(project: str) -> Path:
    """Return the path of the project's lock file.

    All users and Git clones share it, because they also share the project's containers.
    """
    return Path(f"/tmp/quorumvault-{project}.lock")  # noqa: S108 - never written


def lock(project: str) -> None:
    """Keep other commands waiting until this one and its children have ended."""
    with suppress(FileExistsError):
        lock_file(project).touch(0o444, exist_ok=False)
    held = os.open(lock_file(project), os.O_RDONLY)
    os.set_inheritable(held, True)
    try:
        fcntl.flock(held, fcntl.LOCK_EX | fcntl.LOCK_NB)
    except BlockingIOError:
        say(f"  another make up, roll or other command of '{project}' is at work: waiting for it")
        fcntl.flock(held, fcntl.LOCK_EX)


class Stack:
    """The current state of one Compose project.

    `settings` has the settings that this command wants, and `state.settings` has the saved ones.
    """

    def __init__(self, project: str, *, is_usual: bool) -> None:
        self.project = project
        self.link = DEPLOY / ("run" if project == settings.DEFAULT_PROJECT else f"run-{project}")
        self.shown = f"deploy/{self.link.name}"
        self.containers = containers(project)
        create = self.containers.get("create")
        self._default = folder.default_folder(project, os.environ)
        used = create.environment["HOST_FOLDER"] if create else ""
        self.folder = folder.locate(self.link, self._default, used, os.environ)
        self.state = folder.load_state(self.folder, self.containers)
        self._is_usual = is_usual
        ports = create.environment["HOST_PORTS"] if create else ""
        if ports and ports == env_file.read(self.env_file).get("QUORUMVAULT_PORTS"):
            self.state.settings = replace(self.state.settings, ports=ports)  # by plain Compose
        self.settings = self.state.settings
        self.content = volumes.Content()
        self._has_operator = False
        self._check_clone()

    @property
    def env_file(self) -> Path:
        """The file with the project's variables for Compose.

        Compose reads `deploy/.env` automatically, so only the project that this file names uses it.
        Any other project has a file in its own folder.
        """
        return DEPLOY / ".env" if self._is_usual else self.folder / "env"

    @property
    def volumes(self) -> set[str]:
        """The project's volumes, by their names without the project."""
        return {each.removeprefix(f"{self.project}_") for each in listed("volume", self.project)}

    @property
    def cluster(self) -> Cluster | None:
        """The vault's cluster file as `read_volumes` last read it; None if there is no vault."""
        return self.content.cluster

    def _check_clone(self) -> None:
        """Refuse to go on if another Git clone manages this stack, unless ADOPT is set.

        That clone may have different code and a different configuration.
        """
        home = Path(self.state.clone or DEPLOY)
        if not settings.ADOPT.read(os.environ) and home.is_dir() and not home.samefile(DEPLOY):
            raise StackError(
                f"the vault '{self.project}' was brought up from {home.resolve()}: work there, "
                "take it over with 'make up ADOPT=yes', or start a second one (deploy/README.md)"
            )

    def choose_settings(self) -> None:
        """Override the saved settings with those of `.env` and of the environment.

        It refuses a change that the existing vault cannot make.
        """
        edited = env_file.to_settings(env_file.read(self.env_file))
        self.settings = settings.merge(settings.merge(self.state.settings, edited), os.environ)
        self.read_volumes()
        self._forget_deleted_vault()
        if cluster := self.cluster:
            old = replace(self.state.settings, **cluster.permanent)
            self.settings = settings.merge(settings.merge(old, edited), os.environ)
            settings.check_change(old, self.settings, running=bool(self.running_seats()))

    def _forget_deleted_vault(self) -> None:
        """Clear the saved state if it belongs to a vault that was deleted.

        `docker compose down -v` leaves the stack's folder behind. An unfinished replacement or
        restore that is recorded there must not be continued in a new vault.
        """
        known = self.folder / "connection.json"
        if known.exists() and (
            self.cluster.cluster_id not in known.read_text() if self.cluster else not self.volumes
        ):
            self.state = folder.State(self.state.settings, self.state.clone)
            self.state.save(self.folder)
            for marker in self.folder.glob("restore-*"):
                marker.unlink()
            if files := self.content.client_files:
                folder.put_client_files(self.folder, files)

    def save(self) -> None:
        """Remember the settings, and this clone as the one that manages the stack."""
        self.state.settings, self.state.clone = self.settings, str(DEPLOY)
        self.state.save(self.folder)
        env_file.update(self.env_file, self.variables())
        if self.link.is_symlink() and self.link.resolve() != self.folder:
            self.link.unlink()
        if not self.link.exists():
            self.link.symlink_to(self.folder)

    # ------------------------------------------------------------ containers

    def refresh(self) -> None:
        """Inspect the containers again."""
        self.containers = containers(self.project)

    def status(self, service: str) -> str:
        """Docker's word for the container's state, or "missing"."""
        return self.containers[service].status if service in self.containers else "missing"

    def running_seats(self) -> list[int]:
        """The seats whose node has a process."""
        return [each for each in SEATS if self.status(f"node-{each}") in {"running", "paused"}]

    def names(self, *services: str) -> list[str]:
        """Return the container names of these services, skipping services without a container."""
        return [self.containers[each].name for each in services if each in self.containers]

    def remove(self, *services: str) -> None:
        """Stop the services in order, and delete their containers."""
        if names := self.names(*services):
            docker("stop", *names)
            run("docker", "rm", "--force", *names)  # a one-off container deletes itself
            self.refresh()

    def image(self, seat: int) -> str:
        """The image that the seat should run."""
        return self.state.images.get(f"node-{seat}", self.settings.image)

    def node_id(self, seat: int) -> int:
        """Return the id of the node in this seat. It differs from the seat after a replacement."""
        return self.cluster.ids[seat] if self.cluster else seat

    def compose(self, *arguments: str, **variables: str) -> subprocess.CompletedProcess[str]:
        """Run Compose with the wanted settings; the output also goes to `up.log`."""
        options = [f"--project-name={self.project}", *(f"--file={each}" for each in self._files())]
        variables = self.variables() | variables
        done = run(*compose_program(), *options, *arguments, variables=variables)
        if arguments[0] == "up":
            (self.folder / "up.log").write_text(done.stdout + done.stderr, errors="replace")
        return done

    def _files(self) -> list[Path]:
        wanted = self.settings
        files = [DEPLOY / "docker-compose.yml"]
        if wanted.wan != "none":
            files.append(DEPLOY / "docker-compose.wan.yml")
        if wanted.witness == "yes":
            files.append(DEPLOY / "docker-compose.witness.yml")
        if self._is_usual:
            files += DEPLOY.glob(_OVERRIDE)
        if wanted.overrides != "none":
            files += map(Path, wanted.overrides.split(":"))
        if pinned := {service: {"image": image} for service, image in self.state.images.items()}:
            text = json.dumps({"services": pinned}).encode()
            files.append(self.folder / f"images-{hashlib.sha256(text).hexdigest()[:8]}.yml")
            folder.write(files[-1], text)
        return files

    def variables(self) -> dict[str, str]:
        """Return the variables with which Compose creates the wanted containers.

        An empty value stands for the default.
        """
        files, edited = self._files(), env_file.read(self.env_file)
        found_by_compose = [DEPLOY / "docker-compose.yml", *DEPLOY.glob(_OVERRIDE)]
        is_plain = self._is_usual and files == found_by_compose
        found = env_file.to_variables(self.settings) | {
            "COMPOSE_PROJECT_NAME": self.project,
            "COMPOSE_FILE": "" if is_plain else ":".join(map(str, files)),
            "QUORUMVAULT_RUN": "" if self.folder == self._default.resolve() else str(self.folder),
        }
        for name in _SECRETS:
            variable, own = f"QUORUMVAULT_{name.upper()}_FOLDER", self.folder / name
            found[variable] = edited.get(variable) or (str(own) if any(own.glob("*")) else "")
        return found

    def start(self, *services: str, options: tuple[str, ...] = (), **variables: str) -> None:
        """Create and start only these services. An outdated container is recreated."""
        done = self.compose("up", "--detach", "--no-deps", *options, *services, **variables)
        if "overlaps" in done.stderr:
            net = self.settings.net
            advice = "choose others, such as QUORUMVAULT_NET=172.31 make up"
            raise StackError(
                f"the networks {net}.0.0/24 to {net}.6.0/24 are in use on this machine: "
                + ("remove the others ('docker network ls')" if self.cluster else advice)
            )
        must(done, f"the containers did not start: read the lines above, or {self.shown}/up.log")
        self.refresh()

    @contextmanager
    def operator(self, storage: str = "") -> Iterator[None]:
        """Run the container `operator`, which `operate` needs, during the `with` block.

        It uses `storage` for the vault's backups, or else the storage in the settings.
        """
        if self._has_operator:
            yield
            return
        storage = storage or self.settings.backup_url
        if storage.startswith("/") and not Path(storage).is_dir():
            raise StackError(
                f"{storage} is no folder: mount it, or create it with 'install -d -o 10001 "
                f"{storage}'"
            )
        try:
            variables = env_file.storage_variables(storage)
            self.start("operator", options=("--force-recreate",), **variables)
            self._has_operator = True
            yield
        finally:
            self._has_operator = False
            run("docker", "rm", "--force", f"{self.project}-operator")
            self.refresh()

    def operate(
        self, *step: str, capture: bool = False, given: bytes = b""
    ) -> subprocess.CompletedProcess[str]:
        """Run a step of image/scripts/operate.sh, with `given` as its standard input."""
        script = (f"{self.project}-operator", "/usr/local/lib/quorumvault/operate.sh")
        return run("docker", "exec", "--interactive", *script, *step, capture=capture, given=given)

    def client(self, *arguments: str, capture: bool = True) -> subprocess.CompletedProcess[str]:
        """Run `quorumvault` in a container, with the files and ports of a client on this host."""
        if self.content.client_files:
            files = [f"--volume={self.project}_ceremony:{volumes.CEREMONY}:ro"]
            connection = f"{volumes.CEREMONY}/clients/connection.json"
        else:  # an earlier release, or a vault whose ceremony is lost
            files = [
                f"--user={self.folder.stat().st_uid}",
                f"--volume={self.folder}:{self.folder}:ro",
                "--security-opt=label=disable",
            ]
            connection = f"{self.folder}/connection.json"
        return run(
            "docker", "run", "--rm", "--network=host", "--read-only", "--cap-drop=ALL",
            "--no-healthcheck", "--workdir=/", *files, self._any_image(),
            *arguments, f"--connection={connection}", capture=capture,
        )  # fmt: skip

    def _any_image(self) -> str:
        """Return the id of the stack's image, or else of a node's image; empty if none exists.

        With the containerd image store, Docker forgets an image that loses its name, even while a
        container runs it.
        """
        nodes = [each for name, each in self.containers.items() if "node-" in name]
        names = [self.settings.image, *(n.image for n in nodes), *(n.image_id for n in nodes)]
        return next(filter(None, map(image_id, names)), "")

    # ------------------------------------------------------------ files

    def read_volumes(self) -> None:
        """Read the vault's volumes into `content`.

        That needs a container, so `content` stays empty if no image exists.
        """
        if (names := self.volumes) and (image := self._any_image()):
            self.content = volumes.read(self.project, names, image)

    def take_files(self) -> None:
        """Copy the clients' files to the host."""
        self.read_volumes()
        if files := self.content.client_files:
            folder.put_client_files(self.folder, files)

    def config(self, seat: int) -> folder.Files:
        """The node's copy of deploy/config. Release 0.2.0 kept it on the host."""
        copy = volumes.shared_config(self.content.below(f"/seats/config-{seat}"))
        return copy or volumes.shared_config(folder.read_tree(self.folder / f"config-{seat}"))

    def put_config(self, seat: int, files: folder.Files) -> None:
        """Replace the node's copy of deploy/config. Call it inside `with stack.operator()`."""
        must(self.operate("put-config", str(seat), capture=True, given=volumes.as_archive(files)))

    def prepare_folder(self) -> None:
        """Create what is missing of the stack's folder."""
        if self.folder in {self.link, Path(self.state.clone, self.link.name)}:
            folder.move_out(self.folder, self._default)
            self.folder = self._default.resolve()
        for name, mode in {".": 0o700, **dict.fromkeys(_SECRETS, 0o755)}.items():
            (self.folder / name).mkdir(parents=True, exist_ok=True)
            (self.folder / name).chmod(mode)

    def former_pin(self, seat: int) -> bytes:
        """Return the seat's PIN from the file in which an earlier release kept it on the host.

        If that file is gone, the PIN is recovered from the running node. The result is empty if
        that fails too.
        """
        path = self.folder / "secrets" / f"pin-{seat}"
        if not (path.is_file() and path.stat().st_size):
            done = run("docker", "exec", f"{self.project}-node-{seat}", "cat", "/run/secrets/pin")
            if done.returncode != 0 or not done.stdout:
                return b""
            if path.is_dir():  # Docker makes one when the file to mount is missing
                path.rmdir()
            folder.write(path, done.stdout.encode(), 0o444)
            say(f"  recovered pin-{seat} from {self.project}-node-{seat}")
        return path.read_bytes()
