"""Removes the lines from before a date from the audit trails of running nodes."""

from __future__ import annotations

from typing import TYPE_CHECKING

import msgspec

from node.audit.acts import PRUNE_PATH
from node.audit.database import Pruned
from node.monitoring.status_report import StatusReport
from quorumvault.admin import clock
from quorumvault.admin.audit import sources
from quorumvault.admin.errors import InvalidInputError

if TYPE_CHECKING:
    import datetime as dt

    from quorumvault.admin.client import AdminClient


def prune(client: AdminClient, node: int, before: dt.datetime) -> Pruned:
    """Prune one node's trail, in as many calls as it takes, and let the node sign the result.

    The clocks must agree, because the node passes over lines that are dated in its future. With a
    clock that is behind, those would be all recent lines.
    """
    clock_s = client.ask(node, "GET", "/v1/status", StatusReport).clock_s
    if clock_s is not None and (found := clock.contradiction({node: clock_s})):
        raise InvalidInputError(f"{found}, so it has removed nothing: set the clock that is wrong")
    body, removed = msgspec.json.encode({"before": before}), 0
    while True:
        last = client.ask(node, "POST", PRUNE_PATH, Pruned, body)
        removed += last.removed
        if not last.more:
            sources.checkpoint(client, node)
            return msgspec.structs.replace(last, removed=removed)
