"""A key moves between two real vaults, and the old one's metrics show it."""

from __future__ import annotations

import json
import re
import urllib.request

import pytest

from quorumvault import NotRegistered, Vault, WrongPassword
from tests.support.waiting import wait_until

pytestmark = pytest.mark.slow


def active_keys(vault, shard: int) -> set[float]:
    """The number of active keys in a shard, as each node shows it."""
    series = rf'^quorumvault_records{{shard="{shard}",state="active"}} (\S+)'
    counts = set()
    for node in vault.ids:
        with urllib.request.urlopen(f"{vault.ops_url(node)}/metrics", timeout=30) as page:  # noqa: S310
            counts.add(float(re.search(series, page.read().decode(), re.MULTILINE)[1]))
    return counts


def test_a_login_moves_the_key_to_the_new_vault(shared_vault, small_vault, tmp_path):
    def client(file, state=None):
        return Vault.from_connection(file, "mover", state_file=state, hazmat_identity_ksf=True)

    old, new = shared_vault.connection_file, small_vault.connection_file
    both = tmp_path / "both.json"
    both.write_text(json.dumps({"current": str(new), "previous": str(old)}))
    with client(old, tmp_path / "state") as phone:
        key = phone.register("right").backup_key
        shard = phone.status().receipt.shard
    with client(both, tmp_path / "state") as phone:
        with pytest.raises(WrongPassword):
            phone.recover("wrong")
        assert phone.status().guesses_remaining == 9
        before = max(active_keys(shared_vault, shard))
        assert phone.recover("right") == key
        assert phone.recover("right") == key  # from the new vault, which confirms the registration
    wait_until(lambda: max(active_keys(shared_vault, shard)) < before, "one key less")
    with client(new) as phone:
        assert phone.recover("right") == key
    with client(old) as phone, pytest.raises(NotRegistered):
        phone.recover("right")
