"""The admin listener refuses browsers, clients without a certificate, and impossible numbers."""

from __future__ import annotations

from types import SimpleNamespace

import msgspec
import pytest
from aiohttp import ClientSession
from aiohttp.test_utils import RawTestServer

from node.admin import Admin, TransferBody


@pytest.fixture
async def http(audited):
    cluster_file = SimpleNamespace(current=SimpleNamespace(cluster_id="c"))
    nobody = SimpleNamespace()
    admin = Admin(cluster_file, nobody, nobody, nobody, nobody, nobody, audited.recorder, nobody)
    async with (
        RawTestServer(admin.serve) as server,
        ClientSession(server.make_url("/")) as session,
    ):
        yield session


@pytest.mark.parametrize("origin", ["https://evil.example", "null"])
async def test_a_web_page_cannot_act_with_an_operators_certificate(http, origin):
    async with http.post("/v1/drain", headers={"Origin": origin}) as answer:
        assert answer.status == 403
        assert "browsers are refused" in (await answer.json(content_type=None))["detail"]


async def test_a_call_without_a_client_certificate_is_refused(http):
    async with http.post("/v1/drain") as answer:
        assert answer.status == 403
        assert "certificate" in (await answer.json(content_type=None))["detail"]


@pytest.mark.parametrize(
    "body", ['{"shard":256,"to":1}', '{"shard":-1,"to":1}', '{"shard":%s,"to":1}' % ("9" * 300),
             '{"shard":0,"to":0}', '{"shard":0,"to":9007199254740992}']
)  # fmt: skip
def test_a_transfer_with_impossible_numbers_is_refused(body):
    with pytest.raises(msgspec.ValidationError):
        msgspec.json.decode(body, type=TransferBody)
