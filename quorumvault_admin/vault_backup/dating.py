"""Chooses the clock by which one run dates new files and judges the age of stored ones."""

from __future__ import annotations

import time
from typing import TYPE_CHECKING

from quorumvault_admin import https
from quorumvault_admin.clock import TOLERANCE_S, NodeClocks, clock_from

if TYPE_CHECKING:
    from collections.abc import Callable

    from quorumvault_admin.client import AdminClient
    from quorumvault_admin.vault_backup.repository import Repository


def read_clocks(client: AdminClient) -> tuple[NodeClocks, list[str]]:
    """Return the clocks of the nodes that answer, and a warning for each clock that seems wrong.

    TLS fails if a clock is far off, so such a node is asked at its ops listener. That answer is not
    authenticated, and is used only for the warnings.
    """
    statuses = client.statuses()
    clocks = NodeClocks.of(statuses)
    urls = {
        node: f"{ops}/livez"
        for node, each in statuses.items()
        if isinstance(each, https.Rejected) and (ops := client.nodes[node].ops)
    }
    answers = https.get_all(client.context, list(urls.values())) if urls else []
    unverified = {
        node: each.clock_ahead_s
        for node, each in zip(urls, answers, strict=True)
        if isinstance(each, https.HttpResponse) and each.clock_ahead_s is not None
    }
    return clocks, NodeClocks({**clocks.ahead_s, **unverified}).warnings()


def choose_clock(
    clocks: NodeClocks, repository: Repository, survivor: int | None
) -> Callable[[], float]:
    """Return the clock with which to date new backups.

    It is the nodes' time if three nodes disagree with this machine, and otherwise this machine's
    time.

    `survivor` is the node that `--node` names. If this machine's clock is slow, that node's backup
    could be dated before the stored ones, and a restore would see two histories. So if that node's
    clock is ahead, the time is advanced to just after the newest stored backup, but no further than
    the node's own time allows.
    """
    now = time.time()
    if clocks.correction_s:
        return clock_from(now + clocks.correction_s)
    if survivor is not None and (ahead_s := clocks.ahead_s.get(survivor, 0.0)) > TOLERANCE_S:
        stored = (each.not_before for each in repository.backups() if each.manifest)
        return clock_from(max([now, *(at + 1 for at in stored if at <= now + ahead_s)]))
    return time.time
