"""Removes the lines from before a date from the audit trails of running nodes."""

from __future__ import annotations

from typing import TYPE_CHECKING

import msgspec

from node.audit.acts import PRUNE_PATH
from node.audit.database import Pruned
from quorumvault.admin.audit import sources

if TYPE_CHECKING:
    import datetime as dt

    from quorumvault.admin.client import AdminClient


def prune(client: AdminClient, node: int, before: dt.datetime) -> Pruned:
    """Prune one node's trail, in as many calls as it takes, and let the node sign the result."""
    body, removed = msgspec.json.encode({"before": before}), 0
    while True:
        last = client.ask(node, "POST", PRUNE_PATH, Pruned, body)
        removed += last.removed
        if not last.more:
            sources.checkpoint(client, node)
            return msgspec.structs.replace(last, removed=removed)
