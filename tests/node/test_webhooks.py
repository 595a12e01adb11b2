"""Webhooks arrive in order, normally once, and whichever node has the events."""

from __future__ import annotations

import errno
import json
import ssl
from contextlib import aclosing
from types import SimpleNamespace

import pytest

from cluster.transport import http_client
from node.config.delivery import Http, Subscription
from node.delivery import probe
from node.delivery.feed import Feed
from node.delivery.http import SEND_S, HttpClient
from node.delivery.progress import FRAME_PREFIX, decode_report
from node.monitoring.events import Query
from quorumvault import events
from quorumvault_admin import client, local_node
from quorumvault_engines.events import parse_secret, signature
from tests.support.node.delivery_kit import event, gap, summary, trail_nodes
from tests.support.node.receiver import SECRET, receiving
from tests.support.waiting import until

pytestmark = pytest.mark.slow


@pytest.fixture
async def app():
    async with receiving() as receiver:
        yield receiver


def hook(app):
    return [Subscription("app", (), Http(app.url), (bytes(32), parse_secret(SECRET)))]


@pytest.fixture
async def nodes(app, tmp_path, monkeypatch):
    async with trail_nodes(3, tmp_path, monkeypatch) as made:
        for node in made:
            await node.trail.append([event(1)])  # older than the webhook
            await node.start(subscriptions=hook(app))
        yield made


async def append(nodes, *lines):
    for node in nodes:
        await node.trail.append(lines)


async def saved(nodes, index):
    files = [next(node.folder.glob("webhook-*")) for node in nodes]
    await until(lambda: all(json.loads(each.read_text())["0"][1][0] >= index for each in files))


def first_arrivals(app):
    return summary({each.id: each for each in app.events}.values())


async def test_one_node_sends_the_new_events_of_the_tenant(app, nodes):
    await append(nodes, event(2, tenant="other"), *map(event, range(3, 120)))
    await saved(nodes, 119)
    assert summary(app.events) == list(range(3, 120))


async def test_the_events_of_another_tenant_cost_a_webhook_nothing(app, nodes, monkeypatch):
    reads, read = [], Feed.read
    monkeypatch.setattr(Feed, "read", lambda *given: reads.append(given[1]) or read(*given))
    await append(nodes, event(2, tenant="other"), event(3, shard=1))
    await until(lambda: app.events)
    assert set(reads) == {1}


@pytest.mark.parametrize("lost", [False, True])
async def test_pruning_is_a_gap_only_if_it_may_have_removed_an_unsent_event(app, nodes, lost):
    """The position of a quiet tenant is behind, and is saved only when pruning passes it."""

    def prune(database):
        database.append([event(4)] * lost)
        database.prune_before("9999")

    await append(nodes, event(2, tenant="other"), event(3, shard=1))
    await until(lambda: app.events)
    for node in nodes:
        await node.trail.run(prune)
    await saved(nodes, 2)
    for node in nodes:
        await node.stop()
        await node.start(subscriptions=hook(app))
    await append(nodes, event(5))
    await saved(nodes, 5)
    assert first_arrivals(app) == ([3, "expired", 5] if lost else [3, 5])


async def test_peers_prevent_a_false_gap_if_pruning_passes_a_saved_position(app, nodes):
    await append(nodes, event(2, tenant="other"), event(3, shard=1))
    await until(lambda: app.events)
    await nodes[0].stop()
    await nodes[0].trail.run(lambda database: database.prune_before("9999"))
    await nodes[0].start(subscriptions=hook(app))
    await saved(nodes[:1], 2)
    assert first_arrivals(app) == [3]


async def test_a_position_that_could_not_be_saved_is_saved_at_the_stop(app, nodes, monkeypatch):
    """A quiet tenant has no further event that would cause another write."""
    failed = []

    def disk_is_full(_path, data):
        failed.append(json.loads(data)["0"][1][0])
        raise OSError(errno.ENOSPC, "No space left on device")

    for node in nodes[1:]:
        await node.stop()
    with monkeypatch.context() as patch:
        patch.setattr("node.delivery.progress.replace_file", disk_is_full)
        await append(nodes[:1], event(2))
        await until(lambda: 2 in failed)
    await nodes[0].stop()
    assert json.loads(next(nodes[0].folder.glob("webhook-*")).read_text())["0"][1][0] == 2


async def test_a_follower_continues_where_the_dead_leader_stopped(app, nodes):
    await append(nodes, event(2))
    await saved(nodes, 2)
    await nodes[0].stop()
    await append(nodes, event(3))
    await saved(nodes[1:], 3)
    await nodes[0].start(subscriptions=hook(app))
    await saved(nodes, 3)
    assert summary(app.events) == [2, 3]


async def test_a_follower_sends_if_the_leader_cannot_reach_the_app(app, nodes):
    async with receiving() as blocked:
        blocked.status = 502
        await nodes[0].stop()
        await nodes[0].start(subscriptions=hook(blocked))
        await append(nodes[:1], event(2))
        await until(lambda: blocked.refused and nodes[0].backlog("seconds", kind="webhook"))
        await append(nodes[1:], event(2))
        await until(lambda: nodes[0].backlog("seconds", kind="webhook") == 0)
    assert summary(app.events) == [2]


async def test_a_backlog_survives_restarts_and_a_node_that_gets_the_webhook_later(app, nodes):
    app.status = 500
    await append(nodes, event(2), event(3))
    for node in nodes:
        await node.stop()
    await nodes[0].start()
    await nodes[0].stop()
    for node in nodes:
        await node.start(subscriptions=hook(app))
    app.status = 204
    await until(lambda: first_arrivals(app) == [2, 3])


async def test_only_the_part_of_a_gap_that_all_nodes_lack_is_reported(app, nodes):
    await nodes[0].trail.append([gap(1, 9), event(10)])
    await nodes[1].trail.append([event(2), gap(3, 9), event(10)])
    await nodes[2].trail.append([gap(1, 5), event(7), event(10)])
    await saved(nodes, 10)
    assert first_arrivals(app) == [2, "gap", 7, 10]


async def test_a_damaged_position_repeats_events_and_loses_none(app, nodes):
    for node in nodes:
        await node.stop()
    await append(nodes, event(2))
    next(nodes[0].folder.glob("webhook-*")).write_text("{")
    await nodes[0].start(subscriptions=hook(app))
    await until(lambda: summary(app.events) == [1, 2])


async def test_the_operator_learns_which_event_the_app_refuses(app, nodes):
    def warnings():
        found = nodes[0].log.page(Query()).events
        return [each.text for each in found if each.level == "warning"]

    app.unwanted_versions = {2, 3}
    await append(nodes[:1], event(2))
    await until(warnings)
    await append(nodes[:1], event(3, shard=1))
    await until(lambda: app.refused >= 6)
    assert len(warnings()) == 1
    app.unwanted_versions = {3}
    await until(lambda: len(warnings()) == 2)
    app.unwanted_versions = set()
    await until(lambda: len(app.events) == 2)
    for each, warning in zip(app.events, warnings(), strict=True):
        assert warning.endswith(f"status 500 (event {each.id})")


@pytest.mark.gate
async def test_a_reload_gives_a_new_webhook_as_long_as_an_event_gets(app, tmp_path):
    app.delay_s = SEND_S / 2
    await probe.probe_receivers(tmp_path, SimpleNamespace(sinks=(), subscriptions=hook(app)))
    assert len(app.accepted) == 1
    assert min(client.RELOAD_TIMEOUT_S, local_node.RELOAD_S) > probe.LOOKUP_S + SEND_S


def test_a_malformed_report_is_ignored():
    assert decode_report(FRAME_PREFIX + b"\x91\xa1\xff") is None


def test_the_signature_equals_that_of_the_standardwebhooks_library():
    assert (
        signature(parse_secret(SECRET), "id-1", 1_800_000_000, b"{}")
        == "v1,5bPUXi0S/vjw7m/0HRlNGTuNRQsX0/dGIvyO6gtj7T8="
    )


async def test_a_request_that_does_not_verify_is_refused_with_its_cause(app, nodes):
    await append(nodes, event(2))
    await until(lambda: app.accepted)
    headers, body = app.accepted[0]
    names = "webhook-id", "webhook-timestamp", "webhook-signature"
    old = int(headers["webhook-timestamp"]) - 301
    signed = signature(parse_secret(SECRET), headers["webhook-id"], old, body)
    environ = {f"HTTP_{name.upper().replace('-', '_')}": text for name, text in headers.items()}
    for *request, cause in (
        ({}, body, "header webhook-id is missing"),
        (environ, body, "not a WSGI environ"),
        *((headers | {name: ""}, body, f"header {name} is missing") for name in names),
        *((headers | {name: "v1,é"}, body, f"header {name} .* not ASCII") for name in names),
        (headers | {"webhook-timestamp": "noon"}, body, "not a number of seconds"),
        (headers, b"", "body is empty"),
        (headers, json.dumps(json.loads(body)), "exactly as it was received"),
        (headers | {"webhook-id": "other"}, body, "does not verify"),
        (headers | {"webhook-timestamp": str(old)}, body, "does not verify"),
        (headers | {"webhook-timestamp": str(old), "webhook-signature": signed}, body, "clocks"),
    ):
        with pytest.raises(events.InvalidWebhook, match=cause) as raised:
            events.verify_webhook(SECRET, *request)
        assert ("clocks" in str(raised.value)) == (cause == "clocks")


@pytest.mark.parametrize(
    ("written", "sent"),
    [
        *((each, each) for each in ("/a%2Fb%3Ac%40d?sp=%2Frun&sig=a%2fb%3D", "/%7Ea//b?c=d+e:/?@")),
        ("?a=%2F", "/?a=%2F"),
        ("/a#b", "/a"),
        ('/{a}/100%?b[]="c"|', "/%7Ba%7D/100%25?b%5B%5D=%22c%22%7C"),
    ],
)
async def test_an_address_is_sent_as_written_except_for_what_no_url_may_have(app, written, sent):
    address = app.url.removesuffix("/in") + written
    async with aclosing(HttpClient(Http(address))) as webhook_or_sink:
        await webhook_or_sink.post(b"", {})
    async with http_client.get(ssl.create_default_context(), address):  # as for a key set
        assert app.targets == [sent, sent]


async def test_a_request_verifies_in_the_forms_that_web_frameworks_give(app, nodes):
    await append(nodes, event(2))
    await until(lambda: app.accepted)
    headers, body = app.accepted[0]
    expected = events.verify_webhook(SECRET, headers, body)
    as_bytes = {name.encode(): value.encode() for name, value in headers.items()}
    assert events.verify_webhook(SECRET, headers | {"length": 5}, body.decode()) == expected
    assert events.verify_webhook(SECRET.encode(), as_bytes, bytearray(body)) == expected
    for name, arguments in (("body", (SECRET, headers, {})), ("secret", (None, headers, body))):
        with pytest.raises(TypeError, match=name):
            events.verify_webhook(*arguments)
