"""Each way to give a command its vault, account and token."""

from __future__ import annotations

import itertools
import json
from pathlib import Path

import pytest
from typer.testing import CliRunner

from quorumvault.cli import app
from quorumvault.cli.exits import Exit
from tests.support.sdk.app_devices import app_entry, token_with
from tests.support.sdk.served_vault import open_vault, skip_argon2

SOURCES = ("--token-file token", "--token-command 'cat token'")


@pytest.fixture
def routes(served, tmp_path, monkeypatch):
    skip_argon2(monkeypatch)
    monkeypatch.chdir(tmp_path)
    monkeypatch.setenv("XDG_STATE_HOME", str(tmp_path / "xdg"))
    Path("app.json").write_text(json.dumps(app_entry(served)))
    Path("token").write_text(token_with(sub="support"))
    Path("password").write_text("cobalt ferry underneath nine")
    endpoints = " ".join(f"--endpoint {url}" for url in served.urls.values())
    return "--connection app.json", f"{endpoints} --ca {served.ca}"


def run(line):
    """The exit code and the messages."""
    result = CliRunner().invoke(app, line)
    code = getattr(result.exception, "exit_code", result.exit_code)
    return code, " ".join(f"{result.stderr} {result.exception}".split())


@pytest.mark.slow
def test_a_command_that_names_another_account_destroys_nothing(served, routes):
    with open_vault(served) as vault:
        vault.register("right")
    before = served.vault.active
    commands = ("delete --yes", "register --replace --password-file password")
    for command, route, source in itertools.product(commands, routes, SOURCES):
        code, said = run(f"record {command} {route} {source} --account bob")
        assert code == (Exit.DENIED if "--endpoint" in route else Exit.USAGE)
        assert "the token is not that of" in said
    assert served.vault.active == before


@pytest.mark.slow
@pytest.mark.parametrize(
    "claims",
    [{"sub": 7}, {"uid": "7"}, {"sub": "pairwise", "user": {"id": 7}, "pad": "x" * 12_000}],
    ids=["integer_account", "no sub", "account_claim and max_token_bytes"],
)
def test_the_commands_take_a_token_under_each_setting_of_a_tenant(routes, claims):
    ways = itertools.product(("", "--account 7"), zip(routes, SOURCES, strict=True))
    for number, (name, (route, source)) in enumerate(ways):
        Path("token").write_text(token_with(**claims, iat=number))
        assert run(f"record status {route} {source} {name}")[0] == 0
        assert run(f"record delete --yes {route} {source} {name}")[0] == 0
    assert len(list(Path("xdg/quorumvault").glob("*.json"))) == 1


def test_the_given_name_chooses_the_range(routes):
    other = json.loads(Path("app.json").read_text()) | {"endpoints": []}
    ranges = [{"start": "0000", "current": "app.json"}, {"start": "8000", "current": other}]
    Path("map.json").write_text(json.dumps({"ranges": ranges}))  # Bob is in the second range.
    line = "record status --connection map.json --token-file token"
    Path("token").write_text(token_with(sub="bob", oid="alice"))
    assert run(f"{line} --account alice")[0] == 0
    Path("token").write_text(token_with(oid="alice"))
    assert "--account" in run(line)[1]


def test_a_command_says_which_pins_it_does_not_use(served, routes):
    line = "record status --token-file token"
    assert not any("Warning" in run(f"{line} {route}")[1] for route in routes)
    assert "signing keys are not checked" in run(f"{line} {' '.join(routes)}")[1]
    assert "--ca is ignored" in run(f"{line} {routes[0]} --ca {served.ca}")[1]


@pytest.mark.slow
def test_a_profile_whose_account_is_only_a_label_keeps_working(served, routes):
    profile = "--profile laptop"
    vault = f"{' '.join(routes)} --token-file token --account laptop"
    Path("store").mkdir()
    code, said = run(f"backup enable {profile} --storage store {vault} --password-file password")
    assert (code, "signing keys are not checked" in said) == (0, True), said
    assert run(f"backup disable {profile} --yes --delete-copies --delete-vault-key")[0] == 0
    assert served.vault.active is None
