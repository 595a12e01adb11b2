"""The probe's token command for the tenant `demo`, which has no issuer to sign in at.

Its first successful run in a container also registers the test account's key. Later runs do not,
so that the probe notices if the key disappears.
"""
# ruff: noqa: INP001 - a script of the image, in no package

import secrets
import sys
from pathlib import Path

from quorumvault import Vault
from quorumvault.connection import load

CONNECTION = "/var/lib/quorumvault-probe/published.json"
ACCOUNT = "probe-sign-in"
REGISTERED = Path("/tmp/demo-account-registered")  # noqa: S108 - the container's own tmpfs

if not REGISTERED.exists():
    with Vault.from_connection(
        CONNECTION, ACCOUNT, state_file=None, hazmat_identity_ksf=True
    ) as vault:
        if vault.status().state != "active":
            vault.register(secrets.token_bytes(32), replace=True)
    REGISTERED.touch()
sys.stdout.write(load(CONNECTION).token(ACCOUNT))
