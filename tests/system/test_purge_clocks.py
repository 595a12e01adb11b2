"""One wrong clock neither shortens a hidden key's time nor prevents its purge (deletion.md)."""

from __future__ import annotations

import re
import time
from contextlib import closing

import pytest

from quorumvault import Vault
from tests.support.deploy.health_faults import FaultyVault
from tests.support.waiting import wait_until

pytestmark = [pytest.mark.gate, pytest.mark.system]

UNDO_S, HOUR_S = 8, 3600


@pytest.fixture(scope="module")
def vault(tmp_path_factory):
    root = tmp_path_factory.mktemp("clocks")
    # With five shards, each node leads one.
    with closing(FaultyVault(root, wan="none", shards=5, undo_s=UNDO_S)) as running:
        yield running


def hidden_keys(vault):
    metrics = vault.probe(2, "/metrics")[1]
    return sum(map(float, re.findall(r"(?m)^quorumvault_hidden_keys\S* (.*)", metrics)))


@pytest.mark.parametrize("ahead_s", [HOUR_S, -HOUR_S])
@pytest.mark.parametrize("restarts", [False, True])
def test_every_shard_purges_on_time_while_one_clock_is_wrong(vault, ahead_s, restarts):
    options = {"state_file": None, "hazmat_identity_ksf": True}
    with Vault.from_connection(vault.connection_file, "unused", **options) as backend:
        names = (f"user {ahead_s} {restarts} {number}" for number in range(200))
        accounts = (backend.for_account(name, state_file=None) for name in names)
        by_shard = {}
        while len(by_shard) < 5:
            account = next(accounts)
            by_shard[account.status().receipt.shard] = account
        for account in by_shard.values():
            account.register("right")
        began = time.monotonic()
        for account in by_shard.values():
            account.delete()
        wait_until(lambda: hidden_keys(vault) == 5, "the deletions")
        vault.clocks[1].jump(1000 * ahead_s)
        try:
            if restarts:
                vault.kill(1)
                vault.spawn(1)
            wait_until(lambda: hidden_keys(vault) < 5, "the first purge")
            assert time.monotonic() - began > UNDO_S - 1
            wait_until(lambda: not hidden_keys(vault), "the last purge")
        finally:
            vault.clocks[1].reset()
    vault.until_ready()
