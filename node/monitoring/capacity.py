"""How close a node is to each fixed limit of a vault (docs/operate/tuning.md).

The status, the metric `capacity_used_ratio`, `doctor` and the alert CapacityLimit take every limit
from here. To watch another one, add it to `used_shares`, to that page and to the alert's runbook.
"""

from __future__ import annotations

from typing import TYPE_CHECKING, Final

from cluster.limits import MAX_LEDGER_ROWS, MAX_SNAPSHOT_BYTES
from cluster.storage.disk_space import SHORT_SHARE

if TYPE_CHECKING:
    from node.monitoring.health import HealthInputs

WARNING_SHARE: Final = 0.7
"""The fraction of a limit at which to warn. The alert CapacityLimit uses the same value."""


def used_shares(inputs: HealthInputs) -> dict[str, float]:
    """Return, for each capacity limit, the fraction that the fullest shard or store uses."""
    groups, space = inputs.status.groups, inputs.space
    return {
        "shard-bytes": max(each.restored_bytes for each in groups) / MAX_SNAPSHOT_BYTES,
        "shard-records": max(each.records for each in groups) / MAX_LEDGER_ROWS,
        "store-map": space.map_used / (space.map_total * (1 - SHORT_SHARE)),
    }
