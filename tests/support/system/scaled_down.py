"""Runs `quorumvault` with its limits divided by FACTOR, for tests/trials/scale_model_trial.py.

A rate stays as it is, because both its bytes and its seconds shrink. Timeouts of seconds and
minutes are not scaled, because no process could meet a thousandth of them. The model therefore does
not test the time limit of a start, or how long the Raft log is kept after a snapshot. A batch
shrinks only to BATCH_ROWS. A shard then still takes several batches, without an fsync for every two
rows.
"""

from __future__ import annotations

import importlib

FACTOR = 1000
BATCH_ROWS = 50
LIMITS = {  # Each module is listed before the modules that import its constants.
    "cluster.limits": (
        "MAX_SNAPSHOT_BYTES",
        "SNAPSHOT_MEMORY_BYTES",
        "SNAPSHOT_HOLD_BYTES",
        "MAX_LEDGER_BYTES",
        "MAX_LEDGER_ROWS",
        "LEDGER_ROWS_AT_ONCE",
    ),
    "cluster.vault_backup.ended_list": ("MAX_LIST_BYTES", "GROWING_ENTRIES"),
    "node.vault_backup.source": ("LIST_BYTES",),
    "quorumvault_admin.vault_backup": ("PACE_S",),
    "quorumvault_admin.vault_backup.retention": ("GRACE_S",),
}

if __name__ == "__main__":
    importlib.import_module("cluster.limits").STAGE_RECORDS_PER_BATCH = BATCH_ROWS
    for name, constants in LIMITS.items():
        module = importlib.import_module(name)
        for constant in constants:
            setattr(module, constant, getattr(module, constant) // FACTOR)
    importlib.import_module("quorumvault_cli.__main__").run()
