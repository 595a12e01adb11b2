"""Five hosts with real links, stores and time: acknowledged data is not lost."""

from __future__ import annotations

import asyncio
import errno
import hashlib
import operator
from typing import TYPE_CHECKING

import pytest

from cluster.api import Applied, NotAppended, Unknown
from cluster.host.runtime import TICK_S
from cluster.membership.cluster_file import NodeEntry, replaced
from cluster.state_machine.commands import Barrier, OutcomeStatus, RegisterOutcome
from cluster.types import HostStopped, InvariantError
from tests.support.cluster.link_mesh import free_ports
from tests.support.cluster.runtime_vault import SHARDS, Vault, VaultNode
from tests.support.cluster.store_copy import StoreCopy
from tests.support.waiting import until

if TYPE_CHECKING:
    from collections.abc import AsyncIterator
    from pathlib import Path

pytestmark = pytest.mark.slow


@pytest.fixture
async def vault(tmp_path: Path) -> AsyncIterator[Vault]:
    made = Vault(tmp_path)
    await made.start()
    yield made
    await made.stop()


def done(result: object) -> bool:
    return (
        isinstance(result, Applied)
        and isinstance(result.outcome, RegisterOutcome)
        and result.outcome.status in (OutcomeStatus.DONE, OutcomeStatus.SAME)
    )


async def test_five_nodes_agree_after_restarts_of_one_two_and_all_nodes(tmp_path: Path) -> None:
    vault = Vault(tmp_path)
    await vault.start()
    await until(vault.led)
    names = [f"first{n}" for n in range(50)]
    results = await asyncio.gather(
        *(vault.register(1 + n % 5, name) for n, name in enumerate(names))
    )
    assert all(done(result) for result in results)

    await vault.stop(2)
    more = [f"second{n}" for n in range(20)]
    results = await asyncio.gather(
        *(vault.register((1, 3, 4, 5)[n % 4], name) for n, name in enumerate(more))
    )
    assert all(done(result) for result in results)

    await vault.stop(4)
    assert done(await vault.register(1, "third"))
    await vault.start(2, 4)
    assert done(await vault.register(2, "fourth"))

    await vault.stop()
    await vault.start()
    await until(vault.led)
    everything = [*names, *more, "third", "fourth"]
    for node in vault.nodes:
        barriers = [
            await vault.nodes[node].replica.propose(Barrier(), shard) for shard in range(SHARDS)
        ]
        assert all(isinstance(result, Applied) for result in barriers)
        host = vault.nodes[node].runtime.host
        for name in everything:
            record, _ = host.view(hashlib.sha256(name.encode()).digest())
            assert record is not None
            assert record.pending is not None
    await until(
        lambda: all(
            len({group.applied for group in groups}) == 1
            for groups in zip(
                *(node.runtime.host.status().groups for node in vault.nodes.values()), strict=True
            )
        )
    )
    assert all(node.runtime.host.status().hash_agreement for node in vault.nodes.values())
    await vault.stop()


async def test_a_node_that_missed_compacted_entries_catches_up_by_snapshot(
    vault: Vault, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr("cluster.snapshots.compaction.LOG_CUT_ENTRIES", 20)
    monkeypatch.setattr("cluster.snapshots.compaction.LOG_KEEP_ENTRIES", 5)
    await until(vault.led)
    assert done(await vault.register(5, "before"))
    await vault.stop(5)
    names = [f"missed{n}" for n in range(120)]
    for start in range(0, len(names), 3):
        group = [vault.register(1, name) for name in names[start : start + 3]]
        assert all(done(result) for result in await asyncio.gather(*group))
    host = vault.nodes[1].runtime.host
    await until(lambda: all(group.first_index > 5 for group in host.status().groups))
    await vault.start(5)
    returned = vault.nodes[5].runtime.host
    await until(
        lambda: all(
            returned.view(hashlib.sha256(name.encode()).digest())[0] is not None for name in names
        )
    )
    assert returned.status().counters.snapshots_installed >= 1
    assert done(await vault.register(5, "after"))
    await until(lambda: vault.nodes[5].mesh_node.links.connected(1))
    assert returned.status().hash_agreement


async def test_without_a_quorum_nothing_is_acknowledged(vault: Vault, monkeypatch) -> None:
    await until(vault.led)
    await vault.stop(3, 4, 5)
    with monkeypatch.context() as patch:
        patch.setattr("node.api.replica.PROPOSE_S", 1.0)
        result = await vault.register(1, "lonely")
    assert isinstance(result, NotAppended | Unknown)
    await vault.start(3)
    assert done(await vault.register(1, "company"))


async def test_a_node_without_its_hsm_follows_and_wins_no_new_election(vault: Vault) -> None:
    await until(vault.led)
    vault.nodes[1].hsm_unavailable = True
    await vault.stop(2)
    await vault.start(2)
    assert done(await vault.register(3, "on"))
    vault.nodes[1].hsm_unavailable = False
    assert done(await vault.register(1, "here"))


async def test_nodes_ask_each_other_over_the_service_channel(vault: Vault) -> None:
    one, two = vault.nodes[1], vault.nodes[2]
    await until(lambda: one.mesh_node.links.connected(2) and two.mesh_node.links.connected(1))
    assert one.runtime.send_service(2, b"ask")
    await until(lambda: one.service == [(2, b"answer")])
    assert two.service == [(1, b"ask")]


async def test_an_invalid_service_frame_only_cuts_the_link(vault: Vault) -> None:
    one, two = vault.nodes[1], vault.nodes[2]
    await until(lambda: one.mesh_node.links.connected(2))
    connects = one.mesh_node.links.report()[0].connects
    assert one.runtime.send_service(2, b"break")
    await until(lambda: one.mesh_node.links.report()[0].connects > connects)
    assert two.fatal == []


async def test_a_cancelled_proposal_has_no_effect_on_the_next(vault: Vault) -> None:
    await until(vault.led)
    task = asyncio.create_task(vault.register(1, "dropped"))
    await asyncio.sleep(0)
    task.cancel()
    with pytest.raises(asyncio.CancelledError):
        await task
    assert done(await vault.register(1, "dropped"))


async def test_a_drained_node_leads_no_shard_and_accepts_no_command(vault: Vault) -> None:
    await until(vault.led)
    leader = vault.nodes[1].runtime.host.status().groups[0].leader
    await vault.nodes[leader].runtime.drain()
    await until(lambda: vault.led() and not leads(vault.nodes[leader]))
    assert isinstance(await vault.register(leader, "late"), NotAppended)
    assert done(await vault.register(1 + leader % 5, "elsewhere"))


def leads(node: VaultNode) -> bool:
    return any(group.role == "leader" for group in node.runtime.host.status().groups)


async def test_a_stopped_node_refuses_a_proposal(vault: Vault) -> None:
    await vault.stop(1)
    with pytest.raises(HostStopped, match="has stopped"):
        await vault.register(1, "x")


async def test_an_exception_from_the_host_stops_the_node_with_one_line(vault: Vault) -> None:
    errors = {
        "shard 1: applied beyond commit": InvariantError("shard 1: applied beyond commit"),
        "rolled back": HostStopped("rolled back"),
        "ValueError: a bug": ValueError("a bug"),
    }
    for number, (line, error) in enumerate(errors.items(), start=1):
        node = vault.nodes[number]

        def broken(*_args: object, error: Exception = error) -> None:
            raise error

        node.runtime._host.view = broken
        with pytest.raises(HostStopped):
            node.runtime.host.view(b"r" * 32)
        assert node.fatal == [line]
        with pytest.raises(HostStopped, match="has stopped"):
            node.runtime.host.status()
        with pytest.raises(HostStopped, match="has stopped"):
            await vault.register(number, "x")
        node.fatal.clear()


async def test_an_error_in_a_tick_or_after_a_commit_ends_the_node(vault: Vault) -> None:
    def broken(*_args: object) -> None:
        raise MemoryError("injected")

    await until(vault.led)
    ticking, writing = vault.nodes[1], vault.nodes[2]
    ticking.runtime._on_tick_late = writing.runtime._on_durable = broken
    await vault.register(3, "a write")
    for node in (ticking, writing):
        await until(lambda node=node: node.fatal == ["MemoryError: injected"])
        node.fatal.clear()


async def test_a_store_that_cannot_report_its_free_space_stops_the_node(
    vault: Vault, monkeypatch
) -> None:
    def broken(_descriptor: int) -> None:
        raise OSError(errno.EIO, "Input/output error")

    monkeypatch.setattr("os.fstatvfs", broken)
    await until(lambda: all(node.fatal for node in vault.nodes.values()))
    for node in vault.nodes.values():
        assert node.fatal == [
            "store: cannot read the free space ([Errno 5] Input/output error): check the disk"
        ]
        node.fatal.clear()


async def test_event_loop_stalls_are_measured_and_missed_ticks_are_dropped(vault: Vault) -> None:
    node = vault.nodes[1]
    host = node.runtime._host
    ticks: list[float] = []
    loop = asyncio.get_running_loop()
    on_tick = host.on_tick

    def counted() -> None:
        ticks.append(loop.time())
        on_tick()

    host.on_tick = counted
    await until(lambda: len(ticks) >= 2)
    node.tick_delays.clear()
    stall_until = loop.time() + 0.4
    while loop.time() < stall_until:
        pass
    before = len(ticks)
    await until(lambda: len(ticks) >= before + 3)
    assert max(node.tick_delays) > 0.3
    on_time = (loop.time() - stall_until) / TICK_S
    assert len(ticks) - before <= on_time + 2, "missed ticks must not be made up for"


@pytest.mark.parametrize(
    ("late", "counted"),
    [("......", "++++++"), (".L.L.L", "++++++"), ("LLLLLL", "+-+-+-"), ("LL.LLL", "+-++-+")],
)
async def test_only_every_second_of_successive_late_ticks_counts(vault, monkeypatch, late, counted):
    """Otherwise a node that is short of CPU time would blame its leaders and its disk."""
    runtime, seen = vault.nodes[1].runtime, []
    now = asyncio.get_running_loop().time()
    with monkeypatch.context() as patch:
        patch.setattr(runtime._loop, "time", lambda: now)
        patch.setattr(runtime._host, "on_tick", lambda: seen.__setitem__(-1, "+"))
        for each in "." + late:
            seen.append("-")
            runtime._tick.cancel()
            runtime._next_tick = now - TICK_S * (0.6 if each == "L" else 0.4)
            runtime._run_tick()
    assert "".join(seen[1:]) == counted


async def test_a_replacement_node_gets_the_log_the_ledger_and_a_vote_over_real_links(
    tmp_path: Path,
) -> None:
    vault = Vault(tmp_path)
    await vault.start()
    await until(vault.led)
    for number in range(12):
        assert done(await vault.register(1 + number % 5, f"before{number}"))
    await vault.stop(4)
    ports = free_ports(4)
    entry = NodeEntry(6, 4, "dc4", *(f"127.0.0.1:{port}" for port in ports))
    vault.mesh.cluster = replaced(vault.mesh.cluster, 4, entry)
    del vault.nodes[4]
    for node in vault.nodes.values():
        node.runtime.adopt(vault.mesh.cluster)
    vault.nodes[6] = VaultNode(vault, 6)
    await vault.start(6)

    def fulfilled() -> bool:
        reports = [
            group for node in vault.nodes.values() for group in node.runtime.host.status().groups
        ]
        voters = {group.voters for group in reports}
        return voters == {(1, 2, 3, 5, 6)} and all(group.ledger_complete for group in reports)

    await until(fulfilled, timeout_s=40)
    await vault.stop(1, 2)
    assert done(await vault.register(6, "after"))
    await vault.stop(6)
    await vault.start(6)
    assert done(await vault.register(6, "after a restart"))
    assert all(group.ledger_complete for group in vault.nodes[6].runtime.host.status().groups)
    await vault.stop()


@pytest.mark.parametrize("loss", ["deleted", "replaced", "folder moved"])
async def test_a_write_to_a_deleted_store_is_not_acknowledged(
    vault: Vault, loss: str, monkeypatch
) -> None:
    """The store goes between two ticks, so only the check after the commit can notice it."""
    await until(vault.led)
    assert done(await vault.register(4, "before"))
    for node in (1, 2, 3):
        vault.nodes[node].runtime._tick.cancel()
        path = vault.nodes[node].store.file.path
        if loss == "folder moved":
            path.parent.rename(vault.root / f"moved{node}")
        else:
            path.unlink()
        if loss == "replaced":
            path.touch()
    monkeypatch.setattr("node.api.replica.PROPOSE_S", 0.5)
    assert not done(await vault.register(4, "after"))
    for node in (1, 2, 3):
        vault.nodes[node].runtime._on_tick()
        host = vault.nodes[node].runtime.host
        assert host.status().halted
        assert node not in [server.node_id for server in host.share_servers(0)]


async def test_a_node_stops_when_its_store_is_rolled_back_and_its_peers_then_refuse_it(
    vault: Vault, monkeypatch
) -> None:
    node = vault.nodes[5]
    monkeypatch.setattr("cluster.storage.disk_thread.end_process", node.fatal.append)

    def commits(host, peer=None):
        if peer is None:
            return [group.commit for group in host.status().groups]
        return [host._parts.memory.commit_of(peer, shard) for shard in range(SHARDS)]

    await until(vault.led)
    await until(lambda: not node.runtime._disk.busy_s())
    copy = StoreCopy(node.store.file.path.parent)
    assert done(await vault.register(5, "after the copy"))
    reached = commits(node.runtime._host)
    # The other shard's first commit may arrive only now, with a heartbeat.
    await until(lambda: all(map(operator.ge, commits(vault.nodes[1].runtime._host, 5), reached)))
    await until(lambda: not node.runtime._disk.busy_s())
    copy.write_back()
    await until(lambda: node.fatal)
    assert "data.mdb was overwritten while the node ran" in node.fatal[0]
    await node.stop()
    node.fatal.clear()
    await node.start()
    await until(lambda: node.fatal)
    assert "it was rolled back; replace the node" in node.fatal.pop()
