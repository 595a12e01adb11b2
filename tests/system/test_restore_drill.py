"""The restore drill at a small size, with an operator's other commands on the restored vault."""

from __future__ import annotations

import asyncio
import json

import pytest

from chaos.local.cluster import ClusterError, run
from chaos.local.python_process import QUORUMVAULT
from chaos.process import replacement
from tools.restore_drill import restore
from tools.restore_drill.drill import running

pytestmark = pytest.mark.slow


async def operate(drill):
    cluster, node = drill.cluster, drill.cluster.nodes[1]

    def command(*words):
        argv = [*QUORUMVAULT, *map(str, words)]
        return run(argv, node.environment, words[0], accept=range(6))

    with pytest.raises(ClusterError, match=r"\(8\).*still has a quorum"):
        await restore.command(
            "cluster", "restore", cluster.root / "cluster", "--from", drill.storage
        )
    load = "node", "restore", "--config", node.config, "--from", drill.storage
    rehearsal, doctor, status = await asyncio.gather(
        restore.command(*load, "--check", node=node),
        command("doctor", "--config", node.config, "-o", "json"),
        command("cluster", "status", "--connection", cluster.connection_file),
    )
    assert rehearsal["states"]["locked"] == 2
    levels = {each["check"]: each["level"] for each in json.loads(doctor)["findings"]}
    assert (levels["HSM stamp"], levels["data directory"]) == ("ok", "ok")
    assert f"restore: {cluster.cluster_file.epoch}\n" in status
    await replacement.replace(cluster, 5)  # the next restore has node 6 as a survivor and founder


def test_a_vault_is_restored_after_losing_all_nodes_or_a_majority(tmp_path):
    async def play():
        async with running(tmp_path, accounts=20, shards=2, clients=1) as drill:
            await drill.fill()
            await drill.lose_everything()
            await operate(drill)
            await drill.lose_majority()
            await drill.switch_old_nodes_on()
        return drill.failures

    assert asyncio.run(play()) == []
