"""The model of traffic for the alerts counts each call as the real SDK and real nodes do."""

from __future__ import annotations

import os
import time
from collections import Counter
from contextlib import suppress
from pathlib import Path

import httpx
import jwt
import pytest
from prometheus_client.parser import text_string_to_metric_families

from quorumvault import Vault, VaultError
from quorumvault.connection import load
from tests.support.deploy.traffic import CALLS, LAST_GUESSES

pytestmark = pytest.mark.system

MODELLED = {LAST_GUESSES}.union(*CALLS.values())


def counters(vault):
    found = Counter()
    for node in vault.ids:
        text = httpx.get(f"{vault.ops_url(node)}/metrics", trust_env=False).text
        for family in text_string_to_metric_families(text):
            for name, labels, value, *_ in family.samples:
                pairs = ",".join(f'{k}="{v}"' for k, v in sorted(labels.items()) if k != "route")
                found[f"{name.removeprefix('quorumvault_')}{{{pairs}}}"] += value
    return Counter({name: found[name.replace("$", "demo")] for name in MODELLED})


def test_each_call_adds_to_the_counters_what_the_model_says(shared_vault):
    connection = load(shared_vault.connection_file)
    token = connection.token(f"counted-{os.urandom(4).hex()}")
    key = Path(shared_vault.root, "tenant/private.pem").read_text()

    def changed(**claims):
        return jwt.encode(
            jwt.decode(token, options={"verify_signature": False}) | claims, key, "EdDSA"
        )

    def recover(vault):
        vault.recover("right")

    calls = {
        "no key": (token, recover),
        "register": (token, lambda vault: vault.register("right")),
        "status": (token, Vault.status),
        "wrong password": (token, lambda vault: vault.recover("wrong")),
        "right password": (token, recover),
        "expired token": (changed(exp=int(time.time()) - 1), recover),
        "other signature": (f"{token.rpartition('.')[0]}.{'A' * 86}", recover),
        "other issuer": (changed(iss="another"), recover),
    }
    assert calls.keys() == CALLS.keys()
    for name, (shown, call) in calls.items():
        before = counters(shared_vault)
        options = {"token": lambda t=shown: t, "state_file": None, "hazmat_identity_ksf": True}
        with Vault(**connection.arguments, **options) as vault, suppress(VaultError):
            call(vault)
        assert counters(shared_vault) - before == CALLS[name], name
