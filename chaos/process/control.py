"""The commands that a running demo takes: faults, questions about the vault, and a checked load.

`quorumvault._demo_control` is the client, and describes the messages. The socket has an abstract
name, so it has no file that could stay behind. The kernel tells which user is calling.
"""

from __future__ import annotations

import asyncio
import contextlib
import os
import random
import secrets
import socket
import time
from typing import TYPE_CHECKING, Final

import msgspec

from chaos import faults as f
from chaos import notation
from chaos.damage import Damage
from chaos.driver import DriverError, FaultRefusedError
from chaos.plan import MAX_AWAY
from quorumvault._demo_control import Answer, Request, user_of
from quorumvault.admin.client import AdminClient
from quorumvault.local.cluster import ClusterError
from quorumvault_engines.inputs import InputError

if TYPE_CHECKING:
    from collections.abc import AsyncIterator, Callable

    from chaos.process.driver import ProcessDriver
    from chaos.run import Run
    from node.monitoring.verdict import Overview

WAIT_S: Final = 120.0
"""How long a vault may take to become healthy, or to elect a leader."""
POLL_S: Final = 0.2
PHONES: Final = 6
LEAST_OPERATIONS: Final = 12
"""Each phone of a load does this many, so that even a short test checks something."""
LEAST_LIMIT, LONGEST_GRACE_S = 6, 60
"""The phones of a load keep spare guesses, and wait for their accounts to be locked."""


class Control:
    """The socket of one demo. Callers wait until `serving` begins."""

    def __init__(self, driver: ProcessDriver) -> None:
        self._driver = driver
        self.name = f"@quorumvault-demo-{secrets.token_hex(16)}"
        self._socket = socket.socket(socket.AF_UNIX)
        self._socket.bind(self.name.replace("@", "\0"))
        self._socket.listen()
        self._load: Run | None = None
        self._damage = Damage()

    def close(self) -> None:
        """Refuse all further callers."""
        self._socket.close()

    @contextlib.asynccontextmanager
    async def serving(self) -> AsyncIterator[None]:
        """Take commands until the block ends, and then cancel those that still run."""
        tasks: set[asyncio.Task[None]] = set()

        def accept(reader: asyncio.StreamReader, writer: asyncio.StreamWriter) -> None:
            tasks.add(task := asyncio.create_task(self._answer(reader, writer)))
            task.add_done_callback(tasks.discard)

        server = await asyncio.start_unix_server(accept, sock=self._socket)
        try:
            yield
        finally:
            server.close()
            for task in tasks:
                task.cancel()
            await asyncio.gather(*tasks, return_exceptions=True)

    async def _answer(self, reader: asyncio.StreamReader, writer: asyncio.StreamWriter) -> None:
        def send(answer: Answer) -> None:
            writer.write(msgspec.json.encode(answer) + b"\n")

        with contextlib.closing(writer):
            try:
                request = msgspec.json.decode(await reader.readline(), type=Request)
                if user_of(writer.get_extra_info("socket")) != os.geteuid():
                    send(Answer("denied", "only the user who started the demo may command it"))
                elif request.cluster_id != self._driver.cluster.cluster_id:
                    send(Answer("refused", "this socket belongs to the demo of another vault"))
                elif request.command == "load":
                    send(await self._run_load(reader, send))
                else:
                    send(Answer("done", await self._do(request)))
            except (InputError, FaultRefusedError, msgspec.DecodeError) as error:
                send(Answer("refused", str(error)))
            except Exception as error:  # noqa: BLE001 - the outermost loop; the caller raises it
                known = isinstance(error, DriverError | ClusterError)
                send(Answer("failed", str(error) if known else repr(error)))
            with contextlib.suppress(OSError):
                await writer.drain()

    async def _do(self, request: Request) -> str:
        await self._driver.notice_changes()
        if request.command == "leader":
            return str(await self._leader(*request.words))
        if request.command == "wait":
            return await self._until_healthy()
        faults = notation.parse(request.words, self._driver.nodes)
        self._driver.require(type(faults[0]))
        if isinstance(faults[0], f.Replace):  # An operator replaces one node at a time.
            return "\n".join([await self._inject(each) for each in faults])
        results = await asyncio.gather(*map(self._inject, faults), return_exceptions=True)
        for each in results:
            if isinstance(each, BaseException):
                raise each
        return "\n".join(map(str, results))

    async def _inject(self, fault: f.Fault) -> str:
        load = self._load
        return await (self._apply(fault) if load is None else load.record(fault, self._apply))

    async def _apply(self, fault: f.Fault) -> str:
        cluster = self._driver.cluster
        if isinstance(fault, f.Heal):
            self._damage.add(fault, self._driver.nodes)
            await self._driver.heal(WAIT_S)
            return f"heal: {await self._until_healthy()}"
        if isinstance(fault, f.Replace):
            dead = {fault.node, *(node.id for node in cluster.nodes.values() if not node.running)}
            if not self._damage.leaves_quorum(cluster.nodes, dead):
                raise InputError("a replacement needs three other nodes: end some faults first")
        seen = await self._driver.apply(fault)
        # A schedule goes on at once, but a test relies on the fault with its next line.
        if isinstance(fault, f.Start):
            await cluster.until_listening(fault.node)
        elif isinstance(fault, f.Pause):
            await cluster.until_paused(fault.node)
        self._damage.add(fault, self._driver.nodes)
        return f"{notation.spell(fault)}: {seen}"

    async def _until(self, holds: Callable[[Overview], object], what: str) -> Overview:
        deadline = time.monotonic() + WAIT_S
        while True:
            client = AdminClient.from_connection(self._driver.connection_file)
            overview, _ = await asyncio.to_thread(client.overview)
            if holds(overview):
                return overview
            if time.monotonic() > deadline:
                why = "; ".join([overview.headline, *overview.why])
                raise DriverError(f"{what} after {WAIT_S:g} s: {why}")
            await asyncio.sleep(POLL_S)

    async def _until_healthy(self) -> str:
        def is_healthy(seen: Overview) -> bool:
            is_whole = seen.failures_tolerated == MAX_AWAY and all(n.ready for n in seen.nodes)
            # All five nodes and the test share one machine, which may stay busy.
            return is_whole and (seen.verdict == "healthy" or seen.is_overloaded)

        return (await self._until(is_healthy, "the vault is not healthy")).headline

    async def _leader(self, account: str) -> int | None:
        """A read names the account's shard, and succeeds only if that has a working leader."""
        from chaos.clients.client import Client, Endpoints  # noqa: PLC0415 - slow to import
        from chaos.history import History  # noqa: PLC0415

        async with await Endpoints.connect(self._driver.connection_file, request_s=2) as vault:
            reply = await Client(vault, 0, History(), random.SystemRandom(), account).look(None)
        shard: int = reply.body["receipt"]["shard"]

        def is_led(seen: Overview) -> bool:
            return bool(seen.shards) and seen.shards[shard].served

        return (await self._until(is_led, f"shard {shard} has no leader")).shards[shard].leader

    async def _run_load(
        self, reader: asyncio.StreamReader, send: Callable[[Answer], None]
    ) -> Answer:
        """Run the clients of a chaos run until the caller sends a line, and then judge them."""
        from chaos.report import as_text  # noqa: PLC0415 - the demo starts faster without them
        from chaos.run import Run, RunPlan  # noqa: PLC0415

        cluster, file = self._driver.cluster, self._driver.cluster.cluster_file
        if self._load is not None:
            raise InputError("a load is running already, and a vault takes one at a time")
        if file is None or file.limit < LEAST_LIMIT or file.grace_s > LONGEST_GRACE_S:
            raise InputError(
                f"a load needs a vault with a limit of at least {LEAST_LIMIT} guesses, and a grace "
                f"of at most {LONGEST_GRACE_S} s"
            )

        async def until_asked() -> None:
            send(Answer("done", "the load is running"))
            if not await reader.readline():
                raise DriverError("the caller has given up its load")

        seed = secrets.randbits(31)
        plan = RunPlan(
            "load", seed, (), 0, cluster.profile, PHONES, file.shards, file.limit,
            account_prefix=f"load-{seed}-", least_operations=LEAST_OPERATIONS,
        )  # fmt: skip
        self._load = run = Run(self._driver, plan)
        run.crowd.damage = self._damage
        try:
            report = await run.go(until_asked)
        finally:
            self._load = None
        if report.good:
            await self._until_healthy()
        return Answer("done" if report.good else "broken", as_text(report, run.timeline()))
