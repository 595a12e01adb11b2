"""Backups of the vault itself (docs/spec/vault-backup.md). Start reading at `job.py`."""

from typing import Final

KEEP: Final = 24
"""How many backups stay in the storage unless the operator chooses another number."""
PACE_S: Final = 1800
"""The longest time over which a node spreads a backup, unless the operator chooses another."""
ONCE_VARIABLE: Final = "QUORUMVAULT_BACKUP_ONCE"
"""Makes the service do what is due and exit, so that `site apply` can try its very command line."""
