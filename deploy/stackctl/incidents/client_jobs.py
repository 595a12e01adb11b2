"""Faulty programs of a tenant. They run in a container, and use only accounts that they create."""

import itertools
import secrets
import time
from contextlib import suppress

from quorumvault import Vault, VaultError
from quorumvault.connection import load

CONNECTION = "/tenant/connection.json"
MAX_ACCOUNTS = 200
GOOD_CALLS = 600
PAUSE_S = 0.15
"""The pause between two requests. It keeps the account below its limit of 600 requests a minute."""


def repeat_an_old_password() -> None:
    """Use up the guesses of one account after the other."""
    for _ in range(MAX_ACCOUNTS):
        account = f"incident-{secrets.token_hex(8)}"
        vault = Vault.from_connection(
            CONNECTION, account, state_file=None, hazmat_identity_ksf=True
        )
        with vault, suppress(VaultError):
            vault.register("the new password")
            for _ in range(vault.status().limit):
                with suppress(VaultError):
                    vault.recover("the old password")
        time.sleep(1)


def change_the_signing_key() -> None:
    """Send good tokens for a while, and then only tokens that the nodes cannot verify."""
    connection = load(CONNECTION)
    token = connection.token("incident")
    with Vault(**connection.arguments, token=lambda: token, state_file=None) as vault:
        for call in itertools.count():
            if call == GOOD_CALLS:
                token = f"{token.rpartition('.')[0]}.{secrets.token_urlsafe(64)}"
            with suppress(VaultError):
                vault.status()
            time.sleep(PAUSE_S)
