"""The readiness checks for faults that stop clients although Raft works (pure).

Each check returns the problem, or an empty string. The checks only report: the node still
answers every client that arrives. `node.status.self_check` makes the measurements.
"""

from __future__ import annotations

from statistics import median_high, median_low
from typing import TYPE_CHECKING, Final

from cluster.types import Access
from quorumvault_engines.text import printable

if TYPE_CHECKING:
    from collections.abc import Collection, Sequence

    from node.monitoring.status_report import TenantLine

CLIENT_CHECKS: Final = frozenset(
    {"certificate", "public-certificate", "client-listener", "clock", "tenant-keys"}
)
NOT_CHECKED: Final = "not checked yet"
MAX_CLOCK_OFFSET_S: Final = 30
"""Half of the leeway of tokens; the other half is for the issuer's clock."""


def access(failed: Collection[str], tenants: Collection[TenantLine]) -> Access:
    """Return whether all, some or no clients can use this node, given its failed checks.

    The Raft host needs this for the grace period of deleted keys, and cannot see these faults
    itself. A fault that may spare some clients must not pause that period for ever.
    """
    if "serving" in failed or (tenants and not any(each.keys for each in tenants)):
        return Access.CLOSED
    hindering = CLIENT_CHECKS | {"caught-up", "workers"}
    serves_all = hindering.isdisjoint(failed) and all(each.keys for each in tenants)
    return Access.OPEN if serves_all else Access.HINDERED


def clock_offset_s(ahead_of_peers_s: Collection[float], members: int) -> float:
    """How far this node's clock is ahead of the median of all members.

    A peer without a measurement counts as agreeing. So only a majority of the members can show that
    this clock is wrong: two wrong or dishonest peers cannot, even if the other two are down.
    """
    return median_low([*ahead_of_peers_s, *[0.0] * (members - len(ahead_of_peers_s))])


def median_offset_s(ahead_of_peers_s: Collection[float], members: int) -> float | None:
    """Like `clock_offset_s`, but only of the clocks that were read; None without a majority.

    It decides when keys are purged, so a missing peer must not count as agreeing with this clock.
    """
    offsets = [0.0, *ahead_of_peers_s]
    return median_high(offsets) if len(offsets) > members // 2 else None


def clock_problem(offset_s: float) -> str:
    """Check the result of `clock_offset_s`."""
    if abs(offset_s) <= MAX_CLOCK_OFFSET_S:
        return ""
    direction = "ahead of" if offset_s > 0 else "behind"
    return f"{abs(offset_s):.0f} s {direction} the other nodes; synchronise it"


def tenant_keys_problem(tenants: Sequence[TenantLine]) -> str:
    """Fail only if no tenant's tokens can be verified; saved keys are enough.

    A node that serves some tenants is ready. IssuerUnavailable and TenantRefused name the others.
    """
    if not tenants or any(each.keys for each in tenants):
        return ""
    first = tenants[0]
    return printable(
        f"no keys of tenant {first.name}: jwks_url {first.error or 'is being fetched'}"
    )
