"""Drained and stopping nodes refuse clients; operators can undrain the first kind only."""

from __future__ import annotations

from dataclasses import replace
from types import SimpleNamespace

import msgspec
import pytest

from chaos.sim import World
from cluster.api import NotLeader, NotVoter, TargetNotReady, TimedOut, Transferred
from cluster.host.host import Host
from cluster.host.runtime import Runtime
from cluster.storage.disk_space import Space
from node.admission.intake import Intake
from node.monitoring.events import EventLog, Query
from node.monitoring.health import HealthInputs, checks
from node.operator_actions import OperatorActions, Stopping
from node.problems import Code, Problem
from node.workers.group import WorkerGroup


@pytest.mark.parametrize(("flag", "words"), [("drained", "drained"), ("stopping", "shutting down")])
def test_a_refused_request_gets_the_reason_and_charges_nothing(flag, words):
    intake = Intake()
    intake.check()
    setattr(intake, flag, True)
    with pytest.raises(Problem, match=words) as told:
        intake.check()
    assert (told.value.code, str(told.value.charged)) == (Code.DRAINING, "no")


async def test_a_drained_node_is_not_ready_and_names_the_shards_that_it_still_leads(vault):
    status = vault.nodes[1].host.status()
    inputs = HealthInputs(
        status=status,
        space=Space(0, 64 << 30, 100 << 30, 200 << 30),
        hsm=True,
        hsm_reason="",
        stopping=False,
        share_servers=5,
        threshold=3,
        drained=True,
        lost_files=(),
    )
    (check,) = [each for each in checks(inputs) if not each.ok]
    assert (check.name, check.detail) == ("serving", "drained by an operator")
    first, *rest = status.groups
    leads = msgspec.structs.replace(first, role="leader")
    status = msgspec.structs.replace(status, groups=(leads, *rest))
    (check,) = [each for each in checks(replace(inputs, status=status)) if not each.ok]
    assert "leads shard 0 until another node takes over" in check.detail


def steering(sim, node, *, leaving):
    log = SimpleNamespace(log=lambda *_args, **_facts: None)
    workers, intake = WorkerGroup(), Intake()
    workers.provide(Host, sim.nodes[node].host)
    workers.provide(Intake, intake)
    return OperatorActions(workers, sim.shards, lambda: leaving, EventLog(log)), intake


async def test_drain_returns_the_number_of_shards_still_led():
    sim = World(shards=4).start()
    sim.run(1)
    leader = sim.leader(0)
    actions, intake = steering(sim, leader, leaving=False)
    assert await actions.drain("ada") == sum(sim.leader(shard) == leader for shard in range(4))
    sim.until(lambda: leader not in [sim.leader(shard) for shard in range(4)])
    assert await actions.drain("ada") == 0
    assert intake.drained
    await actions.undrain("ada")
    assert not intake.drained
    assert not sim.nodes[leader].host.status().drained


async def test_a_stopping_node_cannot_be_undrained():
    sim = World().start()
    actions, intake = steering(sim, 1, leaving=True)
    await actions.drain("ada")
    with pytest.raises(Stopping, match="is stopping"):
        await actions.undrain("ada")
    assert intake.drained
    assert sim.nodes[1].host.status().drained


@pytest.mark.parametrize(
    ("result", "level", "words"),
    [
        (Transferred(2), "info", "node 2 leads shard 9"),
        (NotLeader(2), "info", "this node does not lead shard 9: node 2 does; ask that node"),
        (NotLeader(0), "info", "this node does not lead shard 9: no leader is known; wait"),
        (
            NotVoter("there is no shard 9"),
            "warning",
            "there is no shard 9",
        ),
        (
            TargetNotReady("node 2 is not connected"),
            "warning",
            "node 2 is not connected; name another node, or repair this one first",
        ),
        (TimedOut(3), "warning", "and does not: node 3 leads it; check its links and its HSM"),
    ],
)
async def test_the_event_of_a_transfer_has_its_result(result, level, words):
    async def ask(_shard, _to):
        return result

    events = EventLog(SimpleNamespace(log=lambda *_args, **_facts: None))
    workers = WorkerGroup()
    workers.provide(Runtime, SimpleNamespace(transfer=ask))
    actions = OperatorActions(workers, 16, lambda: False, events)
    assert await actions.transfer("ada", 9, 2) == result
    (told,) = events.page(Query()).events
    assert (told.level, told.shard) == (level, 9)
    assert told.text.startswith("operator ada: ")
    assert told.text.endswith(words)
