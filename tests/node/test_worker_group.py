"""The manager calls its workers over real sockets, and presents their reports as one."""

from __future__ import annotations

import asyncio
import inspect
import socket
from contextlib import AsyncExitStack
from dataclasses import replace
from types import SimpleNamespace

import msgspec
import pytest

from chaos.sim import World
from cluster.host.host import Host
from cluster.host.status import HostStatus, PeerReport
from cluster.storage.disk_space import Space, SpaceLevel
from cluster.transport.links import LinkReport
from cluster.types import HostStopped
from node.listeners import ListenerReport
from node.monitoring.health import HealthInputs, checks
from node.monitoring.status_report import Counts
from node.monitoring.worker_report import Activity, WorkerState
from node.refusals import BackupRefused
from node.status.overview import HUNG_S, Overview
from node.worker import Worker
from node.workers import merge
from node.workers.doubt import SharedDoubt
from node.workers.group import MANAGER, WorkerGroup


@pytest.fixture
async def groups():
    made = [WorkerGroup(index, 3) for index in range(3)]
    for other in made[1:]:
        near, far = socket.socketpair()
        await made[MANAGER].connect(other.index, near, lambda: None)
        await other.connect(MANAGER, far, lambda: None)
    yield made
    for each in made:
        each.close()
    await asyncio.sleep(0)


class Sample:
    async def refuse(self):
        raise BackupRefused(503, "disk", "it is full")

    def fail(self):
        raise ValueError("a secret")


async def test_a_refusal_reaches_the_caller_and_a_closed_group_counts_as_stopped(groups):
    groups[1].provide(Sample, Sample())
    with pytest.raises(BackupRefused, match="it is full") as refused:
        await groups[0].call(1, Sample.refuse)
    assert (refused.value.status, refused.value.code) == (503, "disk")
    groups[0].close()
    with pytest.raises(HostStopped):
        await groups[0].call(1, Sample.refuse)


async def test_a_worker_that_cannot_carry_out_a_command_stops_the_node(groups, monkeypatch):
    lines = []
    monkeypatch.setattr("node.workers.group.end_process", lines.append)
    groups[1].provide(Sample, Sample())
    groups[0].tell(1, Sample.fail)
    await groups[0].settle()
    assert lines == ["Sample.fail raised ValueError; start the node again"]


async def test_a_host_gives_no_shares_while_any_other_worker_is_in_doubt(groups):
    sim = World().start()
    sim.run(1)
    hosts = {node: sim.nodes[node].host for node in (1, 2, 3)}
    for group, host in zip(groups, hosts.values(), strict=True):
        group.provide(Host, host)
    doubts = [SharedDoubt(group) for group in groups]
    for source, doubt, serving in [
        (1, True, [False, True, False]),
        (0, True, [False, False, False]),
        (1, False, [True, False, False]),
        (0, False, [True, True, True]),
    ]:
        doubts[source].report(doubt)
        await groups[0].settle()  # the manager has the report
        await groups[0].settle()
        assert [x.share_servers(0)[0].node_id == node for node, x in hosts.items()] == serving


@pytest.fixture
def clock(monkeypatch):
    made = SimpleNamespace(now=0.0, monotonic=lambda: made.now)
    monkeypatch.setattr("node.workers.poll.time", made)
    return made


@pytest.fixture
def without_reports(monkeypatch):
    """These workers answer, but have nothing to report."""
    monkeypatch.setattr("node.workers.poll.Poll.latest", lambda _: [])
    monkeypatch.setattr(Overview, "_merge", lambda *_: None)


@pytest.mark.usefixtures("without_reports")
async def test_the_node_ends_when_a_worker_misses_many_rounds(groups, clock, monkeypatch):
    lines = []
    monkeypatch.setattr("node.status.overview.end_process", lines.append)
    for group in groups:
        group.provide(Worker, SimpleNamespace(check=list, activity=list, metrics=list))
    overview = Overview(groups[0], None, tuple)
    async with AsyncExitStack() as closing:
        await overview.start(closing)
        groups[2].provide(Worker, SimpleNamespace(check=asyncio.Event().wait))
        for _ in range(int(HUNG_S)):
            await overview.watch()
            clock.now += 1
        assert not lines
        await overview.watch()
    assert lines == [f"worker 2 has not answered for {HUNG_S:g} s; start the node again"]


@pytest.mark.usefixtures("without_reports")
async def test_a_worker_that_answers_late_in_every_round_does_not_end_the_node(clock, monkeypatch):
    lines, answers = [], asyncio.Queue()
    monkeypatch.setattr("node.status.overview.end_process", lines.append)
    monkeypatch.setattr("node.workers.poll.ANSWER_S", 0)

    async def call(_index, _method):
        await answers.get()
        answers.task_done()

    overview = Overview(SimpleNamespace(count=2, call=call), None, tuple)
    async with AsyncExitStack() as closing:
        for _ in range(3):
            answers.put_nowait(None)
        await overview.start(closing)
        for _ in range(2 * int(HUNG_S)):
            await overview.watch()
            clock.now += 1
            answers.put_nowait(None)
            await answers.join()
    assert not lines


@pytest.mark.parametrize(
    ("check", "inputs", "status"),
    [
        ("hsm", {"hsm": False}, {}),
        ("share-givers", {"share_servers": 2}, {}),
        ("raft", {}, {"stepping": False}),
        ("disk", {}, {"slow_disk": True, "disk_refuses": True}),
        ("disk", {}, {"room": SpaceLevel.SHORT}),
        ("state-hash", {}, {"hash_agreement": False}),
    ],
)
async def test_a_fault_of_one_worker_fails_the_check_of_the_node(vault, check, inputs, status):
    good = vault.nodes[1].assembly.check()
    bad = replace(good, status=msgspec.structs.replace(good.status, **status), **inputs)
    merged = merge.health_inputs([good, bad, good])
    assert [each.name for each in checks(merged) if not each.ok] == [check]


def test_no_default_hides_a_field_that_the_merge_forgets():
    for report in (HostStatus, PeerReport, LinkReport, ListenerReport):
        assert report.__struct_defaults__ == ()
    fields = inspect.signature(HealthInputs).parameters.values()
    optional = [each.name for each in fields if each.default is not each.empty]
    assert optional == ["client_checks", "electing", "stalled"]  # Filled in after the merge.


async def test_the_metrics_have_the_current_lag_of_the_slowest_worker(vault, monkeypatch):
    parts = vault.nodes[1].assembly
    state = WorkerState(parts.check(), (), (), parts.queue.report(), Counts(0, 0, 0, 0))
    lags = [1.0, 2.0, 3.0]
    monkeypatch.setattr(Worker, "check", lambda _: state)
    monkeypatch.setattr(Worker, "activity", lambda i: Activity(None, lags[i], i / 10, {}))
    monkeypatch.setattr(Worker, "metrics", lambda _: [])

    async def call(index, method):
        return method(index)

    overview = Overview(SimpleNamespace(count=3, call=call), MANAGER, tuple)
    async with AsyncExitStack() as closing:
        await overview.start(closing)
        lags[1] = 1500.0
        assert b"\nquorumvault_loop_late_max_seconds 1.5\n" in await overview.render_metrics()
        assert b"\nquorumvault_cpu_wait_ratio 0.2\n" in await overview.render_metrics()
        labelled = (await overview.render_metrics(6)).decode().splitlines()
        assert all('node="6"' in line for line in labelled if not line.startswith("#"))


def test_a_node_reports_the_usage_of_its_fullest_store():
    assert merge.space([Space(80, 100, 7, 9), Space(40, 100, 7, 9)]) == Space(120, 150, 7, 9)
