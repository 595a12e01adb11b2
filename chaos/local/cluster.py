"""Five vault nodes as processes on this machine.

`quorumvault demo`, the system tests and the chaos runs use it. Each node has its own data directory
and SoftHSM token directory, and is provisioned with the same commands that an operator uses. Only
the distances between nodes are simulated (`chaos.local.wan`). All ports are on loopback, and
only processes started here are ended.
"""

from __future__ import annotations

import asyncio
import contextlib
import json
import os
import random
import secrets
import shutil
import signal
import socket
import time
from dataclasses import dataclass, field
from functools import partial
from pathlib import Path
from typing import TYPE_CHECKING, Any, Final

import aiohttp
import tomlkit
from cryptography.hazmat.primitives.asymmetric.ed25519 import Ed25519PrivateKey

from chaos.local.python_process import QUORUMVAULT
from chaos.local.stray import StrayProcess
from chaos.local.wan import DATA_CENTERS, Wan
from chaos.local.workers import is_stopped, processes_of, with_workers
from cluster.levels import UNDO_LEVEL
from cluster.limits import UNDO_S
from cluster.membership.cluster_file import NodeEntry, split_address
from cluster.types import NodeId, Seat
from quorumvault_admin import connection_file
from quorumvault_admin import create as creation
from quorumvault_engines.durable_file import replace_file
from quorumvault_engines.inputs import InputError
from quorumvault_engines.inputs.keys import private_pem, public_pem

if TYPE_CHECKING:
    from collections.abc import Callable, Collection, Iterable, Sequence

    from cluster.membership.cluster_file import ClusterFile

SOFTHSM_MODULES: Final = Path(__file__).with_name("softhsm-modules.txt")
SEATS: Final = 5
PORT_BLOCK: Final = 32
# Below Linux' range for outgoing connections (32768 and above), so that no connection takes a port
# that a node is about to listen on; and between the ports of a compose stack with
# QUORUMVAULT_PORTS=2 (up to 25444, and from 29090), which may start later.
PORT_RANGE: Final = range(25_472, 29_088, PORT_BLOCK)
READY_TIMEOUT_S: Final = 60.0
POLL_S: Final = 0.05
Process = asyncio.subprocess.Process | StrayProcess


class ClusterError(Exception):
    """A step failed; the message names the node and its log."""


def softhsm_module() -> Path:
    """The path of SoftHSM's PKCS#11 module.

    Raises:
        ClusterError: it is not installed.
    """
    for line in SOFTHSM_MODULES.read_text("utf-8").splitlines():
        if line.startswith("/") and Path(line).exists():
            return Path(line)
    raise ClusterError(
        "SoftHSM is not installed: install the package softhsm2 on Debian or Ubuntu, or softhsm on "
        "Fedora"
    )


@dataclass
class PortBlock:
    """A block of loopback ports, reserved by listening on the first one."""

    base: int
    guard: socket.socket

    @classmethod
    def reserve(cls) -> PortBlock:
        """Find a block whose ports are all free."""
        bases = list(PORT_RANGE)
        random.shuffle(bases)
        for base in bases:
            guard = socket.socket()
            try:
                guard.bind(("127.0.0.1", base))
                guard.listen(1)
                for port in range(base + 1, base + PORT_BLOCK):
                    with socket.socket() as probe:
                        probe.bind(("127.0.0.1", port))
            except OSError:
                guard.close()
                continue
            return cls(base, guard)
        raise ClusterError(
            f"no {PORT_BLOCK} free ports in a row on 127.0.0.1: close some programs that use them"
        )


@dataclass
class ProcessNode:
    """One node: its folder, and its process while it runs."""

    entry: NodeEntry
    folder: Path
    process: Process | None = None
    environment: dict[str, str] = field(default_factory=dict)
    program: Sequence[str] = QUORUMVAULT

    @property
    def id(self) -> int:
        """The node's Raft id."""
        return self.entry.id

    @property
    def config(self) -> Path:
        """The node's TOML file."""
        return self.folder / "node.toml"

    @property
    def argv(self) -> list[str]:
        """The command that starts the node."""
        return [*self.program, *self.arguments]

    @property
    def arguments(self) -> list[str]:
        """The last arguments of the node's start command, which identify its processes."""
        return ["node", "run", "--config", str(self.config)]

    @property
    def log(self) -> Path:
        """The path of the file that receives the node's standard error."""
        return self.folder / "node.log"

    @property
    def witness(self) -> Path:
        """The path of the witness file, in which the node logs its shares if so configured."""
        return self.folder / "witness.jsonl"

    @property
    def cluster_file(self) -> Path:
        """The node's own copy of cluster.json."""
        return self.folder / "cluster.json"

    @property
    def data_dir(self) -> Path:
        """The node's data directory."""
        return self.folder / "data"

    @property
    def token_dir(self) -> Path:
        """The node's SoftHSM token directory."""
        return self.folder / "tokens"

    @property
    def running(self) -> bool:
        """Whether its process runs."""
        return self.process is not None and self.process.returncode is None

    @property
    def pid(self) -> int | None:
        """The id of its first process, while that runs."""
        return self.process.pid if self.process is not None and self.running else None

    @property
    def restart(self) -> list[str]:
        """The command, with its environment, that starts this node from any shell."""
        own = {"SOFTHSM2_CONF": self.environment["SOFTHSM2_CONF"]}
        own |= dict(sorted(self.environment.items() - os.environ.items()))
        return ["env", *(f"{name}={value}" for name, value in own.items()), *self.argv]

    @property
    def pids(self) -> list[int]:
        """The process ids of the node's running workers, beginning with worker 0."""
        if isinstance(self.process, StrayProcess):
            return self.process.pids
        return [] if self.process is None else processes_of(self.process.pid)

    @property
    def is_paused(self) -> bool:
        """Whether a signal has stopped all its workers."""
        return self.running and all(map(is_stopped, self.pids))

    def set_workers(self, workers: int) -> None:
        """Set the number of workers with which the node starts next time."""
        self.config.write_text(with_workers(self.config.read_text("utf-8"), workers), "utf-8")

    def use_token_dir(self) -> None:
        """Configure SoftHSM for the node's commands."""
        softhsm = self.folder / "softhsm2.conf"
        softhsm.write_text(
            f"directories.tokendir = {self.token_dir}\nobjectstore.backend = file\n"
            "log.level = ERROR\nslots.removable = false\n"
        )
        self.environment = {**os.environ, "SOFTHSM2_CONF": str(softhsm)}

    async def end(self) -> None:
        """Kill the node's process with SIGKILL, and wait until all its workers have ended."""
        if self.process is not None and self.running:
            with contextlib.suppress(ProcessLookupError):
                self.process.kill()
            await self.until_ended()

    async def until_ended(self) -> None:
        """Wait until all its workers have ended."""
        process = self.process
        if process is not None:
            await process.wait()
        # Only their parent could wait for the other workers.
        while self.process is process and self.pids:  # noqa: ASYNC110
            await asyncio.sleep(POLL_S)

    def last_line(self) -> str:
        """Return the last line of the node's log."""
        return (self.log.read_text(errors="replace").strip().splitlines() or ["(empty log)"])[-1]


async def run(
    argv: Sequence[str], environment: dict[str, str], what: str, accept: Collection[int] = (0,)
) -> str:
    """Run a command; returns its standard output.

    Raises:
        ClusterError: its exit code is not in `accept`; the message has its output.
    """
    process = await asyncio.create_subprocess_exec(
        *argv,
        env=environment,
        stdin=asyncio.subprocess.DEVNULL,
        stdout=asyncio.subprocess.PIPE,
        stderr=asyncio.subprocess.PIPE,
        start_new_session=True,
    )
    try:
        output, talk = await process.communicate()
    except asyncio.CancelledError:
        process.kill()
        await process.wait()
        raise
    if process.returncode not in accept:
        said = (output + talk).decode().strip()
        raise ClusterError(f"{what} failed ({process.returncode}): {said}")
    return output.decode()


class ProcessCluster:
    """A cluster of five node processes below one folder."""

    def __init__(self, root: Path, name: str, wan: str) -> None:
        """Use `create` instead."""
        self.root = root
        self.name = name
        self.profile = wan
        self.wan = Wan(wan) if wan != "none" else None
        self.nodes: dict[int, ProcessNode] = {}
        """The members, in the order of their seats."""
        self.replaced: dict[int, ProcessNode] = {}
        """Former members."""
        self.cluster_id = ""
        self.cluster_file: ClusterFile | None = None
        """The cluster file in the operator's directory."""
        self.words: dict[int, tuple[str, ...]] = {}
        """The recovery words of each seat's custodians."""
        self._witness = False
        self._settings = ""
        self._workers: Sequence[int] = ()
        self.ports: PortBlock | None = None
        self.control: str | None = None
        """The socket on which a demo takes commands, for the connection file."""
        self.connection_copy: Path | None = None
        """A second place for the connection file."""
        self.before_exec: Callable[[], None] | None = None
        """Runs in the process of each new node, before its program starts."""
        self.amend_configs: Callable[[], None] = lambda: None
        """A function that is called whenever the nodes' TOML files were rewritten.

        The demo uses it to add its own options.
        """
        self._written_pids: list[int | None] = []

    @classmethod
    async def create(
        cls,
        root: Path,
        *,
        name: str = "demo",
        wan: str = "europe",
        shards: int = creation.DEFAULT_SHARDS,
        limit: int = creation.DEFAULT_LIMIT,
        grace_s: int = creation.DEFAULT_GRACE_S,
        undo_s: int = UNDO_S,
        witness: bool = False,
        settings: str = "",
        workers: Sequence[int] = (),
        say: Callable[[str], None] = lambda _: None,
    ) -> ProcessCluster:
        """Create keys, tokens and configuration files; no node is started.

        Args:
            root: an empty or new folder for all files.
            name: the cluster's name.
            wan: lan, europe, world, or none for direct connections.
            shards: the number of shards.
            limit: guesses per registration.
            grace_s: seconds of grace after the last guess.
            undo_s: for how many seconds a deletion can be undone.
            witness: let each node log its shares, to check I1.
            settings: TOML appended to every node's configuration.
            workers: the number of workers of each seat; by default one.
            say: called with progress messages.

        Raises:
            ClusterError: a step failed; the message has its output.
        """
        self = cls(root, name, wan)
        self._workers = workers
        create = partial(
            creation.create_cluster, shards=shards, limit=limit, grace_s=grace_s, undo_s=undo_s
        )
        try:
            await self._create(create, witness=witness, settings=settings, say=say)
        except BaseException:
            await self.stop()
            raise
        return self

    async def _create(
        self,
        create: Callable[..., creation.Created],
        *,
        witness: bool,
        settings: str,
        say: Callable[[str], None],
    ) -> None:
        root, name, wan = self.root, self.name, self.profile
        self.ports = PortBlock.reserve()
        module = softhsm_module()
        names = DATA_CENTERS["europe" if wan == "none" else wan]
        entries = [self._entry(number, names[number - 1]) for number in range(1, SEATS + 1)]
        say("creating the vault's keys")
        created = create(root / "cluster", name=name, nodes=entries)
        self.cluster_file = created.cluster
        self.words = {seat: tuple(words) for seat, words in created.shares.items()}
        self._witness, self._settings = witness, settings
        self.cluster_id = str(created.cluster.cluster_id)
        tenant = Ed25519PrivateKey.generate()
        creation.write_private(root / "tenant" / "private.pem", private_pem(tenant))
        (root / "tenant" / "public.pem").write_bytes(public_pem(tenant.public_key()))
        for entry in entries:
            node = ProcessNode(entry, root / f"node-{entry.id}")
            node.folder.mkdir(mode=0o700)
            self.nodes[entry.id] = node
        say("storing each data center's keys in a simulated hardware security module")
        try:
            async with asyncio.TaskGroup() as tokens:  # waits for all, even if interrupted
                for node in self.nodes.values():
                    work = self.provision(node, module, root / "cluster" / "cluster.json")
                    tokens.create_task(work)
        except ExceptionGroup as failed:
            raise failed.exceptions[0] from None
        await self.start_wan(entries)
        for node in self.nodes.values():
            shutil.copyfile(root / "cluster" / "cluster.json", node.cluster_file)
        self.write_configs()
        self.write_connection()

    async def start_wan(self, entries: Iterable[NodeEntry]) -> None:
        """Open the proxies between these nodes, if distances are simulated."""
        if self.wan is not None:
            await self.wan.start(
                {each.id: (each.seat, "127.0.0.1", split_address(each.peer)[1]) for each in entries}
            )

    @property
    def rights(self) -> dict[str, bool]:
        """The tenant's setting `allow_undo`, if the vault's level supports it.

        Below that level, the vault may have nodes of 0.10.0, which do not know the setting.
        """
        file = self.cluster_file
        return {"allow_undo": True} if file and file.level >= UNDO_LEVEL else {}

    def peers_section(self, node: ProcessNode) -> dict[str, Any]:
        """Return the `peers` setting that sends the node's links through the WAN proxies.

        A comment in it names the profile of delays.
        """
        if self.wan is None:
            return {}
        others = (other for other in self.nodes if other != node.id)
        peers = {str(other): self.wan.address(node.id, other) for other in others}
        return {"peers": tomlkit.item(peers).comment(self.profile)}

    def _entry(self, number: int, dc: str) -> NodeEntry:
        assert self.ports is not None  # noqa: S101 - set by create just before
        base = self.ports.base + 1 + 4 * (number - 1)
        client, peer, admin, ops = (f"127.0.0.1:{base + offset}" for offset in range(4))
        return NodeEntry(
            id=NodeId(number), seat=Seat(number), dc=dc, peer=peer, client=client, admin=admin,
            ops=ops,
        )  # fmt: skip

    async def provision(
        self, node: ProcessNode, module: Path, cluster_file: Path, *options: str
    ) -> None:
        """Initialise and provision one token with the operator commands."""
        node.token_dir.mkdir(mode=0o700)
        node.use_token_dir()
        creation.write_private(node.folder / "pin", secrets.token_hex(8).encode())
        creation.write_private(node.folder / "so-pin", secrets.token_hex(8).encode())
        custodians = []
        for custodian, mnemonic in enumerate(self.words[node.entry.seat][:3], start=1):
            path = node.folder / f"custodian-{custodian}.words"
            creation.write_private(path, mnemonic.encode() + b"\n")
            custodians.append(path)
        cluster = self.root / "cluster"
        argv = [
            *QUORUMVAULT, "hsm", "provision",
            "--cluster-file", str(cluster_file), "--node", str(node.id),
            "--package", str(cluster / "seats" / f"seat-{node.entry.seat}.package"),
            "--module", str(module), "--token-label", f"seat-{node.entry.seat}",
            "--pin-file", str(node.folder / "pin"), "--so-pin-file", str(node.folder / "so-pin"),
            "--init-token", *options,
        ]  # fmt: skip
        if self.cluster_file is not None and self.cluster_file.epoch:
            argv.append("--yes")
        for path in custodians:
            argv += ["--words-file", str(path)]
        await run(argv, node.environment, f"provisioning the token of node {node.id}")
        for path in custodians:
            path.unlink()

    def write_configs(self) -> None:
        """Write every member's TOML file; a running node reads it at its next start."""
        module = softhsm_module()
        for node in self.nodes.values():
            self._write_config(node, module)
        self.amend_configs()

    def _write_config(self, node: ProcessNode, module: Path) -> None:
        cluster = self.root / "cluster"
        entry = node.entry
        certificate = cluster / "nodes" / str(node.id)
        key = self.root / "tenant" / "public.pem"
        settings = {
            "node_id": node.id,
            "cluster_file": str(node.cluster_file),
            "data_dir": str(node.data_dir),
            "hsm": {
                "module": str(module),
                "token_label": f"seat-{entry.seat}",
                "pin_file": str(node.folder / "pin"),
            },
            "tls": {
                "ca_file": str(cluster / "ca.pem"),
                "cert_file": str(certificate / "cert.pem"),
                "key_file": str(certificate / "key.pem"),
            },
            "listen": {name: getattr(entry, name) for name in ("client", "peer", "admin", "ops")},
            **self.peers_section(node),
            "limits": {"account_per_minute": 0},
            "tenants": [
                {"iss": "demo", "alg": "EdDSA", "public_key_file": str(key), **self.rights}
            ],
        }
        if self._witness:
            settings["witness"] = {"file": str(node.witness)}
        node.config.write_text(tomlkit.dumps(settings) + self._settings, "utf-8")
        if self._workers:
            node.set_workers(self._workers[entry.seat - 1])

    def connection(self) -> dict[str, Any]:
        """The content of the connection file, with the current process ids."""
        if self.cluster_file is None:
            raise ClusterError("the cluster is not created yet")
        folder = self.root / "cluster"
        return connection_file.content(self.cluster_file, connection_file.own_fields(folder)) | {
            "ca_file": str(folder / "ca.pem"),
            "tenant": {
                "iss": "demo",
                "kid": None,
                "alg": "EdDSA",
                "private_key_file": str(self.root / "tenant" / "private.pem"),
            },
            "nodes": [
                {
                    "id": node.id,
                    "dc": node.entry.dc,
                    "pid": node.pid,
                    "data_dir": str(node.data_dir),
                    "token_dir": str(node.token_dir),
                    "restart": node.restart,
                }
                for node in self.nodes.values()
            ],
            "admin": {
                "urls": [f"https://{node.entry.admin}" for node in self.nodes.values()],
                "cert_file": str(folder / "operator" / "cert.pem"),
                "key_file": str(folder / "operator" / "key.pem"),
            },
        }

    @property
    def connection_file(self) -> Path:
        """The connection file, kept current."""
        return self.root / "connection.json"

    def write_connection(self) -> None:
        """Update the connection file."""
        content = self.connection()
        if self.control:
            content["control"] = self.control
        text = json.dumps(content, indent=2) + "\n"
        for path in filter(None, (self.connection_file, self.connection_copy)):
            replace_file(path, text.encode(), mode=None)
        self._written_pids = [each["pid"] for each in content["nodes"]]

    async def notice_changes(self) -> None:
        """Adopt the nodes that were started by hand, and correct the connection file."""
        for node in list(self.nodes.values()):
            if not node.running:
                await node.until_ended()  # Its workers must not be mistaken for a new node.
                if not node.running:
                    node.process = StrayProcess.find(node.arguments) or node.process
        if self._written_pids != [node.pid for node in self.nodes.values()]:
            with contextlib.suppress(OSError, InputError):  # A test may have moved the folder.
                self.write_connection()

    async def start(self, which: Iterable[int] | None = None) -> None:
        """Start nodes (by default all) and wait until they are ready.

        Raises:
            ClusterError: a node ended or was not ready in time.
        """
        chosen = list(self.nodes) if which is None else list(which)
        for number in chosen:
            await self.spawn(number)
        await self.until_ready(chosen)

    async def spawn(self, number: int) -> None:
        """Start a node's process without waiting."""
        await self.launch(self.nodes[number])
        self.write_connection()

    async def launch(self, node: ProcessNode) -> None:
        """Start the process of a current or former member."""
        if node.running:
            raise ClusterError(f"node {node.id} is already running")
        with node.log.open("ab") as log:
            node.process = await asyncio.create_subprocess_exec(
                *node.argv,
                env=node.environment,
                stdin=asyncio.subprocess.DEVNULL,
                stdout=log,
                stderr=log,
                start_new_session=True,  # Ctrl-C must reach only the demo, which drains the nodes.
                preexec_fn=self.before_exec,
            )

    async def until_ready(
        self, which: Iterable[int], timeout_s: float = READY_TIMEOUT_S, exclude: Iterable[str] = ()
    ) -> None:
        """Wait until /readyz of each of these nodes answers 200, without the checks in `exclude`.

        Raises:
            ClusterError: a node ended, or the time is over.
        """
        waiting = set(which)
        query = "&".join(f"exclude={name}" for name in exclude)
        try:
            # The session closes outside the time limit, which only a node may exceed.
            async with aiohttp.ClientSession() as session, asyncio.timeout(timeout_s):
                while waiting:
                    for number in sorted(waiting):
                        node = self.nodes[number]
                        if not node.running:
                            raise ClusterError(self._why_it_ended(node))
                        if await answers(session, f"http://{node.entry.ops}/readyz?{query}"):
                            waiting.discard(number)
                    if waiting:
                        await asyncio.sleep(POLL_S)
        except TimeoutError as error:
            names = ", ".join(str(number) for number in sorted(waiting))
            raise ClusterError(
                f"not ready after {timeout_s:.0f} s: node {names}; node {min(waiting)} last logged"
                f" {self._last_line(self.nodes[min(waiting)])}"
            ) from error

    async def until_listening(self, number: int, timeout_s: float = READY_TIMEOUT_S) -> None:
        """Wait until a node answers /livez, which needs no quorum; raises ClusterError."""
        node, deadline = self.nodes[number], time.monotonic() + timeout_s
        async with aiohttp.ClientSession() as session:
            while not await answers(session, f"http://{node.entry.ops}/livez"):
                if not node.running:
                    raise ClusterError(self._why_it_ended(node))
                if time.monotonic() > deadline:
                    raise ClusterError(f"node {number} does not answer: {self._last_line(node)}")
                await asyncio.sleep(POLL_S)

    async def until_paused(self, number: int) -> None:
        """Wait until SIGSTOP has reached all workers of a node; raises ClusterError."""
        node = self.nodes[number]
        while node.running:
            if node.is_paused:
                return
            self.pause(number)
            await asyncio.sleep(POLL_S)
        raise ClusterError(f"node {number} is not running, so it cannot be paused")

    def _why_it_ended(self, node: ProcessNode) -> str:
        code = node.process.returncode if node.process else None
        return f"node {node.id} ended with exit code {code}: {self._last_line(node)}"

    def _last_line(self, node: ProcessNode) -> str:
        """Return the last line of a node's log, and the log's path, for an error message.

        Errors quote the line because the logs of a temporary vault are deleted.
        """
        return f"{node.last_line()} (log: {node.log})"

    def signal(self, number: int, what: signal.Signals) -> None:
        """Send a signal to a node; SIGSTOP and SIGCONT go to all its workers."""
        node = self.nodes[number]
        if node.running and node.process is not None:
            with contextlib.suppress(ProcessLookupError):
                if what not in (signal.SIGSTOP, signal.SIGCONT):
                    node.process.send_signal(what)
                elif isinstance(node.process, StrayProcess):  # Its group may be the user's.
                    for pid in node.pids:
                        os.kill(pid, what)
                else:
                    os.killpg(node.process.pid, what)

    async def kill(self, *numbers: int) -> None:
        """SIGKILL nodes and wait until they have ended."""
        await asyncio.gather(*(self.nodes[number].end() for number in numbers))
        self.write_connection()

    def pause(self, number: int) -> None:
        """SIGSTOP a node."""
        self.signal(number, signal.SIGSTOP)

    def resume(self, number: int) -> None:
        """SIGCONT a node."""
        self.signal(number, signal.SIGCONT)

    async def terminate(self, *numbers: int, timeout_s: float = 20.0) -> None:
        """SIGTERM nodes and wait until they have ended; SIGKILL them after the timeout."""
        processes = [p for n in numbers if (p := self.nodes[n].process) is not None]
        for number in numbers:
            self.signal(number, signal.SIGTERM)
        try:
            async with asyncio.timeout(timeout_s):
                for process in processes:
                    await process.wait()
        except TimeoutError:
            await self.kill(*numbers)
        self.write_connection()

    @property
    def witnesses(self) -> list[Path]:
        """The witness files of all current and former members."""
        return [node.witness for node in (*self.nodes.values(), *self.replaced.values())]

    async def stop(self) -> None:
        """End every node and proxy."""
        self.control = self.connection_copy = None  # The copy may belong to a newer demo by now.
        await self.notice_changes()
        await asyncio.gather(*(node.end() for node in (self.nodes | self.replaced).values()))
        # This must not hide an error that is the reason for stopping.
        with contextlib.suppress(ClusterError, KeyError, OSError, InputError):
            self.write_connection()
        if self.wan is not None:
            await self.wan.close()
        if self.ports is not None:
            self.ports.guard.close()


async def answers(session: aiohttp.ClientSession, url: str) -> bool:
    """Whether a GET returns 200."""
    try:
        async with session.get(url, timeout=aiohttp.ClientTimeout(total=2)) as answer:
            return answer.status == 200
    except (aiohttp.ClientError, TimeoutError):
        return False
