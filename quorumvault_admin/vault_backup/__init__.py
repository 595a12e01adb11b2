"""Backups of the vault itself (docs/spec/vault-backup.md). Start reading at `job.py`."""

from typing import Final

KEEP: Final = 24
"""How many backups stay in the storage unless the operator chooses another number."""
PACE_S: Final = 1800
"""The default for the longest time over which a node spreads the work of a backup."""
ONCE_VARIABLE: Final = "QUORUMVAULT_BACKUP_ONCE"
"""The environment variable that makes the backup service do the work that is due and then exit.
`site apply` uses it to test the service's exact command line."""
