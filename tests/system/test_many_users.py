"""A caller of the Python SDK never continues as another user, and neither do its functions."""

from __future__ import annotations

import json
import os
import subprocess
import sys

import pytest

from tests.support.sdk.host_programs import MANY_USERS
from tests.support.system.subscriptions import subscribed, token_of


def serve(vault, folder, *arguments, **variables):
    command = [sys.executable, "-c", MANY_USERS, *arguments]
    variables = os.environ | variables | {"CONNECTION": str(vault.connection_file)}
    done = subprocess.run(
        command, cwd=folder, env=variables, capture_output=True, text=True, check=False
    )
    return done.returncode, done.stderr


@pytest.mark.sample(1)
@pytest.mark.parametrize("host", ["threads", "gevent", "asyncio"])
def test_users_who_make_every_call_at_once_stay_themselves(shared_vault, tmp_path, host):
    assert serve(shared_vault, tmp_path, host, "Vault") == (0, "")


@pytest.mark.gate
@pytest.mark.timeout(1800)
@pytest.mark.parametrize("host", ["threads", "gevent", "asyncio"])
def test_users_who_back_up_at_once_keep_their_own_keys_and_files(shared_vault, tmp_path, host):
    assert serve(shared_vault, tmp_path, host, "Backup") == (0, "")


@pytest.mark.gate
@pytest.mark.parametrize("host", ["threads", "gevent"])
def test_tenants_who_read_at_once_get_only_their_own_events(shared_vault, tmp_path, host):
    vault, names = shared_vault, [f"{host}-{number}" for number in range(12)]
    with subscribed(vault, dict.fromkeys(names, "")):
        tokens = [(token_of(vault, each), vault.token("alice", iss=each)) for each in names]
        assert serve(vault, tmp_path, host, "EventReader", TENANTS=json.dumps(tokens)) == (0, "")
