"""The faults of which incidents consist.

No fault destroys a stored key. A repair changes only what is still broken, because the person who
practises may have repaired the fault already, or the command may have been interrupted.
"""
# ruff: noqa: D102 - the protocol `Fault` describes the two methods

from __future__ import annotations

import hashlib
import itertools
import shutil
import time
from contextlib import suppress
from dataclasses import dataclass
from functools import partial
from pathlib import Path
from typing import TYPE_CHECKING, Final, Literal, Protocol

from stackctl import SEATS, StackError, health
from stackctl.docker import docker, must, run

if TYPE_CHECKING:
    from collections.abc import Callable

    from stackctl.incidents.machine import Machine

NODES: Final = tuple(f"node-{seat}" for seat in SEATS)
STRANGER: Final = 200
"""The last number in the address of a container that an incident adds to the nodes' network."""
SPARE_KIB: Final = 200 * 1024
SPARE_FILES: Final = 2000
FIRST_BACKUP_S: Final = 300


class Fault(Protocol):
    """One change to the stack."""

    def cause(self, machine: Machine) -> None:
        """Make the change."""

    def repair(self, machine: Machine) -> None:
        """Take the change back, if it is still there."""


@dataclass(frozen=True)
class Restart:
    """Restarts services, so that they notice the faults that the incident lists before this one."""

    services: tuple[str, ...]

    def cause(self, machine: Machine) -> None:
        run("docker", "restart", "--time=0", *machine.stack.names(*self.services))

    repair = cause


@dataclass(frozen=True)
class RestartAfterRepair:
    """Restarts a service during the repair, because it remembers the earlier faults until then."""

    service: str

    def cause(self, machine: Machine) -> None:
        pass

    def repair(self, machine: Machine) -> None:
        docker("restart", machine.container(self.service))


class Reload:
    """All nodes read their configuration again."""

    def cause(self, machine: Machine) -> None:
        for name in machine.stack.names(*NODES):  # `docker kill` would end automatic restarts
            run("docker", "exec", name, "sh", "-c", "kill -HUP 1")

    repair = cause


@dataclass(frozen=True)
class Edit:
    """Changes a file at some seats. In the path `file`, "{}" stands for the seat's number."""

    file: str
    seats: tuple[int, ...]
    change: Callable[[str], str]

    def cause(self, machine: Machine) -> None:
        for path, good, bad in self._paths(machine):
            shutil.copy(path, good)
            bad.write_text(self.change(path.read_text()))
            shutil.copyfile(bad, path)

    def repair(self, machine: Machine) -> None:
        for path, good, bad in self._paths(machine):
            if bad.exists() and path.exists() and path.read_bytes() == bad.read_bytes():
                shutil.copyfile(good, path)

    def _paths(self, machine: Machine) -> list[tuple[Path, Path, Path]]:
        names = [self.file.format(seat) for seat in self.seats]
        notes = [machine.notes / name.replace("/", "-") for name in names]
        return [
            (machine.path(name), Path(f"{note}.good"), Path(f"{note}.bad"))
            for name, note in zip(names, notes, strict=True)
        ]


@dataclass(frozen=True)
class ExpiredCertificates:
    """The renewal has stopped, and the certificates of running nodes expire."""

    seats: tuple[int, ...]

    def cause(self, machine: Machine) -> None:
        run("docker", "stop", machine.container("renew"))
        self._edit(machine).cause(machine)
        Reload().cause(machine)

    def repair(self, machine: Machine) -> None:
        self._edit(machine).repair(machine)
        Reload().repair(machine)

    def _edit(self, machine: Machine) -> Edit:
        return Edit("node-{}/etc/cert.pem", self.seats, partial(_shortened, machine))


def _shortened(machine: Machine, certificate: str) -> str:
    key = machine.path("ceremony/cluster/offline/ca.key")
    source = Path(__file__).with_name("short_certificate.py").read_text()
    done = run(
        "docker", "run", "--rm", "--interactive", "--network=none", "--cap-drop=ALL",
        f"--mount=type=bind,source={key},target=/ca.key,readonly", "--entrypoint=python3",
        machine.stack.settings.image, "-Pc", source, given=certificate.encode(),
    )  # fmt: skip
    return must(done)


class DeletedShards:
    """Makes the shard files of all backups seem deleted. They are only renamed, not lost."""

    def cause(self, machine: Machine) -> None:
        folder, end = machine.path("backups"), time.monotonic() + FIRST_BACKUP_S
        while not any(folder.rglob("backup.json")):
            if time.monotonic() > end:
                raise StackError("this stack has no backup yet: run 'make incident UNDO=yes'")
            time.sleep(health.POLL_S)
        for file in list(folder.rglob("shard-*")):
            file.rename(file.with_name(f"deleted-{file.name}"))

    def repair(self, machine: Machine) -> None:
        with machine.stopped("backup", *NODES):
            for file in list(machine.path("backups").rglob("deleted-shard-*")):
                file.rename(file.with_name(file.name.removeprefix("deleted-")))
            for node in NODES:  # otherwise the alert would stay for a day
                machine.path(f"{node}/data/last-backup.json").unlink(missing_ok=True)


@dataclass(frozen=True)
class Moved:
    """A folder gets another name."""

    folder: str

    def cause(self, machine: Machine) -> None:
        path = machine.path(self.folder)
        path.rename(path.with_suffix(".moved"))

    def repair(self, machine: Machine) -> None:
        path = machine.path(self.folder)
        moved = path.with_suffix(".moved")
        if moved.exists() and not any(path.glob("*")):  # a replaced node has a folder of its own
            moved.rename(path)


@dataclass(frozen=True)
class OwnedByRoot:
    """The content of a folder belongs to root."""

    folder: str

    def cause(self, machine: Machine) -> None:
        must(run("chown", "-R", "0:0", *machine.path(self.folder).iterdir()))

    def repair(self, machine: Machine) -> None:
        path = machine.path(self.folder)
        must(run("chown", "-R", f"--reference={path}", path))


@dataclass(frozen=True)
class SwappedDisks:
    """Each of two nodes has the volume of the other."""

    nodes: tuple[str, str]

    def cause(self, machine: Machine) -> None:
        (machine.notes / "swapped").write_text(" ".join(reversed(self._ids(machine))))
        self._swap(machine)

    def repair(self, machine: Machine) -> None:
        note = machine.notes / "swapped"
        if note.exists() and note.read_text().split() == self._ids(machine):
            self._swap(machine)

    def _ids(self, machine: Machine) -> list[str]:
        return [machine.path(f"{each}/etc/id").read_text().strip() for each in self.nodes]

    def _swap(self, machine: Machine) -> None:
        one, other = map(machine.path, self.nodes)
        with machine.stopped(*self.nodes, "renew"):
            aside = one.rename(one.with_suffix(".swapping"))
            other.rename(one)
            aside.rename(other)


@dataclass(frozen=True)
class OldDisk:
    """A node's data directory is a copy from before its last start."""

    seat: int

    def cause(self, machine: Machine) -> None:
        node = f"node-{self.seat}"
        home = machine.path(node)
        with machine.stopped(node):
            must(run("cp", "-a", home / "data", home / "data.snapshot"))
        machine.stack.refresh()
        health.wait_for(machine.stack, [self.seat], "The node did not come back.")
        (machine.notes / "old-store").write_text(_store_digest(home / "data.snapshot"))
        with machine.stopped(node):
            (home / "data").rename(home / "data.detached")
            (home / "data.snapshot").rename(home / "data")

    def repair(self, machine: Machine) -> None:
        node = f"node-{self.seat}"
        home = machine.path(node)
        newer = home / "data.detached"
        shutil.rmtree(home / "data.snapshot", ignore_errors=True)
        if not newer.exists():
            return
        with machine.stopped(node):
            if _store_digest(home / "data") == (machine.notes / "old-store").read_text():
                shutil.rmtree(home / "data")
            if (home / "data").exists():  # somebody has copied the disk back, or replaced the node
                newer.rename(home / f"data.detached-{time.time():.0f}")
            else:
                newer.rename(home / "data")


def _store_digest(data_dir: Path) -> str:
    stores = sorted(data_dir.rglob("data.mdb"))
    return hashlib.sha256(b"".join(each.read_bytes() for each in stores)).hexdigest()


@dataclass(frozen=True)
class FullDisk:
    """A service's volume moves to a small file system in memory, which another program fills."""

    service: str
    short_of: Literal["bytes", "inodes"]

    def cause(self, machine: Machine) -> None:
        path = machine.path(self.service)
        copy = path.with_suffix(".disk")
        with machine.stopped(self.service, "renew"):
            size_kib = int(must(run("du", "-sk", path)).split()[0]) + SPARE_KIB
            options = f"size={size_kib}k,nr_inodes={len([*path.rglob('*')]) + SPARE_FILES}"
            copy.mkdir(exist_ok=True)
            must(run("mount", "-t", "tmpfs", "-o", options, "disk", copy))
            must(run("cp", "-aT", path, copy))
            must(run("mount", "--bind", copy, path))
            must(run("umount", copy))
            copy.rmdir()
            (path / "spool").mkdir()
            if self.short_of == "inodes":
                _fill(path / "spool", b"")
        if self.short_of == "bytes":
            machine.stack.refresh()
            health.wait_for(machine.stack, SEATS, "The node did not come back.")
            health.wait_for_monitors(machine.stack)
            _fill(path / "spool", bytes(1 << 20))
            if self.service in NODES:  # a node notices a disk that is filling before it is full
                for number in range(4):
                    (path / f"spool/{number}").unlink()

    def repair(self, machine: Machine) -> None:
        path = machine.path(self.service)
        saving, saved = path.with_suffix(".saving"), path.with_suffix(".saved")
        with machine.stopped(self.service, "renew"):
            if path.is_mount():
                for each in (path / "spool", saving, saved):
                    shutil.rmtree(each, ignore_errors=True)
                must(run("cp", "-aT", path, saving))
                must(run("sync", "--file-system", saving))
                saving.rename(saved)
            machine.unmount(self.service)
            if saved.exists():
                shutil.rmtree(path, ignore_errors=True)
                saved.rename(path)


def _fill(folder: Path, content: bytes) -> None:
    with suppress(OSError):
        for number in itertools.count():
            (folder / str(number)).write_bytes(content)


@dataclass(frozen=True)
class ReadOnlyDisk:
    """A volume can no longer be written, once its service restarts."""

    volume: str

    def cause(self, machine: Machine) -> None:
        path = machine.path(self.volume)
        must(run("mount", "--bind", "-o", "ro", path, path))

    def repair(self, machine: Machine) -> None:
        machine.unmount(self.volume)


@dataclass(frozen=True)
class Limit:
    """Lowers a resource limit of a container. `field` names the limit in `docker inspect`."""

    service: str
    field: str
    options: tuple[str, ...]
    value: int

    def cause(self, machine: Machine) -> None:
        usual = machine.inspect(self.service, f"{{{{.HostConfig.{self.field}}}}}")
        (machine.notes / self.field).write_text(usual)
        self._set(machine, str(self.value))

    def repair(self, machine: Machine) -> None:
        if (note := machine.notes / self.field).exists():
            self._set(machine, note.read_text())

    def _set(self, machine: Machine, value: str) -> None:
        with machine.stopped(self.service):
            options = (f"{each}={value}" for each in self.options)
            docker("update", *options, machine.container(self.service))


@dataclass(frozen=True)
class Firewall:
    """Makes nodes drop the packets that match an iptables rule.

    In `match`, the word MESH stands for the network between the nodes.
    """

    nodes: tuple[str, ...]
    match: str

    def cause(self, machine: Machine) -> None:
        for node in self.nodes:
            must(machine.in_network(node, "iptables", "--append", *self._rule(machine)))

    def repair(self, machine: Machine) -> None:
        for node in self.nodes:  # the rule is gone if the container has restarted
            machine.in_network(node, "iptables", "--delete", *self._rule(machine))

    def _rule(self, machine: Machine) -> list[str]:
        match = self.match.replace("MESH", f"{machine.stack.settings.net}.0")
        return ["INPUT", *match.split(), "--jump", "DROP"]


@dataclass(frozen=True)
class TakenAddress:
    """Another machine has a node's address, and the other nodes send their packets there."""

    seat: int

    def cause(self, machine: Machine) -> None:
        address = machine.mesh_address(10 + self.seat)
        machine.add_container("balancer", _on_mesh(machine), "--", "sleep", "infinity")
        must(machine.in_network("balancer", "ip", "address", "add", f"{address}/24", "dev", "eth0"))
        mac = machine.inspect(
            "balancer", "{{range .NetworkSettings.Networks}}{{.MacAddress}}{{end}}"
        )
        self._tell_neighbours(machine, "replace", "lladdr", mac)

    def repair(self, machine: Machine) -> None:
        machine.remove_added_containers()
        self._tell_neighbours(machine, "delete")

    def _tell_neighbours(self, machine: Machine, verb: str, *options: str) -> None:
        address = machine.mesh_address(10 + self.seat)
        for node in {*NODES, "backup"} - {f"node-{self.seat}"}:
            route = machine.in_network(node, "ip", "route", "get", address).stdout.split()
            machine.in_network(node, "ip", "neighbour", verb, *route[:3], *options)


@dataclass(frozen=True)
class ForgottenContainer:
    """Runs a seat's node in a second container without a network, which locks the node's store."""

    seat: int

    def cause(self, machine: Machine) -> None:
        node = f"node-{self.seat}"
        options = [
            "--network=none",
            f"--volumes-from={machine.container(node)}",
            f"--env=QUORUMVAULT_HSM_TOKEN_LABEL=seat-{self.seat}",
        ]
        listens = "until (: </dev/tcp/127.0.0.1/9090) 2>/dev/null; do sleep 0.5; done"
        with machine.stopped(node):
            machine.add_container("debug", options)
            docker("exec", machine.container("debug"), "timeout", "300", "bash", "-c", listens)

    def repair(self, machine: Machine) -> None:
        machine.remove_added_containers()


@dataclass(frozen=True)
class Client:
    """A program of the tenant `demo` runs. `job` names a function of `client_jobs.py`."""

    job: str

    def cause(self, machine: Machine) -> None:
        source = Path(__file__).with_name("client_jobs.py").read_text()
        options = [*_on_mesh(machine), f"--volume={machine.stack.project}_probe:/tenant:ro"]
        machine.add_container("app", options, "--", "python3", "-Pc", f"{source}\n{self.job}()")

    def repair(self, machine: Machine) -> None:
        machine.remove_added_containers()


def _on_mesh(machine: Machine) -> list[str]:
    return [
        f"--network={machine.stack.project}_mesh",
        f"--ip={machine.mesh_address(STRANGER)}",
        "--entrypoint=tini",
    ]
