"""Tries the nodes' client ports from the operator's machine.

The nodes cannot see a firewall that stops only their clients. But an operator's machine may not be
meant to reach these ports. So a failure is reported as "not checked", and changes no verdict.
"""

from __future__ import annotations

from typing import TYPE_CHECKING, Final

from node.monitoring.verdict import Silent, ranges
from quorumvault_admin import https

if TYPE_CHECKING:
    from collections.abc import Mapping

    from node.monitoring.verdict import Overview
    from quorumvault_admin.client import AdminClient

TIMEOUT_S: Final = 1.5
"""The time limit for trying a port, which allows for three round trips around the world. If a
firewall drops the packets, each try takes this long."""
REPEAT_S: Final = 30.0
"""How often `cluster status --watch` tries again."""
LOGINS: Final = "users' logins and networks; see the probe and the alerts"
"""The text that tells the operator what `cluster status` never checks."""


def try_ports(client: AdminClient) -> dict[int, str]:
    """Return the reason for each node whose client port does not answer this machine."""
    urls = [f"{each.client}/v1/vault" for each in client.nodes.values()]
    answers = https.get_all(client.context, urls, timeout_s=TIMEOUT_S)
    return {
        node: answer.reason
        for node, answer in zip(client.nodes, answers, strict=True)
        if isinstance(answer, Silent)
    }


def describe(failures: Mapping[int, str], overview: Overview) -> str:
    """Return a note about the nodes that seem to work, but whose client port did not answer.

    A node seems to work if it is ready, or if it runs but does not answer the operator. Any other
    node is down or reports its own fault. The result is empty if there is no such node.
    """
    may_serve = (n for n in overview.nodes if n.ready or (n.running and not n.reachable))
    nodes = sorted(each.node for each in may_serve if each.node in failures)
    if not nodes:
        return ""
    reason = failures[nodes[0]].partition(": ")[0]  # without the guess at a cause that may follow
    return (
        f"whether clients reach node {ranges(nodes)}, whose client port does not answer this"
        f" machine ({reason}). If it should, follow docs/runbooks/ProbeFailing.md"
    )
