"""Access to the containers, volumes and network namespaces of one stack, and to nothing else."""

from __future__ import annotations

from contextlib import contextmanager
from pathlib import Path
from typing import TYPE_CHECKING, Final

from stackctl import StackError
from stackctl.docker import docker, must, run

if TYPE_CHECKING:
    from collections.abc import Iterator
    from subprocess import CompletedProcess

    from stackctl.stack import Stack

EXTRA_LABEL: Final = "quorumvault.incident"
"""Marks the containers that an incident has added. Its value is the project."""


def is_mounted(path: Path) -> bool:
    """Whether the path is a mount point. Unlike `Path.is_mount`, it also finds a bind mount."""
    return run("mountpoint", "--quiet", path).returncode == 0


class Machine:
    """Root's access to the host on which a stack runs."""

    def __init__(self, stack: Stack) -> None:
        self.stack = stack
        self.notes = stack.folder / "incident"
        """The folder for the incident's name, and for what is needed to undo it."""

    def container(self, service: str) -> str:
        """The name of a service's container."""
        return f"{self.stack.project}-{service}"

    def inspect(self, service: str, template: str) -> str:
        """Return a value from `docker inspect`; empty if the service has no container."""
        name = self.container(service)
        return run("docker", "container", "inspect", f"--format={template}", name).stdout.strip()

    def path(self, name: str) -> Path:
        """The path of "VOLUME" or "VOLUME/FILE" on this machine."""
        volume, _, rest = name.partition("/")
        found = docker(
            "volume", "inspect", "--format={{.Mountpoint}}", f"{self.stack.project}_{volume}"
        )
        return Path(found.strip(), rest)

    def mesh_address(self, last_number: int) -> str:
        """Return an address on the network between the nodes.

        The address of the node in seat N has the last number 10 + N.
        """
        return f"{self.stack.settings.net}.0.{last_number}"

    def pid(self, service: str) -> int:
        """The container's first process, or 0 if it does not run."""
        return int(self.inspect(service, "{{.State.Pid}}") or 0)

    def in_network(self, service: str, *command: str) -> CompletedProcess[str]:
        """Run a program of this machine in the container's own network namespace."""
        namespace = Path(f"/proc/{self.pid(service)}/ns/net")
        if namespace.exists() and namespace.samefile("/proc/self/ns/net"):
            raise StackError(f"{self.container(service)} shares this machine's network")
        return run("nsenter", f"--net={namespace}", *command)

    @contextmanager
    def stopped(self, *services: str) -> Iterator[None]:
        """Stop those of the services that have a container, and start them afterwards."""
        names = self.stack.names(*services)
        docker("stop", *names)
        yield
        run("docker", "start", *names)  # the incident may be that one does not start

    def add_container(self, name: str, options: list[str], *command: str) -> None:
        """Start another container from the stack's image."""
        docker(
            "run", "--detach", f"--name={self.container(name)}", "--no-healthcheck",
            f"--label={EXTRA_LABEL}={self.stack.project}", "--cap-drop=ALL", *options,
            self.stack.settings.image, *command,
        )  # fmt: skip

    def remove_added_containers(self) -> None:
        """Stop and delete the containers of `add_container`."""
        ours = f"--filter=label={EXTRA_LABEL}={self.stack.project}"
        if found := docker("ps", "--all", "--quiet", ours).split():
            docker("stop", *found)
            docker("rm", *found)

    def unmount(self, volume: str) -> None:
        """Remove a file system that an incident has mounted over a volume."""
        path = self.path(volume)
        for each in filter(is_mounted, (path, path.with_suffix(".disk"))):
            must(run("umount", "--lazy", each))
