"""A node's health checks, and how its ops listener and its metrics report them."""

from __future__ import annotations

from dataclasses import replace
from types import SimpleNamespace

import msgspec
import pytest
from aiohttp import web
from aiohttp.test_utils import make_mocked_request
from prometheus_client import generate_latest

from cluster.storage.disk_space import Space, SpaceLevel
from node.monitoring.collectors import ScrapeCollector, health_metrics, host_metrics
from node.monitoring.health import ELECTION_S, MAX_AGE_S, Health, HealthCheck, HealthInputs, checks
from node.ops import OpsListener
from tests.support import ROOT
from tests.support.node.memory_vault import MemoryVault
from tools.manual import metrics_page

GIB = 1 << 30
ROOMY = Space(0, 64 * GIB, 100 * GIB, 200 * GIB)


@pytest.fixture
def inputs(vault: MemoryVault) -> HealthInputs:
    return HealthInputs(
        status=vault.nodes[1].host.status(),
        space=ROOMY,
        hsm=True,
        hsm_reason="",
        stopping=False,
        share_servers=5,
        threshold=3,
        drained=False,
        lost_files=(),
    )


def failing(inputs: HealthInputs) -> list[str]:
    return [check.name for check in checks(inputs) if not check.ok]


def exports_usable(inputs: HealthInputs) -> bool:
    metrics = {each.name: each for each in health_metrics(inputs, checks(inputs))}
    return metrics["quorumvault_usable"].samples[0].value == 1


async def test_a_healthy_node_passes_every_check(inputs):
    assert failing(inputs) == []


@pytest.mark.parametrize(
    ("changes", "status", "name"),
    [
        ({"stopping": True}, {}, "serving"),
        ({"hsm": False, "hsm_reason": "pulled"}, {}, "hsm"),
        ({"share_servers": 2}, {}, "share-givers"),
        ({}, {"room": SpaceLevel.SHORT}, "disk"),
        ({}, {"room": SpaceLevel.FULL}, "disk"),
        ({}, {"slow_disk": True, "disk_refuses": True}, "disk"),
        ({}, {"stepping": False, "waiting_for": "marks"}, "raft"),
        ({}, {"hash_agreement": False}, "state-hash"),
        ({}, {"groups": ()}, "quorum"),
    ],
)
async def test_each_check_fails_for_its_own_reason(inputs, changes, status, name):
    changed = replace(inputs, status=msgspec.structs.replace(inputs.status, **status), **changes)
    assert failing(changed) == [name]


@pytest.mark.parametrize(
    ("changes", "status", "is_usable"),
    [
        ({}, {}, True),
        ({"drained": True}, {}, True),
        ({}, {"room": SpaceLevel.SHORT}, True),
        ({"stopping": True}, {}, False),
        ({"hsm": False}, {}, False),
        ({"client_checks": (HealthCheck("clock", ok=False, detail=""),)}, {}, False),
        ({}, {"room": SpaceLevel.FULL}, False),
        ({}, {"stepping": False}, False),
        ({}, {"hash_agreement": False}, False),
    ],
)
async def test_a_node_exports_whether_it_is_usable(inputs, changes, status, is_usable):
    now = replace(inputs, status=msgspec.structs.replace(inputs.status, **status), **changes)
    assert exports_usable(now) == is_usable


async def test_a_node_that_is_cut_off_leaderless_or_joining_is_not_usable(inputs):
    change, status = msgspec.structs.replace, inputs.status
    for changed in (
        change(status, peers=tuple(change(each, connected=False) for each in status.peers)),
        change(status, groups=tuple(change(each, leader=0) for each in status.groups)),
        change(status, groups=tuple(change(each, ledger_complete=False) for each in status.groups)),
    ):
        assert not exports_usable(replace(inputs, status=changed))


async def test_a_shard_that_lags_or_has_no_leader_is_named(inputs):
    first, *rest = inputs.status.groups
    for changes, name in (({"leader": 0}, "quorum"), ({"catching_up": True}, "caught-up")):
        groups = (msgspec.structs.replace(first, **changes), *rest)
        status = msgspec.structs.replace(inputs.status, groups=groups)
        (check,) = [c for c in checks(replace(inputs, status=status)) if not c.ok]
        assert (check.name, check.detail.endswith("shard 0")) == (name, True)


async def test_a_leader_that_is_reachable_in_only_one_direction_does_not_count(inputs):
    change = msgspec.structs.replace
    status = change(
        inputs.status,
        groups=[change(each, leader=2) for each in inputs.status.groups],
        peers=[change(each, connected=each.node_id != 2) for each in inputs.status.peers],
    )
    assert failing(replace(inputs, status=status)) == ["quorum"]


async def test_a_node_stays_ready_during_a_short_election_but_not_before_its_first(inputs):
    groups = [msgspec.structs.replace(each, leader=0) for each in inputs.status.groups]
    electing = replace(inputs, status=msgspec.structs.replace(inputs.status, groups=groups))
    reads, times = [electing, inputs, electing, electing], [0, 1, 2, 1 + ELECTION_S]
    health = Health(iter(reads).__next__, iter(times).__next__)
    assert [failing(health.refresh()[0]) for _ in reads] == [["quorum"], [], [], ["quorum"]]


async def test_a_node_that_applies_nothing_while_its_leader_is_ahead_is_not_ready(inputs):
    def at(applied: int, leader_commit: int) -> HealthInputs:
        change = msgspec.structs.replace
        group = change(inputs.status.groups[0], applied=applied, leader_commit=leader_commit)
        return replace(inputs, status=change(inputs.status, groups=(group,)))

    reads = [at(1, 50), at(50, 50), at(50, 51), at(50, 52), at(51, 90)]
    health = Health(iter(reads).__next__, iter([0, 1, 2, 5, 9]).__next__)
    behind = ["caught-up"]
    assert [failing(health.refresh()[0]) for _ in reads] == [behind, [], [], behind, []]


async def test_probes_share_a_cached_result_and_an_operator_gets_a_fresh_one(inputs):
    taken = []
    clock = SimpleNamespace(now=0.0)

    def take():
        taken.append(1)
        return inputs

    health = Health(take, lambda: clock.now)
    health.current()
    health.current()
    assert len(taken) == 1
    clock.now = MAX_AGE_S
    health.current()
    assert len(taken) == 2
    health.refresh()
    assert len(taken) == 3


def listener(inputs: HealthInputs, vault: MemoryVault) -> OpsListener:
    """An ops listener without a console."""
    return OpsListener(Health(lambda: inputs), lambda _: rendered(vault), None, None, None, set)


async def rendered(vault: MemoryVault) -> bytes:
    parts = vault.nodes[1].assembly
    inputs = parts.check()
    families = [*health_metrics(inputs, checks(inputs)), *host_metrics(inputs.status)]
    return generate_latest(parts.metrics.registry) + generate_latest(ScrapeCollector(families.copy))


async def ask(ops: OpsListener, path: str, method: str = "GET") -> web.Response:
    return await ops.serve(make_mocked_request(method, path))


async def test_livez_and_readyz_report_the_health_of_the_node(vault, inputs):
    ops = listener(inputs, vault)
    assert (await ask(ops, "/livez")).status == 200
    assert (await ask(ops, "/readyz")).status == 200
    verbose = await ask(ops, "/readyz?verbose")
    assert "[+] hsm: ok" in verbose.text
    away = replace(inputs, hsm=False, hsm_reason="pulled out")
    ops = listener(away, vault)
    assert (await ask(ops, "/livez")).status == 200
    not_ready = await ask(ops, "/readyz")
    assert (not_ready.status, not_ready.text) == (503, "[-] hsm: pulled out\nnot ready\n")
    lost = await ask(ops, "/status")
    assert lost.status == 404
    assert all(page in lost.text for page in ("/ (the console)", "/livez", "/readyz", "/metrics"))
    assert (await ask(ops, "/livez", "POST")).status == 405


@pytest.mark.parametrize(("leaderless", "code"), [(0, 200), (2, 200), (8, 200), (9, 503)])
async def test_a_load_balancer_can_ignore_a_few_shards(vault, inputs, leaderless, code):
    led, change = inputs.status.groups[0], msgspec.structs.replace
    groups = [change(led, shard=n, leader=led.leader * (n >= leaderless)) for n in range(16)]
    ops = listener(replace(inputs, status=change(inputs.status, groups=tuple(groups))), vault)
    assert (await ask(ops, "/readyz?exclude=few-shards")).status == code
    assert (await ask(ops, "/readyz")).status == (503 if leaderless else 200)


async def test_metrics_name_no_account(phone, vault):
    await phone.register()
    await phone.attempt(phone.guess()[1])
    text = (await rendered(vault)).decode()
    for name in (
        'quorumvault_charges_total{outcome="done"} 1.0',
        'quorumvault_evaluations_total{kind="attempt",verified="false"} 1.0',
        'quorumvault_shares_total{kind="attempt",result="given"} 1.0',
        "quorumvault_ready 1.0",
        "quorumvault_hsm_up 1.0",
        'quorumvault_raft_applied{shard="0"}',
        "quorumvault_host_turns_total",
    ):
        assert name in text, name
    assert "alice" not in text
    assert phone.record_id.hex() not in text


async def test_every_metric_is_on_its_page(vault):
    page = (ROOT / "docs/reference/metrics.md").read_text()
    answer = (await rendered(vault)).decode()
    for family in metrics_page.families([answer]).values():
        if family.name.startswith(metrics_page.OURS):
            name, text = metrics_page.shown(family), f"| {family.documentation} |"
            assert f"`{name}`" in page or f"`{name}{{" in page, metrics_page.RENEW
            assert text in page or metrics_page.is_internal(family), metrics_page.RENEW


@pytest.mark.parametrize("flag", ["stopping", "drained"])
async def test_the_draining_metric_is_1_for_a_stopping_node_and_a_drained_one(inputs, flag):
    """The alert NodeNotReady leaves these nodes out; DrainedLong covers drained ones."""
    found = {}
    for flags in ({}, {flag: True}):
        now = replace(inputs, **flags)
        for family in health_metrics(now, checks(now)):
            found.setdefault(family.name, []).append([each.value for each in family.samples])
    assert found["quorumvault_draining"] == [[0.0], [1.0]]
    assert found["quorumvault_ready"] == [[1.0], [0.0]]
