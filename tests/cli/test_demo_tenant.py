"""`demo --sign-in-limits`, `demo --webhook` and `token`, without nodes.

tests/system/test_local_vault_tenant.py has a real vault.
"""

from __future__ import annotations

import time
import tomllib
from types import SimpleNamespace

import jwt
import pytest
from typer.testing import CliRunner

from chaos.local import pages
from quorumvault_admin.site.tenant_tables import SIGN_IN_LIMITS
from quorumvault_cli.demo.tenant import TenantOptions
from quorumvault_cli.exits import Exit
from quorumvault_cli.program import app
from quorumvault_engines.events import parse_secret
from quorumvault_engines.inputs import InputError

URL = 'http://127.0.0.1:3000/a%2Fb?c="d"#e'
TENANT = '[[tenants]]\niss = "demo"\n'


@pytest.fixture
def config(tmp_path):
    (tmp_path / "tenant").mkdir()
    return tmp_path / "node.toml"


def start(config, *, limits=False, webhook=None, origins=()):
    cluster = SimpleNamespace(root=config.parent, nodes={1: SimpleNamespace(config=config)})
    TenantOptions(limits, webhook).configure(cluster)
    pages.allow_origins(cluster, origins)
    return tomllib.loads(config.read_text())


@pytest.mark.parametrize("own", ["", "# mine\n[log]\n", '\n[[tenants]]\niss = "mine"\n'])
def test_the_options_of_a_run_replace_those_of_the_run_before(config, own):
    config.write_text(text := TENANT + own)
    for origins in (["http://localhost:1"], []):
        for limits, webhook in ((True, URL), (False, f"{URL}2"), (True, None), (True, URL)):
            found = start(config, limits=limits, webhook=webhook, origins=origins)
            assert found["tenants"][0] == {"iss": "demo", **(SIGN_IN_LIMITS if limits else {})}
            urls = [each["url"] for each in found.get("subscriptions", ())]
            assert urls == ([webhook] if webhook else [])
    start(config)
    assert config.read_text() == text


def test_the_secrets_are_private_and_outlive_a_run(config):
    config.write_text(TENANT)
    start(config, webhook=URL)
    first = TenantOptions(False, URL).environment(config.parent)
    start(config)
    start(config, webhook=URL)
    assert TenantOptions(False, URL).environment(config.parent) == first
    assert len(parse_secret(first["QUORUMVAULT_WEBHOOK_SECRET"])) == 32
    assert [path.stat().st_mode & 0o777 for path in config.parent.glob("tenant/*")] == [0o600] * 2


def test_the_users_own_limit_and_name_stay(config):
    config.write_text(text := f'{TENANT}name = "mine"\nmax_auth_age_s = 5\n')
    found = start(config, limits=True, webhook=URL)
    assert found["tenants"][0].items() >= {"max_auth_age_s": 5, "guesses_per_sign_in": 3}.items()
    assert found["subscriptions"][0]["tenant"] == "mine"
    start(config)
    assert config.read_text() == text


@pytest.mark.parametrize(
    ("text", "cause"),
    [(f'{TENANT}[[subscriptions]]\ntenant = "demo"\n', "own subscription"), ("", "has no tenant")],
)
def test_settings_that_contradict_the_options_are_refused_and_left_alone(config, text, cause):
    config.write_text(text)
    start(config)
    with pytest.raises(InputError, match=cause):
        start(config, limits=True, webhook=URL)
    assert config.read_text() == text


@pytest.mark.parametrize(
    "url", ["", "localhost:3000", "http://app.invalid/canary", "http://canary@127.0.0.1", "a\nb"]
)
def test_a_bad_webhook_is_refused_before_a_vault_is_made(tmp_path, url):
    root = tmp_path / "root"
    error = CliRunner().invoke(app, ["demo", "--root", str(root), "--webhook", url]).exception
    assert (error.exit_code, root.exists()) == (Exit.USAGE, False)
    assert str(error).startswith("--webhook: ")
    assert "canary" not in str(error)


def token(file, *options):
    return CliRunner().invoke(app, ["token", "--connection", str(file), *options])


def test_a_token_has_the_chosen_sign_in_time_or_else_the_present(served):
    def claims(*options):
        printed = token(served.connection_file(), "--account", "Łucja", *options).stdout
        return jwt.decode(printed.strip(), options={"verify_signature": False})

    assert claims("--auth-time", "1000").items() >= {"sub": "Łucja", "auth_time": 1000}.items()
    assert int(time.time()) <= claims()["auth_time"] <= time.time()


def test_bad_input_gets_no_token(served, tmp_path):
    file = served.connection_file()
    for done in (
        token(file, "--account", ""),
        token(file, "--account", "ivan", "--auth-time", "1800000000000"),
        token(tmp_path / "absent", "--account", "ivan"),
    ):
        assert (getattr(done.exception, "exit_code", done.exit_code), done.stdout) == (2, "")
