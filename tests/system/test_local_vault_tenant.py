"""A test vault with the sign-in limits and a webhook. test_local_vault.py has the default."""

from __future__ import annotations

import asyncio
import time

import pytest

from quorumvault import SignInRequired, WrongPassword
from quorumvault.events import EventReader, account_hash, verify_webhook
from quorumvault.testing import DemoError, LocalVault
from tests.support.node.receiver import receiving
from tests.support.sdk.served_vault import skip_argon2
from tests.support.waiting import wait_until

pytestmark = [pytest.mark.system, pytest.mark.gate]

PASSWORD = "correct horse battery staple"


async def test_the_limits_and_the_webhook_hold_and_outlive_a_replacement(monkeypatch):
    skip_argon2(monkeypatch)
    monkeypatch.setattr("tests.support.node.receiver.verify_webhook", lambda *_: None)
    async with receiving() as server:
        await asyncio.to_thread(check_vault, server)


def check_vault(server):
    with LocalVault(shards=1, sign_in_limits=True, webhook=server.url) as vault:
        new = vault.replace(1)
        vault.client("alice").register(PASSWORD)
        token = vault.token("alice", auth_time=time.time() - 60)
        for _ in range(3):
            with pytest.raises(WrongPassword):
                vault.client("alice", token=token).recover("wrong")
        with pytest.raises(SignInRequired):
            vault.client("alice", token=token, node=new).recover(PASSWORD)
        vault.client("alice", token=vault.token("alice")).recover(PASSWORD)

        with EventReader.from_connection(vault.connection_file, token=vault.events_token) as reader:
            alice = account_hash(reader.account_key(), vault.account("alice"))
        wait_until(lambda: server.accepted, "the first event")
        first = verify_webhook(vault.webhook_secret, *server.accepted[0])
        assert (first.type, first.data.account) == ("account.registered", alice)
        for config in vault.connection_file.parent.glob("node-*/node.toml"):
            assert server.url in config.read_text()

        with pytest.raises(DemoError, match="leave out the sign-in limits"), vault.load():
            pass
        server.status = 500  # A test's server may be gone before its vault is healed.
        vault.client("bob").register(PASSWORD)
        wait_until(lambda: server.refused, "a refused event")
        vault.reset()
