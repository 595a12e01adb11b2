"""The Python SDK names a refused certificate or proxy, and sends a wrong proxy password once."""

from __future__ import annotations

import asyncio
import base64
import datetime as dt

import pytest

from chaos.conformance.vault import SEATS
from cluster.transport import certificates
from quorumvault import AsyncVault, Unavailable
from quorumvault._io import transport
from tests.support.sdk.served_vault import open_vault, skip_pauses
from tests.support.tcp_proxy import Tunnel


@pytest.fixture(autouse=True)
def without_pauses(monkeypatch):
    skip_pauses(monkeypatch)


async def failure(served) -> Unavailable:
    async with open_vault(served, kind=AsyncVault) as phone:
        with pytest.raises(Unavailable) as raised:
            await phone.status()
    assert (raised.value.reason, raised.value.charged) == ("unreachable", "no")
    return raised.value


@pytest.mark.parametrize(
    ("foreign", "obstacle"), [(5, "certificate"), (3, "certificate"), (1, None)]
)
async def test_foreign_certificates_are_an_obstacle_if_most_nodes_have_one(
    served, foreign, obstacle
):
    for node in SEATS[:foreign]:
        served.certify(node, authority=certificates.create_authority("other"))
    for node in SEATS[foreign:]:
        served.kill(node)
    error = await failure(served)
    assert error.obstacle == obstacle
    assert ("update the app" if obstacle else "Try again") in str(error)


@pytest.mark.parametrize("days", [-40, 3])
async def test_a_wrong_clock_is_named(served, monkeypatch, days):
    monkeypatch.setattr(certificates, "_now", lambda: dt.datetime.now(dt.UTC) + dt.timedelta(days))
    for node in SEATS:
        served.certify(node)
    assert (await failure(served)).obstacle == "certificate-dates"


@pytest.fixture
async def proxy(monkeypatch):
    with Tunnel() as proxy:
        proxy.url = f"http://ada:se%23cret@{proxy.address}"
        monkeypatch.setattr(transport, "proxy_for", lambda _: proxy.url)
        monkeypatch.setattr("quorumvault._io.proxy.FIRST_ANSWER_S", 10)  # for a busy machine
        yield proxy
        await asyncio.to_thread(proxy.wait_until_idle)


async def test_each_call_tries_a_refused_password_once(served, proxy):
    proxy.status = 407
    async with open_vault(served, kind=AsyncVault) as phone:
        for calls in (1, 2):
            with pytest.raises(Unavailable, match=f"{proxy.address} .* 407") as raised:
                await phone.status()
            assert (raised.value.obstacle, len(proxy.requests)) == ("proxy", calls)
            assert "cret" not in str(raised.value)
        proxy.status = 200
        assert (await phone.register("right")).confirmed
    assert base64.b64encode(b"ada:se#cret") in proxy.requests[-1]


async def test_the_proxy_gets_a_final_dot_and_the_certificate_needs_none(served, proxy):
    for node in SEATS:
        served.certify(node, host="vault.test")
        served.urls[node] = served.urls[node].replace("127.0.0.1", "vault.test.")
    async with open_vault(served, kind=AsyncVault) as phone:
        await phone.status()
    assert proxy.requests[0].startswith(b"CONNECT vault.test.:")


@pytest.mark.parametrize(("status", "obstacle"), [(403, "proxy"), (502, None)])
async def test_only_a_refusal_of_the_proxy_is_an_obstacle(served, proxy, status, obstacle):
    proxy.status = status
    assert (await failure(served)).obstacle == obstacle


@pytest.mark.parametrize(
    "url",
    [
        "http://ada:se#cret@{0}",
        "http://{0}#cret@{0}",
        "http://ada:se/cret@{0}",
        "socks5://{0}",
        "http://[{0}",
        "http://",
    ],
)
async def test_a_malformed_proxy_url_is_named_but_not_quoted(served, proxy, url):
    proxy.url = url.format(proxy.address)
    error = await failure(served)
    assert (error.obstacle, proxy.requests) == ("proxy", [])
    assert "HTTPS_PROXY must have the form" in str(error)
    assert "cret" not in str(error)
