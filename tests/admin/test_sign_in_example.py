"""The manual's token command, against an issuer on loopback that counts wrong passwords."""

from __future__ import annotations

import asyncio
import json
import runpy
import ssl

import pytest
import trustme
from aiohttp import web
from aiohttp.test_utils import RawTestServer

from tests.support import ROOT


@pytest.fixture
def sign_in(tmp_path, monkeypatch, capsys):
    authority, context = trustme.CA(), ssl.create_default_context(ssl.Purpose.CLIENT_AUTH)
    authority.issue_cert("127.0.0.1").configure_cert(context)
    authority.cert_pem.write_to_path(tmp_path / "ca.pem")
    monkeypatch.setenv("SSL_CERT_FILE", str(tmp_path / "ca.pem"))
    monkeypatch.setenv("no_proxy", "*")
    monkeypatch.setattr("sys.argv", ["sign_in.py", str(tmp_path / "app.json")])

    def run():
        try:
            runpy.run_path(str(ROOT / "docs/examples/sign_in.py"))
        except SystemExit as end:
            return end.code
        return capsys.readouterr().out

    async def against(serve):
        server = RawTestServer(serve)
        await server.start_server(ssl=context)
        async with server:
            url = f"https://127.0.0.1:{server.port}"
            settings = {"token_url": url, "client_id": "probe", "client_secret": "secret"}
            (tmp_path / "app.json").write_text(json.dumps(settings))
            return await asyncio.to_thread(run)

    return against


@pytest.mark.parametrize("methods", ["basic", "form", "basic and form"])
@pytest.mark.parametrize(
    ("error", "said"),
    [
        ("", "token"),
        ("invalid_grant", "the issuer refuses: invalid_grant"),
        ("invalid_request", "the issuer refuses: invalid_request"),  # as Authlib answers
    ],
)
async def test_the_issuer_checks_the_password_once(sign_in, methods, error, said):
    checked = []

    async def serve(request):
        secrets = {
            "basic": request.headers.get("Authorization") == "Basic cHJvYmU6c2VjcmV0",
            "form": (await request.post()).get("client_secret") == "secret",
        }
        if not any(is_right for method, is_right in secrets.items() if method in methods):
            return web.Response(text='{"error": "invalid_client"}', status=401)
        checked.append(request)
        if error:
            return web.json_response({"error": error}, status=400)
        return web.json_response({"access_token": "token"})

    assert (await sign_in(serve), len(checked)) == (said, 1)


async def test_an_answer_that_breaks_off_ends_it_with_a_sentence(sign_in):
    async def serve(request):
        answer = web.StreamResponse(headers={"Content-Length": "100"})
        answer.force_close()
        await answer.prepare(request)
        return answer

    assert "IncompleteRead" in await sign_in(serve)
