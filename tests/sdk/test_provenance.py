"""The client tells a node's new answer from a cache's old one and from a proxy's own page."""

from __future__ import annotations

import re
from secrets import token_hex
from uuid import uuid4

import msgspec
import pytest
from aiohttp import web

from chaos.conformance.vault import SEATS, HonestVault
from chaos.conformance.wire import problem
from node.api.operations import OPERATIONS
from quorumvault import errors
from quorumvault.events import EventReader
from quorumvault_engines._engines import core_provenance
from tests.support.sdk import client
from tests.support.sdk.served_vault import KEY, Served, open_vault, skip_pauses

pytestmark = pytest.mark.slow

HEADER, PASSWORD = "X-Request-Id", "violet kettle harbour mile"

PROXIES = {
    "keeps it": lambda sent: [sent],
    "drops it from the answer": lambda _: [],
    "drops it from the request": lambda _: [token_hex(8)],
    "sets a UUID": lambda _: [str(uuid4())],
    "sets 32 digits": lambda _: [token_hex(16)],
    "sets 32 digits twice": lambda _: [token_hex(16)] * 2,
    "sets a constant": lambda _: ["edge-1"],
    "sets three groups": lambda _: [f"{token_hex(16)}.1.2"],
    "repeats it": lambda sent: [sent, sent],
    "adds one before it": lambda sent: [token_hex(16), sent],
    "adds one after it": lambda sent: [sent, token_hex(16)],
    "appends a digit": lambda sent: [f"{sent}1"],
    "appends a name": lambda sent: [f"{sent}-edge"],
    "uses capitals": lambda sent: [sent.upper()],
    **{f"keeps {n} characters": lambda sent, n=n: [sent[:n]] for n in (16, 32, 33, 36)},
}
"""What a proxy does to the id, and the values of the header that then reach the client."""
CACHED_FOR = {
    "this call": lambda sent: [f"{sent[:32]}.ffffffff"],
    "another call": lambda _: [f"{'a' * 32}.00000001"],
    "an attempt": lambda _: [f"{'a' * 32}.00000001.29500ms"],
    "a client with short ids": lambda _: [f"{'a' * 32}.7"],
    "a request whose id nginx replaced": lambda _: ["a" * 32],
    "a request without an id": lambda _: ["a" * 16],
    "a reader of events": lambda _: [f"{'a' * 16}.00000001"],
    "another call, by a cache that adds its id": lambda _: [token_hex(16), f"{'a' * 32}.7"],
}
PAGES = (b"", b"<h1>No</h1>", b'{"code": "forbidden"}', b'["locked", "", "no"]')


class BehindAProxy(Served):
    """`page` gets a request, and may return the status and the body that replace the node's."""

    def __init__(self, folder) -> None:
        super().__init__(HonestVault(), folder)
        self.ids, self.page = PROXIES["keeps it"], lambda _: None
        self.is_in_front_of = lambda _: True

    async def handle(self, node, request):
        response = await super().handle(node, request)
        if not self.is_in_front_of(node):
            return response
        if page := self.page(request):
            response = web.Response(status=page[0], body=page[1])
        response.headers.popall(HEADER, None)
        response.headers.extend((HEADER, each) for each in self.ids(request.headers[HEADER]))
        return response


@pytest.fixture
def proxy(tmp_path):
    listeners = BehindAProxy(tmp_path)
    listeners.start()
    yield listeners
    listeners.stop()


@pytest.fixture
def call(proxy, monkeypatch):
    """Makes a call on a new device of an account that has a key."""
    skip_pauses(monkeypatch)
    client.Client(proxy.vault, None).register(PASSWORD.encode(), KEY)

    def on_new_device(name, *arguments, nodes=(1,)):
        proxy.vault.calls.clear()
        with open_vault(proxy, endpoints=[proxy.urls[each] for each in nodes]) as device:
            return getattr(device, name)(*arguments)

    return on_new_device


@pytest.mark.parametrize("habit", PROXIES)
def test_answers_and_refusals_count_whatever_a_proxy_does_to_the_id(proxy, call, habit):
    proxy.ids = PROXIES[habit]
    assert call("recover", PASSWORD) == KEY
    assert [each.step for each in proxy.vault.calls if each.method != "GET"] == ["attempt", "proof"]
    assert call("status").state == "active"
    proxy.vault.record = None
    with pytest.raises(errors.NotRegistered) as caught:
        call("recover", PASSWORD)
    assert caught.value.charged == "no"


def test_only_the_id_of_an_attempt_names_the_remaining_time(proxy, call):
    sent = []
    proxy.ids = lambda own: sent.append(own) or [own]
    call("recover", PASSWORD)
    (timed,) = (each for each in sent if not re.fullmatch(r"\w{32}\.\w{8}", each))
    assert 0 < int(re.fullmatch(r"[0-9a-f]{32}\.[0-9a-f]{8}\.(\d+)ms", timed)[1]) <= 30_000
    assert proxy.vault.calls[sent.index(timed)].step == "attempt"


@pytest.mark.parametrize("owner", CACHED_FOR)
def test_a_cached_answer_or_refusal_never_counts(proxy, call, owner):
    proxy.ids = CACHED_FOR[owner]
    for page in (None, (403, problem(403, "forbidden").body)):
        proxy.page = lambda _, page=page: page
        with pytest.raises(errors.Unavailable, match="out of the cache") as caught:
            call("status")
        assert "Try again" not in str(caught.value)


@pytest.mark.parametrize("later", ["drops it from the answer", "sets 32 digits"])
def test_the_repetition_for_a_cache_accepts_only_its_own_id(proxy, call, later):
    seen = []

    def two_old_entries(sent):
        seen.append(sent)
        return (CACHED_FOR["another call"] if seen.count(sent) == 1 else PROXIES[later])(sent)

    proxy.ids = two_old_entries
    with pytest.raises(errors.Unavailable, match="a cache"):
        call("status")


@pytest.mark.parametrize("owner", CACHED_FOR)
@pytest.mark.parametrize("lag", [1, 3])
def test_a_cache_that_refreshes_itself_yields_the_new_answer(proxy, call, owner, lag):
    sent_ids, refusal = [], (403, problem(403, "forbidden").body)

    def earlier_id(sent):
        sent_ids.append(sent)
        return [sent_ids[-1 - lag]] if len(sent_ids) > lag else CACHED_FOR[owner](sent)

    proxy.ids, proxy.page = earlier_id, lambda _: len(sent_ids) < lag and refusal
    assert call("status").state == "active"
    assert sent_ids[-1] == sent_ids[-1 - lag]


@pytest.mark.parametrize("count", [1, 2])
def test_a_cache_in_front_of_some_nodes_costs_one_request_to_each(proxy, call, count):
    cached = []

    def is_among_the_first(node):
        if proxy.vault.calls[-1].path != "/v1/record" or len({*cached, node}) > count:
            return False
        cached.append(node)
        return True

    proxy.ids, proxy.is_in_front_of = CACHED_FOR["another call"], is_among_the_first
    assert call("status", nodes=SEATS).state == "active"
    assert len(cached) == count


def refreshing_cache():
    """Has the answer to a request when that is repeated."""
    seen = []

    def ids(sent):
        seen.append(sent)
        return CACHED_FOR["another call"](sent) if seen.count(sent) == 1 else [sent]

    return ids


def test_a_refreshing_cache_in_front_of_all_nodes_yields_the_new_answer(proxy, call):
    proxy.ids = refreshing_cache()
    assert call("status", nodes=SEATS).state == "active"


@pytest.mark.parametrize(("behind_cache", "requests"), [({2, 3}, 3), (SEATS, 7)])
def test_an_event_reader_waits_for_a_cache_only_if_no_node_is_left(proxy, behind_cache, requests):
    cache, port_of = refreshing_cache(), lambda node: int(proxy.urls[node].rpartition(":")[2])

    def answer(request):
        is_cached = request.url.port in map(port_of, behind_cache)
        proxy.ids = cache if is_cached else PROXIES["keeps it"]
        return 200, msgspec.json.encode({"account_key": "A" * 43})

    proxy.page = answer
    with EventReader(list(proxy.urls.values()), ca_file=proxy.ca, token="t") as reader:
        assert reader.account_key() == bytes(32)
    assert len(proxy.tokens) == requests


@pytest.mark.sample(6)
@pytest.mark.parametrize(
    ("status", "habit"),
    [
        (status, habit)
        for status in (200, 302, 400, 401, 403, 404, 413, 429, 502)
        for habit in ("keeps it", "drops it from the answer", "sets 32 digits")
        if (status, habit) != (200, "keeps it")  # that is a node's malformed answer
    ],
)
def test_the_page_of_a_proxy_is_no_refusal_and_leaves_the_charge_open(proxy, call, status, habit):
    proxy.ids = PROXIES[habit]
    for body in PAGES:
        proxy.page = lambda request, body=body: request.method == "POST" and (status, body)
        with pytest.raises(errors.Unavailable) as caught:
            call("recover", PASSWORD)
        assert caught.value.charged == "unknown"


def test_every_answer_of_the_api_has_a_field_by_which_it_is_recognised():
    for operation in OPERATIONS:
        fields = msgspec.structs.fields(operation.answer)
        body = msgspec.json.encode({each.name: 0 for each in fields if each.required})
        _, is_foreign, _ = core_provenance("sent", "", 200, body.decode())
        assert not is_foreign, operation.path
