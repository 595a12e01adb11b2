"""Runs five nodes behind the router through one bad network, under a steady load of real calls.

Arguments: the name of the network, and an empty folder. The last line of the output is JSON.
"""

import asyncio
import itertools
import json
import sys
import time
from contextlib import asynccontextmanager
from dataclasses import dataclass, field
from pathlib import Path

import aiohttp
from msgspec.structs import replace

from chaos.local.cluster import ProcessCluster, ProcessNode, answers
from chaos.local.wan import round_trip_ms
from quorumvault import AsyncVault, VaultError
from tests.support.system.router import PHONE, Router, address

NODES = (1, 2, 3, 4, 5)
SITES = (*NODES, PHONE)
BEHIND, OTHERS = 4, (1, 2, 3, 5)
LEADER = 1
"""The node that becomes the leader of the only shard."""
PASSWORD, KEY = "correct horse battery", b"k" * 32
USER_EVERY_S = 1.0


class Cluster(ProcessCluster):
    def _entry(self, number, dc):
        ports = {"client": 8443, "peer": 7443, "admin": 9443, "ops": 9090}
        addresses = {name: f"{address(number)}:{port}" for name, port in ports.items()}
        return replace(super()._entry(number, dc), **addresses)


async def answers_at_all(node):
    async with aiohttp.ClientSession() as session:
        return await answers(session, f"http://{address(node)}:9090/metrics")


@dataclass
class Trial:
    router: Router
    cluster: Cluster
    row: dict = field(default_factory=lambda: dict.fromkeys(("calls", "failed", "longest_s"), 0))
    names: itertools.count = field(default_factory=itertools.count)

    def phone(self, account):
        file = self.cluster.connection_file
        return AsyncVault.from_connection(file, account, state_file=None, hazmat_identity_ksf=True)

    def spread_over_the_world(self):
        for one, other in itertools.permutations(SITES, 2):
            seats = [3 if each == PHONE else each for each in (one, other)]
            delay_s = max(30, round_trip_ms("world", *seats)) / 2000
            self.router.change([one], [other], delay_s=delay_s)

    async def metric(self, node, name):
        url = f"http://{address(node)}:9090/metrics"
        async with aiohttp.ClientSession() as session, session.get(url) as answer:
            lines = (await answer.text()).splitlines()
        return sum(float(x.split()[-1]) for x in lines if x.startswith(f"quorumvault_{name}"))

    async def fill(self, count):
        async def work(phone):
            for _ in waiting:
                account = phone.for_account(f"old-{next(self.names)}", state_file=None)
                await account.register(PASSWORD, KEY)

        waiting = iter(range(count))
        async with self.phone("any") as phone:
            await asyncio.gather(*(work(phone) for _ in range(12)))

    async def user(self, accounts):
        """Register a key on one new device, and recover it on another."""
        account = f"new-{next(self.names)}"
        for call, arguments in (("register", (PASSWORD, KEY)), ("recover", (PASSWORD,))):
            began = time.monotonic()
            self.row["calls"] += 1
            try:
                async with self.phone(account) as phone:
                    result = await getattr(phone, call)(*arguments)
            except VaultError:
                self.row["failed"] += 1
                return
            finally:
                waited_s = round(time.monotonic() - began, 1)
                self.row["longest_s"] = max(self.row["longest_s"], waited_s)
            accounts.add(account)
        assert result == KEY

    @asynccontextmanager
    async def load(self):
        """Send users' calls during the block. Then repair the network, and count used guesses."""

        async def arrive():
            while True:
                users.create_task(self.user(accounts))
                await asyncio.sleep(USER_EVERY_S)

        accounts = set()
        async with asyncio.TaskGroup() as users:
            arriving = users.create_task(arrive())
            yield lambda: users.create_task(self.user(accounts))
            arriving.cancel()
        self.router.routes.clear()
        await self.cluster.until_ready(NODES, 120)
        async with self.phone("any") as phone:
            found = [await phone.for_account(x, state_file=None).status() for x in accounts]
        self.row["lost_guesses"] = sum(each.limit - each.guesses_remaining for each in found)

    async def catch_up(self, bytes_per_s, limit_s):
        """Connect the node that is behind through a thin link, and wait until it has caught up."""
        while not await self.metric(LEADER, "raft_leader{"):  # noqa: ASYNC110
            await asyncio.sleep(1)
        self.spread_over_the_world()
        self.router.change(OTHERS, [BEHIND], bytes_per_s=bytes_per_s)
        connects = f'peer_connects_total{{peer="{BEHIND}"}}'
        wanted, before = [await self.metric(LEADER, x) for x in ("raft_applied{", connects)]
        await self.cluster.spawn(BEHIND)
        while not await answers_at_all(BEHIND):  # noqa: ASYNC110
            await asyncio.sleep(0.2)
        began, self.row["caught_up_s"] = time.monotonic(), None
        async with self.load():
            while self.row["caught_up_s"] is None and time.monotonic() - began < limit_s:
                await asyncio.sleep(2)
                if await self.metric(BEHIND, "raft_applied{") >= wanted:
                    self.row["caught_up_s"] = round(time.monotonic() - began)
            self.row["leader_reconnects"] = await self.metric(LEADER, connects) - before - 1
            self.row["snapshots_cut"] = await self.metric(BEHIND, "host_snapshots_failed")
            self.row["snapshots"] = await self.metric(BEHIND, "host_snapshots_installed")


async def lossy(trial):
    trial.spread_over_the_world()
    trial.router.change(SITES, SITES, loss=0.03, jitter_s=0.02)
    async with trial.load():
        await asyncio.sleep(30)


async def small_mtu(trial):
    trial.spread_over_the_world()
    trial.router.change(SITES, SITES, mtu=1280)
    async with trial.load() as add_user:
        for _ in range(12):  # a burst makes large messages between the nodes
            add_user()
        await asyncio.sleep(15)


async def thin_log(trial):
    await trial.cluster.kill(BEHIND)
    await trial.fill(400)
    await trial.catch_up(32_000, 90)


async def thin_snapshot(trial):
    await trial.cluster.kill(BEHIND)
    await trial.fill(600)
    await trial.cluster.kill(*OTHERS)  # a node cuts its log soon after its start
    await trial.cluster.start(OTHERS)
    for node in OTHERS:
        while await trial.metric(node, "raft_first_index") < 600:  # noqa: ASYNC110
            await asyncio.sleep(1)
    await trial.catch_up(12_000, 150)


NETWORKS = {each.__name__: each for each in (lossy, small_mtu, thin_log, thin_snapshot)}


async def main(network, folder):
    router, argv = Router(NODES), ProcessNode.argv.fget
    ProcessNode.argv = property(lambda node: [*router.inside(node.id), *argv(node)])
    cluster = await Cluster.create(Path(folder), wan="none", shards=1)
    try:
        await cluster.start()
        trial = Trial(router, cluster)
        await NETWORKS[network](trial)
    finally:
        await cluster.stop()
    sys.stdout.write(json.dumps(trial.row) + "\n")


if __name__ == "__main__":
    asyncio.run(main(*sys.argv[1:]))
