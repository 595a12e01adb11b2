"""`quorumvault demo --origin` without nodes: its options, and who gets an answer.

clients/tests/test_demo_page.py has a real page and a real demo.
"""

from __future__ import annotations

import socket
import tomllib
from types import SimpleNamespace

import aiohttp
import pytest
from typer.testing import CliRunner

from chaos.local import pages
from quorumvault_cli.demo.origins import parse_origin
from quorumvault_cli.demo.page_server import MAX_REPORTS, PageServer
from quorumvault_cli.exits import Exit
from quorumvault_cli.program import app
from quorumvault_engines.inputs import InputError

PAGE, SECOND = "http://localhost:5173", "http://127.0.0.1:3000"


@pytest.mark.parametrize(
    ("text", "origin"),
    [
        (PAGE, PAGE),
        (" HTTP://LocalHost:5173/ ", PAGE),
        ("http://localhost:05173", PAGE),
        ("http://localhost:80", "http://localhost"),
        ("https://app.localhost", "https://app.localhost"),
        ("https://localhost:80", "https://localhost:80"),
        (SECOND, SECOND),
        ("capacitor://localhost", "capacitor://localhost"),
        ("Tauri://localhost/", "tauri://localhost"),
        ("http://tauri.localhost", "http://tauri.localhost"),
        ("http://[0:0::1]:3000", "http://[::1]:3000"),
        ("http://[::1]", "http://[::1]"),
    ],
)
def test_an_origin_is_written_as_a_browser_sends_it(text, origin):
    assert parse_origin(text) == origin


def refusal(tmp_path, *options):
    error = CliRunner().invoke(app, ["demo", "--root", str(tmp_path / "root"), *options]).exception
    assert error.exit_code == Exit.USAGE
    assert not (tmp_path / "root").exists()
    return str(error)


@pytest.mark.parametrize(
    ("text", "cause"),
    [
        ("", "must begin with http"),
        ("localhost:5173", "must begin with http"),
        ("capacitor://example.com", "or be capacitor://localhost or tauri://localhost"),
        ("*", "wildcards and lists are not allowed"),
        (f"{PAGE},{SECOND}", "repeat --origin"),
        ("null", "has no origin"),
        ("file:///srv/index.html", "has no origin"),
        (f"{PAGE}/app/", f"no path or query; write {PAGE}"),
        (f"{PAGE}?key=canary", "no path or query"),
        ("http://canary@localhost", "has a user name"),
        ("http://localhost:0", "from 1 to 65535"),
        ("http://localhost:65536", "from 1 to 65535"),
        ("http://", "the host must be"),
        ("http://127.1:5173", "four numbers"),
        ("http://localhost.:5173", "ends with a dot"),
        ("http://0.0.0.0:5173", f"open the page at {PAGE}"),
        ("http://192.0.2.1:5173", "only to pages on this machine"),
        ("https://localhost.example", "only to pages on this machine"),
    ],
)
def test_an_origin_that_cannot_work_is_refused_with_its_cause(tmp_path, text, cause):
    message = refusal(tmp_path, "--origin", PAGE, "--origin", text)
    assert cause in message
    assert "canary" not in message


def test_a_port_that_cannot_work_is_refused_with_its_cause(tmp_path):
    with socket.create_server(("127.0.0.1", 0)) as taken:
        port = str(taken.getsockname()[1])
        assert "already in use" in refusal(tmp_path, "--origin", PAGE, "--port", port)
    own = f"http://localhost:{port}"
    assert "the demo itself" in refusal(tmp_path, "--origin", own, "--port", port)
    assert "give its --origin" in refusal(tmp_path, "--port", port)


@pytest.fixture
async def get():
    """Asks a server for two pages; returns the status, the text and the origin that may read it."""
    server = PageServer([PAGE, SECOND], 0)

    def sign(account, auth_time):
        return f"token of {account}" + ("" if auth_time is None else f" since {auth_time:,}")

    answering = server.answering({"name": "demo"}, sign)
    async with answering, aiohttp.ClientSession(server.url) as session:

        async def ask(path, headers):
            async with session.get(path, headers=headers) as answer:
                assert answer.headers["Cache-Control"] == "no-store"
                reader = answer.headers.get("Access-Control-Allow-Origin")
                return answer.status, await answer.text(), reader

        yield ask


async def test_each_given_page_gets_the_file_and_tokens(get):
    for origin in (PAGE, SECOND):
        headers = {"Origin": origin, "Sec-Fetch-Site": "cross-site"}
        assert await get("/connection.json", headers) == (200, '{"name": "demo"}', origin)
        assert await get("/token?account=Łucja", headers) == (200, "token of Łucja", origin)


@pytest.mark.parametrize(
    "headers",
    [
        {},
        {"Sec-Fetch-Site": "same-origin"},
        {"Sec-Fetch-Site": "cross-site"},
        {"Origin": "null"},
        {"Origin": "http://localhost:51730"},
        {"Origin": "https://localhost:5173"},
        {"Origin": "http://127.0.0.1:5173"},
    ],
)
async def test_no_other_sender_gets_anything(get, headers):
    refused = 403, f"Only a page at {PAGE} or {SECOND} may make this request.\n", None
    for path in ("/connection.json", "/token?account=ivan"):
        assert await get(path, headers) == refused


@pytest.mark.parametrize("host", ["other.example", "localhost", "localhost:5173"])
async def test_no_other_host_gets_a_token(get, host):
    assert (await get("/token?account=ivan", {"Origin": PAGE, "Host": host}))[0] == 421


@pytest.mark.parametrize("query", ["", "?account=", f"?account={'é' * 128}"])
async def test_the_page_can_read_why_an_account_is_refused(get, query):
    status, text, reader = await get(f"/token{query}", {"Origin": PAGE})
    assert (status, "/token?account=ivan" in text, reader) == (400, True, PAGE)


async def test_a_page_may_choose_the_time_of_the_sign_in(get):
    path, headers = "/token?account=ivan&auth_time=", {"Origin": PAGE}
    assert await get(f"{path}1000", headers) == (200, "token of ivan since 1,000", PAGE)
    for wrong in ("", "-1", "1.5", "noon", "1800000000000"):
        refused = 400, "Give auth_time in whole seconds since 1970.\n", PAGE
        assert await get(path + wrong, headers) == refused


async def test_the_terminal_names_a_refused_origin_once_and_cannot_be_flooded(get, capsys):
    for port in (1, 1, *range(2, 2 * MAX_REPORTS)):
        await get("/connection.json", {"Origin": f"http://localhost:{port}"})
    lines = capsys.readouterr().err.splitlines()
    assert len(set(lines)) == len(lines) == MAX_REPORTS
    assert f"from 'http://localhost:1': Only a page at {PAGE}" in lines[0]


def test_the_server_listens_only_on_loopback():
    with pages.listen(0) as listener:
        assert listener.getsockname()[0] == "127.0.0.1"


@pytest.fixture
def config(tmp_path):
    return tmp_path / "node.toml"


def allow(config, *origins):
    pages.allow_origins(SimpleNamespace(nodes={1: SimpleNamespace(config=config)}), origins)
    return tomllib.loads(config.read_text()).get("clients")


@pytest.mark.parametrize("own", ["", '[clients] # mine\ncert_file = "a"\n[log]\n', "[clients]\n"])
def test_the_origins_of_a_run_replace_those_of_the_run_before(config, own):
    config.write_text(text := f"node_id = 1\n{own}")
    assert allow(config, PAGE, SECOND)["origins"] == [PAGE, SECOND]
    assert allow(config, SECOND)["origins"] == [SECOND]
    allow(config)
    assert config.read_text() == text


def test_a_setting_that_the_user_adds_to_the_table_stays_in_it(config):
    config.write_text("[log]\n")
    allow(config, PAGE)
    config.write_text(config.read_text() + 'cert_file = "a"\n')
    assert allow(config) == {"cert_file": "a"}


def test_the_users_own_origins_are_never_changed(config):
    config.write_text(text := f'[clients]\norigins = [\n  "{PAGE}",\n]\n')
    assert allow(config, PAGE) == allow(config) == {"origins": [PAGE]}
    with pytest.raises(InputError, match=f"do not allow {SECOND}"):
        allow(config, SECOND)
    assert config.read_text() == text
