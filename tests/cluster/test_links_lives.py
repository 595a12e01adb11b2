"""Nodes of two lives of a vault never talk."""

from __future__ import annotations

import asyncio

import pytest

from cluster.transport import http_client
from cluster.transport.certificates import client_context, node_uri
from cluster.transport.framing import LINK_PATH, SNAPSHOT_PATH
from tests.support.cluster.link_mesh import (
    CLUSTER_ID,
    LinkNode,
    Mesh,
    until_refused,
    write_tls,
)
from tests.support.cluster.table_cluster import restored


def node_of(mesh: Mesh, number: int, epoch: int = 0, nonce: str = "0") -> LinkNode:
    cluster = restored(mesh.cluster, epoch, nonce) if epoch else mesh.cluster
    folder = mesh.root / str(number)
    tls = write_tls(folder, mesh.authority, node_uri(CLUSTER_ID, number), restore_epoch=epoch)
    node = mesh.nodes[number] = LinkNode(cluster, number, tls, folder / "snapshots")
    (node.directory / "out-1").write_bytes(b"state")
    return node


async def fetches(node: LinkNode, source: LinkNode) -> bool:
    done = asyncio.get_running_loop().create_future()
    node.links.fetch_snapshot(source.node_id, "out-1", "in-1", size=5, done=done.set_result)
    return await done


@pytest.mark.parametrize("epoch", [0, 7], ids=["never restored", "restored"])
async def test_nodes_of_one_life_exchange_frames_and_snapshots(mesh, epoch):
    one, two = node_of(mesh, 1, epoch), node_of(mesh, 2, epoch)
    await asyncio.gather(one.start(), two.start())
    for sender, receiver in ((one, two), (two, one)):
        await sender.heard.wait_for(lambda node=sender: node.heard.up)
        sender.links.send(receiver.node_id, 1, b"frame")
        await receiver.heard.wait_for(lambda node=receiver: node.heard.frames)
        assert await fetches(sender, receiver)


async def test_two_lives_with_the_same_epoch_refuse_each_other_and_keep_running(mesh):
    one, two = node_of(mesh, 1, 7), node_of(mesh, 2, 7, nonce="1")
    await asyncio.gather(one.start(), two.start())
    await until_refused(one, "different lives")
    await until_refused(two, "different lives")
    for node, other in ((one, two), (two, one)):
        assert not await fetches(node, other)
        assert node.heard.up == node.heard.replaced == []


@pytest.mark.parametrize("path", [LINK_PATH, f"{SNAPSHOT_PATH}/out-1"])
@pytest.mark.parametrize("epoch", [0, 6])
async def test_a_peer_with_a_lower_epoch_is_answered_with_410(mesh, epoch, path):
    await node_of(mesh, 1, 7).start()
    tls = node_of(mesh, 2, epoch).tls
    context = client_context(tls.ca, tls.cert, tls.key)
    url = f"https://{mesh.cluster.node(1).peer}{path}"
    async with http_client.get(context, url) as answer:
        assert answer.status == 410
        assert "restored (epoch 7), and node 2 is from before" in await answer.text()


@pytest.mark.parametrize("old_dials", [True, False])
@pytest.mark.parametrize("epoch", [0, 6])
async def test_one_peer_with_a_higher_epoch_stops_a_node_whichever_side_dials(
    mesh, epoch, old_dials
):
    new, old = node_of(mesh, 1, 7), node_of(mesh, 2, epoch)
    dialling, listening = (old, new) if old_dials else (new, old)
    await listening.start()
    dialling.links.start(dialling.heard)
    await old.heard.wait_for(lambda: old.heard.replaced)
    assert "node 2 is from before the restore" in old.heard.replaced[0]
    assert old.heard.up == new.heard.up == new.heard.replaced == []
