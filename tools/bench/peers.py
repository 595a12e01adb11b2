"""Runs five members of another system on loopback, with a vault's certificates, and measures it."""

import asyncio
import contextlib
import shutil
import ssl
import subprocess
import tempfile
from abc import ABC, abstractmethod
from asyncio.sslproto import SSLProtocol
from collections.abc import Awaitable, Callable, Iterable
from dataclasses import dataclass
from pathlib import Path
from typing import ClassVar, Final

import aiohttp
from msgspec import Struct

from chaos.bench.cpu import CpuMeter
from chaos.bench.load import BenchError, Load, repeat
from chaos.bench.report import objections, ratio
from chaos.local.cluster import POLL_S, READY_TIMEOUT_S, SEATS, PortBlock, answers
from node.hardening import TLS_BUFFER_BYTES

MEMBERS: Final = range(1, SEATS + 1)
Client = Callable[[], Awaitable[object]]


class PeerRun(Struct, frozen=True):
    """The results of one run. A login counts as one commit, however many writes it needs."""

    commits_per_second: float
    member_cpu_ms_per_commit: float | None
    client_cpu_ms_per_commit: float | None
    invalid_because: list[str]


@dataclass
class Peer(ABC):
    """A system to compare with. Each run gets a new cluster."""

    program: ClassVar[str]
    certificates: Path
    load: Load

    @abstractmethod
    def arguments(self, member: int, data: Path) -> list[str]:
        """The arguments of a member's program, which keeps its state in the folder `data`."""

    @abstractmethod
    async def clients(self, closing: contextlib.AsyncExitStack) -> dict[str, list[Client]]:
        """Wait until the members are ready, and return the clients of each run by its name.

        A client makes one call at a time. The run on open connections has the empty name.
        """

    def address(self, member: int, *, for_peers: bool = False) -> str:
        """Where a member listens to clients, or to the other members."""
        return f"127.0.0.1:{self.base + member + SEATS * for_peers}"

    async def until_healthy(self, path: str, members: Iterable[int] = MEMBERS) -> None:
        """Wait until each member answers this path with status 200."""
        for member in members:
            while not await answers(self.http, f"https://{self.address(member)}{path}"):  # noqa: ASYNC110
                await asyncio.sleep(POLL_S)

    def measure(self, folder: Path) -> dict[str, PeerRun]:
        """Make one run of each kind below `folder`; raises BenchError."""
        if (path := shutil.which(name := self.program)) is None:
            raise BenchError(f"{name} is not installed: run deploy/system-packages.sh --bench")
        ports, pids = PortBlock.reserve(), []
        self.base, self.ca_file = ports.base, self.certificates / "ca.pem"
        with contextlib.ExitStack() as stack:
            stack.enter_context(ports.guard)
            root = Path(stack.enter_context(tempfile.TemporaryDirectory(dir=folder)))
            log = stack.enter_context((root / "log").open("ab"))
            for member in MEMBERS:
                (data := root / str(member)).mkdir(0o700)
                argv = [path, *self.arguments(member, data)]
                # No variable may change the set-up or name a proxy. Linux may divide the CPU by
                # session, so each member has its own, as each node does.
                run = subprocess.Popen(argv, stdout=log, stderr=log, env={}, start_new_session=True)
                stack.callback(run.wait)
                stack.callback(run.kill)
                pids.append(run.pid)
            try:
                return asyncio.run(self._run(pids))
            except (OSError, aiohttp.ClientError) as error:
                said = (root / "log").read_text(errors="replace")[-1000:]
                raise BenchError(f"{name} failed ({error!r}); its log ends:\n{said}") from error

    async def _run(self, pids: list[int]) -> dict[str, PeerRun]:
        SSLProtocol.max_size = TLS_BUFFER_BYTES
        connector = aiohttp.TCPConnector(ssl=ssl.create_default_context(cafile=self.ca_file))
        async with contextlib.AsyncExitStack() as closing:
            self.http = aiohttp.ClientSession(connector=connector, raise_for_status=True)
            async with asyncio.timeout(2 * READY_TIMEOUT_S), self.http:
                clients = await self.clients(closing)
            return {name: await self._load(pids, each) for name, each in clients.items()}

    async def _load(self, pids: list[int], clients: list[Client]) -> PeerRun:
        await repeat(clients, self.load.warm_up_s)
        meter = CpuMeter(pids)
        tally = await repeat(clients, self.load.seconds)
        cpu = meter.read()
        return PeerRun(
            commits_per_second=round(len(tally.latencies_s) / self.load.seconds, 1),
            member_cpu_ms_per_commit=ratio(cpu.servers_s, tally.completed, 1000),
            client_cpu_ms_per_commit=ratio(cpu.clients_s, tally.completed, 1000),
            invalid_because=objections(tally, cpu),
        )
