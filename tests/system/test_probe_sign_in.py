"""The probe tries a tenant's sign-in at real nodes, with a real command."""

from __future__ import annotations

import asyncio
import os
import time
from functools import partial
from pathlib import Path

import jwt
import pytest
from cryptography.hazmat.primitives.asymmetric.ed25519 import Ed25519PrivateKey
from prometheus_client import generate_latest

from quorumvault import Vault
from quorumvault.connection import load
from quorumvault_admin.probe.exporter import ProbeMetrics
from quorumvault_admin.probe.sign_in import COMMAND_S, ROUND_S, SignIn
from quorumvault_cli.token_command import TokenCommand, fetch_token
from tests.support.deploy.traffic import ACCEPTED, GUESSES
from tests.system.test_call_counts import counters

pytestmark = pytest.mark.system


class Tenant:
    """An issuer whose tokens can be changed, and a probe whose clock advances a minute a round."""

    def __init__(self, vault, folder: Path) -> None:
        self.connection = load(vault.connection_file)
        self.key = Path(vault.root, "tenant/private.pem").read_text()
        token = self.connection.token(f"tested-{os.urandom(4).hex()}")
        with Vault(
            **self.connection.arguments, token=token, state_file=None, hazmat_identity_ksf=True
        ) as phone:
            phone.register("nobody needs this")
        self.claims = jwt.decode(token, options={"verify_signature": False})
        self.claims |= {"scope": "vault:restore", "exp": int(time.time()) + 600}
        self.folder, self.now, self.metrics = folder, time.time(), ProbeMetrics()
        command = TokenCommand("echo >>runs; cat token", str(folder), os.environ["PATH"])
        self.sign_in = SignIn("demo", partial(fetch_token, command, COMMAND_S), lambda: self.now)

    def rounds(self, count: int, *, is_stuck: bool = False, key=None, **changes) -> dict[str, int]:
        """Return the failures in a row after these rounds, by step and failed check."""
        for _ in range(count):
            if not is_stuck:
                claims = self.claims | changes | {"jti": os.urandom(8).hex()}
                token = jwt.encode(claims, jwt.Key.load(key or self.key, "EdDSA"))
                (self.folder / "token").write_text(token)
            if result := asyncio.run(self.sign_in.round(self.connection, 30)):
                assert "eyJ" not in result.text
                self.metrics.add_sign_in("demo", result)
            self.now += ROUND_S
        assert b"eyJ" not in generate_latest(self.metrics.registry)
        return {
            f"{each.labels['step']} {each.labels['result']}".strip(): each.value
            for family in self.metrics.registry.collect()
            for each in family.samples
            if each.name == "quorumvault_probe_sign_in_failures" and each.value
        }

    @property
    def runs(self) -> int:
        return len((self.folder / "runs").read_text())


@pytest.fixture
def tenant(shared_vault, tmp_path):
    return Tenant(shared_vault, tmp_path)


@pytest.mark.parametrize(
    ("changes", "failure"),
    [
        ({"key": Ed25519PrivateKey.generate()}, "token signature"),
        ({"iss": "https://new.example"}, "token iss"),
        ({"aud": "another"}, "token aud"),
        ({"scope": "openid"}, "token scope"),
        ({"sub": "imported-1"}, "key"),
    ],
    ids=["key", "iss", "aud", "scope", "sub"],
)
def test_a_change_at_the_issuer_fails_three_rounds_within_five_minutes(tenant, changes, failure):
    assert tenant.rounds(1) == {}
    assert tenant.rounds(5, **changes) == {failure: 3}
    assert tenant.rounds(1) == {}


def test_a_round_costs_no_guess_and_the_probe_counts_its_calls_as_the_nodes_do(
    tenant, shared_vault
):
    before = counters(shared_vault)
    assert tenant.rounds(4) == {}
    added = counters(shared_vault) - before
    count = tenant.metrics.registry.get_sample_value
    assert added[ACCEPTED] == count("quorumvault_probe_sign_ins_total", {"tenant": "demo"}) == 4
    assert (added[GUESSES], tenant.runs) == (0, 2)


def test_a_token_is_not_reused_when_it_is_about_to_expire(tenant):
    assert tenant.rounds(2, exp=int(tenant.now) + 80) == {}
    assert tenant.runs == 2


def test_a_command_that_repeats_a_refused_token_is_a_failure_of_the_command(tenant):
    assert tenant.rounds(1, aud="another") == {"token aud": 1}
    assert tenant.rounds(3, is_stuck=True) == {"token aud": 1, "command": 3}
