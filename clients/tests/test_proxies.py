"""Every SDK works with five real nodes behind proxies that change `X-Request-Id`."""

from __future__ import annotations

import pytest
from msgspec.structs import replace

from chaos.conformance.contract import Endpoint
from chaos.conformance.listeners import Listeners
from clients.tests.real_proxies import in_front_of
from clients.tests.test_between_languages import Relay, User
from cluster.transport.certificates import create_authority

pytestmark = [pytest.mark.slow, pytest.mark.timeout(1800)]  # the first test of Swift compiles it

PASSWORD = "violet kettle harbour mile"
LANGUAGES = [
    "node",
    *(
        pytest.param(each, marks=pytest.mark.gate)
        for each in ("python", "chromium", "kotlin", "swift")
    ),
]
RECIPES = {
    "nginx replaces it": [
        "proxy_set_header X-Request-Id $request_id",
        "add_header X-Request-Id $request_id always",
    ],
    "nginx adds one to the answer": ["add_header X-Request-Id $request_id always"],
    "haproxy adds one to the request": [
        "unique-id-format %[uuid()]",
        "unique-id-header X-Request-Id",
        "http-response set-header X-Request-Id %[unique-id]",
    ],
    "haproxy sets one that nodes replace": [
        'unique-id-format "%{+X}o %ci:%cp_%fi:%fp_%Ts_%rt:%pid"',
        "http-request set-header X-Request-Id %[unique-id]",
    ],
}
CACHE = [
    "proxy_cache_path cache keys_zone=answers:1m",
    "proxy_cache answers",
    "proxy_cache_valid 1h",
    "proxy_ignore_headers Cache-Control",
    "add_header X-Request-Id $request_id",
]


class WithoutIds(Listeners):
    async def handle(self, node, request):
        response = await super().handle(node, request)
        del response.headers["X-Request-Id"]
        return response


@pytest.fixture
def user(request, vault, tmp_path):
    return User(request, vault, tmp_path)


def lead_through(user, urls, ca_file) -> None:
    endpoints = tuple(Endpoint(url, node, node) for node, url in urls.items())
    authority = {"ca_file": str(ca_file), "ca_pem": ca_file.read_text()}
    user.access = replace(user.access, endpoints=endpoints, **authority)


def use_a_key(user, language) -> None:
    user.do(language, "register", PASSWORD)
    assert user.do(language, "recover", PASSWORD, device="new").backup_key == user.key
    user.do(language, "delete")
    user.do(language, "recover", PASSWORD, device="new", outcome="not-registered")


@pytest.mark.gate
@pytest.mark.parametrize("recipe", RECIPES)
@pytest.mark.parametrize("language", LANGUAGES)
def test_calls_work_behind_a_proxy_that_has_its_own_ids(vault, user, tmp_path, language, recipe):
    with in_front_of(vault, tmp_path, recipe.split()[0], RECIPES[recipe]) as proxy:
        lead_through(user, *proxy)
        use_a_key(user, language)


@pytest.mark.parametrize("language", LANGUAGES)
def test_calls_work_behind_a_relay_that_drops_the_id(vault, user, tmp_path, language):
    relay = WithoutIds(Relay(vault), tmp_path, create_authority("relay"))
    try:
        relay.start()
        user.use(relay)
        use_a_key(user, language)
    finally:
        relay.stop()


@pytest.mark.gate
@pytest.mark.parametrize("language", LANGUAGES)
def test_the_cache_of_a_proxy_that_passes_the_id_on_is_noticed(vault, user, tmp_path, language):
    user.do(language, "register", PASSWORD)
    with in_front_of(vault, tmp_path, "nginx", CACHE) as (urls, ca_file):
        lead_through(user, {1: urls[1]}, ca_file)
        user.do(language, "status")
        assert "a cache" in user.do(language, "status", outcome="unavailable").message
