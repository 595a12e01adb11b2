"""Checks the operators' access to a running cluster, from the status of its nodes."""

from __future__ import annotations

from typing import TYPE_CHECKING

from node.monitoring.verdict import ranges
from quorumvault_admin.doctor.judge import ok, warn

if TYPE_CHECKING:
    from collections.abc import Sequence

    from node.monitoring.status_report import StatusReport
    from quorumvault_admin.doctor.facts import Finding


def withdrawals(reports: Sequence[StatusReport]) -> Finding:
    """Check that all nodes refuse the same certificates. A node of 0.10.0 refuses none."""
    sides: dict[str, list[int]] = {}
    for each in reports:
        sides.setdefault(each.withdrawals, []).append(each.node)
    if len(sides) == 1:
        return ok("withdrawals", f"equal at the {len(reports)} nodes that answer")
    between = " and ".join(f"node {ranges(each)}" for each in sides.values())
    return warn(
        "withdrawals",
        f"the lists of withdrawn operators differ between {between}",
        "upgrade any node of 0.10.0, and run 'quorumvault certs withdraw DIR'",
    )


def backup_service(reports: Sequence[StatusReport]) -> list[Finding]:
    """Warn about each backup service whose certificate has the role admin."""
    services = sorted({each.backup_service for each in reports if each.backup_service})
    step = "give it a certificate for the name services (docs/operate/access.md)"
    return [
        warn("backup service", f"it runs as operator {name}, who has the role admin", step)
        for name, role in services
        if role == "admin"
    ]
