"""The users of a deployed vault, who must not notice its upgrade."""

from __future__ import annotations

import contextlib
import os
import threading
from collections.abc import Iterator
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path

import pytest

from quorumvault import Vault, WrongPassword
from quorumvault.connection import load

PASSWORD = "a user's long password"
DEVICE = {"state_file": None, "timeout_s": 120, "hazmat_identity_ksf": True}
PAUSE_S = 1


@contextlib.contextmanager
def users_calling(connection_file: Path) -> Iterator[None]:
    """Let one new user after the other store a key and recover it. No call may fail.

    Like an app that has shipped, they keep the connection that they had at first.
    """
    connection, ended, keys = load(connection_file), threading.Event(), {}

    def new_device(account: str) -> Vault:
        return Vault(**connection.arguments, token=lambda: connection.token(account), **DEVICE)

    def recover(account: str) -> None:
        with new_device(account) as vault:
            assert vault.recover(PASSWORD) == keys[account]

    def call() -> None:
        while not ended.wait(PAUSE_S):
            account = f"user-{os.urandom(8).hex()}"
            with new_device(account) as vault:
                keys[account] = vault.register(PASSWORD).backup_key
            recover(account)

    with ThreadPoolExecutor() as pool:
        calls = pool.submit(call)
        try:
            yield
        finally:
            ended.set()
    calls.result()
    assert len(keys) > 10
    for account in keys:
        recover(account)
    print(f"{len(keys)} users have stored and recovered their keys.")  # noqa: T201


def delete_and_undo(connection_file: Path) -> None:
    """Check that a deleted key comes back with the guesses that it had."""
    with Vault.from_connection(connection_file, "undone", **DEVICE) as vault:
        key = vault.register(PASSWORD).backup_key
        with pytest.raises(WrongPassword):
            vault.recover("another password")
        vault.delete()
    with Vault.from_connection(connection_file, "undone", **DEVICE) as vault:
        assert vault.undo_deletion().guesses_remaining == vault.status().limit - 1
        assert vault.recover(PASSWORD) == key
