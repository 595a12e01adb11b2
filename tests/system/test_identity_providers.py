"""A user signs in at real identity providers, with the manual's tables, while keys rotate."""

from __future__ import annotations

import asyncio
import json
import re
import sys
from functools import partial

import httpx
import jwt
import pytest

from node.config import node_toml
from quorumvault import Denied, SignInRequired, Unavailable, Vault
from quorumvault.connection import load
from quorumvault_admin.doctor import tenants
from quorumvault_admin.probe.sign_in import COMMAND_S, SignIn, SignInResult, SignInStep
from quorumvault_cli.token_command import TokenCommand, fetch_token
from tests.support import ROOT
from tests.support.system import identity_providers
from tests.support.system.harness import vault5
from tests.support.system.identity_providers import Canaille, HashiCorpVault
from tests.support.system.rotation import reload

pytestmark = [pytest.mark.gate, pytest.mark.timeout(1800)]

PAGE = (ROOT / "docs/apps/identity-providers.md").read_text()
PASSWORD = "maple tundra violin 47 orbit"
AS_ADVISED = {"max_age": 600, "prompt": "login"}


class Tenancy:
    """A provider as the tenant of five real nodes."""

    def __init__(self, vault, provider, heading: str) -> None:
        self.vault, self.provider = vault, provider
        self.configs = {n: node.config.read_text() for n, node in vault.cluster.nodes.items()}
        table = re.search(rf"(?s)\*\*{heading}\.\*\*.*?```toml\n(.*?)```", PAGE)[1]
        table = re.sub(r"https://[^/\"]+", f"https://{provider.address}", table)
        table = re.sub(r"audience = .*", f'audience = "{provider.client_id}"', table)
        self.table = f'\n{table}jwks_ca_file = "{provider.ca_file}"\n'

    def configure(self, without: str | None = None) -> None:
        table = re.sub(f"{without} = .*\n", "", self.table) if without else self.table
        for n, text in self.configs.items():
            self.vault.cluster.nodes[n].config.write_text(text + table)
        reload(self.vault, *self.vault.ids)

    def call(self, token: str, name: str, *arguments):
        """Call the SDK on a new device."""
        urls = [self.vault.url(n) for n in self.vault.ids]
        with Vault(urls, ca_file=self.vault.ca_file, token=token, state_file=None) as client:
            return getattr(client, name)(*arguments)

    def doctor(self, token: str) -> list[str]:
        config = node_toml.load(self.vault.cluster.nodes[1].config)
        return [each.level for each in tenants.examine(config.tenants, "", token)]

    def recovers_after_rotation(self, key: bytes, old_token: str) -> str:
        token = self.provider.sign_in(**AS_ADVISED)
        assert header(token)["kid"] != header(old_token)["kid"]
        assert self.call(token, "recover", PASSWORD) == key
        return token


header = jwt.get_unverified_header


@pytest.fixture
def vault(tmp_path):
    with vault5(tmp_path / "vault", shards=1) as running:
        yield running


def test_hashicorp_vault_with_each_of_its_algorithms(vault, tmp_path):
    with HashiCorpVault(tmp_path / "provider") as provider:
        provider.start()
        tenancy = Tenancy(vault, provider, "HashiCorp Vault")
        token = provider.sign_in(**AS_ADVISED)
        with pytest.raises(httpx.HTTPStatusError, match="400"):
            provider.sign_in(max_age=0)

        tenancy.configure(without="jwks_ca_file")
        with pytest.raises(Unavailable, match=r"not trusted.*the operator must") as raised:
            tenancy.call(token, "status")
        assert raised.value.reason == "issuer-unavailable"
        assert raised.value.retry_after > 200  # so the call did not wait for its time limit
        tenancy.configure(without="any_device")
        with pytest.raises(Denied, match="set any_device"):
            tenancy.call(token, "status")
        tenancy.configure()
        with pytest.raises(SignInRequired, match="some need max_age"):
            tenancy.call(provider.sign_in(), "register", PASSWORD)

        assert tenancy.doctor(token) == ["ok", "ok"]
        key = tenancy.call(token, "register", PASSWORD).backup_key
        for alg in ("RS256", "RS384", "RS512", "ES256", "ES384", "ES512", "EdDSA"):
            provider.rotate(algorithm=alg)
            token = tenancy.recovers_after_rotation(key, token)
            assert header(token)["alg"] == alg


def test_canaille_whose_keys_name_no_algorithm(vault, tmp_path):
    with Canaille(tmp_path / "provider") as provider:
        provider.start()
        tenancy = Tenancy(vault, provider, "Canaille")
        token = provider.sign_in(**AS_ADVISED)

        tenancy.configure(without="jwks_rsa_alg")
        assert tenancy.doctor(token) == ["warn", "fail"]
        with pytest.raises(Denied, match=r"is RS512.*the operator must.*jwks_rsa_alg"):
            tenancy.call(token, "status")

        tenancy.configure()
        assert tenancy.doctor(token) == ["ok", "ok"]
        key = tenancy.call(token, "register", PASSWORD).backup_key
        provider.rotate()
        token = tenancy.recovers_after_rotation(key, token)

        provider.rotate(algorithm="PS256")
        tenancy.table = tenancy.table.replace("RS512", "PS256")
        tenancy.configure()
        assert header(tenancy.recovers_after_rotation(key, token))["alg"] == "PS256"


def test_the_manuals_token_command_signs_in_at_a_real_issuer(vault, tmp_path, monkeypatch):
    with Canaille(tmp_path / "provider") as provider:
        provider.start()
        grants = "--grant-types=authorization_code", "--grant-types=password"
        scopes = "--scope=openid", "--scope=vault:restore"
        provider.command("set", "client", provider.app, *grants, *scopes)
        tenancy = Tenancy(vault, provider, "Canaille")
        tenancy.table += "max_lifetime_s = 864000\n"  # Canaille's access tokens last ten days.
        tenancy.configure()
        tenancy.call(provider.sign_in(**AS_ADVISED), "register", PASSWORD)
        settings = {
            "token_url": provider.metadata["token_endpoint"],
            "client_id": provider.client_id,
            "client_secret": provider.client_secret,
            "username": identity_providers.USER,
            "password": identity_providers.PASSWORD,
        }
        (tmp_path / "my-app.json").write_text(json.dumps(settings))
        monkeypatch.setenv("SSL_CERT_FILE", str(provider.ca_file))
        monkeypatch.setenv("no_proxy", "*")
        text = f"{sys.executable} {ROOT}/docs/examples/sign_in.py {tmp_path}/my-app.json"

        def try_sign_in():
            sign_in = SignIn("members", partial(fetch_token, TokenCommand.here(text), COMMAND_S))
            return asyncio.run(sign_in.round(load(vault.connection_file), 30))

        for method in ("client_secret_basic", "client_secret_post"):
            provider.command(
                "set", "client", provider.app, f"--token-endpoint-auth-method={method}"
            )
            assert try_sign_in() == SignInResult()
        provider.stop()
        assert try_sign_in().failed is SignInStep.COMMAND
