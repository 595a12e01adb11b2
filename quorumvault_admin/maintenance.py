"""Waits for a node to hand over its shards, or to reload its configuration."""

from __future__ import annotations

import time
from typing import Final

from node.monitoring.status_report import StatusReport
from quorumvault_admin.answers import Reloaded
from quorumvault_admin.client import AdminClient, CertificateExpiredError
from quorumvault_admin.errors import TimedOutError

POLL_S: Final = 0.25
EXPIRED_WAIT_S: Final = 10.0


def wait_until_it_leads_nothing(client: AdminClient, node: int, timeout_s: float) -> None:
    """Wait until a drained node has handed over all of its shards."""
    deadline = time.monotonic() + timeout_s
    while True:
        status = client.ask(node, "GET", "/v1/status", StatusReport)
        leads = [str(group.shard) for group in status.groups if group.role == "leader"]
        if not leads:
            return
        if time.monotonic() >= deadline:
            raise TimedOutError(
                f"{client.label(node)} is drained and still leads shard {', '.join(leads)}: no "
                "other node takes over; 'quorumvault cluster status' shows why"
            )
        time.sleep(POLL_S)


def reload(client: AdminClient, node: int) -> Reloaded:
    """Make a node reload its configuration and certificates.

    We never talk to a node whose certificate has expired. Such a node loads a renewed certificate
    by itself, so this function waits a while for that.
    """
    deadline = time.monotonic() + EXPIRED_WAIT_S
    while True:
        try:
            return client.ask(node, "POST", "/v1/reload", Reloaded)
        except CertificateExpiredError:
            if time.monotonic() >= deadline:
                raise
        time.sleep(POLL_S)
