"""An old disk behind a partition splits the vault, and an operator can keep either half.

The steps are those of split-vault.md.
"""

from __future__ import annotations

import asyncio
import json
import re
import shutil
from itertools import permutations

import aiohttp
import pytest

from chaos import witness
from chaos.local.cluster import ProcessCluster
from chaos.process import replacement
from cluster.membership.cluster_file import load
from quorumvault.errors import RollbackDetected
from tests.support.waiting import wait_until
from tools.restore_drill import restore
from tools.restore_drill.users import Users, key_of, password_of

pytestmark = [pytest.mark.system, pytest.mark.gate]

LIMIT = 10
ACCOUNTS = ("untouched", "victim", "guessed at", "deleted", "made before", "made after")


def partition(cluster, *sides):
    pairs = permutations(cluster.nodes, 2)
    cluster.wan.set_cuts(pair for pair in pairs if not any(set(pair) <= side for side in sides))


def users_of(cluster, nodes):
    """Return users who reach only these nodes."""
    content = cluster.connection()
    endpoints = zip(cluster.nodes, content["endpoints"], strict=True)
    content["endpoints"] = [endpoint for node, endpoint in endpoints if node in nodes]
    path = cluster.connection_file.with_name("some-nodes.json")
    path.write_text(json.dumps(content))
    return Users(path)


def regular_phone(cluster, users):
    """Return the only phone that saves its state, and so remembers the vault's newest receipt."""
    return users.phone("regular", cluster.root / "regular.state")


async def logs_in(phone):
    return await phone.recover(password_of("regular")) == key_of("regular")


async def term_of(node):
    async with aiohttp.ClientSession() as session:
        metrics = await (await session.get(f"http://{node.entry.ops}/metrics")).text()
    return float(re.search(r"(?m)^quorumvault_raft_term\S* (\S+)", metrics)[1])


async def use_with_true_disk(cluster, copies):
    """Nodes 1, 2 and 3 serve alone. Node 3's disk is copied first, as by a machine's snapshot."""
    users = users_of(cluster, {1, 2, 3})
    async with users.vault:
        for account in ("untouched", "victim", "guessed at", "deleted", "regular"):
            await users.register(account)
        partition(cluster, {1, 2, 3}, {4, 5})
        cluster.pause(3)
        await cluster.until_paused(3)
        for folder, copy in copies.items():
            shutil.copytree(folder, copy)
        cluster.resume(3)
        await users.guess("victim", LIMIT + 1)
        await users.guess("guessed at", 8)
        await users.phone("deleted").delete()
        await users.register("made before")
        assert await logs_in(regular_phone(cluster, users))


async def use_with_old_disk(cluster, copies):
    """Node 3 starts from the copy, and serves with nodes 4 and 5."""
    await cluster.kill(3)
    cluster.wan.reset(3)  # The simulated network would deliver the dead process's last bytes.
    for folder, copy in copies.items():
        shutil.rmtree(folder)
        copy.rename(folder)
    partition(cluster, {1, 2}, {3, 4, 5})
    await cluster.start([3])
    await cluster.until_ready([4, 5])
    # Halves in the same term would take each other's entries when they meet.
    while await term_of(cluster.nodes[3]) <= await term_of(cluster.nodes[1]):
        await cluster.kill(3, 4, 5)
        await cluster.start([3, 4, 5])
    users = users_of(cluster, {3, 4, 5})
    async with users.vault:
        await users.guess("victim", LIMIT + 1)
        await users.register("made after")


def has_noticed(cluster):
    """Whether a node has raised the alarm or has exited. The length of the logs decides which."""
    signs = (
        "runs with an old data directory",
        "this node's directory was rolled back",
        "peers contradict this node's state hash",
    )
    return any(sign in node.log.read_text() for node in cluster.nodes.values() for sign in signs)


@pytest.fixture
async def split_vault(tmp_path):
    """A vault whose two halves have met again, and whose nodes the operator has stopped."""
    # There is one shard, because a shard that only one half has changed keeps those changes.
    cluster = await ProcessCluster.create(
        tmp_path / "vault", wan="lan", shards=1, limit=LIMIT, grace_s=3600, witness=True
    )
    try:
        await cluster.start()
        node = cluster.nodes[3]
        # With the stamp in the copy, a chance election cannot make the node refuse the disk.
        copies = {node.data_dir: tmp_path / "data", node.token_dir: tmp_path / "token"}
        await use_with_true_disk(cluster, copies)
        await use_with_old_disk(cluster, copies)
        evaluated = witness.read(cluster.witnesses).evaluated().values()
        assert max(map(len, evaluated)) == 2 * LIMIT
        cluster.wan.heal()
        await asyncio.to_thread(wait_until, lambda: has_noticed(cluster), "a node notices", 120)
        await cluster.kill(*cluster.nodes)
        yield cluster
    finally:
        await cluster.stop()


async def accounts_of(cluster):
    """Return the guesses or the state of each account, once every key that is left has opened."""
    users = Users(cluster.connection_file)
    async with users.vault:
        found = {account: await users.left(account) for account in ACCOUNTS}
        for account, left in found.items():
            assert isinstance(left, str) or await users.recovers(account)
    return found


async def test_a_restore_keeps_the_half_from_before_the_old_disk(split_vault):
    cluster, storage = split_vault, split_vault.root / "kept-half"
    storage.mkdir()
    for number in (1, 2):
        await cluster.spawn(number)
        await cluster.until_listening(number)
        connection = "--connection", cluster.connection_file
        await restore.command("cluster", "backup", storage, "--node", number, *connection)
        await cluster.kill(number)
    directory = cluster.root / "cluster"
    await restore.command("cluster", "restore", directory, "--from", storage)
    cluster.cluster_file = load(directory / "cluster.json")
    await restore.destroy(cluster, *cluster.nodes)
    await restore.provision(cluster, cluster.nodes)
    await restore.load_backup(cluster, storage, cluster.nodes)
    await cluster.start()
    assert await accounts_of(cluster) == {
        "untouched": 3,
        "victim": "exhausted",
        "guessed at": 2,
        "deleted": "none",
        "made before": 3,
        "made after": "none",
    }
    users = Users(cluster.connection_file)
    async with users.vault:
        assert await logs_in(regular_phone(cluster, users))


async def test_two_replacements_keep_the_half_with_the_old_disk(split_vault):
    cluster = split_vault
    await cluster.start([3, 4, 5])
    for number in (1, 2):
        await replacement.replace(cluster, number)
    await cluster.kill(4, 5)  # Both new nodes must give shares.
    assert await accounts_of(cluster) == {
        "untouched": LIMIT,
        "victim": "exhausted",
        "guessed at": LIMIT,
        "deleted": LIMIT,
        "made before": "none",
        "made after": LIMIT,
    }
    users = Users(cluster.connection_file)
    async with users.vault:
        phone = regular_phone(cluster, users)
        with pytest.raises(RollbackDetected):
            await logs_in(phone)
        await phone.remove_state()
        assert await logs_in(phone)
