"""One compose project: its lock, folder, settings and containers."""

from __future__ import annotations

import fcntl
import io
import json
import os
import secrets
import subprocess
import tarfile
from contextlib import contextmanager, suppress
from dataclasses import replace
from pathlib import Path
from typing import TYPE_CHECKING, Final, NamedTuple

from stackctl import DEPLOY, SEATS, StackError, folder, say, settings
from stackctl.docker import compose_program, containers, docker, image_id, listed, must, run
from stackctl.folder import Files, write

if TYPE_CHECKING:
    from collections.abc import Iterator

CEREMONY: Final = "/var/lib/quorumvault-ceremony"
CLIENT_FILES: Final = (
    "cluster/ca.pem",
    "cluster/operator/cert.pem",
    "cluster/operator/key.pem",
    "tenant/private.pem",
    "tenant/public.pem",
    "connection.json",
)


class Cluster(NamedTuple):
    """What the commands need of `cluster.json`; `ids` has the node of each seat."""

    name: str
    net: str
    level: int
    ids: dict[int, int]


def lock_file(project: str) -> Path:
    """The same for all users and clones, as the project's containers are."""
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
    """The project as it is now. `settings` are the wanted ones, `state.settings` the saved ones."""

    def __init__(self, project: str) -> None:
        self.project = project
        self.link = DEPLOY / ("run" if project == settings.DEFAULT_PROJECT else f"run-{project}")
        self.shown = f"deploy/{self.link.name}"
        self.containers = containers(project)
        self.volumes = {each.removeprefix(f"{project}_") for each in listed("volume", project)}
        create = self.containers.get("create")
        self._default = folder.default_folder(project, os.environ)
        used = create.environment["HOST_FOLDER"] if create else ""
        self.folder = folder.locate(self.link, self._default, used, os.environ)
        self.state = folder.load_state(self.folder, self.containers)
        self.settings = self.state.settings
        self.cluster: Cluster | None = None
        self.founded = False
        self._check_clone()

    def _check_clone(self) -> None:
        """Another clone has other code and another configuration."""
        home = Path(self.state.clone or DEPLOY)
        if not settings.ADOPT.read(os.environ) and home.is_dir() and not home.samefile(DEPLOY):
            raise StackError(
                f"the vault '{self.project}' was brought up from {home.resolve()}: work there, "
                "take it over with 'make up ADOPT=yes', or start a second one (deploy/README.md)"
            )

    def choose_settings(self) -> None:
        """Lay the given variables over the saved settings; refuses what the vault cannot change."""
        self.settings = settings.merge(self.state.settings, os.environ)
        self.read_ceremony()
        if self.cluster:
            old = replace(self.state.settings, net=self.cluster.net, cluster_name=self.cluster.name)
            self.settings = settings.merge(old, os.environ)
            settings.check_change(old, self.settings, running=bool(self.running_seats()))

    def save(self) -> None:
        """Remember the settings, and this clone as the one that manages the stack."""
        self.state.settings, self.state.clone = self.settings, str(DEPLOY)
        self.state.save(self.folder)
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
        """The containers of those services that have one."""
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
        """It differs from the seat after a replacement."""
        return self.cluster.ids[seat] if self.cluster else seat

    def compose(self, *arguments: str, **variables: str) -> subprocess.CompletedProcess[str]:
        """Run Compose with the wanted settings; the output also goes to `up.log`."""
        wanted = self.settings
        files = [DEPLOY / "docker-compose.yml"]
        if wanted.wan != "none":
            files.append(DEPLOY / "docker-compose.wan.yml")
        if wanted.monitors:
            files.append(DEPLOY / "docker-compose.monitoring.yml")
        if wanted.overrides != "none":
            files += map(Path, wanted.overrides.split(":"))
        options = [f"--project-name={self.project}", *(f"--file={each}" for each in files)]
        variables = self._variables() | variables
        done = run(*compose_program(), *options, *arguments, variables=variables)
        if arguments[0] == "up":
            (self.folder / "up.log").write_text(done.stdout + done.stderr, errors="replace")
        return done

    def _variables(self) -> dict[str, str]:
        wanted = self.settings
        ours = vars(wanted) | {"project": self.project, "run": self.folder}
        for seat in SEATS:
            ours |= {f"id_{seat}": self.node_id(seat), f"image_{seat}": self.image(seat)}
        profiles = [each for each in ("grafana", "renew") if ours[each] == "yes"]
        return {
            **{f"QUORUMVAULT_{key.upper()}": str(value) for key, value in ours.items()},
            **_storage_variables(wanted.backup_url),
            "COMPOSE_PROFILES": ",".join(profiles),
        }

    def start(self, *services: str, options: tuple[str, ...] = (), **variables: str) -> None:
        """Create and start these services and no other; one that differs is made again."""
        done = self.compose("up", "--detach", "--no-deps", *options, *services, **variables)
        if "overlaps" in done.stderr:
            net = self.settings.net
            advice = "choose others, such as QUORUMVAULT_NET=172.31 make up"
            raise StackError(
                f"the networks {net}.0.0/24 to {net}.5.0/24 are in use on this machine: "
                + ("remove the others ('docker network ls')" if self.cluster else advice)
            )
        must(done, f"the containers did not start: read the lines above, or {self.shown}/up.log")
        self.refresh()

    @contextmanager
    def operator(self, storage: str = "") -> Iterator[None]:
        """The container for `operate`, on this storage or that of the settings."""
        storage = storage or self.settings.backup_url
        if storage.startswith("/") and not Path(storage).is_dir():
            raise StackError(
                f"{storage} is no folder: mount it, or create it with 'install -d -o 10001 "
                f"{storage}'"
            )
        try:
            self.start("operator", options=("--force-recreate",), **_storage_variables(storage))
            yield
        finally:
            run("docker", "rm", "--force", f"{self.project}-operator")
            self.refresh()

    def operate(self, *step: str, capture: bool = False) -> subprocess.CompletedProcess[str]:
        """Run a step of image/scripts/operate.sh."""
        script = "/usr/local/lib/quorumvault/operate.sh"
        return run("docker", "exec", f"{self.project}-operator", script, *step, capture=capture)

    def client(self, *arguments: str, capture: bool = True) -> subprocess.CompletedProcess[str]:
        """Run `quorumvault` of the image with the files and ports of a client on this host."""
        return run(
            "docker", "run", "--rm", "--network=host", "--read-only", "--cap-drop=ALL",
            "--no-healthcheck", f"--user={self.folder.stat().st_uid}", "--workdir=/",
            f"--volume={self.folder}:{self.folder}:ro", self.settings.image,
            *arguments, f"--connection={self.folder}/connection.json", capture=capture,
        )  # fmt: skip

    # ------------------------------------------------------------ files

    def read_ceremony(self) -> Files:
        """Update `cluster`, and return the clients' files; none before the vault is created."""
        if names := self.names("create", "operator"):
            argv = ["docker", "cp", f"{names[0]}:{CEREMONY}/.", "-"]
        elif "ceremony" in self.volumes and image_id(self.settings.image):
            argv = [
                "docker", "run", "--rm", "--network=none", "--log-driver=none", "--entrypoint=tar",
                f"--volume={self.project}_ceremony:{CEREMONY}:ro", self.settings.image,
                "-cC", CEREMONY, ".",
            ]  # fmt: skip
        else:
            return {}
        done = subprocess.run(argv, check=False, stdout=subprocess.PIPE)
        if done.returncode != 0:
            raise StackError(f"the volume {self.project}_ceremony cannot be read: see above")
        with tarfile.open(fileobj=io.BytesIO(done.stdout)) as archive:
            files = {
                os.path.normpath(each.name): file.read()
                for each in archive
                if (file := archive.extractfile(each))
            }
        if not {"complete", "cluster/cluster.json"} <= files.keys():
            return {}
        self.founded = "founded" in files
        found = json.loads(files["cluster/cluster.json"])
        self.cluster = Cluster(
            name=found["name"],
            net=found["nodes"][0]["peer"].rsplit(".", 2)[0],
            level=found.get("level", 1),
            ids={each["seat"]: each["id"] for each in found["nodes"]},
        )
        return {name: files[name] for name in CLIENT_FILES if name in files}

    def take_files(self) -> None:
        """Copy the clients' files to the host."""
        for name, content in self.read_ceremony().items():
            path = self.folder / name.removeprefix("cluster/")
            if not path.exists() or path.read_bytes() != content:
                write(path, content, 0o644 if path.name == "ca.pem" else 0o600)

    def mark_founded(self) -> None:
        """Tell provision.sh that the vault may have records, so that no node starts empty."""
        if not self.founded:
            marker = self.folder / "founded"
            write(marker, b"", 0o644)
            docker("cp", str(marker), f"{self.project}-create:{CEREMONY}/")
            marker.unlink()
            self.founded = True

    def config(self, seat: int) -> Path:
        """The node's copy of deploy/config: an edit reaches it only after validation."""
        return self.folder / f"config-{seat}"

    def prepare_folder(self, new_tokens: tuple[int, ...] = ()) -> None:
        """Create what is missing; the seats in `new_tokens` do not need their old PINs."""
        if self.folder in {self.link, Path(self.state.clone, self.link.name)}:
            folder.move_out(self.folder, self._default)
            self.folder = self._default.resolve()
        for name, mode in (
            (".", 0o700),
            ("secrets", 0o700),
            ("storage", 0o755),
            ("alerting", 0o755),
        ):
            (self.folder / name).mkdir(parents=True, exist_ok=True)
            (self.folder / name).chmod(mode)
        lost = []
        for seat in SEATS:
            self._provide_pin(f"so-pin-{seat}", "")  # needed only to initialise a new token
            in_use = f"token-{seat}" in self.volumes and seat not in new_tokens
            if not self._provide_pin(
                f"pin-{seat}", f"{self.project}-node-{seat}" if in_use else ""
            ):
                lost.append(seat)
        if lost:
            raise StackError(
                f"{self.folder}/secrets/pin-{lost[0]} is gone, but its token is still there and "
                f"needs this PIN: put it back, or 'make replace SEAT={lost[0]}'. If several are "
                "gone, go back to a backup with 'make down KEEP=backups' and 'make restore'"
            )

    def _provide_pin(self, name: str, container: str) -> bool:
        """Recover a missing PIN from the container that uses it, or draw one if none does."""
        path = self.folder / "secrets" / name
        if path.is_dir():  # Docker makes one when the file to mount is missing
            path.rmdir()
        if path.exists() and path.stat().st_size:
            return True
        pin = secrets.token_hex(16)
        if container:
            done = run("docker", "exec", container, "cat", "/run/secrets/pin")
            if done.returncode != 0 or not (pin := done.stdout):
                return False
            say(f"  recovered {name} from {container}")
        write(path, pin.encode(), 0o444)
        return True


def _storage_variables(storage: str) -> dict[str, str]:
    return {
        "QUORUMVAULT_BACKUP_URL": storage if "://" in storage else "",
        "QUORUMVAULT_BACKUP_VOLUME": storage if storage.startswith("/") else "",
    }
