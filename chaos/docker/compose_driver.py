"""The driver for a Compose stack that a user has started, and that outlives the driver.

Docker itself knows which containers are stopped, paused or unplugged, so a later command can end
those faults. Only the network cuts are saved in a file, because a container loses its firewall
rules when it stops.
"""

from __future__ import annotations

import asyncio
import contextlib
import socket
import sys
import tempfile
import time
from pathlib import Path
from typing import TYPE_CHECKING, Final

import aiohttp
import msgspec

from chaos import faults as f
from chaos.docker.driver import POLL_S, START_S, ContainerDriver
from chaos.docker.network import why_no_cut
from chaos.docker.running_stack import RunningStack, project_of, require_docker
from chaos.driver import (
    DriverError,
    FaultRefusedError,
    NodePausedError,
    refuse_unless_supported,
    unsupported,
)
from chaos.local.cluster import answers
from cluster.types import NodeId
from node.monitoring.verdict import Silent
from quorumvault_admin.client import AdminClient
from quorumvault_engines.durable_file import replace_file
from quorumvault_engines.text import shell_word

if TYPE_CHECKING:
    from collections.abc import AsyncIterator, Mapping, Sequence

    from chaos.docker.network import Cuts
    from cluster.membership.cluster_file import ClusterFile

NOT_ON_A_STACK: Final = {
    f.Need.NEW_NODE: "it destroys a node's volumes; run 'make replace' yourself, or use LocalVault",
    f.Need.DISPOSABLE_FILES: "it would change a volume of your stack; use LocalVault",
}
FOLLOW_S: Final = 1.0
MAKE_S: Final = 900.0
"""How long `heal` waits for a running `make` command, such as a restart of all five nodes."""
CUTS_FOLDER: Final = Path("/run")
"""The folder of the file that records a stack's network cuts.

Only root, who makes the cuts, can write there. Everybody can read it, and a reboot clears it.
"""


class _SavedCuts(msgspec.Struct, frozen=True):
    containers: frozenset[str]
    """The ids of the stack's containers. Once all of them are removed, the cuts no longer apply."""
    cuts: frozenset[tuple[int, int]]


@contextlib.asynccontextmanager
async def attached(folder: Path, environment: Mapping[str, str]) -> AsyncIterator[ComposeDriver]:
    """Reserve the stack of this folder `deploy`, and yield a driver that is not started yet.

    Raises:
        FaultRefusedError: there is no such stack, or somebody else has reserved it.
    """
    project = project_of(folder, environment)
    await require_docker()
    with (
        socket.socket(socket.AF_UNIX) as lock,
        tempfile.TemporaryDirectory(prefix="quorumvault-compose-") as root,
    ):
        try:  # An abstract name is the same for all users, and is free as soon as its owner ends.
            lock.bind(f"\0quorumvault-chaos-{project}")
        except OSError as error:
            raise FaultRefusedError(
                f"another test or 'chaos inject' is breaking the stack {project!r}: wait until it "
                "has ended, and run such tests one after the other"
            ) from error
        driver = ComposeDriver(RunningStack(Path(root), folder, project))
        try:
            yield driver
        finally:
            await driver.stop()


class ComposeDriver(ContainerDriver):
    """Applies a test's faults to a Compose stack that is already running.

    It implements `chaos.driver.CommandedDriver`, and neither creates nor removes any part of the
    stack.
    """

    name = "compose"
    cause_of_signals = "a Docker command"

    def __init__(self, stack: RunningStack) -> None:
        super().__init__(stack, stack.connection_file)
        self.stack = stack
        self.impossible = {**self.impossible, **unsupported(NOT_ON_A_STACK)}
        self._cuts_file = CUTS_FOLDER / f"quorumvault-{stack.project}.cuts"
        self._heal_command = (
            f"QUORUMVAULT_PROJECT={stack.project} {shell_word(Path(sys.argv[0]).absolute())} "
            f"chaos inject --compose {shell_word(stack.folder)} heal"
        )
        """The command that error messages suggest for ending all faults.

        It has the program's full path, because sudo does not search a virtual environment.
        """
        self._following: asyncio.Task[None] | None = None

    @property
    def witnesses(self) -> Sequence[Path] | None:
        """Files with the shares that the nodes have given since the driver started.

        It is None unless all nodes record their shares. It blocks, so use it only in a thread.
        """
        return asyncio.run(self.stack.take_witnesses())

    @property
    def cluster_file(self) -> ClusterFile:
        """The vault's settings."""
        return self.stack.cluster_file

    @property
    def wan(self) -> str:
        """The profile of the simulated WAN, or `none`."""
        return self.stack.wan

    async def start(self) -> None:
        """Take over the stack with the faults that earlier commands have left in force."""
        self.stack.logs_since = time.time()
        await self.stack.refresh()
        self._operator.drained.update(self.nodes)
        if cuts := self._saved_cuts():
            if why_no_cut():
                raise FaultRefusedError(
                    f"links of the stack {self.stack.project!r} are cut, and only root can keep or "
                    f"end that: run 'sudo {self._heal_command}'"
                )
            self._network.applied = cuts
            for sender, receiver in sorted(cuts):
                self.faults.add(f.Cut(NodeId(sender), NodeId(receiver)))
        await self._begin_watching()
        self._following = asyncio.create_task(self._follow_operator())

    async def _follow_operator(self) -> None:
        """Read the vault's files again whenever a container of the stack starts or ends.

        That is enough, because every `make` command that changes these files runs a container.
        """
        while await self._changed.wait():
            self._changed.clear()
            with contextlib.suppress(FaultRefusedError, DriverError):  # A node is being made anew.
                await self.notice_changes(files=True)
            await asyncio.sleep(FOLLOW_S)

    async def heal(self, timeout_s: float) -> None:
        """End every fault, let a running `make` command finish, and wait for all nodes."""
        deadline = time.monotonic() + MAKE_S
        if self.stack.is_busy():
            with contextlib.suppress(DriverError):  # The command may be waiting for this.
                await self._heal_all(f.Heal())
        while self.stack.is_busy():
            if time.monotonic() > deadline:
                raise FaultRefusedError(
                    f"a 'make' command is still changing the stack after {MAKE_S:g} s: end it"
                )
            await asyncio.sleep(POLL_S)
        await self.notice_changes(files=True)
        await super().heal(timeout_s)

    async def stop(self) -> None:
        """Stop watching the stack for changes. Its containers go on running."""
        if self._following is not None:
            self._following.cancel()
            await asyncio.wait([self._following])
        await super().stop()

    def _saved_cuts(self) -> Cuts:
        try:
            saved = msgspec.json.decode(self._cuts_file.read_bytes(), type=_SavedCuts)
        except FileNotFoundError:
            return frozenset()
        return saved.cuts if saved.containers & self.stack.container_ids else frozenset()

    def _remember(self, cuts: Cuts) -> None:
        if cuts:
            saved = _SavedCuts(self.stack.container_ids, cuts)
            replace_file(self._cuts_file, msgspec.json.encode(saved), mode=0o644)
        else:
            self._cuts_file.unlink(missing_ok=True)

    async def require_no_faults(self) -> None:
        """Raise FaultRefusedError if a killed test or a person has left a fault in force."""
        found = ["links are cut"] if self._network.applied else []
        for node, container in (await self.stack.inspect_all()).items():
            states = {
                "stopped": not container.state.running,
                "paused": container.state.paused,
                "unplugged": not self.stack.is_plugged(container),
            }
            found += [f"node {node} is {state}" for state, holds in states.items() if holds]
        if not found:
            client = AdminClient.from_connection(self.connection_file)
            for node, status in (await asyncio.to_thread(client.statuses)).items():
                if not isinstance(status, Silent) and status.draining:
                    found.append(f"node {node} is drained")
        if found:
            raise FaultRefusedError(
                f"the stack {self.stack.project!r} is not whole ({', '.join(found)}): if no other "
                f"test is using it, run '{self._heal_command}'"
            )

    async def notice_changes(self, *, files: bool = False) -> None:
        """Follow what a person or a script has done, such as `make replace` or `make roll`."""
        earlier = {n: self.faults.of_node(n) for n in self.nodes if not self._locks[n].locked()}
        containers = await self.stack.refresh(files=files)
        for node, faults in earlier.items():  # A later fault may be newer than these states.
            for each in faults:
                is_down = each.fault.lasts is f.Lasts.UNTIL_START
                if node not in containers or (is_down and containers[node].state.running):
                    each.end()
        await self._network.set_links()

    def require(self, fault: f.Fault) -> None:
        """See `chaos.driver.CommandedDriver.require`."""
        refuse_unless_supported(self, fault)

    async def until_listening(self, node: int) -> None:
        """See `chaos.driver.CommandedDriver.until_listening`."""
        if (await self.stack.inspect(node)).state.paused:
            raise NodePausedError(node)
        url = self.stack.ready_url(node).replace("/readyz", "/livez")
        deadline = time.monotonic() + START_S
        async with aiohttp.ClientSession() as session:
            while not await answers(session, url):
                if time.monotonic() > deadline:
                    line = await asyncio.to_thread(self.stack.last_line, node)
                    raise DriverError(f"node {node} does not answer: {line}")
                await asyncio.sleep(POLL_S)
