"""Each way to give a command its vault, account and token."""

from __future__ import annotations

import itertools
import json
from dataclasses import replace
from pathlib import Path
from uuid import uuid4

import pytest
from typer.testing import CliRunner

from quorumvault import Endpoint
from quorumvault_cli.exits import Exit
from quorumvault_cli.options import VaultOptions
from quorumvault_cli.program import app
from quorumvault_cli.vault_access import vault_access
from quorumvault_engines.encoding import b64u_encode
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


def test_a_command_says_which_options_it_does_not_use(served, routes):
    line = "record status --token-file token"
    assert not any("Warning" in run(f"{line} {route}")[1] for route in routes)
    assert "Warning" not in run(f"{line} {routes[0]} {at(served.urls.values())}")[1]
    assert "--ca is ignored" in run(f"{line} {' '.join(routes)}")[1]
    assert "--ca is ignored" in run(f"{line} {routes[0]} --ca {served.ca}")[1]


@pytest.mark.slow
def test_without_a_connection_file_only_backups_try_the_nfd_form(served, routes):
    Path("password").write_text("cr\xe8me br\xfbl\xe9e under nine ferries", "utf-8")
    options = f"{routes[1]} --token-file token --password-file password"
    assert run(f"backup enable --profile first --storage copies {options}")[0] == 0
    Path("password").write_text("cr\xe8me br\xfbl\xe9e under nine ferrier", "utf-8")
    assert run(f"record recover {options}")[0] == Exit.DENIED
    assert len(served.vault.record.attempts) == 1
    assert run(f"backup recover --profile second --storage copies {options}")[0] == Exit.DENIED
    assert len(served.vault.record.attempts) == 3


def at(urls):
    return " ".join(f"--endpoint {url}" for url in urls)


def edit(**fields):
    Path("app.json").write_text(json.dumps(json.loads(Path("app.json").read_text()) | fields))


@pytest.fixture
def moved(served, routes):
    """The options for a file with all pins, in which nothing answers at the nodes' addresses."""
    listed = app_entry(served)["endpoints"]
    edit(
        endpoints=[each | {"url": f"https://127.0.0.1:1/{each['node']}"} for each in listed],
        signing_keys=[b64u_encode(each) for each in served.vault.signing_keys],
        opaque_public_key=b64u_encode(served.vault.ake_public),
        nfd_guess=False,
    )
    return f"--connection app.json --token-file token {at(served.urls[n] for n in (5, 1, 3))}"


def swap_signing_keys():
    keys = json.loads(Path("app.json").read_text())["signing_keys"]
    edit(signing_keys=keys[1:] + keys[:1])


@pytest.mark.parametrize("signs", [False, True], ids=["a token", "the tenant's key"])
@pytest.mark.parametrize("kind", ["one vault", "previous", "retired", "ranges"])
def test_endpoints_change_only_the_addresses_of_the_current_vault(served, moved, kind, signs):
    edit(tenant=json.loads(served.connection_file().read_text())["tenant"] if signs else None)
    entry = json.loads(Path("app.json").read_text())
    other = entry | {"cluster_id": str(uuid4())}
    ranges = [{"start": "0000", "current": other}, {"start": "8000", "current": entry}]
    files = {
        "one vault": entry,
        "previous": {"current": entry, "previous": other},
        "retired": {"current": entry, "retired": other["cluster_id"]},
        "ranges": {"ranges": ranges},  # Bob is in the second range.
    }
    Path("app.json").write_text(json.dumps(files[kind]))
    Path("token").write_text(token_with(sub="bob"))
    tokens = {"token_file": Path("token"), "previous_token_file": Path("token")}
    options = VaultOptions(connection_file=Path("app.json"), account="bob", **tokens)
    urls = ["https://127.0.0.1:2", "https://127.0.0.1:1/4/"]
    plain, changed = map(vault_access, (options, replace(options, endpoint=urls, ca=Path("no"))))
    listed = Endpoint("https://127.0.0.1:1/4", node=4, seat=4, dc="dc-4")
    assert list(changed.arguments["endpoints"]) == [Endpoint(urls[0]), listed]
    assert changed.default_state == plain.default_state
    assert changed.previous_state == plain.previous_state
    assert changed.arguments.keys() == plain.arguments.keys()
    for name in plain.arguments.keys() - {"endpoints", "token", "previous"}:
        assert changed.arguments[name] == plain.arguments[name]
    old, expected = changed.arguments["previous"], plain.arguments["previous"]
    assert old.endpoints == expected.endpoints if kind == "previous" else old == expected


def test_a_tenants_key_does_not_displace_the_token_that_is_given_with_endpoints(served, moved):
    edit(tenant=json.loads(served.connection_file().read_text())["tenant"])
    code, said = run(f"record delete --yes {moved} --account somebody-else")
    assert (code, "the token is not that of the account" in said) == (2, True)


@pytest.mark.slow
def test_the_files_pins_and_settings_hold_at_fewer_and_reordered_endpoints(served, moved):
    assert run(f"record register {moved} --password-file password")[0] == 0
    Path("typo").write_text("caf\u00e9")
    assert "9 guesses remain" in run(f"record recover {moved} --password-file typo")[1]
    before = served.vault.active
    swap_signing_keys()
    assert "sign" in run(f"record register {moved} --replace --password-file password")[1]
    assert served.vault.active == before


@pytest.mark.slow
def test_a_profile_saves_the_endpoints_together_with_their_file(served, moved):
    Path("store").mkdir()
    assert run(f"backup enable --storage store {moved} --password-file password")[0] == 0
    change = "backup change-password --password-file password"
    assert run(change)[0] == 0
    before = served.vault.active
    swap_signing_keys()
    assert "sign" in run(change)[1]
    assert served.vault.active == before


@pytest.mark.slow
def test_a_profile_with_endpoints_keeps_the_account_whose_tokens_its_file_signs(served, routes):
    vault = f"--connection {served.connection_file()} --account al {at(served.urls.values())}"
    assert run(f"backup enable --storage store {vault} --password-file password")[0] == 0
    assert run("backup change-password --password-file password")[0] == 0


@pytest.mark.slow
def test_endpoints_displace_the_file_of_the_environment_or_a_profile(routes, monkeypatch):
    enable = "backup enable --storage store --token-file token --password-file password"
    assert run(f"{enable} {routes[0]}")[0] == 0
    edit(cluster_id=str(uuid4()))
    code, said = run(f"backup change-password --password-file password {routes[1]}")
    assert (code, "signing keys are not checked" in said) == (0, True), said
    monkeypatch.setenv("QUORUMVAULT_CONNECTION", "app.json")
    for line in ("record status --token-file token", "backup status --guesses"):
        code, said = run(f"{line} {routes[1]}")
        assert (code, "signing keys are not checked" in said) == (0, True), said


@pytest.mark.slow
def test_a_profile_whose_account_is_only_a_label_keeps_working(served, routes):
    profile = "--profile laptop"
    vault = f"{routes[1]} --token-file token --account laptop"
    Path("store").mkdir()
    code, said = run(f"backup enable {profile} --storage store {vault} --password-file password")
    assert code == 0, said
    assert run(f"backup disable {profile} --yes --delete-copies --delete-vault-key")[0] == 0
    assert served.vault.active is None
