"""The operator of one vault of five processes, who does each step as the manuals describe it."""

from __future__ import annotations

import asyncio
import datetime as dt
import json
import os
import re
import shutil
import signal
import sys
import time
import tomllib
from collections import Counter
from collections.abc import AsyncIterator, Awaitable, Callable, Iterable
from contextlib import asynccontextmanager
from dataclasses import replace
from pathlib import Path

import aiohttp

from chaos import witness
from chaos.local.cluster import ClusterError, ProcessCluster, ProcessNode, answers, run
from chaos.local.python_process import QUORUMVAULT
from chaos.process import replacement
from chaos.verdict import SIGNS
from cluster.levels import HIGHEST_LEVEL
from cluster.membership.cluster_file import at_level, load, save
from cluster.vault_backup.document import time_of
from quorumvault_admin.client import AdminClient
from quorumvault_cli.exits import Exit
from tests.support.forked_nodes import ForkedProcess
from tests.support.life.judge import (
    AFTER_RESTORE,
    LIMIT,
    BrokenRuleError,
    Restore,
    attempts_after_restores,
)
from tests.support.life.plan import SEATS, Step
from tests.support.system.released_vault import released_vault
from tools.restore_drill import restore

PATIENCE_S = 240.0
"""The time limit of each wait. It must be long enough for a node's alarm about a past event to
clear."""
LOOK_S = 0.5
KILLED = "tests.support.life.killed"
ADVICE = re.compile(r"restore (?P<epoch>\d+) left moved keys .* --ended-until (?P<time>\S+),")
KILL_NOTICE = b"killed at sync"
ROTATION = ("--next", "--switch", "--finish")

Users = Callable[[], Awaitable[None]]
"""A function that performs the users' actions. Each step calls it once, at a moment when the step
is half done and the vault must serve."""


class Operator:
    def __init__(self, cluster: ProcessCluster) -> None:
        self.cluster = cluster
        self.directory = cluster.root / "cluster"
        self.storage = cluster.root / "life-backups"
        self.storage.mkdir()
        self.app_connection = shutil.copy(cluster.connection_file, cluster.root / "app.json")
        """The first connection file, which installed apps never update."""
        self.kills: Counter[str] = Counter()
        """How often a `command` or a `start` was killed at the fsync that the plan chose."""
        self._epochs = [0]
        """The vault's first epoch, and the epoch of each restore that was loaded."""
        self._rotations = 0
        self._has_backup = False
        """Whether the storage has a backup that was made since the last restore."""

    def node(self, seat: int) -> ProcessNode:
        return next(node for node in self.cluster.nodes.values() if node.entry.seat == seat)

    def _ids(self, seats: Iterable[int | None]) -> list[int]:
        return [self.node(seat).id for seat in seats if seat]

    async def command(
        self,
        *words: object,
        killed_at: int | None = None,
        node: ProcessNode | None = None,
        accept: tuple[int, ...] = (Exit.OK,),
        accept_again: tuple[int, ...] = (),
    ) -> str:
        """Run a command, on the machine of `node` if given. If it is killed, run it again."""
        arguments, environment = list(map(str, words)), node.environment if node else os.environ
        what = " ".join(arguments)
        if killed_at:
            pipe = asyncio.subprocess.PIPE
            process = ForkedProcess([killed_at, *arguments], environment, pipe, pipe, KILLED)
            try:
                output, errors = await process.communicate()
            finally:
                if process.returncode is None:
                    process.kill()
            if process.returncode != -signal.SIGKILL:
                assert process.returncode in accept, f"{what}: {(output + errors).decode()}"
                return output.decode()
            assert KILL_NOTICE in errors, f"{what}: something else killed it"
            self.kills["command"] += 1
            accept, what = accept + accept_again, f"after a kill, {what}"
        return await run([*QUORUMVAULT, *arguments], dict(environment), what, accept)

    async def start(self, seats: Iterable[int | None], killed_at: int | None = None) -> None:
        numbers = self._ids(seats)
        for number in numbers:
            if killed_at:
                await self._start_and_kill(self.cluster.nodes[number], killed_at)
            await self.cluster.spawn(number)

    async def _start_and_kill(self, node: ProcessNode, killed_at: int) -> None:
        """Start a node, and kill it at the chosen fsync or when it listens, whichever is first."""
        with node.log.open("ab") as log:
            logged = log.tell()
            arguments = [killed_at, *node.argv[len(QUORUMVAULT) :]]
            node.process = ForkedProcess(arguments, node.environment, log, log, KILLED)
        async with asyncio.timeout(PATIENCE_S), aiohttp.ClientSession() as session:
            while node.running and not await answers(session, f"http://{node.entry.ops}/livez"):  # noqa: ASYNC110
                await asyncio.sleep(LOOK_S / 5)
        starting = not node.running
        await node.end()
        assert node.process.returncode == -signal.SIGKILL, self.cluster._why_it_ended(node)
        if starting:
            assert KILL_NOTICE in node.log.read_bytes()[logged:], f"something else killed {node.id}"
            self.kills["start"] += 1
        while node.pids:  # noqa: ASYNC110 - its workers are not our children
            await asyncio.sleep(LOOK_S / 5)

    async def kill(self, seats: Iterable[int | None]) -> None:
        await self.cluster.kill(*self._ids(seats))

    async def until_ready(self, seats: Iterable[int]) -> None:
        await self.cluster.until_ready(self._ids(seats), PATIENCE_S)

    async def until_healthy(self) -> None:
        """Wait until the vault is healthy and its nodes agree, without repairing anything."""
        client = AdminClient.from_connection(self.cluster.connection_file)
        deadline = time.monotonic() + PATIENCE_S
        while True:
            await self.until_ready(SEATS)
            overview, _ = await asyncio.to_thread(client.overview)
            if overview.verdict == "healthy" and not any(node.lag for node in overview.nodes):
                return
            if time.monotonic() > deadline:
                raise BrokenRuleError(
                    f"vault {self.cluster.name} does not become healthy: {overview.reasons}"
                )
            await asyncio.sleep(LOOK_S)

    def _set_workers(self, step: Step) -> None:
        """Give the node the planned number of workers, or another one if it has that already."""
        if step.workers:
            numbers, shards = self.cluster._workers, self.cluster.cluster_file.shards
            drawn = min(step.workers, shards)
            numbers[step.seat - 1] = (
                drawn % shards + 1 if drawn == numbers[step.seat - 1] else drawn
            )
            self.cluster.write_configs()

    async def store(self, *options: object, killed_at: int | None = None) -> None:
        connection = "--connection", self.cluster.connection_file
        await self.command(
            "cluster", "backup", self.storage, *connection, *options, killed_at=killed_at
        )
        self._has_backup |= "--ended-only" not in options

    def backups(self) -> list[str]:
        return sorted(path.parent.name for path in self.storage.glob("*/backups/*/backup.json"))

    async def back_up(self, step: Step) -> None:
        await self.kill([step.away])
        await self.store(killed_at=step.killed_at)
        node = self.node(step.seat)
        rehearse = "node", "restore", "--config", node.config, "--from", self.storage, "--check"
        await self.command(*rehearse, node=node)
        await self.start([step.away])

    async def lose(self, step: Step) -> None:
        """Lose all five data centers. Two of them may survive long enough to be backed up."""
        survivors = [step.seat, step.seat % len(SEATS) + 1] if step.saved == "survivors" else []
        if step.saved == "lists":
            await self.store("--ended-only")
        await self.kill(set(SEATS) - set(survivors))
        for number in self._ids(survivors):
            await self.store("--node", number)
        await restore.destroy(self.cluster, *self.cluster.nodes)

    async def destroy(self, seats: Iterable[int]) -> None:
        await restore.destroy(self.cluster, *self._ids(seats))

    async def prepare_restore(self, step: Step, wanted: Restore, backups: list[str]) -> Restore:
        """Prepare a restore, following the command's advice, and return the final options."""
        named = wanted.with_moved or backups[-1] != self.backups()[-1]
        options = [word for each in backups for word in ("--backup", each)] * named
        options += ["--again"] * (not self._has_backup) + ["--with-moved"] * wanted.with_moved
        if wanted.revives:
            just_after = dt.datetime.fromtimestamp(time_of(backups[-1]) + 0.001, dt.UTC)
            options += ["--ended-until", just_after.isoformat()]
        words = "cluster", "restore", self.directory, "--from", self.storage, *options
        if advice := await self._advice(words):
            assert wanted.with_moved, advice.string
            words += "--ended-until", advice["time"]
            wanted = replace(wanted, before_life=self._epochs.index(int(advice["epoch"])))
        await self.command(*words, killed_at=step.killed_at)
        self.cluster.cluster_file = load(self.directory / "cluster.json")
        self._set_workers(step)
        return wanted

    async def _advice(self, words: Iterable[object]) -> re.Match[str] | None:
        """Do a dry run, and return its advice on which lists to leave out, if it gives any."""
        try:
            await self.command(*words, "--dry-run")
        except ClusterError as error:
            if advice := ADVICE.search(str(error)):
                sys.stdout.write(f"{error}\n")
                return advice
            raise
        return None

    async def load_founders(self, step: Step, seats: Iterable[int | None]) -> None:
        if (epoch := self.cluster.cluster_file.epoch) not in self._epochs:
            self._epochs.append(epoch)
            self._has_backup = False
        async with asyncio.TaskGroup() as founders:
            for seat in filter(None, seats):
                killed_at = step.killed_at if seat == step.seat else None
                founders.create_task(self._load_founder(self.node(seat), killed_at))

    async def _load_founder(self, node: ProcessNode, killed_at: int | None) -> None:
        await restore.provision(self.cluster, [node.id], "--from", str(self.storage))
        words = "node", "restore", "--config", node.config, "--from", self.storage
        await self.command(*words, node=node, killed_at=killed_at)
        await self.start([node.entry.seat], killed_at)

    async def replace(self, step: Step, users: Users) -> None:
        cluster, old = self.cluster, self.node(step.seat).id
        await self.kill([step.away])
        await restore.destroy(cluster, old)
        await self.until_serving()
        said = await self.command(
            *("member", "replace", old, "--cluster", self.directory, "--no-wait", "-o", "json"),
            killed_at=step.killed_at,
            accept=(Exit.DEGRADED if step.away else Exit.OK,),
        )
        node = replacement.add_member(cluster, old, json.loads(said)["new"])
        await replacement.provision(cluster, node)
        self._set_workers(step)
        await self.start([step.seat], step.killed_at)
        await users()
        if step.away:
            await self.start([step.away])
            await self._until_listening(step.away)
            await self.command("member", "sync", "--cluster", self.directory)
        await replacement.until_voter(cluster, old, PATIENCE_S)

    async def until_serving(self) -> None:
        client = AdminClient.from_connection(self.cluster.connection_file)
        async with asyncio.timeout(PATIENCE_S):
            while (await asyncio.to_thread(client.overview))[0].unavailable:  # noqa: ASYNC110
                await asyncio.sleep(LOOK_S)

    async def _until_listening(self, seat: int) -> None:
        node = self.node(seat)
        async with asyncio.timeout(PATIENCE_S), aiohttp.ClientSession() as session:
            while not await answers(session, f"http://{node.entry.ops}/livez"):
                assert node.running, self.cluster._why_it_ended(node)
                await asyncio.sleep(LOOK_S / 5)

    async def workers(self, step: Step, users: Users) -> None:
        await self.kill([step.away])
        await self.cluster.terminate(self.node(step.seat).id, timeout_s=PATIENCE_S)
        self._set_workers(step)
        await users()
        await self.start([step.seat], step.killed_at)
        await self.start([step.away])

    async def finalize(self, step: Step, users: Users) -> None:
        """Finalize the vault, and then restart one node."""
        words = "cluster", "finalize", "--cluster", self.directory
        await asyncio.gather(self.command(*words, killed_at=step.killed_at), users())
        self.cluster.cluster_file = load(self.directory / "cluster.json")
        assert {load(n.cluster_file).level for n in self.cluster.nodes.values()} == {HIGHEST_LEVEL}
        await self.kill([step.seat])
        await self.start([step.seat], step.killed_at)
        await self.until_ready([step.seat])

    async def rotate(self, step: Step, users: Users) -> None:
        """Do the next step of a CA rotation. The nodes read the operator's directory directly."""
        option = ROTATION[self._rotations % len(ROTATION)]
        self._rotations += 1
        await self.kill([step.away])
        await self.command(
            *("certs", "authority", self.directory, option, "--yes"),
            *(["--offline"] if step.away else []),
            killed_at=step.killed_at,
            accept_again=(Exit.CONFLICT,),
        )
        connection = "--connection", self.cluster.connection_file
        for seat in (seat for seat in SEATS if seat != step.away):
            await self.command("node", "reload", self.node(seat).id, *connection)
            if seat == step.seat:
                await users()
        await self.start([step.away])

    async def crash(self, step: Step, users: Users) -> None:
        await asyncio.gather(users(), self.kill([step.seat, step.away]))
        await self.start([step.seat, step.away], step.killed_at)

    async def power_cut(self, step: Step, users: Users) -> None:
        await self.kill(SEATS)
        await self.start([step.seat], step.killed_at)
        await self.start(seat for seat in SEATS if seat != step.seat)
        await self.until_serving()
        await users()

    async def check_records(self) -> int:
        """Check the status, audit trails, backups and logs, and the shares that were given.

        Returns the number of eras in which the nodes gave shares.
        """
        connection = "--connection", self.cluster.connection_file
        await self.command("cluster", "status", *connection)
        await self.command("audit", "verify", *connection)
        await self.command("cluster", "backups", self.storage, "--verify")
        for node in (*self.cluster.nodes.values(), *self.cluster.replaced.values()):
            text = node.log.read_text(errors="replace")
            assert not [sign for sign in SIGNS if sign in text], f"see {node.log}"
        testimony = witness.read(self.cluster.witnesses)
        assert testimony.violations(LIMIT) == []
        assert max(attempts_after_restores(testimony.evaluated()), default=0) <= AFTER_RESTORE
        return len(testimony.evaluated())


@asynccontextmanager
async def empty_vault(root: Path, level: int = HIGHEST_LEVEL) -> AsyncIterator[Operator]:
    cluster = await ProcessCluster.create(
        root,
        name=root.name,
        wan="none",
        shards=3,
        limit=LIMIT,
        grace_s=1,
        witness=True,
        workers=[1, 2, 1, 1, 1],
    )
    try:
        cluster.cluster_file = at_level(cluster.cluster_file, level)
        copies = (node.cluster_file for node in cluster.nodes.values())
        for path in (root / "cluster" / "cluster.json", *copies):
            save(path, cluster.cluster_file)
        yield Operator(cluster)
    finally:
        await cluster.stop()


@asynccontextmanager
async def vault_of_release(root: Path, release: str) -> AsyncIterator[Operator]:
    async with released_vault(root, release) as released:
        cluster = ProcessCluster(root, released.name, "none")
        cluster.nodes = released.nodes
        cluster.cluster_file = load(root / "cluster" / "cluster.json")
        words = json.loads((root / "words.json").read_text())
        cluster.words = {int(seat): lists for seat, lists in words.items()}
        cluster._witness = True
        configs = (tomllib.loads(node.config.read_text()) for node in cluster.nodes.values())
        cluster._workers = [config.get("workers", 1) for config in configs]
        cluster.write_configs()
        try:
            yield Operator(cluster)
        finally:
            await cluster.stop()
